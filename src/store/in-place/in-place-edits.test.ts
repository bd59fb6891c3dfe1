// @isolation simulated
/**
 * Tests the fast path that edits small collections as bytes. Commands must give the same replies as on the general
 * path, and another store that applies their records as general events must reach the same states and checksums.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteWriter } from '../../base/bytes.ts';
import { actorNumber } from '../../causality/actors.ts';
import { encodeEntries } from '../../crdt/state/encoding.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import type { UndoRecord } from '../memory/undo-log.ts';

const RUNS = scaled(8, 33, 400);
/** `npm test` tries each property with one or two types, and `npm run test:long` tries it with all. */
const testIf = (isUsual: boolean) => (isUsual ? scaledTest : longTest);
const scratch = new ByteWriter();
const ACTORS = ['an actor', 'any else'].map(actorNumber);

const key = fc.constantFrom('k', 'k', 'other');
const name = fc.constantFrom('a', 'b', 'c', 'dd', '1', '22', 'x'.repeat(70), 'y'.repeat(130));
const value = fc.constantFrom('1', '5', 'v', '-3', 'w'.repeat(64), 'z'.repeat(65), 'u'.repeat(200), 'long'.repeat(300));
const score = fc.constantFrom('1', '-1', '0', '-0', '2.5', 'inf', '-inf', '1e300', 'x');
const words = (...parts: fc.Arbitrary<string>[]) => fc.tuple(...parts).map((all) => all.join(' '));
const some = (...parts: fc.Arbitrary<string>[]) =>
  fc.array(words(...parts), { minLength: 1, maxLength: 5 }).map((all) => all.join(' '));
const is = fc.constant;
const hash = fc.oneof(
  words(is('HSET'), key, some(name, value)),
  words(is('HSET'), key, some(name, value)),
  words(is('HDEL'), key, some(name)),
  words(is('HINCRBY'), key, name, fc.constantFrom('1', '-7', '9007199254740991', 'x')),
  words(fc.constantFrom('HGET', 'HEXISTS'), key, name),
  words(is('HGETALL'), key),
);
const set = fc.oneof(
  words(is('SADD'), key, some(name)),
  words(is('SADD'), key, some(name)),
  words(is('SADD'), key, some(fc.constantFrom('7', '-1', '9007199254740993', '9007199254740992', '07'))),
  words(is('SREM'), key, some(name)),
  words(fc.constantFrom('SMEMBERS', 'SCARD'), key),
);
const zset = fc.oneof(
  words(is('ZADD'), key, some(score, name)),
  words(is('ZADD'), key, some(score, name)),
  words(is('ZADD'), key, fc.constantFrom('NX', 'XX', 'GT'), score, name),
  words(is('ZINCRBY'), key, score, name),
  words(is('ZREM'), key, some(name)),
  words(is('ZRANGE'), key, is('0 -1 WITHSCORES')),
);
const list = fc.oneof(
  words(fc.constantFrom('RPUSH', 'LPUSH'), key, some(value)),
  words(fc.constantFrom('RPUSH', 'LPUSH'), key, some(value)),
  words(fc.constantFrom('RPOP', 'LPOP', 'LLEN'), key),
  words(is('LMOVE'), key, key, fc.constantFrom('LEFT', 'RIGHT'), fc.constantFrom('LEFT', 'RIGHT')),
  words(is('LINSERT'), key, is('BEFORE'), value, value),
  words(is('LRANGE'), key, is('0 -1')),
);
const any = fc.oneof(
  words(is('EXPIRE'), key, fc.constantFrom('100', '20', '1000', '-1', 'x')),
  words(fc.constantFrom('PERSIST', 'TTL', 'TYPE', 'OBJECT ENCODING'), key),
);
const rare = fc.oneof(words(is('DEL'), key), words(is('SET'), key, value), is('RENAME k other'), hash, set, zset, list);
const rest = fc.constantFrom(
  'pack',
  'pack',
  'pack',
  'pack',
  'unpack',
  'wait',
  'restart',
  'hand over',
  'take turns',
  'take turns',
);
const undo = fc.constantFrom('note', 'note', 'note', 'revert 0', 'revert 1', 'forget 0', 'forget 1');

const each = (word: string, item: (i: number) => string) =>
  `${word} k ${Array.from({ length: 60 }, (_, i) => item(i)).join(' ')}`;
/** For each type, a command that creates a collection too large to be packed. */
const LARGE: Record<string, string> = {
  hash: each('HSET', (i) => `field${i} ${'v'.repeat(80)}`),
  set: each('SADD', (i) => `member${i}${'m'.repeat(80)}`),
  zset: each('ZADD', (i) => `${i % 7} member${i}${'m'.repeat(80)}`),
  list: each('RPUSH', (i) => `element${i}${'e'.repeat(80)}`),
};

function lines(own: fc.Arbitrary<string>, undoes = false, large = 'TYPE k'): fc.Arbitrary<string[]> {
  const line = fc.oneof(
    { weight: 14, arbitrary: own },
    { weight: 2, arbitrary: any },
    { weight: 1, arbitrary: rare },
    { weight: 5, arbitrary: rest },
    { weight: undoes ? 6 : 0, arbitrary: undo },
  );
  return fc
    .tuple(fc.constantFrom([], [], [large]), fc.array(line, { maxLength: 50, size: 'max' }))
    .map(([first, rest]) => [...first, ...rest]);
}

/**
 * Returns a key's complete state as text, for comparison. A single node (`sole`) keeps nothing of a deleted key, so a
 * key that is written again there starts with a new context.
 */
function stateOf({ store: { keys } }: Side, name: string, sole: boolean): string {
  const state = keys.shard(keys.databases[0], slotOf(name)).peek(name)?.toState() ?? new KeyState();
  const a = keys.packed.findKey(0, name);
  if (a !== 0) assert.equal(keys.packed.contextHash(a), state.context.hash());
  scratch.reset();
  encodeEntries(state, scratch);
  return `${state.count} ${state.bytes} ${state.checksum()} ${sole ? scratch.latin1() : fingerprint(state)}`;
}

async function play(all: readonly string[], sole: boolean): Promise<number> {
  const time = new VirtualTime();
  const one = await Side.open(1, time, sole);
  const general = await Side.open(2, time, sole);
  const other = await Side.open(3, time, sole);
  const replica = await Side.open(4, time, sole);
  const send = () => {
    for (const m of one.made.splice(0)) {
      other.receive(m);
      const { keys } = replica.store;
      const slot = slotOf(m.key);
      keys.scope.now = time.now();
      replica.apply(m, keys.contextHashOf(keys.databases[0], Buffer.from(m.key), 0, m.key.length, slot, true));
    }
  };
  // Force this store to take the general path.
  general.store.keys.editableCollection = () => -1;
  general.store.keys.edits.beginInObject = () => false;
  general.store.keys.editableString = () => -1;
  general.store.keys.strings.setBytes = () => false;
  general.store.keys.strings.incrementBytes = () => Number.NaN;
  let packed = 0;
  let notes = false;
  /** For each command that may still be undone, its undo records in the two stores. */
  const done: [UndoRecord | null, UndoRecord | null][] = [];
  for (const line of all) {
    const [word, i] = line.split(' ');
    if (line === 'note') notes = true;
    else if (word === 'revert' || word === 'forget') {
      const [changes] = done.splice(Number(i), 1);
      [one, general].forEach((side, n) => {
        const { undoLog, undo } = side.store.keys;
        const change = changes?.[n] ?? null;
        if (word === 'revert') {
          undoLog.markForUndo(change);
          for (let c = change; c !== null; c = c.next) undo.undoChange(c);
        }
        undoLog.forget(change);
        side.collect();
      });
      general.made.length = 0;
      send();
    } else if (line === 'wait') await time.advance(1500);
    else if (line === 'unpack') one.state('k');
    else if (line === 'pack') for (const side of [one, general, other, replica]) side.store.keyCache.pack();
    else if (line === 'restart' || line === 'hand over' || line === 'take turns') {
      // The next write starts a new context interval, of the same actor or another. Actors that take turns extend their
      // own intervals.
      for (const changes of done.splice(0))
        [one, general].forEach((side, n) => void side.store.keys.undoLog.forget(changes[n]));
      for (const { store } of [one, general]) {
        if (line !== 'take turns') store.keys.chainStart = store.hlc.next();
        if (line !== 'restart' && !sole) store.keys.actor = store.keys.actor === ACTORS[0] ? ACTORS[1] : ACTORS[0];
      }
    } else {
      if (one.store.keys.packed.size > 0) packed++;
      if (notes) for (const side of [one, general]) side.store.keys.undoLog.begin();
      assert.deepEqual(one.run(line), general.run(line), line);
      if (notes) done.push([one.store.keys.undoLog.endCommand(), general.store.keys.undoLog.endCommand()]);
      notes = false;
      general.made.length = 0;
      send();
    }
    for (const k of ['k', 'other']) {
      assert.equal(stateOf(one, k, sole), stateOf(other, k, sole), `${k} after ${line}`);
      if (!sole) assert.equal(stateOf(replica, k, sole), stateOf(other, k, sole), `${k} at a replica after ${line}`);
    }
    assert.equal(one.store.keys.databases[0].keys, general.store.keys.databases[0].keys);
    assert.equal(one.store.keys.databases[0].expires, general.store.keys.databases[0].expires);
  }
  return packed;
}

for (const sole of [true, false])
  for (const [type, own] of Object.entries({ hash, set, zset, list }))
    testIf(!sole && (own === hash || own === list))(
      `a ${type} that is written as bytes is what events make of it, ${sole ? 'alone' : 'in a cluster'}`,
      async () => {
        let packed = 0;
        await fc.assert(
          fc.property(lines(own, false, LARGE[type]), async (all) => {
            packed += await play(all, sole);
          }),
          { numRuns: RUNS },
        );
        assert.ok(packed > 4 * RUNS);
      },
    );

const text = fc.constantFrom('1', '-5', '0', '9007199254740991', 'v', '007', '1.5', 't'.repeat(50));
const string = fc.oneof(
  words(is('INCR'), key),
  words(fc.constantFrom('INCRBY', 'DECRBY'), key, fc.constantFrom('0', '1', '-3', '9007199254740991')),
  words(is('INCR'), key),
  words(is('SET'), key, text),
  words(is('SET'), key, text, is('EX 500')),
  words(is('EXPIRE'), key, fc.constantFrom('100', '1000')),
  words(fc.constantFrom('GET', 'STRLEN', 'TTL', 'PERSIST', 'DEL'), key),
  words(is('APPEND'), key, text),
  words(is('SETBIT'), key, fc.constantFrom('0', '7', '77', '4000'), fc.constantFrom('0', '1')),
  words(is('PFADD'), key, text),
  words(is('INCRBYFLOAT'), key, is('0.5')),
);
for (const sole of [true, false])
  testIf(sole)(
    `a counter that is written as bytes is what events make of it, ${sole ? 'alone' : 'in a cluster'}`,
    async () => {
      await fc.assert(
        fc.property(lines(string), async (all) => void (await play(all, sole))),
        { numRuns: RUNS },
      );
    },
  );

/**
 * A regression case: the second EXPIRE wrote nothing because its time was the same, so undoing the first removed the
 * key's expiry time.
 */
const TWO_DEADLINES = ['SADD k a', 'note', 'EXPIRE k 1000', 'EXPIRE k 1000', 'revert 0'];

for (const [type, own] of Object.entries({ hash, set, zset, list, string }))
  testIf(own === set)(`what has been written to a ${type} as bytes is undone as events are`, async () => {
    await fc.assert(
      fc.property(lines(own, true, LARGE[type]), async (all) => void (await play(all, false))),
      { numRuns: RUNS, examples: [[TWO_DEADLINES]] },
    );
  });

/** Returns everything that a client can read from the two keys. */
const seenOf = (side: Side) =>
  ['k', 'other'].flatMap((k) =>
    ['TYPE @', 'PTTL @', 'GET @', 'HGETALL @', 'SMEMBERS @', 'LRANGE @ 0 -1', 'ZRANGE @ 0 -1 WITHSCORES'].map((line) =>
      side.run(line.replace('@', k)),
    ),
  );

for (const [type, own] of Object.entries({ hash, set, zset, list, string }))
  testIf(own === zset)(
    `alone, a script that writes and deletes a ${type} counts as a whole or leaves no trace`,
    async () => {
      // OBJECT is left out, because a string's encoding is not part of its state and an undo does not restore it.
      const line = fc.oneof(own, own, own, any, rare, words(is('DEL'), key)).filter((l) => !l.startsWith('OBJECT'));
      const script = fc.tuple(fc.array(line, { maxLength: 6 }), fc.boolean());
      const property = fc.property(fc.array(script, { maxLength: 12, size: 'max' }), async (scripts) => {
        const time = new VirtualTime();
        const [one, plain, replayed] = await Promise.all([1, 2, 3].map((seed) => Side.open(seed, time, true)));
        const { keys } = one.store;
        for (const [commands, counts] of scripts) {
          keys.undoLog.begin();
          const replies = commands.map((command) => one.reply(command));
          if (counts) {
            keys.undoLog.forget(keys.undoLog.endCommand());
            assert.deepEqual(
              replies,
              commands.map((command) => plain.run(command)),
            );
          } else keys.undo.undoFailedCommand();
          one.collect();
          one.store.keyCache.pack();
          assert.deepEqual(seenOf(one), seenOf(plain));
          for (const m of one.made.splice(0)) replayed.receive(m);
          assert.deepEqual(seenOf(replayed), seenOf(plain));
          assert.equal(keys.databases[0].keys, plain.store.keys.databases[0].keys);
          assert.equal(keys.databases[0].expires, plain.store.keys.databases[0].expires);
        }
      });
      await fc.assert(property, { numRuns: RUNS });
    },
  );

test('alone, keys that a script has deleted take no memory, unless a WATCH may ask for them', async () => {
  for (const isWatched of [false, true]) {
    const side = await Side.open(1, new VirtualTime(), true);
    const { keys } = side.store;
    if (isWatched) keys.watchedAt = keys.scope.seconds;
    side.run('HSET job a 1');
    keys.undo.allOrNothing(() => ['SET lock 1', 'DEL job lock'].map((line) => side.run(line)));
    assert.equal(keys.databases[0].shards[0].size, isWatched ? 2 : 0);
    assert.equal(keys.accounts.bytes > 0, isWatched);
  }
});

test('alone, a counter that begins again where a deleted key has left a trace can be packed', async () => {
  const side = await Side.open(1, new VirtualTime(), true);
  const { keys } = side.store;
  keys.watchedAt = keys.scope.seconds;
  assert.deepEqual(
    ['INCR k', 'DEL k', 'INCR k', 'INCR k'].map((line) => side.run(line)),
    [1, 1, 1, 2],
  );
  const [shard] = keys.databases[0].shards;
  assert.notEqual(keys.residents.repack(shard, shard.get('k')!), 0);
});

test('a hash that others have written is changed as bytes from the first write on, at a replica too', async () => {
  const time = new VirtualTime();
  const [first, next, replica] = await Promise.all([1, 2, 3].map((seed) => Side.open(seed, time)));
  /** Runs a command and replicates it. Returns true if the replica applied the write by the fast path. */
  const write = (side: Side, line: string) => {
    const { keys } = replica.store;
    const before = keys.contextHashOf(keys.databases[0], Buffer.from('k'), 0, 1, slotOf('k'), false);
    side.run(line);
    const [made] = side.made.splice(0);
    (side === first ? next : first).receive(made);
    const isBytes = keys.inPlaceEvents.apply(made.record, 0, made.record.length, before);
    if (!isBytes) replica.receive(made);
    return isBytes;
  };
  assert.equal(write(first, 'HSET k a 1 b 2'), true);
  await time.advance(1);
  for (const line of ['HSET k c 3', 'HINCRBY k a 4', 'HINCRBY k a 1', 'EXPIRE k 100', 'HDEL k b']) {
    assert.equal(write(next, line), true, line);
    assert.notEqual(next.store.keys.packed.findKey(0, 'k'), 0, line);
    for (const side of [next, replica]) assert.equal(stateOf(side, 'k', false), stateOf(first, 'k', false), line);
  }
  // Actors that have written the key before can take turns on the fast path.
  for (const side of [first, next, first]) {
    side.store.keyCache.pack();
    assert.equal(write(side, 'HSET k c 3'), true);
    assert.notEqual(side.store.keys.packed.findKey(0, 'k'), 0);
    assert.equal(stateOf(replica, 'k', false), stateOf(side, 'k', false));
  }
  assert.deepEqual(replica.run('HMGET k a b c'), ['6', null, '3']);
});

test('a write to an item keeps an increment that it has not seen, in a packed hash too', async () => {
  const time = new VirtualTime();
  const [one, other] = await Promise.all([1, 2].map((seed) => Side.open(seed, time)));
  const send = (from: Side, to: Side) => {
    to.store.keyCache.pack();
    const before = to.store.keys.contextHashOf(to.store.keys.databases[0], Buffer.from('k'), 0, 1, slotOf('k'), false);
    to.apply(from.made.shift()!, before);
  };
  other.run('HSET k a 1');
  send(other, one);
  one.run('HINCRBY k a 10');
  other.run('HSET k a 2');
  send(one, other);
  send(other, one);
  assert.equal(stateOf(one, 'k', false), stateOf(other, 'k', false));
  assert.equal(one.run('HGET k a'), '12');
});

test('a replica changes a large collection in its leaves', async () => {
  const time = new VirtualTime();
  const [writer, replica] = await Promise.all([1, 2].map((seed) => Side.open(seed, time)));
  const many = (item: (i: number) => string) => Array.from({ length: 600 }, (_, i) => item(i)).join(' ');
  const writes = [
    [
      `HSET k ${many((i) => `f${i} v`)}`,
      'HSET k f1 a new b f2 c',
      'HDEL k f3 f4 none',
      `HSET k ${many((i) => `f${2 * i} w`)}`,
    ],
    [
      `ZADD k ${many((i) => `${i} m${i}`)}`,
      'ZADD k 7 m1 8 new',
      'ZINCRBY k 2 m5',
      'ZINCRBY k 2 m5',
      'ZINCRBY k 2 counted',
      'ZPOPMIN k 3',
    ],
    [`RPUSH k ${many(String)}`, 'LPUSH k a b', 'RPOP k 2', 'LSET k 9 x', 'LMOVE k k LEFT RIGHT'],
  ];
  for (const [first, ...rest] of writes) {
    for (const line of ['DEL k', first]) writer.run(line);
    for (const made of writer.made.splice(0)) replica.receive(made);
    for (const line of rest) {
      writer.run(line);
      const [{ record }] = writer.made.splice(0);
      const { inPlaceEvents } = replica.store.keys;
      assert.equal(inPlaceEvents.apply(record, 0, record.length, null), true, line);
      assert.equal(inPlaceEvents.apply(record, 0, record.length, null), false, 'it is not applied twice');
      assert.equal(stateOf(replica, 'k', false), stateOf(writer, 'k', false), line);
    }
  }
});
