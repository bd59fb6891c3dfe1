// @isolation simulated
/**
 * Tests that commands which are undone leave no trace, with real handlers and for every type and form of a key. Two
 * worlds of three stores take the same steps, but only one of them runs the commands that are undone.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { slotOf } from '../../ring/slots.ts';
import { FILLS, KEY_WRITES, readsOf, WRITES } from '../../sim/commands/typed-lines.ts';
import { copyOf } from '../../sim/copies.ts';
import { cases, scaled, scaledTest, test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { oneOf } from '../../sim/twin-stores.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { Outbox } from '../journal/outbox.ts';
import { MISS } from '../keyspace/command-scope.ts';
import { NO_LEAVES } from '../keyspace/database.ts';
import { applyRecord } from './replica-check.ts';

const KEYS = ['k', 'j'];
/** An action that writes a sibling with the next store's context, which may be ahead of this store. */
const PUT_SEEN = 'put with a context';

class Node {
  readonly side: Side;
  readonly engine: MemoryEngine;
  readonly events: string[] = [];
  peer!: Node;

  constructor(side: Side, engine: MemoryEngine) {
    this.side = side;
    this.engine = engine;
    side.store.expiry.active = false;
    if (!this.keys.isSoleMember) this.keys.outbox = new Outbox();
    this.keys.listener.notify = (_, event, key) => this.events.push(`${event} ${key}`);
  }

  get keys() {
    return this.side.store.keys;
  }

  wait<T>(work: Promise<T>): Promise<T> {
    return this.side.time.until(work, 10_000);
  }

  /** Runs `work`, and again whenever it has needed something from disk. */
  async loading<T>(work: () => T): Promise<T> {
    for (;;)
      try {
        return work();
      } catch (error) {
        if (error !== MISS) throw error;
        await this.wait(this.side.store.keyCache.load([this.keys.scope.missing!]));
      }
  }

  object(key: string) {
    return this.keys.objectOf(this.keys.databases[0], key, slotOf(key));
  }

  reply(line: string): unknown {
    if (line !== PUT_SEEN) {
      const reply = this.side.reply(line);
      // A context token names the dots of compensating events too.
      return /^D(SET|DEL)/.test(line) && String(reply).startsWith('g1.') ? 'token' : reply;
    }
    if (this.side.reply('TYPE k') !== 'string') return null;
    const { keys } = this.peer;
    const context = keys.shard(keys.databases[0], slotOf('k')).peek('k')?.context();
    const seen = context === undefined ? null : { context, gone: [], sums: new Map() };
    if (this.object('k')!.toState().siblings('s').length < 5)
      this.keys.siblings.putSibling(this.keys.databases[0], 'k', slotOf('k'), 'u', 0, seen);
    return null;
  }

  /** Runs the lines as a script that is then undone. If it needs something from disk, it is undone and run again. */
  async runUndone(script: readonly string[]): Promise<void> {
    const { keys, events } = this;
    const [db] = keys.databases;
    await this.wait(
      this.side.store.keyCache.load(KEYS.map((key) => ({ db, key, slot: slotOf(key), leaves: NO_LEAVES }))),
    );
    await this.loading(() => {
      const [before, eventCount] = [this.traces(), events.length];
      // Without a WATCH, a single node may collect a tombstone as soon as no write to its key can be undone.
      keys.watchedAt = keys.scope.seconds;
      keys.undoLog.begin();
      try {
        for (const line of script) this.reply(line);
      } finally {
        events.length = eventCount;
        keys.undo.undoFailedCommand();
        keys.watchedAt = Number.NEGATIVE_INFINITY;
        assert.deepEqual(this.traces(), before);
      }
    });
  }

  /** Runs the lines as a script that the replicas get, and that is then undone by compensating events. */
  async runCompensated(script: readonly string[]): Promise<void> {
    const { undo, undoLog } = this.keys;
    await this.loading(() => KEYS.map((key) => this.object(key)));
    undoLog.begin();
    for (const line of script) this.reply(line);
    const changes = undoLog.endCommand();
    undoLog.markForUndo(changes);
    for (let change = changes; change !== null; change = change.next) undo.undoChange(change);
    undoLog.forget(changes);
    this.events.length = 0;
  }

  /** Returns what a write can leave behind in this store, without loading anything or changing the form of a key. */
  private traces(): unknown {
    const { keys } = this;
    const [db] = keys.databases;
    const states = KEYS.map((key) => {
      const state = keys.shard(db, slotOf(key)).peek(key)?.toState();
      return [state?.context.hash() ?? 0, state?.checksum() ?? 0, state?.listRememberedRemovals() ?? []];
    });
    const { expired, expiredFields } = keys.stats;
    const counts = { keys: db.keys, expired, expiredFields, unsent: keys.outbox?.count, events: this.events.length };
    return { states, counts, journal: keys.journal.w.pos };
  }

  /** Returns the records for other nodes, and empties the outbox. */
  takeRecords(): Buffer[] {
    const { outbox, journal } = this.keys;
    const { buf } = journal.w;
    const starts = outbox?.starts.slice(0, outbox.count) ?? [];
    outbox?.clear();
    return starts.map((at) => Buffer.from(buf.subarray(at, at + 4 + buf.readUInt32LE(at))));
  }

  /** Changes the form of the keys: packs or unpacks them, unloads them, or unloads the leaves of large collections. */
  async reshape(how: string): Promise<void> {
    const { checkpointer, keyCache } = this.side.store;
    const shard = this.keys.shard(this.keys.databases[0], 0);
    if (how === 'pack') for (const o of [...shard.objects.values()]) this.keys.residents.repack(shard, o);
    else if (how === 'unpack') for (const key of KEYS) shard.get(key);
    else {
      await this.wait(checkpointer.drain());
      if (how === 'unload') keyCache.clear();
      else
        for (const o of shard.objects.values())
          if (keyCache.leafCache.hasLeavesToShed(o)) keyCache.leafCache.shed(o, Number.POSITIVE_INFINITY);
    }
  }

  /** Returns a store that has started from what a crash would leave of this one. */
  async restarted(): Promise<Node> {
    await this.wait(this.keys.journal.flush());
    const engine = copyAfterCrash(this.engine, new MemoryEngine());
    const next = new Node(await this.wait(Side.open(1, this.side.time, this.keys.isSoleMember, engine)), engine);
    await this.wait(next.keys.catchUpAll());
    return next;
  }

  async shown(): Promise<unknown[]> {
    const replies = [];
    for (const line of KEYS.flatMap(readsOf)) replies.push([line, await this.loading(() => this.side.reply(line))]);
    return replies;
  }
}

const FORMS = ['pack', 'unpack', 'unload', 'shed'];

interface Step {
  who: number;
  /** A command, one of `FORMS`, or another action of `World.take`. */
  line: string;
  /** The commands that the same store runs and undoes before the step. */
  undone: string[];
  /** Which of the records in flight arrive after the step. */
  arrival: 'all' | 'none' | 'last';
}

class World {
  readonly nodes: Node[];
  private readonly flight: [Node, Buffer][] = [];

  private constructor(nodes: Node[]) {
    this.nodes = nodes;
    for (const [i, node] of nodes.entries()) node.peer = nodes[(i + 1) % nodes.length];
  }

  static async open(size: number, time: VirtualTime): Promise<World> {
    const nodes = [];
    for (let seed = 1; seed <= size; seed++) {
      const engine = new MemoryEngine();
      nodes.push(new Node(await Side.open(seed, time, size === 1, engine), engine));
    }
    return new World(nodes);
  }

  /** Takes a step, and returns its reply and its keyspace events. */
  async take({ who, line, arrival }: Step): Promise<unknown> {
    const node = this.nodes[who];
    let reply: unknown = null;
    if (FORMS.includes(line)) await node.reshape(line);
    else if (line === 'restart') node.keys.chainStart = node.keys.clock.next();
    else if (line !== 'wait')
      reply = await node.loading(() => {
        for (const key of KEYS) node.object(key);
        return node.reply(line);
      });
    const events = node.events.splice(0);
    this.send(node);
    if (arrival !== 'none') await this.deliver(arrival === 'last' ? -1 : 0);
    return [reply, events];
  }

  send(from: Node): void {
    for (const record of from.takeRecords())
      for (const node of this.nodes) if (node !== from) this.flight.push([node, record]);
  }

  async deliver(from = 0): Promise<void> {
    for (const [node, record] of this.flight.splice(from)) {
      await node.loading(() => KEYS.map((key) => node.object(key)));
      applyRecord(node.keys, record, 0, record.length, 0, false);
      node.events.length = 0;
    }
  }
}

const by = (who: number, line: string, undone: string[] = [], arrival: Step['arrival'] = 'all'): Step => ({
  who,
  line,
  undone,
  arrival,
});

function stepsFor(type: string, size: number, arrivals: readonly Step['arrival'][]): fc.Arbitrary<Step[]> {
  const writes = [
    oneOf(16, ...WRITES[type]),
    oneOf(4, ...KEY_WRITES),
    oneOf(1, ...Object.values(WRITES).map(([w]) => w)),
  ];
  if (type in FILLS) writes.push(oneOf(1, FILLS[type]));
  if (type === 'string') writes.push(oneOf(3, PUT_SEEN));
  const step = fc.record({
    who: fc.nat(size - 1),
    line: fc.oneof(...writes, oneOf(8, ...FORMS, 'wait', 'wait', 'restart')),
    undone: fc.oneof(fc.constant<string[]>([]), fc.array(fc.oneof(...writes), { minLength: 1, maxLength: 4 })),
    arrival: fc.constantFrom(...arrivals),
  });
  const starts = type in FILLS ? [[], [], [FILLS[type], 'shed']] : [[]];
  return fc
    .tuple(fc.constantFrom(...starts), fc.array(step, { maxLength: 16, size: 'max' }))
    .map(([first, steps]) => [...first.map((line) => by(0, line)), ...steps]);
}

/** @param isCompensated True if the replicas get each script before it is undone. */
async function play(size: number, steps: readonly Step[], isCompensated = false): Promise<void> {
  const times = [new VirtualTime(), new VirtualTime()];
  const [real, model] = [await World.open(size, times[0]), await World.open(size, times[1])];
  /** Gives both worlds the same time and timestamps, which an undone script has advanced in only one of them. */
  const alignClocks = async (ms: number) => {
    const now = Math.max(...times.map((time) => time.monotonic())) + ms;
    for (const time of times) await time.advance(now - time.monotonic());
  };
  for (const step of steps) {
    const node = real.nodes[step.who];
    if (step.undone.length > 0 && isCompensated) {
      // Restored entries have new dots, so a write that is concurrent with their restoration would not replace them.
      for (const world of [real, model]) await world.deliver();
      await node.runCompensated(step.undone);
      real.send(node);
      await real.deliver();
      assert.deepEqual(await node.shown(), await model.nodes[step.who].shown());
    } else if (step.undone.length > 0) await node.runUndone(step.undone);
    await alignClocks(step.line === 'wait' ? 1000 : 2);
    assert.deepEqual(await real.take(step), await model.take(step));
    await alignClocks(2);
  }
  for (const world of [real, model]) await world.deliver();
  await alignClocks(2);
  for (const [i, node] of real.nodes.entries()) assert.deepEqual(await node.shown(), await model.nodes[i].shown());

  const [node] = real.nodes;
  const restarted = await node.restarted();
  assert.deepEqual(await restarted.shown(), await node.shown());
  for (const key of KEYS) {
    const copies = [...real.nodes, restarted].map((one) => copyOf(0, one.object(key)));
    if (size > 1) for (const copy of copies) assert.deepEqual(copy, copies[0]);
  }
}

const RUNS = { numRuns: scaled(2, 12, 500) };
const TYPES = Object.keys(WRITES);

for (const type of TYPES)
  for (const [size, where] of [
    [1, 'a single node'],
    [3, 'any replica'],
  ] as const)
    scaledTest(`a script on a ${type} that is undone leaves no trace on ${where}`, () => {
      const steps = stepsFor(type, size, ['all', 'all', 'none', 'last']);
      return fc.assert(
        fc.property(steps, (all) => play(size, all)),
        RUNS,
      );
    });

for (const type of cases(['counter', 'stream'], TYPES))
  scaledTest(`a script on a ${type} that the replicas have got is undone by compensating events`, () => {
    const steps = stepsFor(type, 3, ['all']).map((all) =>
      all
        // A restored stream entry counts as a late one, so a consumer group delivers it again.
        .filter(({ line }) => !line.startsWith('XREADGROUP'))
        // An increment of a score is subtracted as a double, which may round the last digit.
        .map((step) => ({
          ...step,
          undone: step.undone.filter((line) => type !== 'zset' || !line.startsWith('ZINCRBY')),
        })),
    );
    return fc.assert(
      fc.property(steps, (all) => play(3, all, true)),
      RUNS,
    );
  });

const REGRESSIONS: Record<string, Step[]> = {
  "an increment beside another node's restored run": [
    by(1, 'INCR k'),
    by(0, 'GET k', ['DEL k']),
    by(0, 'INCR k', ['INCR k']),
  ],
  "an increment beside another node's restored run in a packed key": [
    by(1, 'INCR k'),
    by(0, 'pack', ['DEL k']),
    by(0, 'INCR k', ['INCR k']),
  ],
  'a second trim of a stream': [
    by(0, 'XADD k 1-* f v'),
    by(0, 'XADD k MAXLEN 1 2-* f x'),
    by(0, 'XLEN k', ['XTRIM k MAXLEN 0']),
  ],
  'an increment that has removed an expired field': [
    by(0, 'HSETEX k PX 900 FIELDS 1 b 5'),
    by(0, 'HSET k a 1'),
    by(0, 'wait'),
    by(0, 'HSET k a 1', ['HINCRBY k a 2']),
  ],
  'a write that has removed an expired key': [by(0, 'SET k 5 PX 900'), by(0, 'wait'), by(0, 'INCR k', ['INCR k'])],
  'a deletion of two types': [by(0, 'SET k a', [], 'none'), by(1, 'RPUSH k a b'), by(0, 'LLEN k', ['DEL k'])],
  'an overwrite of a TTL that was set concurrently': [
    by(0, 'INCR k'),
    by(0, 'APPEND k 1', [], 'none'),
    by(1, 'PEXPIRE k 900'),
    by(0, 'GET k', ['INCR k', 'APPEND k 1']),
  ],
  'a deletion of two concurrent edits of a counter': [
    by(0, 'INCR k'),
    by(1, 'APPEND k 1', [], 'none'),
    by(0, 'APPEND k 1'),
    by(0, 'pack', ['DEL k']),
    by(0, 'unload'),
  ],
};

for (const [name, steps] of Object.entries(REGRESSIONS))
  test(`${name} is undone in either way`, async () => {
    await play(3, steps);
    await play(3, steps, true);
  });

test('a key that has expired by the TTL of a concurrent write stays expired when a write is undone', async () => {
  for (const [first, second] of [
    ['SET k 1 PX 900', 'SETNX k 2'],
    ['INCR k; PEXPIRE k 900', 'INCR k'],
    ['APPEND k a; PEXPIRE k 900', 'APPEND k b'],
    ['SADD k a; PEXPIRE k 900', 'SADD k b'],
    ['XADD k 1-1 f v; PEXPIRE k 900', 'XADD k 2-1 f v'],
  ])
    for (const undone of ['DEL k', 'SET k 3', second]) {
      const concurrent = [...first.split('; ').map((line) => by(1, line, [], 'none')), by(0, second)];
      await play(3, [...concurrent, by(0, 'wait'), by(0, 'EXISTS k', [undone]), by(1, second)], true);
    }
});

test('a counter that is newer than a TTL that has passed does not expire when a write is undone', async () => {
  const expired = [by(1, 'INCR k', [], 'none'), by(1, 'PEXPIRE k 900', [], 'none'), by(1, 'wait', [], 'none')];
  await play(3, [...expired, by(0, 'INCR k'), by(0, 'GET k', ['DEL k'])], true);
});

test('two writes that are undone one by one leave a concurrent write with its own TTL', async () => {
  for (const [theirs, wait, ours, ttl] of [
    [['SETNX k 1'], 0, 'SET k 2 PX 900', -1],
    [['SADD k a'], 0, 'SADD k b; PEXPIRE k 900', -1],
    [['INCR k', 'PEXPIRE k 900'], 1000, 'INCR k', -2],
  ] as const) {
    const time = new VirtualTime();
    const world = await World.open(3, time);
    const [node] = world.nodes;
    const { undo, undoLog } = node.keys;
    const recorded = (lines: string) => {
      undoLog.begin();
      for (const line of lines.split('; ')) node.reply(line);
      return undoLog.endCommand();
    };
    const first = wait === 0 ? recorded(ours) : null;
    await time.advance(2);
    for (const line of theirs) await world.take(by(1, line, [], 'none'));
    await time.advance(wait);
    const earlier = first ?? recorded(ours);
    await world.deliver();
    const later = recorded('DEL k');
    await time.advance(1000);
    for (const changes of [later, earlier]) for (let c = changes; c !== null; c = c.next) undo.undoChange(c);
    assert.equal(node.reply('TTL k'), ttl, ours);
  }
});

test('a key whose expiry an undo has kept comes back with a longer TTL that arrives later', async () => {
  for (const creation of ['SETNX k 1', 'APPEND k a', 'SADD k a']) {
    const time = new VirtualTime();
    const world = await World.open(3, time);
    for (const step of [by(1, creation, [], 'none'), by(1, 'PEXPIRE k 900', [], 'none'), by(0, creation)]) {
      await world.take(step);
      await time.advance(2);
    }
    await world.take(by(1, 'EXPIRE k 101', [], 'none'));
    await time.advance(1000);
    await world.nodes[0].runCompensated(['DEL k']);
    world.send(world.nodes[0]);
    await world.deliver();
    const ttls = world.nodes.map((node) => node.reply('TTL k'));
    assert.deepEqual(ttls, [100, 100, 100], creation);
  }
});

test('a command whose writes a nested BGSAVE has sealed is undone on disk too', async () => {
  const [node] = (await World.open(1, new VirtualTime())).nodes;
  const { journal, undo, undoLog } = node.keys;
  node.reply('RPUSH k a');
  undoLog.begin();
  node.reply('RPUSH k b');
  void journal.flush();
  node.reply('LPOP k');
  undo.undoFailedCommand();
  for (const one of [node, await node.restarted()])
    assert.deepEqual(await one.loading(() => one.reply('LRANGE k 0 -1')), ['a']);
});

test('a command that is undone keeps its swaps of databases in the journal, and nothing else', async () => {
  const [node] = (await World.open(1, new VirtualTime())).nodes;
  const { undo, undoLog, wholeDatabases } = node.keys;
  undoLog.begin();
  node.reply('SET k a');
  wholeDatabases.swap(0, 1);
  node.reply('SET j b');
  undo.undoFailedCommand();
  const { databasesByNumber } = (await node.restarted()).keys;
  assert.deepEqual(
    databasesByNumber.map(({ index, keys }) => [index, keys]),
    [
      [1, 0],
      [0, 0],
    ],
  );
});
