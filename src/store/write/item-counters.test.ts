// @isolation simulated
/**
 * Tests counters in hashes and sorted sets through the real command handlers. Each counter must show the latest base
 * value that no reset (an overwrite or removal) has seen, plus every increment that no reset has seen.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { decodeState, encodeState } from '../../crdt/state/encoding.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { cases, longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const TYPES = {
  hash: { add: 'HINCRBY k F N', set: 'HSET k F N', remove: 'HDEL k F', get: 'HGET k F', size: 'HLEN k' },
  zset: { add: 'ZINCRBY k N F', set: 'ZADD k N F', remove: 'ZREM k F', get: 'ZSCORE k F', size: 'ZCARD k' },
};
const FIELDS = ['f', 'g'];

interface Write {
  kind: 'add' | 'set' | 'remove' | 'del';
  field: string;
  n: number;
  /** The writes that this write's node had received when it made the write. */
  saw: Set<Write>;
}

function expected(known: ReadonlySet<Write>, field: string, all: readonly Write[]): string | null {
  const own = all.filter((w) => known.has(w) && (w.field === field || w.kind === 'del'));
  const left = own.filter((w) => !own.some((reset) => reset.kind !== 'add' && reset.saw.has(w)));
  const base = left.findLast((w) => w.kind === 'set');
  const steps = left.filter((w) => w.kind === 'add');
  return base === undefined && steps.length === 0 ? null : String(steps.reduce((n, w) => n + w.n, base?.n ?? 0));
}

const action = fc.record({
  kind: fc.constantFrom(...'add add add add set remove remove del learn learn learn restart lose calm'.split(' ')),
  who: fc.nat(2),
  from: fc.nat(2),
  field: fc.constantFrom(...FIELDS),
  n: fc.integer({ min: -9, max: 99 }),
  byEvents: fc.boolean(),
});

for (const [type, lines] of Object.entries(TYPES))
  scaledTest(`a counter in a ${type} loses exactly what resets have seen`, async () => {
    const property = fc.property(fc.array(action, { maxLength: 60, size: 'max' }), async (actions) => {
      const time = new VirtualTime();
      const sides = await Promise.all([1, 2, 3].map((seed) => Side.open(seed, time)));
      const known = sides.map(() => new Set<Write>());
      const events = sides.map(() => new Set<Side['made'][number]>());
      const all: Write[] = [];
      const learn = (to: number, from: number, byEvents: boolean) => {
        const newerState = [...events[from]].filter((m) => !events[to].has(m));
        if (byEvents) for (const m of newerState.toReversed()) sides[to].apply(m, -1);
        else sides[to].join('k', sides[from].state('k'));
        for (const m of newerState) events[to].add(m);
        for (const w of known[from]) known[to].add(w);
      };
      const meet = () => {
        for (const [to, from] of [
          [0, 1],
          [0, 2],
          [1, 0],
          [2, 0],
        ])
          learn(to, from, to === 2);
      };
      const check = (i: number) => {
        const values = FIELDS.map((field) => expected(known[i], field, all));
        assert.deepEqual(
          FIELDS.map((field) => sides[i].reply(lines.get.replace('F', field))),
          values,
        );
        assert.equal(sides[i].reply(lines.size), values.filter((value) => value !== null).length);
      };
      for (const { kind, who, from, field, n, byEvents } of actions) {
        const side = sides[who];
        const { keys, hlc } = side.store;
        await time.advance(2);
        if (kind === 'learn') learn(who, from, byEvents);
        else if (kind === 'restart') keys.chainStart = hlc.next();
        else if (kind === 'lose') keys.runsSince = hlc.next();
        else if (kind === 'calm') {
          meet();
          const now = time.now();
          for (const { store } of sides) store.keys.removalRules = { ...store.keys.removalRules, horizon: () => now };
        } else {
          const line =
            kind === 'del' ? 'DEL k' : lines[kind as 'add'].replace(' F', ` ${field}`).replace(' N', ` ${n}`);
          side.run(line);
          if (side.made.length === 0) continue;
          const write = { kind, field, n, saw: new Set(known[who]) } as Write;
          all.push(write);
          known[who].add(write);
          for (const m of side.made.splice(0)) events[who].add(m);
        }
        check(who);
      }
      meet();
      for (const i of sides.keys()) check(i);
      assert.equal(new Set(sides.map((side) => fingerprint(side.state('k')))).size, 1);
    });
    await fc.assert(property, { numRuns: scaled(10, 640, 20_000) });
  });

test('floats are what their commands returned, also beside a base', async () => {
  const time = new VirtualTime();
  const [alone, member] = [await Side.open(1, time, true), await Side.open(2, time)];
  const lines = ['ZADD z 0.1 m', 'HSET h f 0.1', 'ZINCRBY z 0.7 n', 'HINCRBYFLOAT h g 1e-5'];
  for (let i = 1; i < 30; i++)
    lines.push(...['m', 'n'].map((m) => `ZINCRBY z 0.${i} ${m}`), `HINCRBYFLOAT h f 1${i}.0${i}`);
  for (const line of lines.flatMap((line) => [line, 'ZRANGE z 0 -1 WITHSCORES', 'HGETALL h']))
    assert.deepEqual(member.run(line), alone.run(line), line);
});

test('GT and LT hold against each other, and against a plain score', async () => {
  const before = ['ZADD k 50 m'];
  const after = (score: string) => ({ 'ZSCORE k m': score, 'ZRANGE k 0 -1 WITHSCORES': ['m', score] });
  await race({ before, one: ['ZADD k GT 900 m'], other: ['ZADD k GT 100 m'], after: after('900') });
  await race({ one: ['ZADD k LT 3 m'], other: ['ZADD k LT 7 m'], after: after('3') });
  await race({ before, one: ['ZADD k 200 m'], other: ['ZADD k GT 100 m'], after: after('200') });
  await race({ before, one: ['ZINCRBY k 1 m'], other: ['ZADD k GT 100 m'], after: after('101') });
});

const RESETS: [name: string, reset: (window: number) => string][] = [
  ['HSET', () => 'HSET k f 0'],
  ['HDEL', () => 'HDEL k f'],
  ['DEL', () => 'DEL k'],
  ['a new field for each window', (window) => `HDEL k f${window - 2}`],
];

for (const [name, reset] of cases(RESETS.slice(-1), RESETS.slice(0, -1)))
  scaledTest(`a counter that two sides write stays level in size under steady resets: ${name}`, async () => {
    const time = new VirtualTime();
    const sides = [await Side.open(1, time), await Side.open(2, time)];
    for (const { store } of sides)
      store.keys.removalRules = { ...store.keys.removalRules, horizon: () => time.now() - 50 };
    const sizes: number[] = [];
    for (let tick = 0; tick < 1000; tick++) {
      const window = Math.floor(tick / 10);
      if (tick % 10 === 0) sides[0].run(reset(window));
      for (const side of sides) side.run(`HINCRBY k f${reset.length > 0 ? window : ''} 1`);
      if (tick % 3 === 0)
        for (const [i, side] of sides.entries()) for (const m of side.made.splice(0)) sides[1 - i].receive(m);
      await time.advance(1);
      sizes.push(sides[0].state('k').bytes);
    }
    assert.ok(Math.max(...sizes.slice(700)) <= 1.2 * Math.max(...sizes.slice(100, 400)), String(sizes.at(-1)));
  });

longTest('removed members of a large sorted set stay apart: in its bytes, and in its rows', async () => {
  const time = new VirtualTime();
  const [counter, remover] = [await Side.open(1, time), await Side.open(2, time)];
  for (let i = 0; i < 3000; i++) counter.run(`ZINCRBY k ${i} m${i}`);
  for (const m of counter.made.splice(0)) remover.receive(m);
  assert.equal(remover.run('ZREMRANGEBYSCORE k 0 1999'), 2000);
  for (const i of [5, 1500]) counter.run(`ZINCRBY k 0.5 m${i}`);
  for (const m of remover.made.splice(0)) counter.apply(m, -1);
  remover.join('k', counter.state('k'));
  const print = fingerprint(counter.state('k'));
  const w = new ByteWriter();
  encodeState(w, remover.state('k'), false);
  const read = decodeState(new ByteReader(w.toBuffer()));
  assert.deepEqual([fingerprint(read), read.removedItems?.size], [print, 1998]);
  const { store } = remover;
  const reload = async () => {
    await store.reload();
    await store.keyCache.load([{ db: store.keys.databases[0], key: 'k', slot: slotOf('k') }]);
  };
  await time.until(reload(), 60_000);
  assert.equal(fingerprint(remover.state('k')), print);
  assert.equal(remover.run('ZCARD k'), 1002);
  assert.deepEqual(remover.run('ZRANGE k 0 2 WITHSCORES'), ['m1500', '0.5', 'm5', '0.5', 'm2000', '2000']);
});

test('a score keeps the sign of zero, whatever siblings its member has', async () => {
  const histories = [
    [],
    ['ZADD k 1 m'],
    ['ZINCRBY k 1 m'],
    ['ZINCRBY k inf m'],
    ['ZINCRBY k 1 m', 'ZREM k m'],
    ['ZINCRBY k 1 m', 'DEL k'],
  ];
  const writes = [
    ['ZADD k Z m'],
    ['ZADD k -1 m', 'ZADD k GT Z m'],
    ['ZADD k 1 m', 'ZADD k LT Z m'],
    ['ZREM k m', 'ZINCRBY k Z m'],
    ['ZREM k m', 'ZADD k Z m', 'ZINCRBY k Z m'],
    ['ZADD from Z m', 'ZUNIONSTORE k 1 from'],
    ['ZADD from Z m', 'ZRANGESTORE k from 0 -1'],
    ['ZADD from Z m', 'COPY from k REPLACE'],
  ];
  const time = new VirtualTime();
  const sides = [await Side.open(1, time), await Side.open(2, time)];
  // As in Redis, only a set that is no listpack stores -0. A long name gives every set here that encoding.
  const member = 'm'.repeat(65);
  let keys = 0;
  for (const zero of ['-0', '0'])
    for (const history of histories)
      for (const lines of writes) {
        const key = `k${keys++}`;
        const run = (i: number, line: string) => {
          const words: Record<string, string> = { k: key, from: `from-${key}`, Z: zero, m: member };
          const reply = sides[i].run(line.replace(/\b(k|from|Z|m)\b/g, (word) => words[word]));
          for (const m of sides[i].made.splice(0)) sides[1 - i].receive(m);
          return reply;
        };
        run(0, 'ZADD k 5 other');
        for (const line of history) run(0, line);
        await time.advance(1);
        for (const line of lines) run(1, line);
        for (const i of [0, 1]) assert.equal(run(i, 'ZSCORE k m'), zero, [...history, ...lines].join(', '));
      }
});

test('counters and strings in the formats of 0.4.0 are read and continued', async () => {
  const time = new VirtualTime();
  const sides = [await Side.open(1, time), await Side.open(2, time)];
  const run = (i: number, line: string) => {
    const reply = sides[i].run(line);
    for (const m of sides[i].made.splice(0)) sides[1 - i].receive(m);
    return reply;
  };
  // Like 0.4.0, a node that does not write changes writes the resulting values.
  const setWritesChanges = (value: boolean) => {
    for (const { store } of sides) Object.defineProperty(store.keys, 'writesChanges', { value, configurable: true });
  };
  setWritesChanges(false);
  for (const line of ['HSET k f 10', 'HINCRBY k f 5', 'HINCRBY k g 1', 'SETBIT b 1 1', 'INCR c', 'EXPIRE c 99'])
    run(0, line);
  for (const line of ['HDEL k g', 'SETBIT b 2 1', 'DEL c']) run(1, line);
  assert.equal(sides[0].state('k').count, 2);
  assert.deepEqual(
    [...sides[0].state('b').entries()].map(({ field }) => field),
    ['s'],
  );
  assert.deepEqual(
    [...sides[0].state('c').entries()].map(({ field }) => field[0]),
    ['r'],
  );
  // A counter that was written in the old format can be continued in the new format, and the other way round.
  for (const [isUpgraded, sum] of [
    [true, 17],
    [false, 19],
    [true, 21],
  ] as const) {
    setWritesChanges(isUpgraded);
    await time.advance(1);
    assert.deepEqual([run(0, 'HINCRBY k f 1'), run(1, 'HINCRBY k f 1')], [sum - 1, sum]);
    run(0, `SETBIT b ${sum} 1`);
  }
  assert.equal(run(1, 'BITCOUNT b'), 5);
});
