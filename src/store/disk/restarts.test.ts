// @isolation simulated
/**
 * A start shows what was shown before it, however far the rows are ahead of the journal's beginning. Under load they
 * always are: a checkpoint takes keys as they are by then, and drops only the batches from before it began. Keys here
 * come and go often, because a node that is alone forgets what they were.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { RowBatch } from '../../ports/engine.ts';
import { longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { MISS } from '../keyspace/command-scope.ts';
import { Store } from '../store.ts';
import { applyRecord } from '../write/replica-check.ts';

/** Keeps the batches that checkpoints have asked it to drop, until `catchUp`. */
class LateEngine extends MemoryEngine {
  private readonly asked: number[] = [];
  /** Rows are written as by 0.3.0 and older. */
  omitsMarks = false;
  /** Called before the keys of a checkpoint are encoded, and after that. */
  duringCheckpoint = () => {};

  override async beginRows(): Promise<void> {
    this.duringCheckpoint();
    await super.beginRows();
  }

  override writeRows(batch: RowBatch): Promise<void> {
    this.duringCheckpoint();
    return super.writeRows(this.omitsMarks ? { ...batch, puts: batch.puts.map((row) => row.slice(0, 8)) } : batch);
  }

  override async dropJournal(upTo: number): Promise<void> {
    this.asked.push(upTo);
  }

  /** Drops what the earliest checkpoint has asked for. */
  async catchUp(): Promise<void> {
    await super.dropJournal(this.asked.shift() ?? 0);
  }
}

/** Whether the node takes itself to be alone while it replays, and afterwards. */
const WAYS = {
  alone: { atStart: true, later: true },
  'as the only member of a cluster': { atStart: false, later: true },
  'with peers': { atStart: false, later: false },
};
type Way = (typeof WAYS)[keyof typeof WAYS];

const READS = [
  'TYPE @',
  'PEXPIRETIME @',
  'GET @',
  'HGETALL @',
  'HPEXPIRETIME @ FIELDS 2 a b',
  'SMEMBERS @',
  'LRANGE @ 0 -1',
  'ZRANGE @ 0 -1 WITHSCORES',
  'XRANGE @ - +',
];

/** The errors that come from what a key holds. After any other one a write would have tested nothing. */
const REFUSALS = /^WRONGTYPE |^INVALIDOBJ |no such key|not an integer|not a valid float|would overflow|siblings/i;

class Node {
  private readonly time = new VirtualTime();
  way: Way;
  private engine = new LateEngine();
  private side!: Side;
  private starts = 0;
  private written = 0;
  /** The context of the last `DGET k`. */
  private token = '';
  /** The latest write. */
  private last = 'GET k';

  constructor(way: Way) {
    this.way = way;
  }

  private during<T>(work: Promise<T>): Promise<T> {
    return this.time.until(work, 10_000);
  }

  async start(): Promise<void> {
    this.side = await this.during(Side.open(++this.starts, this.time, this.way.atStart, this.engine));
    this.side.store.keys.isSoleMember = this.way.later;
  }

  private async reply(line: string, side = this.side): Promise<unknown> {
    for (;;) {
      try {
        return side.reply(line);
      } catch (error) {
        if (error !== MISS) throw error;
        await this.during(side.store.keyCache.load([side.store.keys.scope.missing!]));
      }
    }
  }

  private async shown(side: Side): Promise<unknown[]> {
    const all: unknown[] = [];
    for (const key of ['k', 'other']) {
      for (const line of READS) all.push(await this.reply(line.replace('@', key), side));
      const versions = await this.reply(`DGET ${key}`, side);
      all.push(Array.isArray(versions) ? versions[1] : versions);
    }
    return all;
  }

  /** @param isRestored the files are a backup, so the node takes a new actor */
  private async restart(isRestored: boolean): Promise<void> {
    const before = this.side;
    await this.during(before.store.journal.flush());
    this.engine = copyAfterCrash(this.engine, new LateEngine());
    if (isRestored) await this.engine.setMeta('restored', Buffer.from('yes'));
    await this.start();
    assert.deepEqual(await this.shown(this.side), await this.shown(before));
    const [now, was] = [this.side, before].map(({ store }) => store.keys.databases[0].keys);
    assert.equal(now, was, 'the count of keys');
    await this.during(before.store.close());
  }

  /** Takes a record from a peer. */
  receive(record: Buffer): void {
    applyRecord(this.side.store.keys, record, 0, record.length, 0, false);
  }

  get intervals(): number {
    return this.side.state('k').context.size;
  }

  private filled(line: string): string {
    return line
      .replaceAll('#', () => String(++this.written))
      .replace(' CONTEXT', this.token === '' ? '' : ` CONTEXT ${this.token}`);
  }

  /** During a busy one the latest write comes again and again, so that rows have a part of a batch. */
  private async checkpoint(kind: string): Promise<void> {
    const { engine, side } = this;
    engine.omitsMarks = kind === 'old fold';
    let left = kind === 'busy fold' ? 3 : 0;
    engine.duringCheckpoint = () => {
      try {
        if (left-- > 0) side.reply(this.filled(this.last));
      } catch (error) {
        if (error !== MISS) throw error;
      }
    };
    await this.during(side.store.checkpointer.drain());
    left = 0;
  }

  async step(line: string): Promise<void> {
    const { store } = this.side;
    if (line === 'restart' || line === 'restore') await this.restart(line === 'restore');
    else if (line.endsWith('fold')) await this.checkpoint(line);
    else if (line === 'drop') await this.engine.catchUp();
    else if (line === 'flush') store.keys.wholeDatabases.flush(store.keys.databases[0]);
    else if (line === 'wait') await this.time.advance(30);
    else if (line === 'DGET k') {
      const reply = await this.reply(line);
      if (Array.isArray(reply)) this.token = reply[0];
    } else {
      this.last = line;
      const reply = String(await this.reply(this.filled(line)));
      if (/^[A-Z]{3,} /.test(reply)) assert.match(reply, REFUSALS);
    }
  }
}

/** Too much for the key's own row. */
const many = (item: (i: number) => string) => Array.from({ length: 120 }, (_, i) => item(i).padEnd(90, '.')).join(' ');

/** `#` stands for a new number. */
const WRITES = {
  list: ['RPUSH k #', 'LPUSH k # #', 'LPOP k', 'RPOP k 2', 'LMOVE k other LEFT RIGHT', `RPUSH k ${many(() => '#')}`],
  hash: [
    'HSET k a #',
    'HSET k b # f# #',
    'HINCRBY k a 1',
    'HDEL k a',
    'HDEL k a b',
    'HPEXPIRE k 20 FIELDS 1 a',
    `HSET k ${many((i) => `f${i} #`)}`,
  ],
  set: ['SADD k a', 'SADD k #', 'SREM k a', 'SPOP k', 'SUNIONSTORE k k other'],
  zset: ['ZADD k # a', 'ZADD k 1 #', 'ZINCRBY k 1 a', 'ZPOPMIN k', 'ZREM k a'],
  stream: ['XADD k * f #', 'XADD k MAXLEN 1 * f #', 'XTRIM k MAXLEN 0'],
  string: ['SET k #', 'SET k # PX 20', 'INCR k', 'INCR k', 'INCRBYFLOAT k 0.5', 'APPEND k #', 'SETBIT k 90000 1'],
  versions: ['DSET k #', 'DGET k', 'DSET k # CONTEXT', 'DDEL k CONTEXT', 'INCR k', 'PFADD k #'],
};
const OF_ANY_TYPE = [
  'DEL k',
  'DEL k',
  'DEL k',
  'PEXPIRE k 20',
  'EXPIRE k 100',
  'RENAME k other',
  'COPY other k REPLACE',
];
const EVENTS = ['fold', 'busy fold', 'old fold', 'drop', 'wait', 'restart', 'restore']
  .flatMap((event) => [event, event])
  .concat('flush');

const lines = fc
  .constantFrom(...Object.values(WRITES))
  .chain((writes) =>
    fc.array(
      fc.oneof(
        { weight: 10, arbitrary: fc.constantFrom(...writes) },
        { weight: 1, arbitrary: fc.constantFrom(...Object.values(WRITES).flat()) },
        { weight: 4, arbitrary: fc.constantFrom(...OF_ANY_TYPE) },
        { weight: 5, arbitrary: fc.constantFrom(...EVENTS) },
      ),
      { maxLength: 30, size: 'max' },
    ),
  );

const FAILED_ONCE: string[][] = [
  ['RPUSH k #', 'LPOP k', 'RPUSH k #', 'fold'],
  ['SET k #', 'restore', 'SET k #', 'fold'],
].flatMap((all) => [all, all.with(-1, 'old fold')]);

for (const [name, way] of Object.entries(WAYS))
  (way.atStart === way.later ? scaledTest : longTest)(`a start shows what was shown before it, ${name}`, async () => {
    const property = fc.property(lines, async (all) => {
      const node = new Node(way);
      await node.start();
      for (const line of [...all, 'restart', 'fold', 'restart']) await node.step(line);
    });
    await fc.assert(property, {
      numRuns: FAILED_ONCE.length + scaled(4, 187, 450),
      examples: FAILED_ONCE.map((all): [string[]] => [all]),
    });
  });

for (const [start, way] of [
  ['restart', WAYS.alone],
  ['restore', WAYS.alone],
  ['restart', WAYS['with peers']],
] as const)
  (start === 'restart' && way.later ? test : longTest)(
    `a key that came and went often has a short context after a ${start}${way.later ? '' : ' with peers'}`,
    async () => {
      const rounds = (write: string) => Array.from({ length: 20 }, () => [write, 'DEL k', 'SET other #']).flat();
      for (const write of ['RPUSH k #', 'SET k #', 'INCR k'])
        for (const after of [[], ['fold']]) {
          const node = new Node(WAYS.alone);
          await node.start();
          for (const line of [...rounds(write), write, ...after]) await node.step(line);
          node.way = way;
          await node.step(start);
          assert.equal(node.intervals, 1);
        }
    },
  );

for (const [start, name] of [
  ['restart', 'with peers'],
  ['restore', 'alone'],
] as const)
  test(`a peer's write that came after a later one is there after a ${start} ${name}`, async () => {
    const peer = await Side.open(100, new VirtualTime());
    for (const member of 'abc') peer.run(`SADD k ${member}`);
    const [first, , third] = peer.made;
    const node = new Node(WAYS['with peers']);
    await node.start();
    node.receive(third.record);
    for (const line of ['fold', 'drop']) await node.step(line);
    node.receive(first.record);
    node.way = WAYS[name];
    await node.step(start);
    assert.equal(node.intervals, 2);
  });

test("with peers, a write of this node that comes back to it leaves a peer's tombstone alone", async () => {
  const time = new VirtualTime();
  // the second has the actor of the node, which has lost its journal
  const [peer, earlier] = await Promise.all([Side.open(100, time), Side.open(1, time)]);
  for (const line of ['SET k 1', 'DEL k']) peer.run(line);
  await time.advance(5);
  earlier.run('SADD k a');
  const node = new Node(WAYS['with peers']);
  await node.start();
  for (const { record } of [...peer.made, ...earlier.made]) node.receive(record);
  await node.step('restart');
  assert.equal(node.intervals, 2);
});

for (const where of ['the journal', 'rows'])
  test(`a start with fewer databases than a SWAPDB in ${where} has used is refused`, async () => {
    const [time, engine] = [new VirtualTime(), new MemoryEngine()];
    const { store } = await time.until(Side.open(1, time, true, engine), 10_000);
    store.keys.wholeDatabases.swap(0, 1);
    if (where === 'rows') await time.until(store.reload(), 10_000);
    await time.until(store.close(), 10_000);
    const ports = { engine, clock: time, timers: time, random: new SeededRandom(2), log: new QuietLog() };
    const opening = Store.open({ ...ports, databases: 1, partitions: 1, maxSiblings: 10, sync: 'everysec' });
    await assert.rejects(time.until(opening, 10_000), /raise 'databases'/);
  });
