// @isolation simulated
/** Checks which writes are refused for a key that must be wholly in memory, and what such a key is counted as. */

import assert from 'node:assert/strict';
import { KEY_IS_FULL, TOO_MANY_EDITS } from '../../base/errors.ts';
import { COPY_AT_ONCE } from '../../base/limits.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { longTest, test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const GROUP = 'XGROUP CREATE k g 0 MKSTREAM';
const TEXT = 'x'.repeat(100);
const FULL = KEY_IS_FULL.message;

async function limitedSide(seed: number, sole = false): Promise<Side> {
  const side = await Side.open(seed, new VirtualTime(), sole);
  side.store.keys.wholeKeyBytes = 40 * 1024;
  return side;
}

/** The command that creates the key, one that enlarges it (with `?` for a number), and those that must still work. */
const CASES: [create: string, grow: string, works: string[]][] = [
  [GROUP, `XGROUP CREATECONSUMER k g ${TEXT}?`, [`XGROUP DELCONSUMER k g ${TEXT}1`, 'XGROUP DESTROY k g']],
  [GROUP, `XREADGROUP GROUP g ${TEXT}? STREAMS k >`, [`XREADGROUP GROUP g ${TEXT}1 STREAMS k >`, 'DEL k']],
  [GROUP, 'XGROUP CREATE k g? 0', ['XGROUP SETID k g $', 'XGROUP DESTROY k g1']],
  [
    GROUP,
    `XADD k ?-1 f ${TEXT}`,
    ['XREADGROUP GROUP g me COUNT 9 STREAMS k >', 'XCLAIM k g you 0 1-1', 'XACK k g 1-1', 'XDEL k 1-1'],
  ],
  ['HSETEX k EX 99 FIELDS 1 f v', `HSET k f? ${TEXT}`, ['HSET k f w', 'HPERSIST k FIELDS 1 f', 'HDEL k f1']],
  ['JSON.SET k $ {"a":1,"l":[1,2]}', `JSON.SET k $.f? "${TEXT}"`, ['JSON.DEL k $.a', 'JSON.ARRPOP k $.l']],
];

test('a full key refuses to grow and is left unchanged, but it can shrink and takes the writes of other nodes', async () => {
  for (const sole of [true, false])
    for (const [create, grow, works] of CASES) {
      const [side, replica] = [await limitedSide(1, sole), await limitedSide(2)];
      replica.store.keys.wholeKeyBytes = 0;
      side.run(create);
      let count = 1;
      while (side.run(grow.replace('?', String(count))) !== FULL) assert.ok(++count < 500, `${grow} has no limit`);
      assert.ok(count > 20, `${grow} is refused after ${count} writes`);
      const [before, events] = [fingerprint(side.state('k')), side.made.length];
      assert.equal(side.run(grow.replace('?', String(count))), FULL);
      assert.deepEqual([fingerprint(side.state('k')), side.made.length], [before, events]);
      for (const event of side.made) replica.receive(event);
      assert.equal(fingerprint(replica.state('k')), before);
      for (const line of works) assert.doesNotMatch(String(side.run(line)), /^(OOM|ERR)/, line);
    }
});

test('a collection that is used by parts has no limit, but cannot then become one that is used whole', async () => {
  const side = await limitedSide(1);
  for (let i = 1; i <= 200; i++) {
    assert.equal(side.run(`XADD s ${i}-1 f ${TEXT}`), `${i}-1`);
    assert.equal(side.run(`HSET h f${i} ${TEXT}`), 1);
  }
  assert.deepEqual([side.run('XGROUP CREATE s g 0'), side.run('HEXPIRE h 99 FIELDS 1 f1')], [FULL, FULL]);
});

test('long members and field names limit a collection before any checkpoint has seen them', async () => {
  for (const add of ['SADD k ?', 'ZADD k 1 ?', 'HSET k ? v', 'GEOADD k 1 1 ?'])
    for (const bytes of [1500, 5000]) {
      const side = await limitedSide(1);
      const write = (i: number) => side.run(add.replace('?', String(i).padEnd(bytes, 'x')));
      const replies = Array.from({ length: 45_000 / bytes }, (_, i) => write(i));
      assert.deepEqual([replies[0], replies.at(-1)], [1, FULL], `${add} with ${bytes} bytes`);
    }
});

test('long field names limit a hash that has many short ones, until they are removed', async () => {
  const side = await limitedSide(1);
  for (let i = 0; i < 100; i++) assert.equal(side.run(`HSET k f${i} ${TEXT.repeat(50)}`), 1);
  const names = Array.from({ length: 10 }, (_, i) => `long${i}${TEXT.repeat(50)}`);
  assert.equal(names.map((name) => side.run(`HSET k ${name} v`)).at(-1), FULL);
  for (const name of names) side.run(`HDEL k ${name}`);
  assert.equal(side.run('HSET k short v'), 1);
});

test('the records of removed items limit a collection only until they may be discarded', async () => {
  const [side, other] = [await limitedSide(1), await limitedSide(2)];
  other.run('HINCRBY k counter 1');
  side.receive(other.made[0]);
  for (const line of [`HSET k f ${TEXT.repeat(600)}`, 'HDEL k counter']) side.run(line);
  assert.equal(side.run('HSET k g v'), FULL);
  side.store.keys.removalRules = { ...side.store.keys.removalRules, horizon: () => Number.POSITIVE_INFINITY };
  assert.equal(side.run('HSET k g v'), 1);
});

test('a command on several keys writes to none if one of them is full', async () => {
  const side = await limitedSide(1);
  for (const line of [GROUP, 'XGROUP CREATE small g 0 MKSTREAM', 'XADD small 1-1 f v']) side.run(line);
  side.run(`XADD k 1-1 f ${TEXT.repeat(600)}`);
  assert.equal(side.run('XREADGROUP GROUP g me STREAMS small k > >'), FULL);
  assert.deepEqual(side.run('XINFO CONSUMERS small g'), []);
  for (const line of ['SADD from a', `SADD to ${TEXT.repeat(600)}`]) side.run(line);
  // A set is used whole if it belongs to a key group.
  side.store.keys.isLogged = () => true;
  assert.deepEqual([side.run('SMOVE from to a'), side.run('SMEMBERS from')], [FULL, ['a']]);
});

longTest('very many consumers, pending entries and entries are removed at once', async () => {
  const count = COPY_AT_ONCE.value + 1;
  const side = await Side.open(1, new VirtualTime(), true);
  for (let i = 1; i <= count; i++) side.reply(`XADD k ${i}-1 f v`);
  for (const group of ['g', 'h']) {
    side.reply(`XGROUP CREATE k ${group} 0`);
    side.reply(`XREADGROUP GROUP ${group} me STREAMS k >`);
  }
  assert.deepEqual([side.reply('XGROUP DELCONSUMER k g me'), side.reply('XINFO CONSUMERS k g')], [count, []]);
  assert.deepEqual([side.reply('XGROUP DESTROY k h'), side.reply('XTRIM k MAXLEN 0')], [1, count]);
  assert.deepEqual([side.reply('XLEN k'), side.reply('XPENDING k g')], [0, [0, null, null, null]]);
  assert.ok(side.store.keys.accounts.bytes < 10_000);
});

test('a collection is counted with the unused room in its leaves', async () => {
  const side = await Side.open(1, new VirtualTime(), true);
  for (let i = 0; i < 1000; i++) side.reply(`HSET k f${i} ${TEXT}`);
  for (let i = 0; i < 1000; i++) if (i % 50 !== 0) side.reply(`HDEL k f${i}`);
  const { leaves } = side.state('k').itemsOf(HASH)!;
  const [followed, perBound] = [leaves.memoryBytes, leaves.bytesPerBound];
  leaves.measureLeaves();
  assert.deepEqual([followed, perBound], [leaves.memoryBytes, leaves.bytesPerBound]);
  assert.ok(side.store.keys.accounts.bytes > followed && followed > 3 * side.state('k').bytes);
});

test('a stream with more late entries than there is memory to rewrite is not renamed until they are delivered', async () => {
  const [side, other] = [await limitedSide(1), await limitedSide(2)];
  const read = 'XREADGROUP GROUP g me NOACK STREAMS k >';
  for (const line of [GROUP, 'XADD k 999-1 f v', read]) side.run(line);
  for (let i = 1; i <= 100; i++) other.run(`XADD k ${i}-1 f v`);
  for (const made of other.made) side.receive(made);
  assert.match(String(side.reply('RENAME k d')), /OOM the command needs more of a key/);
  assert.equal(side.run('EXISTS d'), 0);
  side.run(read);
  assert.equal(side.run('RENAME k d'), 'OK');
});

test('siblings are limited in bytes, and a plain write still replaces them', async () => {
  const side = await limitedSide(1);
  const replies = Array.from({ length: 9 }, () => side.run(`DSET k ${TEXT.repeat(40)}`) === FULL);
  assert.deepEqual(replies, [false, false, false, false, false, false, true, true, true]);
  assert.equal(side.run('SET k v'), 'OK');
});

test('the edits of a string are limited in bytes until they can be folded, but APPEND is not', async () => {
  const [side, replica] = [await limitedSide(1), await limitedSide(2)];
  const rewrite = (i: number) => side.run(`SETRANGE k 0 ${String(i % 10).repeat(2000)}`);
  let count = 0;
  while (rewrite(count) !== TOO_MANY_EDITS.message) assert.ok(++count < 10, 'the edits have no limit');
  assert.equal(side.run('GET k'), String(count - 1).repeat(2000));
  for (let i = 1; i <= 50; i++) assert.equal(side.run(`APPEND log ${TEXT.repeat(20)}`), 2000 * i);
  side.store.keys.removalRules = { ...side.store.keys.removalRules, exchangedUpTo: () => Number.POSITIVE_INFINITY };
  for (let i = 0; i < 100; i++) {
    assert.equal(rewrite(i), 2000);
    assert.ok(side.state('k').bytes < 25_000);
  }
  for (const event of side.made) replica.receive(event);
  assert.equal(replica.run('GET k'), '9'.repeat(2000));
});

/** Commands that store all of the list `l`, the set `s` or the sorted set `z` in the key `d`. */
const STORES = [
  ...['l', 's', 'z'].flatMap((key) => [`COPY ${key} d REPLACE`, `SORT ${key} BY nosort STORE d`]),
  ...['SUNIONSTORE d s', 'SINTERSTORE d s s', 'SDIFFSTORE d s none'],
  ...['ZUNIONSTORE d 1 z', 'ZINTERSTORE d 2 z z', 'ZDIFFSTORE d 1 z', 'ZRANGESTORE d z 0 -1'],
  ...['', ' COUNT 999'].map((count) => `GEOSEARCHSTORE d z FROMLONLAT 1 1 BYRADIUS 9 km${count}`),
  'RENAME l d',
];

async function filledSide(sole: boolean): Promise<Side> {
  const side = await Side.open(1, new VirtualTime(), sole);
  for (let i = 0; i < 200; i++)
    for (const command of ['RPUSH l', 'SADD s', 'GEOADD z 1 1']) side.run(`${command} ${TEXT}${i}`);
  side.run('SET d old');
  return side;
}

test('a copy or a result that is too large is refused before anything is written', async () => {
  for (const sole of [true, false]) {
    const side = await filledSide(sole);
    const events = side.made.length;
    side.store.keys.spareBytes = 100_000;
    for (const line of STORES) assert.match(String(side.run(line)), /^OOM the command needs more of a key/, line);
    assert.deepEqual([side.made.length, side.run('GET d')], [events, 'old']);
    for (const line of ['SORT l BY nosort LIMIT 0 9 STORE d', 'ZRANGESTORE d z 0 8']) assert.equal(side.run(line), 9);
    side.store.keys.spareBytes = 400_000;
    for (const line of STORES) assert.match(String(side.run(line)), /^(1|200|OK)$/, line);
  }
});

test('a node with peers stores less at once than a single node, but takes what a peer has stored', async () => {
  const [single, member] = [await filledSide(true), await filledSide(false)];
  single.store.keys.spareBytes = member.store.keys.spareBytes = 160_000;
  assert.equal(single.run('COPY l copy'), 1);
  assert.match(String(member.run('COPY l copy')), /^OOM/);
  const peer = await Side.open(2, new VirtualTime());
  peer.run(`RPUSH other ${TEXT.repeat(600)}`);
  peer.run('COPY other copy');
  for (const event of peer.made) member.receive(event);
  assert.equal(member.run('LLEN copy'), 1);
});
