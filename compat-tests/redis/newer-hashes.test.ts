// @isolation shared
/** Hash fields with deadlines, and their commands. The expected replies are those of Redis 7.4 and 8.0. */

import assert from 'node:assert/strict';
import { longTest, scaledTest } from '../../src/sim/effort.ts';
import { type ExpectedSequences, expectedTests } from '../harness/sequences/expected.ts';
import { startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { words } from '../harness/words.ts';

const WRONG_TYPE = '-WRONGTYPE Operation against a key holding the wrong kind of value';
const MISPLACED = '-ERR Mandatory argument FIELDS is missing or not at the right position';
const MISCOUNTED = '-ERR The `numfields` parameter must match the number of arguments';
/** Checks TTLs, of which a positive one may have lost up to a fifth since it was set. */
const ttls =
  (...expected: number[]) =>
  (reply: unknown) => {
    const found = [reply].flat() as number[];
    const isNear = (n: number, i: number) => (n < 0 ? found[i] === n : found[i] <= n && found[i] > 0.8 * n);
    return found.length === expected.length && expected.every(isNear);
  };
const seconds = (ms: number) => String(Math.floor(ms / 1000));
const FUTURE = Date.now() + 1_000_000;

/**
 * Dumps of redis-server 7.4 of {b: 2, a: 1}, where b has a deadline in the year 2100: as a listpack, and field by
 * field.
 */
const SMALL =
  '\\x19\\x00\\xd8\\xc3,\\xbb\\x03\\x00\\x00\\x1d\\x1d\\x00\\x00\\x00\\x06\\x00\\x81b\\x02\\x02\\x01\\xf4\\x00\\xd8\\xc3,\\xbb\\x03\\x00\\x00' +
  '\\x09\\x81a\\x02\\x01\\x01\\x00\\x01\\xff\\x0c\\x00%\\x8b\\x9c9\\xee\\x8a\\x1bg';
const LARGE =
  '\\x18\\x00\\xd8\\xc3,\\xbb\\x03\\x00\\x00\\x02\\x01\\x01b\\xc0\\x02\\x00\\x01a\\xc0\\x01\\x0c\\x00f\\x14t\\x14\\x04\\xda\\xe5\\xd8';
const LARGE_BYTES = words(`"${LARGE}"`)[0].toString('latin1');

const SEQUENCES: ExpectedSequences = {
  HEXPIRE: [
    ['HSET h a 1 b 2 c 3', 3],
    ['HEXPIRE h 1000 FIELDS 3 a b x', [1, 1, -2]],
    ['HTTL h FIELDS 4 a b c x', ttls(1000, 1000, -1, -2)],
    ['HPTTL h FIELDS 1 a', ttls(1_000_000)],
    ['HPEXPIRE h 500000 FIELDS 1 a', [1]],
    ['HTTL h FIELDS 1 a', ttls(500)],
    [`HPEXPIREAT h ${FUTURE} FIELDS 1 a`, [1]],
    ['HPEXPIRETIME h FIELDS 2 a c', [FUTURE, -1]],
    [`HEXPIREAT h ${seconds(FUTURE)} FIELDS 1 a`, [1]],
    ['HEXPIRETIME h FIELDS 1 a', [Number(seconds(FUTURE))]],
    ['HGETALL h', ['a', '1', 'b', '2', 'c', '3']],
    ['TTL h', -1],
    ['HTTL nothing FIELDS 2 a b', [-2, -2]],
    ['HEXPIRE nothing 10 FIELDS 2 a b', [-2, -2]],
    ['EXISTS nothing', 0],
  ],
  conditions: [
    ['HSET h a 1 b 2', 2],
    ['HEXPIRE h 1000 XX FIELDS 1 a', [0]],
    ['HEXPIRE h 1000 GT FIELDS 1 a', [0]],
    ['HEXPIRE h 1000 LT FIELDS 1 a', [1]],
    ['HEXPIRE h 1000 NX FIELDS 2 a b', [0, 1]],
    ['HEXPIRE h 2000 LT FIELDS 1 a', [0]],
    ['HEXPIRE h 500 gt FIELDS 1 a', [0]],
    ['HEXPIRE h 2000 GT FIELDS 1 a', [1]],
    ['HEXPIRE h 3000 XX FIELDS 1 a', [1]],
    ['HTTL h FIELDS 2 a b', ttls(3000, 1000)],
    ['HEXPIRE h 10 NX FIELDS 2 a a', [0, 0]],
  ],
  'a time that has passed': [
    ['HSET h a 1 b 2', 2],
    ['HEXPIRE h 0 FIELDS 2 a x', [2, -2]],
    ['HKEYS h', ['b']],
    ['HPEXPIREAT h 1 FIELDS 1 b', [2]],
    ['EXISTS h', 0],
  ],
  mistakes: [
    ['HSET h a 1', 1],
    ['SET s v', 'OK'],
    ['HEXPIRE s 10 FIELDS 1 a', WRONG_TYPE],
    ['HTTL s FIELDS 1 a', WRONG_TYPE],
    ['HPERSIST s FIELDS 1 a', WRONG_TYPE],
    ['HEXPIRE h -1 FIELDS 1 a', '-ERR invalid expire time, must be >= 0'],
    ['HEXPIRE h x FIELDS 1 a', '-ERR value is not an integer or out of range'],
    ['HEXPIRE h 99999999999999 FIELDS 1 a', "-ERR invalid expire time in 'hexpire' command"],
    ['HEXPIRE h 10 1 a b', '-ERR unknown argument: 1'],
    ['HEXPIRE h 10 NX 1 a b', '-ERR unknown argument: 1'],
    ['HEXPIRE h 10 FIELDS 0 a', '-ERR Parameter `numFields` should be greater than 0'],
    ['HEXPIRE h 10 FIELDS 2 a', '-ERR wrong number of arguments'],
    ['HTTL h 1 a b', MISPLACED],
    ['HPERSIST h FIELDS 2 a', MISCOUNTED],
    ['HTTL h 1 a b', MISPLACED],
    ['HTTL h FIELDS 0 a', '-ERR Number of fields must be a positive integer'],
    ['HTTL h FIELDS 1 a b', MISCOUNTED],
    ['HPERSIST h FIELDS x a', '-ERR Number of fields must be a positive integer'],
  ],
  HPERSIST: [
    ['HSET h a 1 b 2', 2],
    ['HEXPIRE h 1000 FIELDS 1 a', [1]],
    ['HPERSIST h FIELDS 3 a b x', [1, -1, -2]],
    ['HPERSIST h FIELDS 1 a', [-1]],
    ['HPERSIST nothing FIELDS 1 a', [-2]],
  ],
  'what a write makes of a deadline': [
    ['HSET h a 1 b 2 c 3', 3],
    ['HEXPIRE h 1000 FIELDS 3 a b c', [1, 1, 1]],
    ['HSET h a 5', 0],
    ['HINCRBY h b 5', 7],
    ['HINCRBYFLOAT h c 0.5', '3.5'],
    ['HTTL h FIELDS 3 a b c', ttls(-1, 1000, 1000)],
    ['HDEL h b', 1],
    ['HINCRBY h b 1', 1],
    ['HTTL h FIELDS 1 b', [-1]],
    ['HSETNX h c 1', 0],
    ['HTTL h FIELDS 1 c', ttls(1000)],
    ['HMSET h c 1', 'OK'],
    ['HTTL h FIELDS 1 c', [-1]],
  ],
  'fields that have fallen due': [
    ['HSET h a 1 b 2 c 3 d 4', 4],
    ['HPEXPIRE h 60 FIELDS 2 b d', [1, 1]],
    ['PAUSE 80', null],
    ['HGETALL h', ['a', '1', 'c', '3']],
    ['HLEN h', 2],
    ['HGET h b', null],
    ['HMGET h a b', ['1', null]],
    ['HEXISTS h d', 0],
    ['HSTRLEN h d', 0],
    ['HVALS h', ['1', '3']],
    ['HSCAN h 0', ['0', ['a', '1', 'c', '3']]],
    ['HRANDFIELD h 10', ['a', 'c']],
    ['HTTL h FIELDS 2 a b', [-1, -2]],
    ['HPERSIST h FIELDS 1 b', [-2]],
    ['HEXPIRE h 10 FIELDS 1 b', [-2]],
    ['HDEL h b', 0],
    ['HSETNX h b new', 1],
    ['HINCRBY h d 1', 1],
    ['HLEN h', 4],
    ['HTTL h FIELDS 2 b d', [-1, -1]],
  ],
  'the last field takes the key with it': [
    ['HSET h a 1 b 2', 2],
    ['EXPIRE h 1000', 1],
    ['TTL h', ttls(1000)],
    ['HPEXPIRE h 40 FIELDS 1 a', [1]],
    ['HPEXPIRE h 60 FIELDS 1 b', [1]],
    ['PAUSE 80', null],
    ['EXISTS h', 0],
    ['TYPE h', 'none'],
    ['HLEN h', 0],
    ['DUMP h', null],
    ['HGETALL h', []],
    ['HSET h c 1', 1],
    ['HGETALL h', ['c', '1']],
    ['TTL h', -1],
  ],
  'large hashes': [
    [`HSET h ${Array.from({ length: 600 }, (_, i) => `f${i} ${i}`).join(' ')}`, 600],
    [
      `HPEXPIRE h 60 FIELDS 300 ${Array.from({ length: 300 }, (_, i) => `f${2 * i}`).join(' ')}`,
      (r) => (r as unknown[]).length === 300,
    ],
    ['PAUSE 80', null],
    ['HLEN h', 300],
    ['HKEYS h', (r) => (r as string[]).length === 300 && (r as string[]).every((f) => Number(f.slice(1)) % 2 === 1)],
    ['HSCAN h 0 COUNT 1000 NOVALUES', (r) => (r as string[][])[1].length === 300],
    ['HRANDFIELD h 100', (r) => (r as string[]).every((f) => Number(f.slice(1)) % 2 === 1)],
    ['HRANDFIELD h -100', (r) => (r as string[]).every((f) => Number(f.slice(1)) % 2 === 1)],
  ],
  'SORT, and copies': [
    ['RPUSH l 1 2', 2],
    ['HSET w1 f 5 g 1', 2],
    ['HSET w2 f 4 g 1', 2],
    ['SORT l BY w*->f GET w*->f', ['4', '5']],
    ['HPEXPIRE w1 60 FIELDS 1 f', [1]],
    ['HEXPIRE w1 1000 FIELDS 1 g', [1]],
    ['COPY w1 copy', 1],
    ['PAUSE 80', null],
    ['SORT l BY w*->f GET w*->f', [null, '4']],
    ['HGETALL copy', ['g', '1']],
    ['HTTL copy FIELDS 2 f g', ttls(-2, 1000)],
    ['RENAME copy other', 'OK'],
    ['HTTL other FIELDS 1 g', ttls(1000)],
  ],
  'DUMP and RESTORE': [
    [`RESTORE small 0 "${SMALL}"`, 'OK'],
    [`RESTORE large 0 "${LARGE}"`, 'OK'],
    ['HMGET small a b', ['1', '2']],
    ['HPEXPIRETIME small FIELDS 2 a b', [-1, 4102444800000]],
    ['HMGET large a b', ['1', '2']],
    ['HPEXPIRETIME large FIELDS 2 a b', [-1, 4102444800000]],
    ['DUMP large', LARGE_BYTES],
  ],
  HGETDEL: [
    ['HSET h a 1 b 2', 2],
    ['HGETDEL h FIELDS 2 a x', ['1', null]],
    ['HGETDEL h FIELDS 2 b b', ['2', null]],
    ['EXISTS h', 0],
    ['HGETDEL h FIELDS 1 a', [null]],
    ['HGETDEL h 1 a b', MISPLACED],
    ['HGETDEL h FIELDS 2 a', MISCOUNTED],
  ],
  HGETEX: [
    ['HSET h a 1 b 2', 2],
    ['HGETEX h FIELDS 2 a x', ['1', null]],
    ['HGETEX h EX 1000 FIELDS 2 a x', ['1', null]],
    ['HTTL h FIELDS 2 a b', ttls(1000, -1)],
    ['HGETEX h FIELDS 1 a', ['1']],
    ['HTTL h FIELDS 1 a', ttls(1000)],
    ['HGETEX h FIELDS 1 a PERSIST', ['1']],
    ['HTTL h FIELDS 1 a', [-1]],
    ['HGETEX h PXAT 1 FIELDS 1 a', ['1']],
    ['HGETALL h', ['b', '2']],
    ['HGETEX nothing EX 10 FIELDS 2 a b', [null, null]],
    ['HGETEX h EX 1 PX 1 FIELDS 1 b', '-ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified'],
    ['HGETEX h EX FIELDS 1 b', '-ERR value is not an integer or out of range'],
    ['HGETEX h FIELDS 2 b', '-ERR wrong number of arguments'],
    ['HGETEX h FIELDS 0 b', '-ERR invalid number of fields'],
    ['HGETEX h KEEPTTL FIELDS 1 b', '-ERR unknown argument: KEEPTTL'],
    ['HGETEX h EX 10 x y', '-ERR unknown argument: x'],
  ],
  "HSETEX with Valkey's conditions on the key": [
    ['HSETEX h XX FIELDS 1 a 1', 0],
    ['EXISTS h', 0],
    ['HSETEX h NX FXX FIELDS 1 a 1', 0],
    ['HSETEX h NX FIELDS 1 a 1', 1],
    ['HSETEX h NX FIELDS 1 b 2', 0],
    ['HSETEX h XX FNX EX 1000 FIELDS 1 b 3', 1],
    ['HGETALL h', ['a', '1', 'b', '3']],
    ['HSETEX h XX NX FIELDS 1 b 4', '-ERR syntax error'],
    ['HSETEX due PX 1 FIELDS 1 a 1', 1],
    ['PAUSE 10', null],
    ['HSETEX due XX FIELDS 1 a 2', 0],
  ],
  HSETEX: [
    ['HSETEX h EX 1000 FIELDS 2 a 1 b 2', 1],
    ['HGETALL h', ['a', '1', 'b', '2']],
    ['HTTL h FIELDS 2 a b', ttls(1000, 1000)],
    ['HSETEX h KEEPTTL FIELDS 1 a 3', 1],
    ['HSETEX h FIELDS 1 b 4', 1],
    ['HTTL h FIELDS 2 a b', ttls(1000, -1)],
    ['HSETEX h FNX FIELDS 2 a 0 c 0', 0],
    ['HSETEX h FXX FIELDS 2 a 0 c 0', 0],
    ['HSETEX h FIELDS 1 c 5 FNX PX 90000', 1],
    ['HSETEX h FXX FIELDS 2 a 6 c 6', 1],
    ['HGETALL h', ['a', '6', 'b', '4', 'c', '6']],
    ['HSETEX none FXX FIELDS 1 a 1', 0],
    ['HSETEX none EXAT 1 FIELDS 1 a 1', 1],
    ['EXISTS none', 0],
    ['HSETEX h FXX FNX FIELDS 1 a 1', '-ERR Only one of FXX or FNX arguments can be specified'],
    ['HSETEX h EX 1 KEEPTTL FIELDS 1 a 1', '-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified'],
    ['HSETEX h FIELDS 1 a 1 FIELDS 1 a 1', '-ERR FIELDS keyword specified multiple times'],
    ['HSETEX h EX 10 KEEPTTL a 1', '-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified'],
    ['HSETEX h a 1 b 2 c', '-ERR unknown argument: a'],
  ],
};

for (const [name, body] of expectedTests(SEQUENCES)) scaledTest(name, body);

longTest(
  'a value and a deadline that were written on two sides of a cut are merged, and each field expires once',
  async (t) => {
    const cluster = await startNodes(t, { count: 3, directives: { 'expire-settle': 1 } });
    const [left, right] = cluster.nodes;
    await left.call('HSET', 'h', 'value', 'old', 'kept', '1', 'other', '1');
    await left.call('HSET', 'gone', 'f', '1');
    await cluster.converged();
    await cluster.cut([left]);
    await cluster.settled();
    await Promise.all([
      left.call('HSET', 'h', 'value', 'new'),
      left.call('HEXPIRE', 'gone', '1000', 'FIELDS', '1', 'f'),
      right.call('HEXPIRE', 'h', '1000', 'FIELDS', '2', 'value', 'other'),
      right.call('HEXPIRE', 'h', '9000', 'FIELDS', '1', 'kept'),
    ]);
    await cluster.heal();
    await cluster.converged();
    const clients = await Promise.all(cluster.nodes.map((node) => node.connect()));
    for (const redis of clients) {
      assert.deepEqual(await redis.hgetall('h'), { value: 'new', kept: '1', other: '1' });
      const found = (await redis.call('HPTTL', 'h', 'FIELDS', '3', 'value', 'kept', 'other')) as number[];
      assert.ok(ttls(1e6, 9e6, 1e6)(found) && found[2] === found[0], String(found));
    }
    // XX shortens only deadlines that the merge has kept.
    assert.deepEqual(await left.call('HPEXPIRE', 'h', '50', 'XX', 'FIELDS', '2', 'value', 'other'), [1, 1]);
    assert.deepEqual(await right.call('HPEXPIRE', 'gone', '50', 'XX', 'FIELDS', '1', 'f'), [1]);
    await sleep(100);
    for (const redis of clients) {
      assert.deepEqual(await redis.hgetall('h'), { kept: '1' });
      assert.equal(await redis.exists('gone'), 0);
    }
    // Each field is removed exactly once, by the coordinator of its key.
    const removed = async () => {
      const stats = await Promise.all(cluster.nodes.map((node) => node.info('stats')));
      return stats.reduce((sum, fields) => sum + Number(fields.get('expired_subkeys')), 0);
    };
    await eventually(async () => assert.ok((await removed()) >= 3, 'the fields are not removed'));
    await cluster.converged();
    assert.equal(await removed(), 3);
    assert.equal(await left.call('DBSIZE'), 1);
  },
);
