// @isolation simulated
/** Checks that a TTL which overtakes its key's creation is kept, and that a new key gets no TTL of a deleted one. */
import assert from 'node:assert/strict';
import { HORIZON_MS } from '../../base/limits.ts';
import { isItem } from '../../crdt/core/kinds.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { cases, longTest, scaledTest, test } from '../../sim/effort.ts';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const STRINGS = ['SETNX k 1', 'SET k 1 NX', 'SET k 1 KEEPTTL', 'INCR k', 'APPEND k 1', 'SETRANGE k 0 1'];
/** For each type, the commands that create a key without saying anything about its TTL. */
const CREATIONS = [
  STRINGS,
  ['PFADD k a'],
  ['RPUSH k a'],
  ['SADD k a', `SADD k ${Array.from({ length: 600 }, (_, i) => `m${i}`).join(' ')}`],
  ['ZADD k 1 a', 'ZINCRBY k 1 a'],
  ['HSET k f 1', 'HINCRBY k f 1', 'HSETEX k EX 500 FIELDS 1 f 1'],
  ['XADD k * f v', 'XGROUP CREATE k g 0 MKSTREAM'],
  ['JSON.SET k $ {"n":0} NX'],
  ['BF.ADD k a'],
];

async function twoSides(): Promise<[Side, Side]> {
  const time = new VirtualTime();
  return [await Side.open(1, time), await Side.open(2, time)];
}

function exchange(a: Side, b: Side): void {
  for (const event of a.made.splice(0)) b.receive(event);
  for (const event of b.made.splice(0)) a.receive(event);
  assert.equal(fingerprint(a.state('k')), fingerprint(b.state('k')));
}

interface Overtaking {
  /** What the receiving side has run, and the other side has seen, before the rest. */
  before?: readonly string[];
  delayed: readonly string[];
  overtaking: readonly string[];
  /** What the receiving side runs when it has only the overtaking commands. */
  meanwhile: readonly string[];
  /** Commands and their replies at that side, right after that. */
  atOnce?: Readonly<Record<string, unknown>>;
  after: Readonly<Record<string, unknown>>;
}

async function overtake(story: Overtaking): Promise<void> {
  const { before = [], delayed, overtaking, meanwhile, atOnce = {}, after } = story;
  const [a, b] = await twoSides();
  const expect = (side: Side, replies: typeof after) => {
    for (const [line, reply] of Object.entries(replies)) assert.deepEqual(side.run(line), reply, JSON.stringify(story));
  };
  for (const line of before) b.run(line);
  exchange(a, b);
  for (const line of delayed) a.run(line);
  const count = a.made.length;
  for (const line of overtaking) a.run(line);
  assert.ok(a.made.length > count, `${overtaking} writes`);
  for (const event of a.made.slice(count)) b.receive(event);
  await a.time.advance(5);
  for (const line of meanwhile) b.run(line);
  expect(b, atOnce);
  exchange(a, b);
  for (const side of [a, b]) expect(side, after);
}

for (const history of cases(['no'], ['a deleted', 'an existing']))
  scaledTest(`a TTL that overtakes the creation of its key is kept, at a node that has ${history} key`, async () => {
    for (const creations of CREATIONS)
      for (const first of creations)
        for (const second of cases([first], creations)) {
          const before = { no: [], 'a deleted': [second, 'EXPIRE k 7', 'DEL k'], 'an existing': [second] }[history];
          const story = { before, delayed: ['DEL k', first], meanwhile: [second] };
          await overtake({ ...story, overtaking: ['EXPIRE k 100'], after: { 'TTL k': 100 } });
        }
  });

longTest('every command that sets or removes a TTL may overtake a creation', async () => {
  for (const second of STRINGS) {
    const story = { delayed: ['SET k 1 EX 50'], meanwhile: [second] };
    for (const line of ['GETEX k EX 100', 'PEXPIRE k 100000 GT'])
      await overtake({ ...story, overtaking: [line], after: { 'TTL k': 100 } });
    for (const line of ['GETEX k PERSIST', 'PERSIST k'])
      await overtake({ ...story, overtaking: [line], after: { 'TTL k': -1 } });
  }
  const story = { delayed: ['SADD k a', 'EXPIRE k 50'], meanwhile: ['SADD k b'] };
  await overtake({ ...story, overtaking: ['EXPIRE k 20', 'EXPIRE k 10'], after: { 'TTL k': 10 } });
  await overtake({ ...story, overtaking: ['PERSIST k'], after: { 'TTL k': -1 } });
});

test('a client can overrule a TTL that has overtaken a creation, and the delayed value still expires', async () => {
  for (const [first, second] of [
    ['SET k 1', 'SETNX k 1'],
    ['SET k 1', 'INCR k'],
    ['INCR k', 'INCR k'],
    ['APPEND k a', 'APPEND k b'],
    ['RPUSH k a', 'RPUSH k b'],
  ]) {
    const story = { delayed: [first], overtaking: ['EXPIRE k 100'] };
    await overtake({ ...story, meanwhile: [second, 'EXPIRE k 10'], atOnce: { 'TTL k': 10 }, after: { 'TTL k': 10 } });
    await overtake({ ...story, meanwhile: [second, 'PERSIST k'], atOnce: { 'TTL k': -1 }, after: { 'TTL k': -1 } });
    await overtake({ ...story, meanwhile: [second, 'DEL k'], atOnce: { 'TTL k': -2 }, after: { 'TTL k': 100 } });
    await overtake({ ...story, meanwhile: [second, 'DEL k', second], atOnce: { 'TTL k': -1 }, after: {} });
  }
  const story = { delayed: ['SET k 1'], overtaking: ['EXPIRE k 100'] };
  await overtake({ ...story, meanwhile: ['SET k 2'], atOnce: { 'TTL k': -1 }, after: { 'TTL k': -1 } });
});

scaledTest('a new key does not get a TTL that has survived the deletion of the old key', async () => {
  for (const creations of CREATIONS)
    for (const first of creations)
      for (const second of cases([first], creations)) {
        const [a, b] = await twoSides();
        a.run(first);
        exchange(a, b);
        for (const line of ['EXPIRE k 50', 'EXPIRE k 100']) a.run(line);
        b.run('DEL k');
        exchange(a, b);
        b.run(second);
        exchange(a, b);
        assert.equal(a.run('TTL k'), -1, `${first}, then ${second}`);
      }
});

test('a new key does not get the TTL of a key whose deletion has overtaken its creation too', async () => {
  for (const [first, removal] of [
    ['RPUSH k a', 'LPOP k'],
    ['SADD k a', 'DEL k'],
    ['HSET k f 1', 'HDEL k f'],
    ['INCR k', 'DEL k'],
    ['SETNX k 1', 'GETDEL k'],
  ]) {
    const story = { delayed: [first], overtaking: ['EXPIRE k 100', removal], meanwhile: [first] };
    await overtake({ ...story, atOnce: { 'TTL k': -1 }, after: { 'TTL k': -1 } });
  }
});

longTest('a new key does not get a TTL that has overtaken a creation and has passed', async () => {
  for (const [first] of CREATIONS)
    await overtake({
      delayed: [first],
      overtaking: ['PEXPIRE k 2'],
      meanwhile: [first],
      atOnce: { 'TTL k': -1 },
      after: { 'TTL k': -1 },
    });
});

test('an increment keeps the TTL that has overtaken the creation of its field', async () => {
  for (const second of ['HINCRBY k f 1', 'HINCRBYFLOAT k f 1', 'HSETEX k KEEPTTL FIELDS 1 f 2'])
    await overtake({
      delayed: ['HSET k f 1'],
      overtaking: ['HEXPIRE k 100 FIELDS 1 f'],
      meanwhile: [second],
      after: { 'HTTL k FIELDS 1 f': [100], 'HGET k f': '2' },
    });
  const [a, b] = await twoSides();
  for (const line of ['HSET k g 1', 'HSET k f 1', 'HEXPIRE k 100 FIELDS 1 f']) a.run(line);
  b.receive(a.made[0]);
  b.run('HSET k h 1');
  b.receive(a.made[2]);
  b.run('HINCRBY k f 1');
  exchange(a, b);
  assert.deepEqual([a.run('HGET k f'), a.run('HTTL k FIELDS 1 f')], ['2', [100]]);
});

test('a new hash field does not get a TTL that has survived the deletion of the old field', async () => {
  for (const deletion of ['HDEL k f', 'DEL k'])
    await race({
      before: ['HSET k f 1 g 1'],
      one: ['HEXPIRE k 100 FIELDS 1 f'],
      other: [deletion],
      after: { 'HINCRBY k f 1': 1, 'HTTL k FIELDS 1 f': [-1] },
    });
});

/**
 * Plays a history, and returns both sides. A step is one of these:
 *
 * - `a LINE` or `b LINE` runs a command at that side, and the other side gets it at once.
 * - `a? LINE` or `b? LINE` runs a command that the other side gets only with the next `exchange`.
 * - `wait MS` lets time pass. `restart` makes side a begin new chains, and `flush` flushes at side b.
 *
 * Each step takes 1 ms. A command that ends with `+` gets the second timestamp of its millisecond, as on a busy node.
 */
async function play(history: string): Promise<[Side, Side]> {
  const [a, b] = await twoSides();
  for (const { store } of [a, b])
    store.keys.removalRules = { ...store.keys.removalRules, horizon: () => a.time.now() - HORIZON_MS };
  for (const step of history.split('; ')) {
    const [who, ...words] = step.split(' ');
    await a.time.advance(who === 'wait' ? Number(words[0]) : 1);
    if (who === 'restart') a.store.keys.chainStart = a.store.keys.clock.next();
    else if (who === 'flush') b.store.keys.wholeDatabases.flush(b.store.keys.databases[0]);
    else if (who !== 'wait') {
      const [side, other] = who[0] === 'a' ? [a, b] : [b, a];
      const count = side.made.length;
      if (words.at(-1) === '+') side.store.keys.clock.next();
      side.run(words.filter((word) => word !== '+').join(' '));
      assert.ok(side.made.length > count, `${step} writes`);
      if (!who.endsWith('?')) for (const event of side.made.splice(count)) other.receive(event);
    }
  }
  return [a, b];
}

/** Plays a history, lets side b run `write`, and checks the reply to `read` both at once and after the merge. */
async function expectAfter(history: string, write: string, read: string, reply: unknown): Promise<void> {
  const [a, b] = await play(history);
  await a.time.advance(1);
  b.run(write);
  assert.deepEqual(b.run(read), reply, history);
  exchange(a, b);
  for (const side of [a, b]) assert.deepEqual(side.run(read), reply, history);
}

/** For some types, commands that add a first item, add a second one, and remove the first one. */
const TURNOVERS = [
  ['RPUSH k x', 'RPUSH k y', 'LPOP k'],
  ['SADD k x', 'SADD k y', 'SREM k x'],
  ['ZADD k 1 x', 'ZADD k 2 y', 'ZPOPMIN k'],
  ['HSET k x 1', 'HSET k y 1', 'HDEL k x'],
];

test('a collection that only looks empty keeps its TTL', async () => {
  for (const [first, second, removal] of TURNOVERS)
    for (const history of [
      `a ${first}; a? ${second}; a ${removal}; a EXPIRE k 100`,
      `a ${first}; a? ${second}; a EXPIRE k 100; a ${removal}`,
      `a ${first}; a EXPIRE k 200; wait 100000; a? ${second}; a ${removal}`,
      `b ${first}; a? ${second}; a ${removal}; a EXPIRE k 100`,
      `b ${first}; b EXPIRE k 500; wait 61000; a? ${second}; a ${removal}; a EXPIRE k 100`,
    ])
      await expectAfter(history, first, 'TTL k', 100);
});

test('a collection that was emptied or deleted passes on no TTL, though a write is missing', async () => {
  for (const [first, second, removal] of TURNOVERS)
    for (const history of [
      `a ${first}; a? ${first}; a EXPIRE k 100; a DEL k`,
      `a ${first}; a EXPIRE k 100; a? EXPIRE k 200; a ${removal}`,
      `a ${first}; restart; a EXPIRE k 100; a ${removal}`,
      `a ${first}; b? ${removal}; restart; a EXPIRE k 100`,
      `b ${first}; b? ${removal}; a EXPIRE k 100`,
      `a ${first}; a ${second}; b? DEL k; a? ${removal}; a EXPIRE k 100`,
      `a ${first}; b? DEL k; wait 2000; a EXPIRE k 100; wait 59000`,
    ])
      await expectAfter(history, first, 'TTL k', -1);
});

test('a TTL that has survived a flush does not pass to a new collection', async () => {
  const [, b] = await play('a SADD k x; flush; a EXPIRE k 100; b? SADD k y');
  assert.equal(b.run('TTL k'), -1);
});

test('a collection that release 0.7.0 has emptied passes on no TTL', async () => {
  for (const history of ['a SADD k x; a EXPIRE k 100', 'a SADD k w; restart; a SADD k x; wait 61000; a EXPIRE k 100']) {
    const [a, b] = await play(history);
    const { keys } = a.store;
    const [db] = keys.databases;
    // That release removes the last items and leaves the head.
    const removes = [...a.state('k').entries()].filter(({ field }) => isItem(field));
    keys.writer.commit(db, keys.objectOf(db, 'k', slotOf('k'))!, { removes });
    a.collect();
    exchange(a, b);
    b.run('SADD k y');
    assert.equal(b.run('TTL k'), -1, history);
  }
});

const FIELD_TTL = 'HEXPIRE k 100 FIELDS 1 f';

test("a field keeps a TTL that overtakes its node's first write, if nobody can have deleted the field", async () => {
  for (const before of ['b HSET k g 1', 'b HSET k g 1 f 1; b HDEL k f; wait 61000'])
    await expectAfter(`${before}; a? HSET k f 1; a ${FIELD_TTL}`, 'HINCRBY k f 1', 'HTTL k FIELDS 1 f', [100]);
});

test('a new field gets no TTL of a field that may have been deleted', async () => {
  for (const history of [
    `b HSET k g 1 f 1; b? HDEL k f; a ${FIELD_TTL}`,
    `a HSET k g 1 f 1; b? HDEL k f; a ${FIELD_TTL}`,
    `b HSET k g 1 f 1; b? HDEL k f; wait 2000; a ${FIELD_TTL}; wait 59000`,
    `a HSET k g 1 f 1; a ${FIELD_TTL}; a? HEXPIRE k 200 FIELDS 1 f; a HDEL k f`,
  ])
    await expectAfter(history, 'HINCRBY k f 1', 'HTTL k FIELDS 1 f', [-1]);
});

test('a TTL that has overtaken a write can leave the same state as one that has survived a deletion', async () => {
  const [ttl, fieldTtl] = ['a PEXPIREAT k 4000000000000', 'a HPEXPIREAT k 4000000000000 FIELDS 1 f'];
  for (const [overtaken, survived] of [
    [`a SADD k x y; a? SADD k z; b? DEL k; ${ttl}`, `a SADD k x y; a? SREM k y; b? DEL k; ${ttl}`],
    [
      `b HSET k g 1 f 1; b HDEL k f; a? HSET k f 1; ${fieldTtl}`,
      `b HSET k g 1 f 1; b? HDEL k f; a HEXPIRE k 50 FIELDS 1 f +; ${fieldTtl}`,
    ],
    [`b SADD k x; b DEL k; a? SADD k x; ${ttl}`, `b SADD k x; b? DEL k; a? EXPIRE k 50; ${ttl}`],
    [
      `a HSET k g 1 f 1; b HDEL k f; a? HSETEX k EX 50 FIELDS 1 f 1; ${fieldTtl}`,
      `a HSET k g 1 f 1; b? HDEL k f; a? HEXPIRE k 50 FIELDS 1 f; ${fieldTtl}`,
    ],
    [
      `a HSET k g 1 f 1; b HDEL k f; a? HSET k f 1; ${fieldTtl}`,
      `a HSET k g 1 f 1; b? HDEL k f; a? HSET k h 1; ${fieldTtl}`,
    ],
  ]) {
    const [one, other] = [await play(overtaken), await play(survived)];
    assert.equal(fingerprint(one[1].state('k')), fingerprint(other[1].state('k')), overtaken);
    const exists = overtaken.includes('HSET') ? 'HEXISTS k f' : 'EXISTS k';
    for (const [a, b] of [one, other]) exchange(a, b);
    assert.deepEqual([one[1].run(exists), other[1].run(exists)], [1, 0], overtaken);
  }
});
