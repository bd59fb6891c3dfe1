// @isolation simulated
/** Tests where transactions and scripts run, and which quorums they get, when they use keys that they do not name. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Machine, SimCluster } from '../../cluster.ts';

type Line = string | string[];

/** Opens a connection. The result sends commands in a pipeline, and returns the last reply or error. */
function connect(cluster: SimCluster, { address }: Machine) {
  const client = cluster.client();
  return async (...lines: Line[]) => {
    const commands = lines.map((line) => (typeof line === 'string' ? line.split(' ') : line));
    const last = (await client.pipeline(address, commands, 20_000)).at(-1)!;
    return last.kind === 'ok' ? last.reply : last.message;
  };
}

test('a watching transaction whose script finds more keys is forwarded, and sees only real conflicts', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, settings: [['databases', '2']] });
  const script = ['EVAL', "for i = 1, 20 do redis.call('INCR', 'k' .. i) end return redis.call('GET', 'k1')", '0'];
  return cluster.play(async () => {
    await cluster.time.sleep(1000);
    const [coordinator, other] = cluster.homes('a');
    const send = connect(cluster, other);
    const { stats } = coordinator.server!.routing!.forwardReceiver;
    // The watched key is missing in the first round.
    for (const round of [1, 2]) {
      await send('WATCH a');
      const served = stats.served;
      assert.deepEqual(await send('MULTI', 'INCR a', script, 'EXEC'), [round, String(round)]);
      assert.ok(stats.served > served);
    }
    await send('WATCH a');
    await connect(cluster, coordinator)('INCR a');
    assert.equal(await send('MULTI', 'INCR a', script, 'EXEC'), null);
    assert.deepEqual(await send('MGET a k20'), ['3', '2']);
  });
});

test('a key that a script does not name gets the majority that majority-keys demands', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, settings: [['majority-keys', 'exact:*']] });
  const increment = (key: string) => ['EVAL', `return redis.call('INCR', '${key}')`, '0'];
  return cluster.play(async () => {
    await cluster.time.sleep(1000);
    const [survivor, ...others] = cluster.homes('exact:n');
    const send = connect(cluster, survivor);
    assert.equal(await send(increment('exact:n')), 1);
    for (const machine of others) cluster.kill(machine);
    await cluster.time.sleep(10_000);
    assert.equal(await send(increment('loose:n')), 1);
    assert.match(String(await send(increment('exact:n'))), /NOREPLICAS/);
  });
});

test('a read is compared by its own key, whichever key its handler has looked up last', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, settings: [['databases', '2']] });
  return cluster.play(async () => {
    await cluster.time.sleep(1000);
    const send = connect(cluster, cluster.homes('a')[0]);
    await send('SELECT 1', 'SET a there', 'SELECT 0', 'SET a here');
    await cluster.time.sleep(1000);
    assert.equal(await send('MOVE a 1'), 0);
    for (const { server } of cluster.machines) assert.equal(server!.routing!.cluster.receiver.stats.diverged, 0);
  });
});
