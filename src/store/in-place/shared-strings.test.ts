// @isolation simulated
/**
 * Tests packed keys that several actors write, in turn and concurrently. Each writer has a mirror that applies the same
 * writes as general events, and the two must hold the same state after each write.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { awaitedValue } from '../../crdt/state/key-deadline.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { assertUntil } from '../../sim/enough-cases.ts';
import { Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { PackedKeys } from '../memory/packed-keys.ts';
import { applyRecord } from '../write/replica-check.ts';

const RUNS = scaled(8, 33, 1000);

type RecordedEvent = Side['made'][number];

/** Returns a key's state without unpacking the stored key. */
function stateOf({ store: { keys } }: Side, key = 'k'): KeyState {
  const state = keys.shard(keys.databases[0], slotOf(key)).peek(key)?.copyState() ?? new KeyState();
  const address = keys.packed.findKey(0, key);
  if (address !== 0) {
    assert.equal(keys.packed.contextHash(address), state.context.hash());
    assert.equal(keys.packed.highestTimestamp(address), state.context.highest());
  }
  return state;
}

const isPacked = ({ store: { keys } }: Side, key = 'k') => keys.packed.findKey(0, key) !== 0;

/** Applies a record in the way that the coordinator in another site does. */
function feed(side: Side, { key, record }: RecordedEvent): void {
  const { keys, journal } = side.store;
  applyRecord(keys, record, 0, record.length, stateOf(side, key).context.hash(), false);
  journal.w.reset();
}

const LINES: Record<string, string[]> = {
  string: [
    'SET k a',
    'SET k 7',
    `SET k ${'v'.repeat(200)}`,
    'SET k b EX 900',
    'APPEND k c',
    'EXPIRE k 500',
    'PERSIST k',
  ],
  hash: ['HSET k a 1', 'HSET k b 2 c 3', 'HSET k d 4', 'HINCRBY k a 1', 'HDEL k b', 'HDEL k none', 'EXPIRE k 500'],
  set: ['SADD k a', 'SADD k b c', 'SADD k d', 'SREM k a', 'SREM k d', 'EXPIRE k 500'],
  'sorted set': ['ZADD k 1 a', 'ZADD k 2 b', 'ZINCRBY k 1 c', 'ZREM k a'],
  list: ['RPUSH k a b', 'LPUSH k c', 'LPOP k', 'RPOP k'],
};

const stepsOf = (lines: string[]) =>
  fc.array(
    fc.record({
      who: fc.nat(2),
      line: fc.oneof(
        { weight: 12, arbitrary: fc.constantFrom(...lines) },
        { weight: 1, arbitrary: fc.constantFrom('DEL k', 'INCR k', 'SET k other') },
        { weight: 2, arbitrary: fc.constantFrom('restart', 'join', 'flush', 'wait', 'wait') },
      ),
      arrival: fc.constantFrom('all', 'all', 'all', 'all', 'none', 'last', 'twice'),
    }),
    { maxLength: 60, size: 'max' },
  );

/** The last node to write has got the `PERSIST`, but not the `SET` before it. */
const OVERTAKEN = [
  { who: 0, line: 'SET k b EX 900', arrival: 'last' as const },
  { who: 2, line: 'PERSIST k', arrival: 'last' as const },
  { who: 1, line: 'SET k a', arrival: 'all' as const },
];

for (const [type, lines] of Object.entries(LINES))
  (type === 'string' ? scaledTest : longTest)(
    `a ${type} that three actors write as bytes is what their events make of it`,
    async () => {
      let inPlace = 0;
      const property = fc.property(stepsOf(lines), async (steps) => {
        const time = new VirtualTime();
        const sides = await Promise.all([1, 2, 3].map((seed) => Side.open(seed, time)));
        const mirrors = await Promise.all([4, 5, 6].map((seed) => Side.open(seed, time)));
        const flight: [number, RecordedEvent][] = [];
        const expectMirrored = (n: number) => {
          const [state, mirrored] = [stateOf(sides[n]), stateOf(mirrors[n])];
          assert.equal(fingerprint(state), fingerprint(mirrored));
          assert.deepEqual([state.checksum(), state.bytes], [mirrored.checksum(), mirrored.bytes]);
        };
        const deliver = ([n, made]: [number, RecordedEvent]) => {
          feed(sides[n], made);
          mirrors[n].receive(made);
          expectMirrored(n);
        };
        for (const { who, line, arrival } of steps) {
          const side = sides[who];
          const { keys, hlc, keyCache } = side.store;
          keyCache.pack();
          if (line === 'wait') await time.advance(700);
          else if (line === 'restart') keys.chainStart = hlc.next();
          else if (line === 'join') for (const x of [side, mirrors[who]]) x.join('k', stateOf(sides[(who + 1) % 3]));
          else if (line === 'flush') {
            const floor = Math.max(hlc.current() - 1, keys.databases[0].floor);
            for (const { store } of [...sides, ...mirrors]) {
              store.hlc.observe(floor);
              store.keys.wholeDatabases.applyFlush(store.keys.databases[0], floor);
            }
          } else {
            const state = stateOf(side);
            const { context } = state;
            // A write leaves an expiry time in place that has overtaken its value (`early-deadlines.ts`).
            const replacesAll = [...state.entries()].every((e) => awaitedValue(state, e) === null);
            const wasPacked = isPacked(side);
            const previous = context.highestOf(keys.actor);
            side.run(line);
            if (wasPacked && isPacked(side) && previous < context.highest()) inPlace++;
            const { from, to, covers } = side.made[0]?.event ?? {};
            if (to !== undefined) assert.equal(from, previous > keys.chainStart ? previous : to - 1);
            if (to !== undefined && line.startsWith('SET') && context.size > 0 && replacesAll)
              assert.ok(covers?.equals(context));
            for (const made of side.made.splice(0)) {
              mirrors[who].receive(made);
              for (const n of [0, 1, 2]) if (n !== who) flight.push([n, made]);
            }
          }
          for (const n of [0, 1, 2]) expectMirrored(n);
          if (arrival === 'twice') flight.forEach(deliver);
          if (arrival !== 'none') flight.splice(arrival === 'last' ? -1 : 0).forEach(deliver);
        }
        flight.forEach(deliver);
        assert.equal(new Set(sides.map((side) => fingerprint(stateOf(side)))).size, 1);
      });
      const isEnough = () => inPlace > RUNS / 2;
      await assertUntil(isEnough, property, { numRuns: RUNS, examples: type === 'string' ? [[OVERTAKEN]] : [] });
      assert.ok(isEnough(), `${inPlace} writes in place`);
    },
  );

test('a string that two actors write in turn stays packed at both, also when its record moves', async () => {
  const time = new VirtualTime();
  const sides = await Promise.all([1, 2].map((seed) => Side.open(seed, time)));
  const write = (n: number, value: string) => {
    sides[n].run(`SET k ${value}`);
    feed(sides[1 - n], sides[n].made.pop()!);
  };
  for (const n of [0, 1]) write(n, 'v');
  for (const { store } of sides) store.keyCache.pack();
  for (const n of [0, 1, 0]) {
    write(n, 'w'.repeat(3000 * (n + 1)));
    assert.ok(sides.every((side) => isPacked(side)));
  }
  const expected = fingerprint(stateOf(sides[1]));
  assert.equal(fingerprint(stateOf(sides[0])), expected);

  // Put copies of the key into memory that is mostly free, so that their records get moved.
  const { keys } = sides[0].store;
  const packed = new PackedKeys(() => assert.fail('no record is listed'));
  const original = keys.packed.toObject(keys.packed.findKey(0, 'k'));
  const copies = Array.from({ length: 6000 }, (_, db) => {
    const address = packed.pack(Object.assign(Object.create(original), { db }));
    packed.add(address);
    return address;
  });
  const kept = [...copies.keys()].filter((db) => db % 50 === 0);
  for (const address of copies.filter((_, db) => db % 50 !== 0)) {
    packed.remove(address);
    packed.retire(address);
  }
  while (packed.compact());
  assert.ok(kept.some((db) => packed.findKey(db, 'k') !== copies[db]));
  for (const db of kept) assert.equal(fingerprint(packed.toObject(packed.findKey(db, 'k')).toState()), expected);
});
