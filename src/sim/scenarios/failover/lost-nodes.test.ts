// @isolation simulated
/** Clients are told to leave a node that is dead or that can't serve them, and are never sent to the minority. */
import assert from 'node:assert/strict';
import { CUT_OFF_MS, REFERRAL_MS } from '../../../services/failover/referral.ts';
import { cases, scaledTest, test } from '../../effort.ts';
import { DURABLE, FailoverScene, REDIRECTING, switchMessage } from '../../scenes/failover-scene.ts';
import { GROUPS } from '../../scenes/group-scene.ts';

/** A cut or a death is confirmed within this many ms. */
const NOTICE_MS = CUT_OFF_MS + 2000;
const ASK = ['SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'm'];

for (const [nodes, fault] of cases<[number, 'kill' | 'powerCut' | 'isolate']>(
  [[3, 'kill']],
  [
    [3, 'powerCut'],
    [5, 'isolate'],
  ],
))
  scaledTest(`the rest of ${nodes} nodes name one successor once, after ${fault}`, () => {
    const scene = new FailoverScene(nodes);
    return scene.play(async () => {
      const [lost] = scene.machines;
      const [own, ...listeners] = await scene.listenAtAll();
      const pattern = await scene.session(scene.machines[1], 'PSUBSCRIBE', '*');
      await scene.time.sleep(200);
      scene[fault](lost);
      await scene.time.sleep(NOTICE_MS);
      const successor = scene.machines.find((to) => listeners[0].heard[0] === switchMessage(lost, to))!;
      assert.notEqual(successor, lost);
      await scene.heal();
      await scene.time.sleep(NOTICE_MS);
      for (const { heard } of [...listeners, pattern]) assert.deepEqual(heard, [switchMessage(lost, successor)]);
      assert.deepEqual(own.heard, []);
    });
  });

test('a short pause, a dead link and the death of the majority cause no message', () => {
  const scene = new FailoverScene(3);
  return scene.play(async () => {
    const [a, b, c] = scene.machines;
    const listeners = await scene.listenAtAll();
    scene.pause(a);
    await scene.time.sleep(700);
    scene.resume(a);
    await scene.heal();
    scene.network.partition([a.host], [b.host]);
    await scene.time.sleep(2 * NOTICE_MS);
    await scene.heal();
    scene.kill(b);
    scene.kill(c);
    await scene.time.sleep(NOTICE_MS);
    for (const { heard } of listeners) assert.deepEqual(heard, []);
  });
});

for (const [name, settings] of cases<[string, string[][]]>(
  [['write-min-nodes', DURABLE]],
  [
    ['durable-writes', [['durable-writes', '1']]],
    ['majority-keys', [['majority-keys', '*']]],
    ['a group of all keys', [['linearizable-keys', 'all', '*']]],
  ],
))
  scaledTest(`under ${name}, a node that is cut off sends its clients away once for each cut`, () => {
    const scene = new FailoverScene(3, settings);
    return scene.play(async () => {
      const [node, ...others] = scene.machines;
      const listeners = await scene.listenAtAll();
      const state = async () => /cluster_state:(\w+)/.exec(String(await scene.call(node, 'CLUSTER', 'INFO')))![1];
      for (let cuts = 1; cuts <= 2; cuts++) {
        const idle = await scene.session(node, 'PING');
        const tool = await scene.session(node, 'DYNAMO', 'ALLKEYS');
        scene.isolate(node);
        await scene.time.sleep(NOTICE_MS);
        assert.notEqual(idle.endedAt, null);
        assert.deepEqual([tool.endedAt, listeners[0].endedAt, listeners[0].heard], [null, null, []]);
        const named = (await scene.masterAt(node))!;
        for (const { heard } of listeners.slice(1))
          assert.deepEqual(heard, Array(cuts).fill(switchMessage(node, named)));
        assert.equal(await state(), 'fail');
        assert.deepEqual(await scene.hostsInMap(node), others.map(({ host }) => host).sort());
        for (const library of ['go-redis(,go1.26)', 'redis-py'])
          assert.equal(await (await scene.session(node, 'CLIENT', 'SETINFO', 'LIB-NAME', library)).send(...ASK), null);
        assert.equal(scene.probe(node, '/ready'), null);
        assert.match(scene.probe(node, '/writable')!, /too few of its peers/);
        assert.equal(scene.probe(named, '/writable'), null);

        const late = await scene.session(node, 'PING');
        await scene.time.sleep(REFERRAL_MS);
        assert.deepEqual([await scene.masterAt(node), await state(), late.endedAt], [node, 'ok', null]);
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
      assert.deepEqual([idle.endedAt, await scene.masterAt(node)], [null, node]);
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
