// @isolation simulated
/** The work for a long pipeline or transaction grows in proportion to its length. The tests count steps, not time. */
import assert from 'node:assert/strict';
import { CHUNK_BYTES } from '../../../base/limits.ts';
import { HANDOVER_MS } from '../../../cluster/readiness/handover.ts';
import { Argv } from '../../../resp/argv.ts';
import { type ClusterOptions, type Machine, SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import type { Reply } from '../../world/client.ts';

const GROUP = [['linearizable-keys', 'jobs', 'q:']];
/** As in a job queue, the script makes the name of a key from a counter. */
const ADD_JOB = `local id = redis.call('INCR', KEYS[1])
  redis.call('HSET', KEYS[1] .. id, 'data', ARGV[1])
  return redis.call('RPUSH', KEYS[2], id)`;

const upTo = (n: number) => Array.from({ length: n }, (_, i) => i + 1);
const inMulti = (commands: string[][]) => [['MULTI'], ...commands, ['EXEC']];

function play(options: Partial<ClusterOptions>, scene: (cluster: SimCluster) => Promise<void>): Promise<void> {
  const cluster = new SimCluster({ seed: 1, nodes: 3, ...options });
  return cluster.play(async () => {
    await cluster.time.sleep(1000);
    await scene(cluster);
  });
}

async function send(cluster: SimCluster, commands: string[][], at = cluster.machines[0]): Promise<Reply[]> {
  const outcomes = await cluster.client().pipeline(at.address, commands, 60_000);
  return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : assert.fail(outcome.message)));
}

/** Counts how often the nodes look up a command. Every pass over a transaction or a pipeline does that for each. */
async function lookupsDuring({ machines }: SimCluster, work: () => Promise<unknown>): Promise<number> {
  let lookups = 0;
  const tables = new Set(machines.map(({ server }) => server!.dispatch.table));
  for (const table of tables) {
    const { resolve } = table;
    table.resolve = (argv) => {
      lookups++;
      return resolve.call(table, argv);
    };
  }
  await work().finally(() => {
    for (const table of tables) Reflect.deleteProperty(table, 'resolve');
  });
  return lookups;
}

/** Four times the commands may take six times the steps. Quadratic work would take about sixteen times. */
async function assertLinear(stepsFor: (n: number) => Promise<number>, n: number): Promise<void> {
  const [few, many] = [await stepsFor(n), await stepsFor(4 * n)];
  assert.ok(many <= 6 * few, `${few} steps for ${n} commands, and ${many} for ${4 * n}`);
}

scaledTest('a transaction of scripts that use keys of their own takes linear work', async () => {
  const others = [{ settings: [['cluster-coordinators', 'one']] }, { nodes: 1, settings: GROUP }];
  for (const options of cases<Partial<ClusterOptions>>([{ settings: GROUP }], others))
    await play(options, (cluster) =>
      assertLinear(
        (n) =>
          lookupsDuring(cluster, async () => {
            const scripts = upTo(n).map((i) => ['EVAL', ADD_JOB, '2', `q:${n}:`, `q:wait${n}`, `job ${i}`]);
            const replies = await send(cluster, [...inMulti(scripts), ['HGET', `q:${n}:${n}`, 'data']]);
            assert.deepEqual(replies.slice(-2), [upTo(n), `job ${n}`]);
          }),
        40,
      ),
    );
});

longTest('a transaction of scripts that borrow their keys runs a few times, and takes linear work each time', () =>
  play({}, async (cluster) => {
    const n = 600;
    const scripts = upTo(n).map((i) => ['EVAL', ADD_JOB, '2', 'q:id', 'q:wait', `job ${i}`]);
    const lookups = await lookupsDuring(cluster, async () =>
      assert.deepEqual((await send(cluster, inMulti(scripts))).at(-1), upTo(n)),
    );
    assert.ok(lookups < 100 * n, `${lookups}`);
  }),
);

longTest('a transaction that moves many keys to another database takes linear work', () =>
  play(
    {
      settings: [
        ['databases', '2'],
        ['cluster-coordinators', 'one'],
      ],
    },
    (cluster) =>
      assertLinear(async (n) => {
        await send(
          cluster,
          upTo(n).map((i) => ['SET', `${n}:${i}`, 'x']),
        );
        return lookupsDuring(cluster, async () => {
          const replies = await send(cluster, inMulti(upTo(n).map((i) => ['MOVE', `${n}:${i}`, '1'])));
          assert.deepEqual(replies.at(-1), Array(n).fill(1));
        });
      }, 40),
  ),
);

/** Runs a command at a node that does not coordinate its key, as if that node believed so. */
function runAt({ server }: Machine, command: string[]): Promise<void> {
  const { internalClients } = server!.dispatch;
  const client = internalClients.acquire(0, 2, true);
  return new Promise((resolve) => {
    client.sink = () => resolve();
    internalClients.run(client, Argv.from(command));
  });
}

longTest('a pipeline whose writes are all refused runs again with linear work', () =>
  play({}, async (cluster) => {
    const { time, network } = cluster;
    const [first, second] = cluster.homes('{t}');
    await time.sleep(HANDOVER_MS);
    await assertLinear(async (n) => {
      const commands = upTo(n).map((i) => ['INCR', `{t}${n}:${i}`]);
      // The replicas get a step of each counter that its coordinator lacks.
      network.clog(second.host, first.host);
      await Promise.all(commands.map((command) => runAt(second, command)));
      time.after(20, () => network.unclog(second.host, first.host));
      const before = first.server!.routing!.stats.reruns;
      const lookups = await lookupsDuring(cluster, async () =>
        assert.deepEqual(await send(cluster, commands, first), Array(n).fill(2)),
      );
      assert.equal(first.server!.routing!.stats.reruns - before, n);
      return lookups;
    }, 50);
  }),
);

longTest('a command whose rollback fails is told that it may have run', () =>
  play({}, async (cluster) => {
    const { time, network } = cluster;
    const [first, second] = cluster.homes('{t}');
    await time.sleep(HANDOVER_MS);
    network.clog(second.host, first.host);
    await runAt(second, ['INCR', '{t}']);
    time.after(20, () => network.unclog(second.host, first.host));
    first.server!.routing!['commandUndo'].undoAll = () => {
      throw new Error('the key could not be read');
    };
    const outcome = await cluster.client().call(first.address, ['INCR', '{t}'], 5000);
    assert.match(JSON.stringify(outcome), /it may have run/);
  }),
);

longTest('a forwarded command is read twice at most, however many commands before it wait for the disk', () =>
  play({}, async (cluster) => {
    const n = 100;
    const [coordinator, origin] = cluster.homes('{t}');
    const commands = upTo(n).map((i) => ['INCR', `{t}${i}`]);
    await send(cluster, commands, origin);
    await cluster.time.sleep(1000);
    await send(cluster, [['DEBUG', 'RELOAD']], coordinator);
    const { forwardReceiver } = coordinator.server!.routing!;
    const { onForward } = forwardReceiver;
    let reads = 0;
    forwardReceiver.onForward = (...args) => {
      reads++;
      onForward.apply(forwardReceiver, args);
    };
    assert.deepEqual(await send(cluster, commands, origin), Array(n).fill(2));
    assert.ok(reads > n && reads <= 2 * n, `${reads}`);
  }),
);

test('a new deadline does not make any replica replay the edits of a string', () =>
  play({}, async (cluster) => {
    const objects = async () => {
      await cluster.time.sleep(100);
      return Promise.all(cluster.machines.map(async (machine) => (await cluster.object(machine, 'log'))!));
    };
    // A shorter string would be packed, and would have no object whose buffer shows a replay.
    const long = 'a'.repeat(CHUNK_BYTES);
    await send(cluster, [
      ['APPEND', 'log', long],
      ['APPEND', 'log', 'b'],
    ]);
    const before = (await objects()).map(({ bytes }) => bytes);
    await send(cluster, [['PEXPIREAT', 'log', '9000000000000']]);
    for (const [i, o] of (await objects()).entries()) {
      assert.deepEqual([o.text(), o.deadline], [`${long}b`, 9_000_000_000_000]);
      assert.ok(o.bytes !== null && o.bytes === before[i]);
    }
    const replies = await send(cluster, [
      ['PERSIST', 'log'],
      ['APPEND', 'log', 'c'],
      ['GET', 'log'],
      ['TTL', 'log'],
    ]);
    assert.deepEqual(replies, [1, CHUNK_BYTES + 2, `${long}bc`, -1]);
  }));

scaledTest('SCAN does not sort all keys of a slot again after each write', async () => {
  for (const nodes of cases([1], [3]))
    await play({ nodes }, async (cluster) => {
      const n = 400;
      const old = upTo(n).map((i) => `{t}old${i}`);
      await send(cluster, [['MSET', ...old.flatMap((key) => [key, 'x'])]]);
      // The long run is replaced whenever all keys are sorted or merged.
      let sorts = 0;
      for (const { server } of cluster.machines) {
        const { keys } = server!;
        const shard = keys.shard(keys.databases[0], keys.groups.slotOf('{t}'));
        const { inOrder } = shard;
        let last: unknown = null;
        shard.inOrder = () => {
          const sorted = inOrder.call(shard);
          if (sorted.long !== last) sorts++;
          last = sorted.long;
          return sorted;
        };
      }
      const found: string[] = [];
      let [cursor, steps] = ['0', 0];
      do {
        const [[next, page]] = (await send(cluster, [['SCAN', cursor, 'COUNT', '10']])) as [string, string[]][];
        found.push(...page);
        await send(cluster, [
          ['DEL', 'none', ...page.slice(0, 5)],
          ['HSET', `{t}new${steps++}`, 'f', 'v'],
        ]);
        cursor = next;
      } while (cursor !== '0');
      assert.deepEqual(found.filter((key) => key.includes('old')).sort(), old.sort());
      assert.ok(steps >= n / 20 && sorts <= 5 * nodes, `${sorts} sorts in ${steps} steps`);
    });
});
