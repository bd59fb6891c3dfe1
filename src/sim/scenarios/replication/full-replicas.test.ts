// @isolation simulated
/** A write that full replicas refuse gets `MISCONF` and changes nothing, and full replicas still take removals. */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { cases, scaledTest, test } from '../../effort.ts';

const MB = 1024 * 1024;
const MAJORITY = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];

const SETUP = [
  'SET a 1',
  'SET b 1',
  'SET c 1',
  'SET d 1',
  'SET e 1',
  'SET n 1',
  'HSET h f 1 g 1',
  'RPUSH l 1 2 3',
  'XADD x 1 f v',
];
const ADDITIONS = [
  ['SET new 1'],
  ['INCR n'],
  ['MSET new 1 n 7'],
  ['RPUSH l 4'],
  ['MULTI', 'DEL a', 'INCR n', 'EXEC'],
  ["EVAL return(redis.call('INCR',KEYS[1])) 1 n"],
];
/** Each has the reply of its last command. */
const REMOVALS: [string[], string][] = [
  [['DEL a'], '1'],
  [['UNLINK b c'], '2'],
  [['HDEL h f'], '1'],
  [['LPOP l'], '1'],
  [['BRPOP l 0'], 'l,3'],
  [['XTRIM x MAXLEN 0'], '1'],
  [['EXPIRE h 1000'], '1'],
  [['MULTI', 'DEL d', 'EXEC'], '1'],
  [["EVAL return(redis.call('DEL',KEYS[1])) 1 e"], '1'],
];

async function setRoom({ server }: Machine, freeBytes: number): Promise<void> {
  const { engine, journal } = server!.store;
  engine.keepRoom = async () => ({ reserved: freeBytes > 0 ? MB : 0, free: freeBytes });
  await journal.checkFreeSpace();
}

/** Sends the lines as a pipeline, and resolves with each reply or error as text. */
async function send(s: SimCluster, at: Machine, lines: readonly string[]): Promise<string[]> {
  const client = s.strictClient();
  await client.connect(at.address);
  const replies = await client.send(lines.map((line) => line.split(' ')));
  return replies.map(({ reply }) =>
    typeof reply === 'object' && !Array.isArray(reply) ? Object.values(reply ?? {}).join() : String(reply),
  );
}

type Case = [full: 'all' | 'the others', appendfsync: 'everysec' | 'always', settings: string[][]];

for (const [full, appendfsync, settings] of cases<Case>(
  [
    ['all', 'always', MAJORITY],
    ['the others', 'everysec', MAJORITY],
  ],
  [
    ['all', 'everysec', []],
    ['the others', 'always', MAJORITY],
    ['the others', 'everysec', [['durable-writes', '1'], ...MAJORITY]],
  ],
))
  for (const gateway of [0, 1])
    scaledTest(
      `the disks of ${full} are full under ${appendfsync} ${settings.flat()}, for a client at node ${gateway}`,
      () => {
        const s = new SimCluster({ seed: 1, nodes: 3, partitions: 8, appendfsync, settings });
        return s.play(async () => {
          const homes = s.homes('n');
          const last = async (...lines: string[]) => (await send(s, homes[gateway], lines)).at(-1)!;
          const fill = async (freeBytes: number) => {
            for (const machine of homes.slice(full === 'all' ? 0 : 1)) await setRoom(machine, freeBytes);
          };
          await last(...SETUP);
          // Each write comes once while the coordinator takes the replicas for healthy, and once when it knows better.
          for (const lines of ADDITIONS) {
            await fill(1000 * MB);
            await s.time.sleep(4000);
            await fill(MB - 1);
            for (let i = 0; i < 2; i++) assert.match(await last(...lines), /MISCONF/, `${lines}`);
          }
          for (const [lines, reply] of REMOVALS) assert.equal(await last(...lines), reply, `${lines}`);
          await s.time.sleep(100);
          for (const { server } of homes) assert.equal(server!.store.keys.databases[0].keys, 4);
          await fill(1000 * MB);
          await s.time.sleep(10_000);
          for (const machine of homes)
            assert.deepEqual(await send(s, machine, ['GET n', 'EXISTS new a', 'LRANGE l 0 -1']), ['1', '0', '2']);
          await fill(MB - 1);
          assert.equal(await last('FLUSHDB'), 'OK');
          assert.equal(await last('DBSIZE'), '0');
        });
      },
    );

test('disks that fill under load leave no write in doubt, and fail no read or removal', () => {
  const s = new SimCluster({ seed: 1, nodes: 3, partitions: 8, appendfsync: 'always', settings: MAJORITY });
  return s.play(async () => {
    const rounds = Array.from({ length: 40 }, (_, i) => i);
    await send(s, s.machines[0], ['SET r v', ...s.machines.flatMap((_, m) => rounds.map((i) => `SET old${m}:${i} v`))]);
    let counted = 0;
    const load = async (machine: Machine, m: number) => {
      for (const i of rounds) {
        if (m === 0 && i === 10) for (const other of s.homes('n').slice(1)) await setRoom(other, MB - 1);
        const [incr, get, del] = await send(s, machine, ['INCR n', 'GET r', `DEL old${m}:${i}`]);
        assert.match(incr, /^\d+$|^MISCONF/);
        assert.deepEqual([get, del], ['v', '1']);
        if (!incr.startsWith('MISCONF')) counted++;
      }
    };
    await Promise.all(s.machines.map(load));
    assert.ok(counted < s.machines.length * rounds.length);
    for (const machine of s.machines) await setRoom(machine, 1000 * MB);
    await s.time.sleep(10_000);
    for (const machine of s.machines) assert.deepEqual(await send(s, machine, ['GET n']), [String(counted)]);
  });
});

test('a removal for which the replicas have no room at all gets MISCONF, and changes nothing', () => {
  const s = new SimCluster({ seed: 1, nodes: 3, partitions: 8, appendfsync: 'everysec', settings: MAJORITY });
  return s.play(async () => {
    const [coordinator, ...others] = s.homes('k');
    await send(s, coordinator, ['SET k v']);
    for (const other of others) await setRoom(other, 0);
    for (const machine of s.machines) assert.match((await send(s, machine, ['DEL k']))[0], /^MISCONF/);
    assert.deepEqual(await send(s, coordinator, ['GET k']), ['v']);
  });
});

test('full replicas take a removal whose record fits, although the reply that travels with it is as large again', () => {
  const s = new SimCluster({ seed: 1, nodes: 3, partitions: 8, appendfsync: 'everysec', settings: MAJORITY });
  return s.play(async () => {
    const [coordinator, ...others] = s.homes('k');
    const members = Array.from({ length: 301 }, (_, i) => `${i}`.padEnd(1000, '.'));
    await send(s, coordinator, [`SADD k ${members.join(' ')}`]);
    await s.time.sleep(100);
    // This leaves half of the reserve for removals, which is 512 KB.
    for (const other of others) await setRoom(other, 1);
    assert.doesNotMatch((await send(s, others[0], ['SPOP k 300']))[0], /^MISCONF/);
    assert.deepEqual(await send(s, others[1], ['SCARD k']), ['1']);
  });
});
