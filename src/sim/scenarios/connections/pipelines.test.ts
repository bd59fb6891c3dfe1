// @isolation simulated
/** Pipelines in a cluster: how many round trips they take, and that their commands and messages keep their order. */

import assert from 'node:assert/strict';
import { HANDOVER_MS } from '../../../cluster/readiness/handover.ts';
import { Argv } from '../../../resp/argv.ts';
import { type ClusterOptions, type Machine, mix, SimCluster } from '../../cluster.ts';
import { bulkSeeds, cases, longTest, scaledTest, test, tieredTest } from '../../effort.ts';
import type { Outcome, Reply } from '../../world/client.ts';
import { SeededRandom } from '../../world/random.ts';

const REPLY_MS = 60_000;
const upTo = (n: number) => Array.from({ length: n }, (_, i) => i + 1);
const shown = (outcome: Outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome.message);
const COUNT = "return redis.call('INCR', KEYS[1])";
const TELL = "redis.call('PUBLISH', 'news', ARGV[1]) return redis.call('INCR', KEYS[1])";

/** A round trip between nodes takes 2 ms, and nothing else takes any time. */
async function play(options: Partial<ClusterOptions>, scene: (c: SimCluster) => Promise<void>): Promise<void> {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 16, ...options });
  const { time, network, machines } = cluster;
  await cluster.play(async () => {
    const links = (ms: number) => ({ ...network.faults, delay: { kind: 'fixed' as const, ms } });
    network.faults = links(0);
    for (const a of machines) for (const b of machines) network.setFaults(a.host, b.host, links(1));
    await time.sleep(1000);
    await scene(cluster);
  });
}

async function send(cluster: SimCluster, at: Machine, commands: string[][]) {
  const began = cluster.time.monotonic();
  const outcomes = await cluster.client().pipeline(at.address, commands, REPLY_MS);
  return { replies: outcomes.map(shown), trips: (cluster.time.monotonic() - began) / 2, outcomes };
}

async function tripsOf(cluster: SimCluster, at: Machine, commands: string[][]): Promise<number> {
  const { trips, outcomes } = await send(cluster, at, commands);
  assert.deepEqual(outcomes.filter(({ kind }) => kind !== 'ok').map(shown), []);
  return trips;
}

async function listen(cluster: SimCluster, at: Machine): Promise<Reply[]> {
  const heard: Reply[] = [];
  const client = cluster.client();
  client.onMessage = (message) => heard.push((message as Reply[])[2]);
  await client.call(at.address, ['SUBSCRIBE', 'news'], REPLY_MS);
  return heard;
}

/** Runs a command at a node that does not coordinate its key, as if that node believed so. */
function runAt({ server }: Machine, command: string[]): Promise<void> {
  const { internalClients } = server!.dispatch;
  const client = internalClients.acquire(0, 2, true);
  return new Promise((resolve) => {
    client.sink = () => resolve();
    internalClients.run(client, Argv.from(command));
  });
}

/** The replicas of a counter get a step of it that its coordinator lacks: they will refuse its next write. */
async function outrun(cluster: SimCluster, key: string): Promise<() => void> {
  // soon after a start the second node would borrow the key
  await cluster.time.sleep(HANDOVER_MS);
  const [first, second] = cluster.homes(key);
  cluster.network.clog(second.host, first.host);
  await runAt(second, ['INCR', key]);
  return () => cluster.network.unclog(second.host, first.host);
}

const OPERATIONS: Record<string, (key: string) => string[][]> = {
  script: (key) => [['EVAL', COUNT, '1', key]],
  'script that publishes': (key) => [['EVAL', TELL, '1', key, 'm']],
  lock: (key) => [
    ['SET', key, '0', 'NX'],
    ['EVAL', COUNT, '1', key],
  ],
  transaction: (key) => [['MULTI'], ['INCR', key], ['PUBLISH', 'news', 'm'], ['EXEC']],
  push: (key) => [['LPUSH', key, 'x']],
  message: (key) => [
    ['SET', key, 'x'],
    ['PUBLISH', 'news', 'm'],
  ],
};

scaledTest(
  'a hundred scripts, transactions, pushes or messages with one tag take two round trips through any node',
  () =>
    play({ nodes: 5 }, async (cluster) => {
      for (const machine of cases(cluster.machines.slice(0, 1), cluster.machines.slice(1)))
        for (const [name, make] of Object.entries(OPERATIONS)) {
          const commands = upTo(100).flatMap((i) => make(`{t}${machine.index}${name}${i}`));
          const trips = await tripsOf(cluster, machine, commands);
          assert.ok(trips <= 2, `${name} at ${machine.index}: ${trips}`);
        }
    }),
);

longTest('by default no pipeline stops between the coordinators of three nodes', async () => {
  // a script that plainly uses only its keys does not stop a pipeline
  const script = (key: string) => [['EVAL', "return redis.call('INCR', ARGV[1])", '1', key, key]];
  for (const [name, make] of Object.entries({ script, push: OPERATIONS['push'] }))
    await play({ settings: [['cluster-coordinators', 'auto']] }, async (cluster) => {
      const { machines } = cluster;
      const hundred = () => upTo(100).flatMap((i) => make(`k${i}`));
      for (const machine of machines) {
        const trips = await tripsOf(cluster, machine, hundred());
        assert.ok(trips <= 2, `${name}: ${trips}`);
      }
    });
});

test('any home answers a read of any type in one round trip', () =>
  play({}, async (cluster) => {
    const lines = ['HSET h f v', 'SADD s m', 'ZADD z 1 m', 'RPUSH l e', 'XADD x 1-1 f v'];
    await send(
      cluster,
      cluster.machines[0],
      lines.map((line) => line.split(' ')),
    );
    await cluster.time.sleep(10);
    const reads = ['HGET h f', 'SMEMBERS s', 'ZSCORE z m', 'LINDEX l 0', 'XLEN x'].map((line) => line.split(' '));
    for (const machine of cluster.machines) {
      const { replies, trips } = await send(cluster, machine, reads);
      assert.deepEqual([replies, trips], [['v', ['m'], '1', 'e', 1], 1]);
    }
  }));

/** K and L are keys, and N is the command's number. The scripts use L without naming it. */
const MIX = [
  ['INCR', 'K'],
  ['GET', 'K'],
  ['SET', 'K', 'N'],
  ['MGET', 'K', 'L'],
  ['PUBLISH', 'news', 'N'],
  ['EVAL', TELL, '1', 'K', 'N'],
  ['EVAL', "return redis.call('INCRBY', ARGV[1], (redis.call('GET', KEYS[1]) or 0) % 7)", '1', 'K', 'L'],
  ['EVAL', "return redis.call('GET', ARGV[1])", '0', 'L'],
  ['EVAL', "return #redis.call('KEYS', ARGV[1])", '1', 'K', 'ALL'],
  ['EVAL', "return redis.call('DEL', KEYS[1], KEYS[2])", '2', 'K', 'L'],
  ['MULTI', 'INCR K', 'PUBLISH news N', 'EXEC'],
  ['MULTI', 'GET K', 'INCR L', 'EXEC'],
];

for (const seed of bulkSeeds(1, 10, 60))
  tieredTest(`a pipeline gives the replies and messages of its commands one by one (seed ${seed})`, () =>
    play(
      { seed, nodes: [3, 3, 5][seed % 3], settings: [['cluster-coordinators', seed % 3 ? 'each' : 'one']] },
      async (cluster) => {
        const { time, machines, network } = cluster;
        const random = new SeededRandom(mix(seed, 9));
        const delay = { kind: 'exponential' as const, min: 0.2, mean: 2 };
        for (const a of machines)
          for (const b of machines) network.setFaults(a.host, b.host, { ...network.faults, delay });
        const heard = await listen(cluster, machines[0]);
        for (const at of machines) {
          const picks = upTo(60).map(() => [random.int(MIX.length), random.int(4), random.int(4)]);
          const commandsOf = (prefix: string) =>
            picks.flatMap(([line, k, l], n) => {
              const words: Record<string, string> = {
                K: `${prefix}{${k >> 1}}${k}`,
                L: `${prefix}{${l >> 1}}${l}`,
                N: `${n}`,
                ALL: `${prefix}*`,
              };
              const parts = MIX[line][0] === 'MULTI' ? MIX[line].map((part) => part.split(' ')) : [MIX[line]];
              return parts.map((part) => part.map((word) => words[word] ?? word));
            });
          const { replies } = await send(cluster, at, commandsOf(`piped${at.index}`));
          await time.sleep(100);
          const piped = [replies, heard.splice(0)];
          const client = cluster.client();
          const single: Reply[] = [];
          for (const command of commandsOf(`single${at.index}`))
            single.push(shown(await client.call(at.address, command, REPLY_MS)));
          await time.sleep(100);
          assert.deepEqual(piped, [single, heard.splice(0)]);
        }
      },
    ),
  );

longTest('messages wait for an earlier command that runs again, also when their client is gone', async () => {
  for (const home of [0, 2])
    for (const leaves of [false, true])
      await play({ partitions: 1 }, async (cluster) => {
        const heard = await listen(cluster, cluster.homes('k')[2]);
        const goOn = await outrun(cluster, 'refused');
        const client = cluster.client();
        const commands = [
          ['EVAL', TELL, '1', 'refused', 'first'],
          ['EVAL', TELL, '1', 'other', 'second'],
          ['PUBLISH', 'news', 'third'],
        ];
        const replies = client.pipeline(cluster.homes('k')[home].address, commands, 1000);
        await cluster.time.sleep(5);
        if (leaves) client.drop();
        goOn();
        if (!leaves) assert.deepEqual((await replies).map(shown), [2, 1, 1]);
        await cluster.time.sleep(500);
        assert.deepEqual(heard, ['first', 'second', 'third'], `at home ${home}`);
        assert.ok(cluster.homes('k')[0].server!.routing!.stats.reruns > 0);
      });
});

longTest('a script that runs again does not come behind a later command on a key that it has not named', async () => {
  const script = ['EVAL', "return redis.call('APPEND', 'job' .. redis.call('INCR', KEYS[1]), 'script')", '1', 'id'];
  const cases: [later: string[], reply: RegExp, id: string, job: string | null][] = [
    [['APPEND', 'job2', 'later'], /^TRYAGAIN/, '1', 'later'],
    [['SET', 'job2', 'later'], /^TRYAGAIN/, '1', 'later'],
    [['GET', 'job2'], /^TRYAGAIN/, '1', null],
    [['APPEND', 'job3', 'later'], /^6$/, '2', 'script'],
  ];
  for (const [later, reply, id, job] of cases)
    await play({ partitions: 1 }, async (cluster) => {
      const [first] = cluster.homes('id');
      const goOn = await outrun(cluster, 'id');
      const sent = send(cluster, first, [script, later]);
      await cluster.time.sleep(5);
      goOn();
      assert.match(String((await sent).replies[0]), reply, later.join(' '));
      const { replies } = await send(cluster, first, [['MGET', 'id', 'job1', 'job2']]);
      assert.deepEqual(replies, [[id, null, job]], later.join(' '));
    });
});

longTest('a script finds the keys that it has not named in a few runs, and changes no other key meanwhile', () =>
  play({ nodes: 5 }, async (cluster) => {
    const [at] = cluster.machines;
    const leased = () => cluster.machines.reduce((n, { server }) => n + server!.routing!.cluster.leases.stats.given, 0);
    const add = "for i = 1, ARGV[1] do redis.call('HSET', 'job' .. redis.call('INCR', KEYS[1]), 'f', i) end return 1";
    assert.deepEqual((await send(cluster, at, [['EVAL', add, '1', 'id', '600']])).replies, [1]);
    assert.ok(leased() <= 3 * 4, `${leased()} lends`);
    const before = leased();
    await tripsOf(cluster, at, [
      ['MULTI'],
      ...upTo(40).map(() => ['EVAL', add, '1', 'id', '1']),
      ['INCR', 'id'],
      ['EXEC'],
    ]);
    assert.ok(leased() - before <= 4, `${leased() - before} lends`);
    const { replies } = await send(cluster, at, [
      ['GET', 'id'],
      ['HGET', 'job600', 'f'],
      ['KEYS', 'job*'],
    ]);
    assert.deepEqual(replies.slice(0, 2), ['641', '600']);
    assert.deepEqual(
      (replies[2] as string[]).sort(),
      upTo(640)
        .map((i) => `job${i}`)
        .sort(),
    );

    // the node that runs it has no copy of some of these keys: without them it would delete, or never end
    await send(cluster, at, [['SET', 'kept', 'v']]);
    const version = async () => (await send(cluster, at, [['DGET', 'kept']])).replies;
    const was = await version();
    const wrongWay = `for i = 1, 20 do
        if redis.call('EXISTS', 'job' .. i) == 0 then redis.call('DEL', KEYS[1]) end
      end
      for i = 21, 40 do while redis.call('EXISTS', 'job' .. i) == 0 do end end
      local i = 0
      repeat i = i + 1 until redis.call('HSETNX', 'job' .. i + 630, 'f', 'new') == 1
      return i`;
    assert.deepEqual((await send(cluster, at, [['EVAL', wrongWay, '1', 'kept']])).replies, [11]);
    assert.deepEqual(await version(), was);
  }),
);

longTest('a key that is slow to read from disk holds up only those who ask for it', async () => {
  let wait: (() => Promise<void>) | null = null;
  const tamper: ClusterOptions['tamper'] = ({ engine }) => {
    const load = engine.load.bind(engine);
    engine.load = async (...args) => {
      await wait?.();
      return load(...args);
    };
  };
  await play({ tamper }, async (cluster) => {
    const { time, machines } = cluster;
    const other = cluster.client();
    for (const at of machines)
      for (const line of ['HGET {t}cold f', 'HSET {t}cold f v', 'SET {t}cold v', 'DEL {t}cold']) {
        wait = null;
        await send(cluster, at, [
          ['DEL', '{t}cold'],
          ['HSET', '{t}cold', 'f', 'v'],
        ]);
        await time.sleep(100);
        for (const { server } of machines) await server!.store.reload();
        await other.call(at.address, ['SET', '{t}hot', 'v'], REPLY_MS);
        await time.sleep(100);
        wait = () => time.sleep(100);
        let isOver = false;
        const cold = tripsOf(cluster, at, [line.split(' ')]).finally(() => {
          isOver = true;
        });
        for (let i = 0; !isOver; i++) {
          const began = time.monotonic();
          await other.call(at.address, i % 2 ? ['GET', '{t}hot'] : ['SET', '{t}hot', 'v'], REPLY_MS);
          assert.ok(time.monotonic() - began <= 10, `beside ${line}: ${time.monotonic() - began} ms`);
        }
        assert.ok((await cold) >= 50, 'the key was read from disk');
      }
  });
});
