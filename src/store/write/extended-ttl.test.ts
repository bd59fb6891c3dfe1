/** One side prolongs a key, the other removes it at its old deadline, and then they meet. */
import assert from 'node:assert/strict';
import { isTombstone } from '../../crdt/collections/head.ts';
import { fingerprint } from '../../crdt/state/encoding.ts';
import { slotOf } from '../../ring/slots.ts';
import { scaledTest, seeds, test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';

interface Story {
  before: string[];
  /** The side that is cut off; the other one before the old deadline, and after it. */
  one?: string[];
  other?: string[];
  late?: string[];
  after: Record<string, unknown>;
}

const LONG = 'x'.repeat(9000);
const HOUR = 'EXPIRE k 3600';
const SOON = 'EXPIRE k 1';
const many = (n: number, make: (i: number) => string) => Array.from({ length: n }, (_, i) => make(i)).join(' ');

/** Plays it with events and with states, and with a second replica that has the same as the first side. */
async function tell({ before, one = [HOUR], other = [], late = [], after }: Story): Promise<void> {
  for (const way of ['events', 'states', 'two replicas', 'answer first']) {
    const time = new VirtualTime();
    const sides = [await Side.open(1, time), await Side.open(2, time), await Side.open(3, time)];
    const [a, b, twin] = sides;
    for (const side of sides) side.store.keys.mayMissWrites = true;
    for (const line of before) a.run(line);
    for (const m of a.made.splice(0)) for (const side of [b, twin]) side.receive(m);
    await time.advance(5);
    for (const line of one) a.run(line);
    if (way === 'two replicas' || way === 'answer first') twin.join('k', a.state('k'));
    await time.advance(5);
    for (const line of other) b.run(line);
    await time.advance(1500);
    // a write that finds something expired removes it
    b.store.keys.scope.now = time.now();
    b.store.keys.peekForWrite(b.store.keys.databases[0], 'k', slotOf('k'));
    b.collect();
    for (const line of late) b.run(line);
    await time.advance(5);
    for (const side of sides) side.store.keys.scope.now = time.now();
    if (way === 'events') for (const m of b.made) a.receive(m);
    else if (way === 'answer first') {
      // the second replica hears what the first has put back before it hears of the expiry
      a.made.length = 0;
      a.store.keys.listener.onBackgroundWrite = () => a.collect();
      for (const m of b.made) a.receive(m);
      for (const m of [...a.made, ...b.made]) twin.receive(m);
    } else for (const side of [a, twin]) side.join('k', b.state('k'));
    for (let round = 0; round < 2; round++)
      for (const to of sides) for (const from of sides) to.join('k', from.state('k'));
    for (const side of sides) assert.equal(fingerprint(side.state('k')), fingerprint(a.state('k')), way);
    for (const [line, reply] of Object.entries(after)) assert.deepEqual(b.run(line), reply, `${way}: ${line}`);
  }
}

const STORIES: Record<string, Story> = {
  'a hash': { before: ['HSET k a 1 b 2', SOON], after: { 'HMGET k a b': ['1', '2'], 'TTL k': 3598 } },
  PERSIST: { before: ['SADD k a', SOON], one: ['PERSIST k'], after: { 'SMEMBERS k': ['a'], 'TTL k': -1 } },
  'a list keeps its order': {
    before: ['RPUSH k b c', SOON],
    one: ['LPUSH k a', HOUR, 'RPUSH k d'],
    late: ['RPUSH k e'],
    after: { 'LRANGE k 0 -1': ['a', 'b', 'c', 'd', 'e'] },
  },
  'a large sorted set': {
    before: [`ZADD k ${many(600, (i) => `${i} m${i}`)}`, 'ZINCRBY k 5 m1', SOON],
    after: { 'ZCARD k': 600, 'ZSCORE k m1': '6', 'ZRANGE k -1 -1': ['m599'] },
  },
  'a counter counts each step of both sides once': {
    before: ['INCRBY k 1', SOON],
    one: ['INCRBY k 10', HOUR, 'INCRBY k 100'],
    other: ['INCRBY k 1000'],
    late: ['INCRBY k 10000'],
    after: { 'GET k': '11111', 'TTL k': 3598, 'INCR k': 11112 },
  },
  'a counter that was reset': { before: ['INCR k', 'SET k 10', 'INCR k', SOON], after: { 'GET k': '11' } },
  'a counter on a value': { before: ['SET k 10 EX 1'], one: ['INCR k', HOUR], after: { 'GET k': '11' } },
  'a long string': {
    before: [`SET k ${LONG} EX 1`, 'APPEND k y'],
    one: ['GETEX k EX 3600'],
    after: { 'GET k': `${LONG}y`, 'TTL k': 3598 },
  },
  'siblings of a string': { before: ['SET k 1 EX 1'], other: ['PEXPIRE k 1200'], after: { 'GET k': '1' } },
  'the fields of a hash merge with those of a new one': {
    before: ['HSET k a old b old', 'HINCRBY k n 5', SOON],
    late: ['HSET k a new', 'HINCRBY k n 1'],
    after: { 'HMGET k a b n': ['new', 'old', '6'] },
  },
  'a group does not deliver again': {
    before: [
      'XADD k 1-1 a 1',
      'XADD k 2-1 a 2',
      'XGROUP CREATE k g 0',
      'XREADGROUP GROUP g c COUNT 1 STREAMS k >',
      SOON,
    ],
    after: { 'XREADGROUP GROUP g c STREAMS k >': [['k', [['2-1', ['a', '2']]]]], 'XACK k g 1-1': 1, 'XLEN k': 2 },
  },
  'a group that has read on in the cut': {
    before: ['XADD k 1-1 a 1', 'XADD k 2-1 a 2', 'XGROUP CREATE k g 0', SOON],
    one: ['XREADGROUP GROUP g c COUNT 1 STREAMS k >', HOUR],
    after: { 'XREADGROUP GROUP g c STREAMS k >': [['k', [['2-1', ['a', '2']]]]] },
  },
  'a stream that has only a group': {
    before: ['XGROUP CREATE k g 0 MKSTREAM', SOON],
    after: { 'XGROUP DESTROY k g': 1 },
  },
  'fields keep their own deadlines': {
    before: ['HSET k a 1', 'HEXPIRE k 100 FIELDS 1 a', SOON],
    after: { 'HTTL k FIELDS 1 a': [99] },
  },
  'fields that a write finds expired': {
    before: ['HSET k a 1 b 2 c 3 d 4 e 5', 'HEXPIRE k 1 FIELDS 4 a b c d'],
    one: ['HGETEX k EX 3600 FIELDS 2 a d', 'HPERSIST k FIELDS 1 b'],
    other: ['HDEL k d'],
    late: ['HSET k f 6'],
    after: { 'HMGET k a b c d e f': ['1', '2', null, null, '5', '6'], 'HTTL k FIELDS 2 a b': [3599, -1] },
  },
  'the last fields, which take the key with them': {
    before: ['HSET k a 1 b 2', 'HEXPIRE k 1 FIELDS 2 a b', HOUR],
    one: ['HPERSIST k FIELDS 1 a'],
    after: { 'HGETALL k': ['a', '1'], 'TTL k': 3598 },
  },
  'DEL wins': { before: ['HSET k a 1', SOON], other: ['DEL k'], after: { 'EXISTS k': 0 } },
  'DEL of what has expired wins': { before: ['INCR k', SOON], late: ['DEL k'], after: { 'EXISTS k': 0 } },
  'DEL wins when a new key has expired since': {
    before: ['HSET k a 1', SOON],
    other: ['DEL k', `HSET k ${many(300, (i) => `b${i} 2`)}`, SOON],
    after: { 'HGET k a': null },
  },
  'DEL of a hash that has expired wins': { before: ['HSET k a 1', SOON], late: ['DEL k'], after: { 'EXISTS k': 0 } },
  'a hash that is made after a DEL has nothing of the old one': {
    before: ['HSET k a 1', SOON],
    late: ['DEL k', 'HSET k b 2'],
    after: { 'HGETALL k': ['b', '2'] },
  },
  'HPERSIST hides no write of the other side, and outlives its HDEL': {
    before: ['HSET k a 1 b 2', 'HINCRBY k n 5', 'HEXPIRE k 100 FIELDS 3 a b n'],
    one: ['HPERSIST k FIELDS 4 a b n n'],
    other: ['HSET k a new', 'HDEL k b', 'HINCRBY k n 1'],
    after: { 'HMGET k a b n': ['new', '2', '6'] },
  },
  'SET wins over a hash': { before: ['HSET k a 1', SOON], late: ['SET k new'], after: { 'GET k': 'new' } },
  'SET wins': { before: ['INCR k', SOON], late: ['SET k new'], after: { 'GET k': 'new' } },
  'a removed member stays removed': {
    before: ['SADD k a b', SOON],
    other: ['SREM k b'],
    after: { 'SMEMBERS k': ['a'] },
  },
  'a deadline that was shortened holds': {
    before: ['SADD k a', HOUR],
    one: [],
    other: [SOON],
    after: { 'EXISTS k': 0 },
  },
  'so does a first deadline': { before: ['INCR k'], one: [], other: [SOON], after: { 'EXISTS k': 0 } },
  'and that of a field': {
    before: ['HSET k a 1 b 2'],
    one: [HOUR],
    other: ['HEXPIRE k 1 FIELDS 1 a'],
    late: ['HSET k c 3'],
    after: { 'HMGET k a b': [null, '2'] },
  },
  'a later deadline that has passed too': {
    before: ['SADD k a', SOON],
    one: ['PEXPIRE k 1200'],
    late: ['SADD k b'],
    after: { 'SMEMBERS k': ['b'] },
  },
};

for (const [name, story] of Object.entries(STORIES)) test(name, () => tell(story));

test('a large HyperLogLog keeps the registers that were raised', async () => {
  const before = [`PFADD k ${many(4000, String)}`, SOON, `PFADD k ${many(50, (i) => `x${i}`)}`];
  const alone = await Side.open(1, new VirtualTime());
  for (const line of before) alone.run(line);
  await tell({ before, late: ['PFADD k 1'], after: { 'PFCOUNT k': alone.run('PFCOUNT k') } });
});

test('a note is a tombstone, and there is none once it is known that no member is away', async () => {
  for (const [isAway, settleMs, notes] of [
    [true, 5000, 1],
    [false, 0, 1],
    [false, 5000, 0],
  ] as const) {
    const time = new VirtualTime();
    const side = await Side.open(1, time);
    side.store.keys.mayMissWrites = isAway;
    side.store.keys.removalRules = { ...side.store.keys.removalRules, settleMs: () => settleMs };
    side.run('SADD k a');
    side.run(SOON);
    await time.advance(1500 + settleMs);
    side.run('SREM k a');
    assert.equal(side.state('k').count, notes);
    assert.ok(isTombstone(side.state('k')));
  }
});

test('a prolonged string outlives the deadline with which it was set', async () => {
  const time = new VirtualTime();
  const side = await Side.open(1, time, true);
  for (const line of [`SET k ${LONG} EX 1`, 'APPEND k y', HOUR]) side.run(line);
  await time.advance(3000);
  assert.equal(side.run('GET k'), `${LONG}y`);
});

scaledTest('three replicas that count, prolong, expire and meet at random agree, and count nothing twice', async () => {
  const time = new VirtualTime();
  const sides = [await Side.open(1, time), await Side.open(2, time), await Side.open(3, time)];
  for (const side of sides) side.store.keys.mayMissWrites = true;
  for (const seed of seeds(20, 100, 3000)) {
    const random = new SeededRandom(seed);
    const [counter, hash] = [`c${seed}`, `h${seed}`];
    const meet = (to: Side, from: Side) => {
      to.store.keys.scope.now = time.now();
      for (const key of [counter, hash]) to.join(key, from.state(key));
    };
    // each step is a digit of its own
    for (let step = 0; step < 14; step++) {
      const side = sides[random.int(3)];
      const ms = 100 + random.int(step > 10 ? 5000 : 600);
      side.run(`INCRBY ${counter} ${10 ** step}`);
      side.run(`HINCRBY ${hash} n ${10 ** step}`);
      for (const key of [counter, hash]) side.run(`PEXPIRE ${key} ${ms}`);
      for (let n = random.int(3); n > 0; n--) meet(sides[random.int(3)], sides[random.int(3)]);
      await time.advance(random.int(200));
    }
    for (let round = 0; round < 3; round++) for (const to of sides) for (const from of sides) meet(to, from);
    for (const key of [counter, hash])
      for (const side of sides) assert.equal(fingerprint(side.state(key)), fingerprint(sides[0].state(key)), key);
    for (const line of [`GET ${counter}`, `HGET ${hash} n`])
      assert.match(String(sides[0].run(line) ?? 0), /^[01]+$/, line);
  }
});
