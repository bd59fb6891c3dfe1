// @isolation simulated
/** Tests how hashes merge when both sides of a network partition have written to them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HASH, REGISTER } from '../../crdt/core/kinds.ts';
import { slotOf } from '../../ring/slots.ts';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { rowDeadline } from '../../store/disk/rows.ts';
import { REMOVES_NOTHING } from '../../store/keyspace/removal-rules.ts';

test('a field that both have written shows the later value, until it is written next', async () => {
  await race({
    before: ['HSET k f old'],
    one: ['HSET k f one'],
    other: ['HSET k f other'],
    after: { 'HGET k f': 'other', 'HLEN k': 1, 'HDEL k f': 1, 'EXISTS k': 0 },
  });
  await race({ one: ['HSET k f 1'], other: ['HSET k g 2'], after: { 'HGETALL k': ['f', '1', 'g', '2'] } });
});

test('a field that one writes and the other removes is there', async () => {
  const before = ['HSET k f 1 g 1', 'EXPIRE k 100'];
  await race({ before, one: ['HSET k f 2'], other: ['HDEL k f'], after: { 'HGETALL k': ['f', '2', 'g', '1'] } });
  await race({ before, one: ['HSET k f 2'], other: ['HDEL k f g'], after: { 'HGETALL k': ['f', '2'], 'TTL k': 100 } });
  await race({ before, one: ['HSET k f 2'], other: ['DEL k'], after: { 'HGETALL k': ['f', '2'], 'TTL k': 100 } });
});

test('increments count, except those that a reset has seen', async () => {
  const before = ['HSET k f 100'];
  const after = (value: string) => ({ 'HGET k f': value, 'HLEN k': 1 });
  await race({ before, one: ['HINCRBY k f 5'], other: ['HINCRBY k f 3'], after: after('108') });
  await race({ before, one: ['HINCRBY k f 5', 'HINCRBY k f -7'], other: ['HINCRBY k f 3'], after: after('101') });
  await race({ before, one: ['HINCRBYFLOAT k f 0.5'], other: ['HINCRBY k f 3'], after: after('103.5') });
  await race({ before, one: ['HSET k f 10'], other: ['HINCRBY k f 5'], after: after('15') });
  await race({ before, one: ['HINCRBY k f 5'], other: ['HSET k f 10'], after: after('15') });
  await race({ before, one: ['HDEL k f'], other: ['HINCRBY k f 5'], after: after('5') });
  await race({ before, one: ['HDEL k f', 'HINCRBY k f 1'], other: ['HINCRBY k f 1'], after: after('2') });
  for (const reset of ['HDEL k f', 'DEL k'])
    await race({
      before: ['HINCRBY k f 100'],
      one: [reset, 'HINCRBY k f 1'],
      other: ['HINCRBY k f 5'],
      after: { 'HGET k f': '6' },
    });
  await race({ before, one: ['HSET k f x'], other: ['HINCRBY k f 5'], after: after('x') });
  await race({
    before: ['HINCRBY k f 1', 'HSET k f 50'],
    one: ['HINCRBY k f 1'],
    other: ['HINCRBY k f 1'],
    after: after('52'),
  });
});

test('of two deadlines the later holds, and none is later than any', async () => {
  const before = ['HSET k f 1'];
  await race({ before, one: ['EXPIRE k 10'], other: ['EXPIRE k 20'], after: { 'TTL k': 20 } });
  await race({ before, one: ['EXPIRE k 20'], other: ['EXPIRE k 10'], after: { 'TTL k': 20 } });
  await race({
    before: ['HSET k f 1', 'EXPIRE k 5'],
    one: ['PERSIST k'],
    other: ['EXPIRE k 10'],
    after: { 'TTL k': -1 },
  });
});

test('a head alone shows nothing, and its deadline is not inherited', async () => {
  const before = ['HSET k f 1'];
  await race({ before, one: ['EXPIRE k 10'], other: ['DEL k'], after: { 'EXISTS k': 0, 'TYPE k': 'none' } });
  await race({
    before,
    one: ['EXPIRE k 10'],
    other: ['DEL k', 'HSET k g 1'],
    after: { 'HGETALL k': ['g', '1'], 'TTL k': 10 },
  });
  await race({
    before: [...before, 'EXPIRE k 10', 'HDEL k f'],
    one: ['HSET k g 1'],
    other: [],
    after: { 'HGETALL k': ['g', '1'], 'TTL k': -1 },
  });
});

test('of two types the later head shows, and the next write settles it', async () => {
  await race({ one: ['SET k v'], other: ['HSET k f 1'], after: { 'TYPE k': 'hash', 'HSET k g 1': 1, 'HLEN k': 2 } });
  await race({ one: ['HSET k f 1'], other: ['SET k v'], after: { 'GET k': 'v', 'DEL k': 1, 'TYPE k': 'none' } });
  // The string wins because the hash was created before it, although the hash has the latest write.
  await race({ before: ['HSET k f 1'], one: ['SET k v'], other: ['HSET k g 1'], after: { 'GET k': 'v' } });
});

test('a key that is copied or renamed has what it had, and what comes to its old name is there', async () => {
  await race({
    before: ['HSET a f 1'],
    one: ['RENAME a d'],
    other: ['HSET a g 1'],
    after: { 'HGETALL d': ['f', '1'], 'HGETALL a': ['g', '1'] },
  });
  await race({
    before: ['HSET a f 1', 'HSET d x 1'],
    one: ['COPY a d REPLACE'],
    other: ['HSET d y 1'],
    after: { 'HKEYS d': ['f', 'y'] },
  });
});

test('what is written alone needs no memory of increments, and counts on in a cluster', async () => {
  const side = await Side.open(1, new VirtualTime(), true);
  side.run('HINCRBY k f 5');
  side.run('HINCRBY k f 5');
  side.run('HSET k f 20');
  assert.equal(side.state('k').bytes, 'HxxxxfhH20'.length);
  assert.equal(side.run('HINCRBY k f 1'), 21);
  side.run('HDEL k f');
  assert.equal(side.state('k').count, 0);
});

// ---------------------------------------------------------------------- deadlines of fields

const EXPIRE = (seconds: number, fields = 'f') => `HEXPIRE k ${seconds} FIELDS ${fields.split(' ').length} ${fields}`;

test('an increment does not bring its deadline to a field that was overwritten on the other side', async () => {
  const before = ['HSET k f 1', EXPIRE(100)];
  for (const values of [['5'], ['text'], ['5', 'text'], ['text', 'more', 'text']]) {
    const other = values.map((value) => `HSET k f ${value}`);
    await race({ before, one: ['HINCRBY k f 1'], other, after: { 'HTTL k FIELDS 1 f': [-1] } });
  }
});

test('a value and a deadline that are written on two sides both hold', async () => {
  const before = ['HSET k f old g 1'];
  const after = { 'HGET k f': 'new', 'HTTL k FIELDS 1 f': [100] };
  await race({ before, one: ['HSET k f new'], other: [EXPIRE(100)], after });
  await race({ before, one: [EXPIRE(100)], other: ['HSET k f new'], after });
  await race({
    before,
    one: [EXPIRE(100)],
    other: ['HINCRBY k g 5'],
    after: { 'HGET k g': '6', 'HTTL k FIELDS 1 f': [100] },
  });
  await race({
    before: [...before, EXPIRE(50)],
    one: [EXPIRE(100)],
    other: ['HSET k f new'],
    after,
  });
  await race({
    before: [...before, EXPIRE(50)],
    one: ['HSET k f new'],
    other: ['HSET k g 2'],
    after: { 'HGET k f': 'new', 'HTTL k FIELDS 2 f g': [-1, -1] },
  });
});

test('of two deadlines of a field the later holds, and "never" is the latest', async () => {
  const before = ['HSET k f 1'];
  await race({ before, one: [EXPIRE(10)], other: [EXPIRE(20)], after: { 'HTTL k FIELDS 1 f': [20] } });
  await race({ before, one: [EXPIRE(20)], other: [EXPIRE(10)], after: { 'HTTL k FIELDS 1 f': [20] } });
  await race({
    before: [...before, EXPIRE(5)],
    one: ['HPERSIST k FIELDS 1 f'],
    other: [EXPIRE(10)],
    after: { 'HTTL k FIELDS 1 f': [-1] },
  });
  await race({
    before: [...before, EXPIRE(5)],
    one: ['HPERSIST k FIELDS 1 f'],
    other: ['HSET k g 1'],
    after: { 'HTTL k FIELDS 1 f': [-1] },
  });
});

test('a deadline brings no field back, and is not for the next one', async () => {
  await race({
    before: ['HSET k f 1 g 1'],
    one: ['HDEL k f'],
    other: [EXPIRE(10)],
    after: { 'HGETALL k': ['g', '1'], 'HTTL k FIELDS 2 f g': [-2, -1], 'HSET k f 2': 1, 'HTTL k FIELDS 1 f': [-1] },
  });
  await race({
    before: ['HSET k f 1 g 1'],
    one: ['HDEL k f'],
    other: [EXPIRE(10)],
    after: { 'HINCRBY k f 1': 1, 'HTTL k FIELDS 1 f': [-1] },
  });
  await race({
    before: ['HSET k f 1'],
    one: ['DEL k'],
    other: [EXPIRE(10)],
    after: { 'EXISTS k': 0, 'TYPE k': 'none' },
  });
  await race({
    before: ['HSET k f 1'],
    one: ['DEL k', 'HSET k f 2'],
    other: [EXPIRE(10)],
    after: { 'HGETALL k': ['f', '2'] },
  });
});

test('hidden fields count for nothing, however many there are, until they are removed', async () => {
  const time = new VirtualTime();
  const side = await Side.open(1, time);
  const fields = Array.from({ length: 1000 }, (_, i) => `f${i}`);
  side.run(`HSET k ${fields.map((f) => `${f} ${f}`).join(' ')}`);
  const left = new Set(fields);
  for (let round = 0; round < 20; round++) {
    const some = fields.filter((_, i) => i % 20 === (round * 7) % 20);
    side.run(`HPEXPIRE k ${10 * (round + 1)} FIELDS ${some.length} ${some.join(' ')}`);
  }
  for (let round = 0; round < 20; round++) {
    assert.equal(side.run('HLEN k'), left.size);
    const shown = side.run('HKEYS k') as string[];
    assert.deepEqual(new Set(shown), left);
    const scanned = new Set<string>();
    let cursor = '0';
    do {
      const [next, found] = side.run(`HSCAN k ${cursor} COUNT 50 NOVALUES`) as [string, string[]];
      for (const f of found) scanned.add(f);
      cursor = next;
    } while (cursor !== '0');
    assert.deepEqual(scanned, left);
    for (const f of side.run('HRANDFIELD k 20') as string[]) assert.ok(left.has(f));
    assert.equal(side.run(`HGET k ${fields[round]}`), left.has(fields[round]) ? fields[round] : null);
    await time.advance(10);
    for (const f of fields.filter((_, i) => i % 20 === (round * 7) % 20)) left.delete(f);
  }
  assert.equal(side.run('EXISTS k'), 0);
  assert.equal(side.run('HSET k g 1'), 1);
  assert.deepEqual(side.run('HGETALL k'), ['g', '1']);
});

const BEATEN = { before: ['HSET k f old'], one: [EXPIRE(100)] };

test('a string that has beaten a hash with deadlines of fields has a TTL of its own', async () => {
  await race({
    ...BEATEN,
    other: ['SET k v'],
    after: { 'TTL k': -1, 'PERSIST k': 0, 'EXPIRE k 60 NX': 1, 'PTTL k': 60_000, 'GET k': 'v' },
  });
  await race({ ...BEATEN, other: ['SET k v EX 500'], after: { 'TTL k': 500, 'PERSIST k': 1, 'PTTL k': -1 } });
});

test("a set that has beaten a hash does not get the deadlines of the hash's fields", async () => {
  const other = ['DEL k', 'SADD k 1'];
  await race({ ...BEATEN, other, after: { 'OBJECT ENCODING k': 'intset', 'TTL k': -1, 'SMEMBERS k': ['1'] } });

  const time = new VirtualTime();
  const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
  for (const line of [...BEATEN.before, ...BEATEN.one]) a.run(line);
  await time.advance(5);
  b.run('SADD k f');
  b.join('k', a.state('k'));
  const { keys } = b.store;
  const o = keys.objectOf(keys.databases[0], 'k', slotOf('k'))!;
  assert.deepEqual([o.dueAfter(0), rowDeadline(o)], [0, 0], 'nothing would remove them when they fall due');
  b.run('COPY k copy');
  assert.equal(b.state('copy').deadlines, null);
  b.run('SADD k g');
  assert.ok(b.state('k').isOneCollection, 'the next write removes all of the hash');
});

test('a due sibling is removed whichever type shows beside deadlines of fields', async () => {
  const hash = ['HSET k f v', EXPIRE(100)];
  const siblings = ['SET k brief EX 1', 'DSET k stays'];
  for (const [first, later] of [
    [hash, siblings],
    [siblings, hash],
  ]) {
    const time = new VirtualTime();
    const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
    for (const line of first) a.run(line);
    await time.advance(5);
    for (const line of later) b.run(line);
    b.join('k', a.state('k'));
    await time.advance(2000);
    const left = [...b.state('k').entries()].filter((e) => e.field === REGISTER);
    assert.deepEqual(
      left.map((e) => e.data),
      ['stays'],
    );
  }
});

test('a field that is hidden by its deadline is new to a write, and stays if another one is written', async () => {
  const time = new VirtualTime();
  const side = await Side.open(1, time);
  side.store.keys.removalRules = REMOVES_NOTHING;
  for (const line of ['HSET k f 5 g 5 h 5 lasts 1', 'HPEXPIRE k 10 FIELDS 3 f g h']) side.run(line);
  await time.advance(20);
  assert.deepEqual(
    ['HSET k f 1', 'HINCRBY k g 1', 'HDEL k h', 'HLEN k'].map((line) => side.run(line)),
    [1, 1, 0, 3],
  );
  assert.deepEqual(side.run('HTTL k FIELDS 3 f g h'), [-1, -1, -2]);
  assert.equal(side.state('k').itemsOf(HASH)!.size, 4);
});
