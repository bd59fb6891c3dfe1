// @isolation simulated
/** MGET, EXISTS and TOUCH over several coordinators are isolated without leases (`server/routing/split-reads`). */
import assert from 'node:assert/strict';
import { sumOf } from '../../../base/lists.ts';
import { MAX_PART_BYTES } from '../../../commands/keys/read-parts.ts';
import { MAX_FAILED_ROUNDS, MAX_OPEN_READS } from '../../../server/routing/split-reads.ts';
import { problemsOf } from '../../checkers/verdict.ts';
import type { Machine, SimCluster } from '../../cluster.ts';
import { longTest, releaseTest, test } from '../../effort.ts';
import { restart } from '../../processes.ts';
import { drawSplitPlan, runSplits } from '../../runs/split-run.ts';
import { ClientScene } from '../../scenes/client-scene.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import { RawSocket } from '../../scenes/raw-socket.ts';
import { planted } from '../../world/planted.ts';

const KEYS = Array.from({ length: 20 }, (_, i) => `k${i}`);
const MGET = ['MGET', ...KEYS];
const statsOf = ({ server }: Machine) => server!.routing!.stats;
const leasesGiven = (s: SimCluster) => sumOf(s.machines, ({ server }) => server!.routing!.cluster.leases.stats.given);

/** Plays a story on five nodes that have settled, in which each key has its own name as its value. */
function play(story: (s: GroupScene, at: Machine) => Promise<void>, settings: string[][] = []): Promise<void> {
  const s = new GroupScene(5, { settings: [['databases', '2'], ...settings] });
  return s.play(async () => {
    for (const key of KEYS) await s.call(s.machines[0], 'SET', key, key);
    await s.time.sleep(2000);
    await story(s, s.machines[0]);
  });
}

test('a read takes one round and no lease, and a pipeline of reads takes as long as one', () =>
  play(async (s, at) => {
    assert.deepEqual(await s.call(at, ...MGET), KEYS);
    assert.equal(statsOf(at).splitRounds, 2, 'the first round fetches the marks');
    const socket = await RawSocket.open(s, at, 'HELLO 3');
    const values = `*21\r\n${KEYS.map((key) => `$${key.length}\r\n${key}\r\n`).join('')}_\r\n`;
    const lines = [`${MGET.join(' ')} missing`, `EXISTS k0 missing ${KEYS.join(' ')}`, `TOUCH ${KEYS.join(' ')}`];
    const { followed } = statsOf(at);
    assert.equal(await socket.send(...Array(10).fill(lines).flat()), `${values}:21\r\n:20\r\n`.repeat(10));
    assert.deepEqual([statsOf(at).splitRounds, statsOf(at).followed, leasesGiven(s)], [32, followed, 0]);
    assert.match(await socket.send('mget-part x k0'), /^-ERR unknown command/);
  }));

test('a read sees the earlier writes of its pipeline and none of the later ones, in its own database', () =>
  play(async (s, at) => {
    const commands = [['SET', 'k1', 'a'], MGET, MGET, ['SET', 'k1', 'b'], MGET, ['SELECT', '1'], MGET];
    const outcomes = await s.client().pipeline(at.address, commands, 1000);
    const [first, second] = [KEYS.with(1, 'a'), KEYS.with(1, 'b')];
    assert.deepEqual(
      outcomes.map((outcome) => outcome.kind === 'ok' && outcome.reply),
      ['OK', first, first, 'OK', second, 'OK', KEYS.map(() => null)],
    );
  }));

longTest('a read counts once, at the node of its client, and needs the rights for all its keys', () =>
  play(async (s, at) => {
    await s.call(at, ...MGET);
    for (const m of s.machines) await s.call(m, 'CONFIG', 'SET', 'slowlog-log-slower-than', 0);
    for (const m of s.machines) await s.call(m, 'CONFIG', 'RESETSTAT');
    const monitors = await Promise.all(s.machines.map((m) => RawSocket.open(s, m, 'MONITOR')));
    await s.call(at, ...MGET, 'missing');
    const atEach = (pattern: RegExp, ...words: string[]) =>
      Promise.all(s.machines.map(async (m) => Number(pattern.exec(String(await s.call(m, ...words)))?.[1] ?? 0)));
    assert.deepEqual(await atEach(/cmdstat_mget:calls=(\d+)/, 'INFO', 'commandstats'), [1, 0, 0, 0, 0]);
    assert.equal(sumOf(await atEach(/keyspace_hits:(\d+)/, 'INFO', 'stats'), Number), KEYS.length);
    const timesIn = (text: unknown) => String(text).match(/mget/gi)?.length ?? 0;
    const slowLogs = await Promise.all(s.machines.map((m) => s.call(m, 'SLOWLOG', 'GET', 100)));
    for (const texts of [slowLogs, monitors.map(({ received }) => received)])
      assert.deepEqual(texts.map(timesIn), [1, 0, 0, 0, 0]);
    await s.call(at, 'ACL', 'SETUSER', 'reader', 'on', '>secret', '~k*', '+mget');
    const socket = await RawSocket.open(s, at, 'AUTH reader secret');
    assert.match(await socket.send(MGET.join(' '), `${MGET.join(' ')} other`), /^\*20\r\n.*k19\r\n-NOPERM/s);
  }),
);

longTest('a read of a key that changes all the time takes leases in the end', () =>
  play(async (s, at) => {
    const [coordinator] = s.homes('k0');
    const writer = await RawSocket.open(s, coordinator);
    const write = Buffer.from('SET k0 k0\r\n');
    let isOver = false;
    const writing = (async () => {
      for (; !isOver; await s.time.sleep(0.1)) writer.connection.write(write, 0, write.length);
    })();
    assert.deepEqual(await s.call(at, ...MGET), KEYS);
    isOver = true;
    await writing;
    assert.deepEqual([statsOf(at).splitRounds, statsOf(at).splitsRunWhole], [MAX_FAILED_ROUNDS.value, 1]);
  }),
);

longTest('large values take leases, and a long pipeline is answered in order', () =>
  play(async (s, at) => {
    const large = 'x'.repeat(MAX_PART_BYTES.value + 1);
    await s.call(at, 'SET', 'large', large);
    const commands = Array.from({ length: 3 * MAX_OPEN_READS.value }, (_, i) =>
      i % 50 === 7 ? [...MGET, 'large'] : ['MGET', ...KEYS.slice(i % 10)],
    );
    assert.deepEqual(
      (await s.client().pipeline(at.address, commands, 5000)).map((outcome) => outcome.kind === 'ok' && outcome.reply),
      commands.map((words) => words.slice(1).map((key) => (key === 'large' ? large : key))),
    );
    assert.equal(await s.call(at, 'EXISTS', ...KEYS, 'large'), KEYS.length + 1);
    assert.equal(statsOf(at).splitsRunWhole, 4);
  }),
);

longTest('a read finds the keys that are only on disk', () =>
  play(async (s, at) => {
    await s.call(at, ...MGET);
    const inMemory = () =>
      KEYS.filter((key) => {
        const { store } = s.homes(key)[0].server!;
        const { db, slot } = store.placeOf(store.keys.databases[0], key);
        return store.keys.shard(db, slot).has(key);
      });
    for (const name of ['MGET', 'EXISTS']) {
      for (const m of s.machines) assert.equal(await s.call(m, 'DEBUG', 'RELOAD'), 'OK');
      assert.deepEqual(inMemory(), []);
      assert.deepEqual(await s.call(at, name, ...KEYS), name === 'MGET' ? KEYS : KEYS.length);
    }
    assert.equal(leasesGiven(s), 0);
  }),
);

longTest('one key of majority-keys makes every part of a read need a majority', () =>
  play(
    async (s) => {
      const [at, ...gone] = s.homes('k0');
      const strict = Array.from({ length: 200 }, (_, i) => `strict${i}`).find((key) => {
        const homes = s.homes(key);
        return homes[0] !== at && homes.filter((m) => gone.includes(m)).length < 2 && !gone.includes(homes[0]);
      })!;
      const beside = `{${strict}}`;
      for (const m of gone) s.kill(m);
      await s.time.sleep(3000);
      assert.deepEqual(await s.call(at, 'MGET', 'k0', beside), ['k0', null]);
      assert.match(String(await s.call(at, 'MGET', 'k0', strict)), /^-NOREPLICAS/);
      assert.equal(statsOf(at).splitReads, 2);
    },
    [['majority-keys', 'strict*']],
  ),
);

longTest('a node that has swapped its databases answers no part', () =>
  play(async (s, at) => {
    const other = KEYS.map((key) => s.homes(key)[0]).find((m) => m !== at)!;
    other.server!.keys.wholeDatabases.applySwap(0, 1);
    assert.deepEqual(await s.call(at, ...MGET), KEYS);
    assert.equal(statsOf(at).splitsRunWhole, 1);
  }),
);

longTest('no read is split within a transaction, or while a member runs the last release', () =>
  play(async (s, at) => {
    const outcomes = await s.client().pipeline(at.address, [['MULTI'], MGET, ['EXEC']], 1000);
    assert.deepEqual(outcomes[2], { kind: 'ok', reply: [KEYS] });
    const { peers, readiness } = at.server!.routing!.cluster;
    peers.byId.get(s.machines[1].server!.nodeId)!.isOlder = true;
    readiness.invalidateRoutes();
    assert.deepEqual(await s.call(at, ...MGET), KEYS);
    assert.equal(statsOf(at).splitReads, 0);
  }),
);

longTest('a cluster that gets a lead stops numbering its writes', () => {
  const s = new GroupScene(3, { settings: [] });
  const numbering = () => s.machines.filter(({ server }) => server!.keys.changeNumbers !== null).length;
  return s.play(async () => {
    await s.time.sleep(2000);
    await s.call(s.machines[0], ...MGET);
    assert.equal(numbering(), 3);
    for (const m of s.machines) await s.call(m, 'CONFIG', 'SET', 'cluster-coordinators', 'one');
    await s.time.sleep(3000);
    for (const m of s.machines) await s.call(m, ...MGET);
    assert.equal(numbering(), 0);
  });
});

for (const victim of ['gateway', 'coordinator'])
  longTest(`through connect, a pipeline of reads gets no error when its ${victim} fails`, () => {
    const s = new ClientScene(5);
    return s.play(async () => {
      const program = await s.program(KEYS.map((key) => `SET ${key} ${key}`));
      const read = () => program.send(MGET.join(' '), `EXISTS ${KEYS.join(' ')}`, 'INCR n', MGET.join(' '));
      const other = KEYS.map((key) => s.homes(key)[0]).find((m) => m !== s.home)!;
      const failCoordinator = async () => {
        s.isolate(other);
        const replies = await read();
        s.kill(other);
        s.network.healAll();
        await restart(s, other);
        return replies;
      };
      await read();
      const replies = await (victim === 'gateway' ? s.crashDuring(read) : failCoordinator());
      assert.deepEqual(
        [replies, await read()],
        [2, 3].map((n) => [KEYS, KEYS.length, n, KEYS]),
      );
    });
  });

longTest('split reads are isolated during a handover and a rollback', async () =>
  assert.deepEqual(problemsOf(await runSplits({ seed: 1, writeThinkMs: 40, episodes: ['restart', 'rollback'] })), []),
);

for (let seed = 1; seed <= 30; seed++)
  releaseTest(`seed ${seed}: split reads are isolated while nodes come and go`, async () =>
    assert.deepEqual(problemsOf(await runSplits(drawSplitPlan(seed))), []),
  );

/** A planted bug must be found within this many calm runs. */
const MAX_RUNS = 40;

for (const [bug, checker] of [
  ['ignoresChangeNumbers', /^(no read sees half a transfer|counters are read at one moment)/],
  ['repeatsReadAlone', /^no read of a pipeline goes backwards/],
  ['ignoresTimeOfRead', /^keys expire together/],
  ['ignoresFloorOfRead', /^no read sees half a flush/],
] as const)
  (bug === 'ignoresChangeNumbers' ? longTest : releaseTest)(`planted: a random run finds ${bug}`, async () => {
    for (let seed = 1; seed <= MAX_RUNS; seed++) {
      const run = () => runSplits({ seed, writeThinkMs: 40, episodes: [] });
      if (!problemsOf(await planted(bug, run)).some((problem) => checker.test(problem))) continue;
      assert.deepEqual(problemsOf(await run()), []);
      return;
    }
    assert.fail('no run has found the bug');
  });
