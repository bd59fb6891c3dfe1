// @isolation simulated
/**
 * Every way to shrink a large key on a full disk: its rows shrink in small transactions, and a crash or a failed commit
 * between any two of them loses no item and brings none back.
 */
import assert from 'node:assert/strict';
import { sumOf } from '../../base/lists.ts';
import { positionOf } from '../../ring/position.ts';
import { slotOf } from '../../ring/slots.ts';
import { type Machine, SimCluster } from '../../sim/cluster.ts';
import { longTest } from '../../sim/effort.ts';
import { isLeafRow } from './leaf-rows.ts';

const COUNT = 300;
/** A full disk has this much room, so that a transaction may change about eight leaves. */
const FULL = { reserved: 0, free: 700_000 };
const ROOMY = { reserved: 1e7, free: 1e12 };
/** On a full disk, a transaction fails if it writes or deletes more entry rows than this. */
const MOST_ROWS = 60;

const long = (i: number) => `${i}`.padEnd(900, '.');
const all = Array.from({ length: COUNT }, (_, i) => i);
const most = all.filter((i) => i % 6 !== 0);
const inTens = (command: string, items: string[]) =>
  Array.from({ length: items.length / 10 }, (_, i) => `${command} k ${items.slice(10 * i, 10 * i + 10).join(' ')}`);
/** Returns a script without spaces that calls a command for each `i` from 1 to `COUNT`. */
const each = (args: string) => `for\ti=1,${COUNT}\tdo\tredis.call(${args})end`;
const words = (line: string) => line.split(' ');

/** For each type: the commands that fill the key `k`, and the command that reads all of it. */
const TYPES = {
  list: [[`RPUSH k ${all.map((i) => long(i % 6 === 0 ? i : 1)).join(' ')}`], 'LRANGE k 0 -1'],
  stream: [[`EVAL ${each("'xadd',KEYS[1],i..'-1','f',ARGV[1]")} 1 k ${long(0)}`], 'XRANGE k - +'],
  hash: [[`HSET k ${all.map((i) => `${i} ${long(i)}`).join(' ')}`], 'HGETALL k'],
  set: [[`SADD k ${all.map(long).join(' ')}`], 'SMEMBERS k'],
  zset: [[`ZADD k ${all.map((i) => `${i} ${long(i)}`).join(' ')}`, `ZRANK k ${long(1)}`], 'ZRANGE k 0 -1 WITHSCORES'],
  lex: [[`ZADD k ${all.map((i) => `0 ${long(i + 100)}`).join(' ')}`, `ZRANK k ${long(100)}`], 'ZRANGE k 0 -1'],
  json: [
    [`JSON.SET k $ {"a":[],"b":1}`, `JSON.ARRAPPEND k $.a ${all.map((i) => `"${long(i)}"`).join(' ')}`],
    'JSON.GET k',
  ],
} as const;

const SHRINKS: [keyof typeof TYPES, ...string[]][] = [
  ['list', 'LTRIM k -20 -1'],
  ['list', 'LTRIM k 0 1'],
  ['list', 'LPOP k 140', 'RPOP k 140'],
  ['list', `LREM k 0 ${long(1)}`],
  ['set', 'MULTI', 'SPOP k 140', 'SPOP k 140', 'EXEC'],
  ['list', "EVAL return(redis.call('ltrim',KEYS[1],0,19)) 1 k"],
  ['stream', 'XTRIM k MAXLEN 20'],
  ['stream', 'XTRIM k MINID 999'],
  [
    'stream',
    ...inTens(
      'XDEL',
      most.map((i) => `${i + 1}-1`),
    ),
  ],
  ['hash', `HDEL k ${most.join(' ')}`],
  ['hash', `HPEXPIRE k 1 FIELDS ${most.length} ${most.join(' ')}`],
  ['set', ...inTens('SREM', most.slice(60).map(long))],
  ['set', 'SPOP k 280'],
  ['zset', 'ZREMRANGEBYRANK k 0 -21'],
  ['zset', 'ZREMRANGEBYSCORE k 150 +inf', 'ZPOPMIN k 130'],
  ['zset', `ZREM k ${most.slice(60).map(long).join(' ')}`],
  ['lex', 'ZREMRANGEBYLEX k - (38'],
  ['json', 'JSON.ARRTRIM k $.a 0 19'],
  ['json', 'JSON.DEL k $.a'],
  ['json', 'JSON.CLEAR k $'],
];

class Scene {
  readonly cluster: SimCluster;
  isFull = false;
  /** While the disk is full, all commits after this many fail. */
  commitsLeft = Number.POSITIVE_INFINITY;

  constructor(nodes: number) {
    this.cluster = new SimCluster({
      seed: 1,
      nodes,
      tamper: ({ engine }) => {
        const [writeRows, commitRows] = [engine.writeRows.bind(engine), engine.commitRows.bind(engine)];
        const refuse = () => Promise.reject(new Error('SQLITE_FULL: database or disk is full'));
        Object.assign(engine, { keepRoom: async () => ({ ...(this.isFull ? FULL : ROOMY) }) });
        engine.writeRows = (batch) =>
          this.isFull && batch.entryPuts.length + batch.entryDeletes.length > MOST_ROWS ? refuse() : writeRows(batch);
        engine.commitRows = (meta) => (this.commitsLeft-- > 0 ? commitRows(meta) : refuse());
      },
    });
  }

  async call(line: string, machine = this.cluster.machines[0]): Promise<unknown> {
    const outcome = await this.cluster.ask(machine, words(line), 20_000);
    if (outcome.kind !== 'ok') throw new Error(outcome.message);
    return outcome.reply;
  }

  /** Fills the key, stores it in rows, and lets all disks run full. */
  async fill(type: keyof typeof TYPES, isOnDiskOnly: boolean): Promise<void> {
    for (const line of TYPES[type][0]) await this.call(line);
    await this.cluster.time.sleep(100);
    for (const { server } of this.cluster.machines)
      await (isOnDiskOnly ? server!.store.reload() : server!.store.checkpointer.drain());
    this.isFull = true;
    await this.cluster.time.sleep(1500);
    await assert.rejects(this.call('SET other 1'), /MISCONF/);
  }

  async storedBytes({ server }: Machine): Promise<number> {
    const rows = await server!.store.engine.entries(0, positionOf(slotOf('k'), 'k'), 'k');
    return sumOf(rows.filter(isLeafRow), ({ payload }) => payload.length);
  }

  async restart(): Promise<void> {
    for (const machine of this.cluster.machines) this.cluster.powerCut(machine);
    assert.ok(await this.cluster.startAll());
    // The client learns only now that its connection is lost.
    await this.cluster.ask(this.cluster.machines[0], ['PING'], 20_000);
  }
}

for (const [n, [type, ...lines]] of SHRINKS.entries())
  for (const ending of ['a crash', 'failed commits'])
    longTest(`${lines[0].slice(0, 24)} frees the rows of a ${type} despite ${ending}`, () => {
      const s = new Scene(1);
      const [machine] = s.cluster.machines;
      return s.cluster.play(async () => {
        await s.fill(type, (n % 2 === 0) === (ending === 'a crash'));
        const before = await s.storedBytes(machine);
        s.commitsLeft = 1 + (n % 3) * 3;
        for (const line of lines) await s.call(line);
        await s.cluster.time.sleep(6000);
        const left = await s.call(TYPES[type][1]);
        s.commitsLeft = Number.POSITIVE_INFINITY;
        if (ending === 'a crash') await s.restart();
        await s.cluster.time.sleep(6000);
        assert.ok(
          (await s.storedBytes(machine)) < 0.45 * before,
          `of ${before} bytes, ${await s.storedBytes(machine)} are still stored`,
        );
        for (const isFull of [true, false]) {
          s.isFull = isFull;
          await s.cluster.time.sleep(3000);
          await s.restart();
          assert.deepEqual(await s.call(TYPES[type][1]), left);
          assert.equal(await s.call('DBSIZE'), 1);
        }
        assert.equal(machine.server!.store.journal.backlogBytes, 0);
      });
    });

for (const [type, line] of [
  ['list', 'LTRIM k -20 -1'],
  ['list', 'DEL k'],
  ['set', 'SPOP k 280'],
] as const)
  longTest(`${line} at one of three full nodes frees the rows of all`, () => {
    const s = new Scene(3);
    return s.cluster.play(async () => {
      await s.fill(type, true);
      for (const part of type === 'set' ? ['SPOP k 140', 'SPOP k 140'] : [line]) await s.call(part);
      await s.cluster.time.sleep(15_000);
      for (const machine of s.cluster.machines) assert.ok((await s.storedBytes(machine)) < 30_000, machine.name);
    });
  });

longTest('a removal whose record does not fit is journaled as what it leaves, or is refused', () => {
  const s = new Scene(1);
  return s.cluster.play(async () => {
    await s.call(`SADD k ${all.map((i) => long(i + COUNT)).join(' ')}`);
    await s.fill('set', true);
    await assert.rejects(s.call(`SPOP k ${COUNT}`), /MISCONF the disk has no room to record the removal/);
    assert.equal(await s.call('SCARD k'), 2 * COUNT);
    s.commitsLeft = 0;
    await s.call(`SPOP k ${2 * COUNT - 20}`);
    const left = await s.call('SMEMBERS k');
    await s.cluster.time.sleep(3000);
    assert.ok(s.cluster.machines[0].server!.store.journal.backlogBytes < 30_000);
    await s.restart();
    assert.deepEqual(await s.call('SMEMBERS k'), left);
  });
});
