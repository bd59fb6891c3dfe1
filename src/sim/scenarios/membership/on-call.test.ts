// @isolation simulated
/** What `gramme status` tells of a night in the simulator: what has happened, and what commands have waited for. */
import assert from 'node:assert/strict';
import type { Reply } from '../../../cli/client/connection.ts';
import { pairs } from '../../../cli/client/node-options.ts';
import { askNode, statusOf } from '../../../cli/cluster/status.ts';
import type { ClusterStatus } from '../../../cli/cluster/status-model.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';

async function call(cluster: SimCluster, at: Machine, ...args: string[]): Promise<Reply> {
  const outcome = await cluster.ask(at, args, 5000);
  if (outcome.kind !== 'ok') throw new Error(outcome.message);
  return outcome.reply;
}

/** A moment later, as the first node tells it. */
async function status(cluster: SimCluster): Promise<ClusterStatus> {
  const [first] = cluster.machines;
  await cluster.time.sleep(1500);
  return statusOf(pairs(await call(cluster, first, 'DYNAMO', 'RING')), first.address, async (address) => {
    const machine = cluster.machines.find((m) => m.address === address);
    // after any other error the tool would ping the address, in the real network
    const refuse = () => Promise.reject(new Error('ECONNREFUSED'));
    if (machine?.state !== 'up') return refuse();
    return askNode({ ask: (_, ...args) => call(cluster, machine, ...args.flat()) }).catch(refuse);
  });
}

const told = ({ events }: ClusterStatus, ...kinds: string[]) =>
  events.filter(({ kind }) => kinds.includes(kind)).map(({ text, seenBy }) => `${text} [${seenBy.length}]`);

test('each event is told once, and a stall is the largest wait', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  const [a, b, c] = cluster.machines;
  await cluster.play(async () => {
    await status(cluster);
    for (let i = 0; i < 2; i++) await call(cluster, a, 'FLUSHALL');
    await call(cluster, a, 'CONFIG', 'SET', 'cluster-coordinators', 'one');
    const calm = await status(cluster);
    assert.match(told(calm, 'flushed').join('\n'), /^(flush of all databases by user default .* \[3\]\n?){2}$/);
    assert.deepEqual(told(calm, 'coordinators'), ['one node coordinates all keys [3]']);
    assert.equal(calm.nodes.find((n) => n.address === calm.singleCoordinator)?.coordinates, calm.partitions);
    assert.deepEqual(calm.waits, []);

    cluster.kill(c);
    await cluster.time.sleep(4000);
    await cluster.start(c);
    assert.deepEqual(told(await status(cluster), 'down', 'up'), [`${c.address} is down [2]`, `${c.address} is up [2]`]);

    cluster.pause(b);
    await cluster.time.sleep(1500);
    cluster.resume(b);
    const after = await status(cluster);
    assert.deepEqual([after.waits[0].cause, after.waits[0].address], ['stall', b.address]);
    assert.match(told(after, 'stalled').join(), /^\S+ was stalled for 1\.[45] s \[1\]$/);
  });
});

longTest('each kind of wait is counted as what it is', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  const [a] = cluster.machines;
  const counts = () =>
    (['disk', 'replicas', 'borrowing'] as const).map((cause) =>
      cluster.machines.reduce((sum, m) => sum + (m.server?.delays[cause].all.count ?? 0), 0),
    );
  const waitedFor = async (...command: string[]) => {
    const before = counts();
    await call(cluster, a, ...command);
    await cluster.time.sleep(100);
    return counts().map((n, i) => n > before[i]);
  };
  await cluster.play(async () => {
    assert.deepEqual(await waitedFor('PING'), [false, false, false]);
    assert.deepEqual(await waitedFor('SET', 'k', 'v'), [false, true, false]);
    await waitedFor('SADD', 'b', 'm');
    assert.deepEqual(await waitedFor('SUNIONSTORE', ...'abcdefgh'), [false, true, true]);
    for (const m of cluster.machines.slice(1)) cluster.kill(m);
    await cluster.time.sleep(4000);
    assert.equal((await waitedFor('SET', 'k', 'alone'))[0], true, 'without copies a write waits for the journal');
  });
});

longTest('members that come and go, a full disk and the coordinator of a group are events', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, settings: [['linearizable-keys', 'locks', 'lock:']] });
  const [a] = cluster.machines;
  await cluster.play(async () => {
    await status(cluster);
    const d = await cluster.join();
    assert.ok(await cluster.ready(60_000));
    await status(cluster);
    assert.ok(await cluster.leave(d, 60_000));
    const changed = await status(cluster);
    assert.deepEqual(told(changed, 'joined', 'left'), [
      `${d.address} has joined [3]`,
      `${d.address} is no longer a member [3]`,
    ]);

    a.disk.failing = 'SQLITE_FULL';
    for (const key of 'abcdefgh') await cluster.ask(a, ['SET', key, 'v']);
    await cluster.time.sleep(2000);
    a.disk.failing = null;
    await cluster.time.sleep(2000);
    const healed = await status(cluster);
    assert.match(
      told(healed, 'disk').join('\n'),
      /^\S+ refuses writes: .*SQLITE_FULL.*\n\S+ accepts writes again \[1\]$/,
    );

    for (const m of cluster.machines.slice(1, 3)) cluster.kill(m);
    await cluster.time.sleep(8000);
    assert.equal(told(await status(cluster), 'group').at(-1), 'the group locks is unavailable: no-majority [1]');
  });
});
