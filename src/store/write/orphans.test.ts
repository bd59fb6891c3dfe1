// @isolation simulated
/** Checks what the creation of a key or a consumer group does with writes whose own key or group is missing. */
import assert from 'node:assert/strict';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { test } from '../../sim/effort.ts';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const GROUP = 'XGROUP CREATE k g 0 MKSTREAM';
const READ = 'XREADGROUP GROUP g me STREAMS k >';
const STREAM = ['XINFO STREAM k FULL', 'XINFO CONSUMERS k g'];

/** The commands that are delayed, the later commands that overtake them, the other side's creation, and the reads. */
const CASES: [delayed: string[], overtaking: string[], creation: string, reads: string[]][] = [
  [['SET k 1 NX'], ['INCR k'], 'INCR k', ['GET k']],
  [['APPEND k a'], ['APPEND k b'], 'APPEND k c', ['GET k']],
  [['PFADD k a'], ['PFADD k b'], 'PFADD k c', ['PFCOUNT k']],
  [['RPUSH k a'], ['RPUSH k b'], 'RPUSH k c', ['LRANGE k 0 -1']],
  [['SADD k a b'], ['SREM k a'], 'SADD k c', ['SMEMBERS k']],
  [['ZADD k 1 a'], ['ZINCRBY k 2 a'], 'ZADD k 1 b', ['ZRANGE k 0 -1 WITHSCORES']],
  [['HSET k f 1'], ['HINCRBY k f 2'], 'HINCRBY k f 4', ['HGETALL k']],
  [['HSET k f 1 g 1'], ['HINCRBY k f 2', 'HDEL k f'], 'HSET k h 1', ['HGETALL k']],
  [['HSET k f 1'], ['HEXPIRE k 100 FIELDS 1 f'], 'HSET k g 1', ['HTTL k FIELDS 2 f g']],
  [['JSON.SET k $ {"n":0} NX'], ['JSON.NUMINCRBY k $.n 2'], 'JSON.SET k $ {"n":0} NX', ['JSON.GET k']],
  [['BF.ADD k a'], ['BF.ADD k b'], 'BF.ADD k c', ['BF.MEXISTS k a b c']],
  [['BF.RESERVE k 0.01 100'], ['BF.LOADCHUNK k 5 bits'], 'BF.RESERVE k 0.01 100', ['BF.SCANDUMP k 1']],
  ...[GROUP, 'XADD k 9-1 f v'].flatMap((creation) =>
    [
      'XADD k 3-1 f v',
      'XGROUP CREATECONSUMER k g me',
      'XGROUP CREATE k other 0',
      'XGROUP SETID k g 2-1',
      READ,
      'XCLAIM k g me 0 1-1 FORCE',
      'XNACK k g FAIL IDS 1 1-1 FORCE',
      'XDEL k 2-1',
      'XTRIM k MAXLEN 0',
      'XSETID k 7-1 ENTRIESADDED 5',
      'XCFGSET k IDMP-DURATION 999',
      'XIDMPRECORD k producer message 1-1',
    ].map((write): (typeof CASES)[number] => [[GROUP, 'XADD k 1-1 f v', 'XADD k 2-1 f v'], [write], creation, STREAM]),
  ),
  [[GROUP], ['XADD k 1-1 f v', 'XGROUP CREATECONSUMER k g me', READ], GROUP, STREAM],
];

async function twoSides(): Promise<[Side, Side]> {
  const time = new VirtualTime();
  return [await Side.open(1, time), await Side.open(2, time)];
}

test('a creation has the same result whether the writes that overtake another one arrive before it or after it', async () => {
  for (const [delayed, overtaking, creation, reads] of CASES) {
    const results: unknown[] = [];
    for (const arrivesFirst of [false, true]) {
      const [a, b] = await twoSides();
      for (const line of delayed) a.run(line);
      const count = a.made.length;
      for (const line of overtaking) a.run(line);
      assert.ok(a.made.length > count, `${overtaking} writes`);
      if (arrivesFirst) for (const event of a.made.slice(count)) b.receive(event);
      await a.time.advance(5);
      b.run(creation);
      for (const event of a.made) b.receive(event);
      for (const event of b.made) a.receive(event);
      assert.equal(fingerprint(a.state('k')), fingerprint(b.state('k')));
      results.push(reads.map((line) => b.run(line)));
    }
    assert.deepEqual(results[1], results[0], `${overtaking}, then ${creation}`);
  }
});

test('a new hash field does not get the TTL that has overtaken the creation of its hash', async () => {
  const [a, b] = await twoSides();
  for (const line of ['HSET k f 1 g 1', 'HEXPIRE k 100 FIELDS 2 f g']) a.run(line);
  b.receive(a.made[1]);
  await a.time.advance(5);
  b.run('HSET k f 2');
  b.receive(a.made[0]);
  assert.deepEqual(b.run('HTTL k FIELDS 2 f g'), [-1, 100]);
});

test('a new stream or group lacks the deliveries that have survived the deletion of the old one', async () => {
  for (const deletion of ['DEL k', 'XGROUP DESTROY k g'])
    await race({
      before: [GROUP, 'XADD k 1-1 f v'],
      one: [deletion],
      other: [READ],
      after: { [GROUP]: 'OK', 'XINFO CONSUMERS k g': [], 'XPENDING k g - + 9': [] },
    });
});

test('a creation removes an orphan that its own node has written, or that is behind the horizon', async () => {
  for (const deletion of ['DEL k', 'XGROUP DESTROY k g']) {
    const [a, b] = await twoSides();
    a.run(GROUP);
    b.receive(a.made[0]);
    a.run(deletion);
    b.run('XGROUP CREATECONSUMER k g me');
    b.receive(a.made[1]);
    a.receive(b.made[0]);
    await a.time.advance(5);
    a.store.keys.removalRules = { ...a.store.keys.removalRules, horizon: () => a.time.now() };
    for (const side of [a, b]) assert.deepEqual([side.run(GROUP), side.run('XINFO CONSUMERS k g')], ['OK', []]);
  }
});
