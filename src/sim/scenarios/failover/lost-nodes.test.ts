// @isolation simulated
/** Clients are told to leave a node that can't serve them, and are never sent to the minority. */
import assert from 'node:assert/strict';
import { CUT_OFF_MS, REFERRAL_MS } from '../../../services/failover/referral.ts';
import { cases, scaledTest, test } from '../../effort.ts';
import { DURABLE, FailoverScene, REDIRECTING } from '../../scenes/failover-scene.ts';
import { GROUPS } from '../../scenes/group-scene.ts';
import { SentinelScene, switchMessage } from '../../scenes/sentinel-scene.ts';

/** A cut or a death is confirmed within this many ms. */
const NOTICE_MS = CUT_OFF_MS + 2000;

for (const [name, settings] of cases<[string, string[][]]>(
  [['write-min-nodes', DURABLE]],
  [
    ['durable-writes', [['durable-writes', '1']]],
    ['majority-keys', [['majority-keys', '*']]],
    ['a group of all keys', [['linearizable-keys', 'all', '*']]],
  ],
))
  scaledTest(`under ${name}, a node that is cut off sends its clients away once for each cut`, () => {
    const scene = new SentinelScene(3, [...settings, ['cluster-enabled', 'yes']]);
    return scene.play(async () => {
      const { master: node, others, listeners } = await scene.begin();
      const [own] = await scene.listenAt([node]);
      const state = async () => /cluster_state:(\w+)/.exec(String(await scene.call(node, 'CLUSTER', 'INFO')))![1];
      for (let cuts = 1; cuts <= 2; cuts++) {
        const idle = await scene.session(node, 'PING');
        const tool = await scene.session(node, 'DYNAMO', 'ALLKEYS');
        scene.isolate(node);
        await scene.time.sleep(NOTICE_MS);
        assert.notEqual(idle.endedAt, null);
        assert.deepEqual([tool.endedAt, own.endedAt, await scene.namedAt(node)], [null, null, undefined]);
        const named = await scene.agreed(others);
        if (cuts === 1) {
          assert.deepEqual(own.heard, []);
          for (const { heard } of listeners) assert.deepEqual(heard, [switchMessage(node, named)]);
        }
        assert.equal(await state(), 'fail');
        assert.deepEqual(await scene.hostsInMap(node), others.map(({ host }) => host).sort());
        assert.equal(scene.probe(node, '/ready'), null);
        assert.match(scene.probe(node, '/writable')!, /too few of its peers/);
        assert.equal(scene.probe(named, '/writable'), null);

        const late = await scene.session(node, 'PING');
        await scene.time.sleep(REFERRAL_MS);
        assert.deepEqual([await state(), late.endedAt], ['ok', null]);
        assert.match(scene.probe(node, '/writable')!, /too few of its peers/);
        await scene.heal();
        assert.equal(scene.probe(node, '/writable'), null);
      }
    });
  });

test('the last living node redirects writes for a while, and serves reads throughout', () => {
  const scene = new FailoverScene(3, [...DURABLE, ...REDIRECTING]);
  return scene.play(async () => {
    const [node, ...others] = scene.machines;
    await scene.call(scene.homes('k')[0], 'SET', 'k', 'v');
    await scene.time.sleep(100);
    for (const machine of others) scene.kill(machine);
    await scene.time.sleep(NOTICE_MS);
    assert.match(String(await scene.call(node, 'SET', 'k', 'w')), /^-MOVED /);
    assert.equal(await scene.call(node, 'GET', 'k'), 'v');
    await scene.time.sleep(REFERRAL_MS);
    assert.match(String(await scene.call(node, 'SET', 'k', 'w')), /^-NOREPLICAS /);
    assert.deepEqual([await scene.call(node, 'GET', 'k'), await scene.hostsInMap(node)], ['v', [node.host]]);
  });
});

const KEEPING: [why: string, settings: string[][], fault: (scene: FailoverScene) => unknown][] = [
  ['it can write', GROUPS, (scene) => scene.isolate(scene.machines[0])],
  ['its peers were stopped', DURABLE, (scene) => Promise.all(scene.machines.slice(1).map((m) => scene.stop(m)))],
  ['it has a majority', [['write-min-nodes', '3']], (scene) => scene.kill(scene.machines[1])],
];

for (const [why, settings, fault] of KEEPING)
  test(`a node keeps its clients if ${why}`, () => {
    const scene = new FailoverScene(3, settings);
    return scene.play(async () => {
      const [node] = scene.machines;
      const idle = await scene.session(node, 'PING');
      await fault(scene);
      await scene.time.sleep(NOTICE_MS);
      assert.deepEqual([idle.endedAt, node.server!.referral!.reason], [null, null]);
      assert.equal(scene.probe(node, '/writable') === null, settings === GROUPS);
    });
  });

test('/writable fails while a named group has no majority', () => {
  const scene = new FailoverScene(3, GROUPS);
  return scene.play(async () => {
    const [node, other] = scene.machines;
    assert.equal(scene.probe(node, '/writable?group=money&group=locks'), null);
    assert.equal(scene.probe(node, '/writable?group=money&group=x'), 'linearizable-keys has no group x');
    scene.isolate(node);
    await scene.time.sleep(NOTICE_MS);
    assert.equal(scene.probe(node, '/writable?group=money'), 'the group money has no majority here');
    assert.equal(scene.probe(other, '/writable?group=money'), null);
  });
});
