// @isolation simulated
/** What an operator sees of groups of keys, and does about them: `gramme status` asks the nodes of the simulator. */
import assert from 'node:assert/strict';
import { Operator } from '../../../../compat-tests/harness/simulated-operator.ts';
import { listOf } from '../../../cli/client/node-options.ts';
import type { Metrics, Sample } from '../../../ports/metrics.ts';
import { registerMetricsOf } from '../../../status/metrics.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';

const LOCKS = ['linearizable-keys', 'locks', 'lock:'];
const LIMIT_MS = 30_000;

const assertHas = (actual: object, some: object) => assert.deepEqual(actual, { ...actual, ...some });
const whyNotReady = ({ server }: Machine) => server!.routing!.cluster.status.whyNotReady();

/** The gauges of the only group at a node. */
function gauges({ server }: Machine): Record<string, number> {
  const values: Record<string, number> = {};
  const take = (name: string, _help: string, _labels: readonly string[], read: () => readonly Sample[]) => {
    for (const { labels, value } of read()) values[labels['state'] ?? name.replace('gramme_group_', '')] = value;
  };
  registerMetricsOf('groups', server!, {
    gauges: take,
    counters() {},
    histograms() {},
  } satisfies Metrics);
  return values;
}

test('a group is shown, loses its majority, and is forced to go on', async () => {
  const operator = new Operator(3, LOCKS);
  const { cluster } = operator;
  const [a, b, c] = cluster.machines;
  await cluster.play(async () => {
    const [well] = (await operator.awaits(a, ({ ok }) => ok)).groups!;
    assert.deepEqual([well.name, well.prefixes, well.state, well.hasMajority], ['locks', ['lock:'], 'serving', true]);
    assert.deepEqual(well.voters.map((x) => x.address).sort(), [a.address, b.address, c.address]);
    assert.equal(well.slot, await operator.call(a, 'CLUSTER', 'KEYSLOT', 'lock:1'));
    const coordinators = cluster.machines.filter((m) => gauges(m)['coordinator'] === 1).map((m) => m.address);
    assert.deepEqual(coordinators, [well.coordinator]);
    await operator.call(a, 'SET', 'lock:1', 'held');
    await assert.rejects(operator.call(a, 'DYNAMO', 'GROUPS', 'FORCE', 'locks'), /has a majority/);
    await assert.rejects(operator.call(a, 'DYNAMO', 'GROUPS', 'FORCE', 'other'), /no group has that name/);

    const lost = [b, c].map((m) => m.server!.nodeId);
    await cluster.time.sleep(500);
    for (const m of [b, c]) cluster.kill(m);
    const [ill] = (await operator.finds(a, /locks has no majority.* start or reconnect .* FORCE locks/)).groups!;
    assert.deepEqual([ill.coordinator, ill.hasMajority], ['', false]);
    assertHas(gauges(a), { 'no-majority': 1, serving: 0, majority: 0, voters: 3, voters_up: 1 });

    await operator.call(a, 'ACL', 'SETUSER', 'monitor', 'on', 'nopass', '+@all', '-@admin');
    const asMonitor = [
      ['AUTH', 'monitor', 'any'],
      ['DYNAMO', 'GROUPS'],
      ['DYNAMO', 'GROUPS', 'FORCE', 'locks'],
    ];
    const [, listed, forced] = await cluster.client().pipeline(a.address, asMonitor, 2000);
    assert.equal(listed.kind, 'ok');
    assert.match(JSON.stringify(forced), /NOPERM/);

    assert.match(String(await operator.call(a, 'DYNAMO', 'GROUPS', 'FORCE', 'locks')), /writes may be missing/);
    await operator.finds(a, /locks has other voters than its replicas.*--remove/);
    assert.equal(await operator.call(a, 'GET', 'lock:1'), 'held');
    await operator.call(a, 'DYNAMO', 'PLAN', 'REMOVE', ...lost);
    await operator.call(a, 'DYNAMO', 'COMMIT');
    await operator.awaits(a, ({ ok }) => ok);
  });
});

longTest('a group that a restart declares waits for all members', async () => {
  const operator = new Operator(3);
  const { cluster } = operator;
  const [a, b, c] = cluster.machines;
  const script = "redis.call('DECR', KEYS[1]) return redis.call('RPUSH', KEYS[2], 1)";
  await cluster.play(async () => {
    await operator.call(a, 'EVAL', script, '2', 'balance:7', 'ledger:7');
    const { ok, groups } = await operator.awaits(b, ({ hints }) => hints === 0);
    assert.deepEqual([ok, groups], [true, undefined]);

    await operator.restart([a, b], ['linearizable-keys', 'balance', 'balance:', 'ledger:']);
    await operator.finds(a, new RegExp(`linearizable-keys has changed.* start ${c.address}`));
    await cluster.time.sleep(5000);
    assert.match(whyNotReady(a)!, /linearizable-keys/);
    await cluster.start(c);
    await cluster.time.waitFor('c is ready', () => whyNotReady(c) === null, LIMIT_MS, 1);
    assertHas(gauges(c), { serving: 1, voter: 1 });
    await operator.awaits(a, (status) => status.ok);
    assert.equal(await operator.call(a, 'GET', 'balance:7'), '-1');
  });
});

test('a node without peers lists its groups, and a node whose INFO has none is not asked for them', async () => {
  const operator = new Operator(1, ['linearizable-keys', 'all', '*']);
  const [a] = operator.cluster.machines;
  await operator.cluster.play(async () => {
    const [row] = listOf(await operator.call(a, 'DYNAMO', 'GROUPS'));
    assertHas(row, { prefixes: ['*'], coordinator: a.server!.nodeId, majority: 1 });
    assert.ok((await operator.status(a)).ok);
    await assert.rejects(operator.call(a, 'DYNAMO', 'GROUPS', 'FORCE', 'all'), /no peers/);
    const asked: string[] = [];
    operator.hear = (args, reply) => {
      asked.push(args[1]);
      return args[0] === 'INFO' ? String(reply).replace(/^group.*\r\n/gm, '') : reply;
    };
    const { ok, groups } = await operator.status(a);
    assert.deepEqual([ok, groups, asked.includes('GROUPS')], [true, undefined, false]);
  });
});

longTest('a changed list that waits for a member is a problem, also when the last group is gone', async () => {
  for (const list of [[[...LOCKS, 'mutex:']], []]) {
    const operator = new Operator(3);
    const { cluster } = operator;
    const [a, b, c] = cluster.machines;
    for (const m of cluster.machines) m.directives = [LOCKS];
    await cluster.play(async () => {
      await operator.restart([a, b], ...list);
      await operator.finds(a, new RegExp(`linearizable-keys has changed.* start ${c.address}`));
      await cluster.time.sleep(5000);
      assert.match(whyNotReady(a)!, /linearizable-keys/);
      await cluster.start(c);
      await operator.awaits(a, ({ ok }) => ok);
      assert.equal(whyNotReady(a), null);
    });
  }
});

longTest('a user who may not list the groups still learns that one does not serve', async () => {
  const operator = new Operator(3, LOCKS);
  const { cluster } = operator;
  const [a, ...others] = cluster.machines;
  operator.hear = (args, reply) => (args[1] === 'GROUPS' ? assert.fail('NOPERM') : reply);
  await cluster.play(async () => {
    await operator.awaits(a, ({ ok }) => ok);
    for (const m of others) cluster.kill(m);
    await operator.finds(a, /has a group that does not serve/);
  });
});
