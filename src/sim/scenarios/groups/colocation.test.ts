// @isolation simulated
/** The colocated set: its changes by hand, by a directive and unasked, and what it means for a cluster that grows. */

import assert from 'node:assert/strict';
import { REVIEW_MS, UNASKED_BYTES } from '../../../cluster/colocation/colocator.ts';
import { COMMON_SLOT } from '../../../ring/colocation.ts';
import { slotOf } from '../../../ring/slots.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { ListChangeScene } from '../../scenes/list-change-scene.ts';

const UNASKED = [
  ['cluster-coordinators', 'auto'],
  ['colocate-auto', 'yes'],
];

/** Runs a transaction on a record and its index 50 times a second, beside a cache whose keys are used alone. */
async function runShop(s: ListChangeScene, seconds: number): Promise<void> {
  const client = s.client();
  for (let i = 0; i < 50 * seconds; i++, await s.time.sleep(18)) {
    const lines = ['MULTI', `HSET user:${i % 40} seen ${i}`, `ZADD users ${i} ${i % 40}`, 'EXEC', `GET page:${i}`];
    const outcomes = await client.pipeline(
      s.machines[0].address,
      lines.map((line) => line.split(' ')),
      10_000,
    );
    assert.deepEqual(
      outcomes.filter(({ kind }) => kind !== 'ok'),
      [],
    );
  }
}

const isMember = (s: ListChangeScene, { server }: Machine) =>
  s.machines[0].server!.routing!.cluster.ring.isMember(server?.nodeId ?? '');

/** Starts a fourth node. Resolves with the list at its admission, or with null if it is not admitted. */
async function grow(s: ListChangeScene): Promise<string | null> {
  const fourth = s.addMachine();
  void s.start(fourth);
  for (let ms = 0; ms < 2 * REVIEW_MS; ms += 10, await s.time.sleep(10))
    if (isMember(s, fourth)) return s.machines[0].server!.keys.groups.text;
  return null;
}

async function restartAll(s: ListChangeScene, directives?: string[][]): Promise<void> {
  for (const machine of s.machines) {
    s.kill(machine);
    if (directives !== undefined) machine.directives = directives;
    await s.heal();
  }
}

test('keys enter and leave the set with their values and TTLs, and a transaction within it takes no leases', () => {
  const s = new ListChangeScene(4);
  return s.play(async () => {
    const [first] = s.machines;
    const keys = Array.from({ length: 20 }, (_, i) => `user:${i}`);
    for (const key of keys) await s.call(first, 'SET', key, key, 'EX', 1000);
    const leases = () => s.machines.reduce((n, { server }) => n + server!.routing!.stats.leaseHolders, 0);
    for (const [verb, slot, isLeased] of [
      ['COLOCATE', COMMON_SLOT, false],
      ['SPREAD', slotOf('user:1'), true],
    ] as const) {
      await s.change(verb, 'user:');
      assert.equal(await s.call(first, 'CLUSTER', 'KEYSLOT', 'user:1'), slot);
      assert.deepEqual(await s.call(first, 'MGET', ...keys), keys);
      assert.ok(Number(await s.call(first, 'TTL', 'user:7')) > 900);
      const before = leases();
      assert.equal(await s.call(first, 'MSETNX', ...keys.flatMap((key) => [key, 0])), 0);
      assert.equal(leases() > before, isLeased);
    }
    assert.equal(s.list, '');
  });
});

longTest('a cluster colocates what is used together before it admits a fourth node, whose file needs no edit', () => {
  const s = new ListChangeScene(3, { settings: UNASKED });
  return s.play(async () => {
    await runShop(s, 15);
    assert.equal(s.list, '');
    const [list] = await Promise.all([grow(s), runShop(s, 5)]);
    assert.equal(list, '@colocated user: users');
    await s.heal();
    await restartAll(s);
    assert.equal(s.list, list);
    assert.equal(await s.call(s.machines[3], 'ZCARD', 'users'), 40);
  });
});

longTest('a larger cluster colocates too, but not what was spread by hand, and not under colocate-auto no', () => {
  const s = new ListChangeScene(4, { settings: [['colocate-auto', 'no']] });
  return s.play(async () => {
    await runShop(s, 8);
    assert.equal(s.list, '');
    await s.call(s.machines[1], 'CONFIG', 'SET', 'colocate-auto', 'yes');
    await runShop(s, 7);
    assert.equal(s.list, '@colocated user: users');
    await s.change('SPREAD');
    await restartAll(s);
    await runShop(s, 8);
    assert.equal(s.list, '');
  });
});

longTest('a large set holds back the node that would end the lead, and a commit admits it', () => {
  const s = new ListChangeScene(3, { settings: UNASKED });
  return s.play(async () => {
    for (const { server } of s.machines) {
      const { listChanges } = server!;
      const plan = listChanges.plan.bind(listChanges);
      listChanges.plan = async (goal) => ({ ...(await plan(goal)), bytes: UNASKED_BYTES + 1 });
    }
    await runShop(s, 4);
    assert.equal(await grow(s), null);
    const views = await Promise.all(s.machines.slice(0, 3).map((m) => s.call(m, 'DYNAMO', 'GROUPS', 'COLOCATED')));
    assert.match(views.join(), /wanted,user:,users,wanted-keys,41,/);

    const [first, , , fourth] = s.machines;
    assert.match(String(await s.call(first, 'DYNAMO', 'PLAN')), /ends the lead.* gramme group colocate user: users/);
    await s.call(first, 'DYNAMO', 'COMMIT');
    assert.ok(isMember(s, fourth));
    assert.equal(s.list, '');
  });
});

longTest('the directive founds the set, a rolling restart adds to it, and an outdated file undoes nothing', () => {
  const s = new ListChangeScene(3, { settings: [['colocated-keys', 'a:']] });
  return s.play(async () => {
    assert.equal(s.list, '@colocated a:');
    await s.call(s.machines[0], 'MSET', 'a:1', 1, 'b:1', 2);
    await restartAll(s, [['colocated-keys', 'b:']]);
    await s.time.waitFor(
      'the new prefix',
      () => s.machines[0].server!.keys.groups.text === '@colocated a: b:',
      20_000,
      10,
    );
    await s.ended();
    await s.change('SPREAD', 'a:');
    await restartAll(s, []);
    await s.time.sleep(12_000);
    assert.deepEqual(await s.call(s.machines[1], 'CONFIG', 'GET', 'colocated-keys'), ['colocated-keys', 'b:']);
    assert.deepEqual(await s.call(s.machines[2], 'MGET', 'a:1', 'b:1'), ['1', '2']);
  });
});
