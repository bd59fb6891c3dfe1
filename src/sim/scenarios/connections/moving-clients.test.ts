// @isolation simulated
/** What a client relies on when it moves to another node: ids of messages and of clients, and replies after a FIN. */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import { RawSocket } from '../../scenes/raw-socket.ts';

const CAPA = 'CLIENT CAPA message-ids';
const MESSAGE = '*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n';

/** Returns the node and the number of each message. Fails if a message lacks its id. */
function idsOf({ received }: RawSocket): [string, number][] {
  const pushes = received.split(MESSAGE);
  assert.equal(pushes.pop(), '');
  return pushes.map((push) => {
    const [, node, number] = /^>2\r\n\$2\r\nid\r\n\$\d+\r\n(\w{8})-(\d+)\r\n$/.exec(push) ?? assert.fail(push);
    return [node, Number(number)];
  });
}

test('a single server gives messages an id on request, counts its clients from 1, and hides probes', () => {
  const s = new GroupScene(1, { settings: [] });
  return s.play(async () => {
    const [node] = s.machines;
    const asking = await RawSocket.open(s, node, CAPA, 'SUBSCRIBE c');
    const reset = await RawSocket.open(s, node, CAPA, 'RESET', 'SUBSCRIBE c');
    await s.call(node, 'PUBLISH', 'c', 'm');
    const monitor = await RawSocket.open(s, node, 'MONITOR');
    await s.call(node, 'DYNAMO', 'PROBE');
    await s.time.sleep(10);
    assert.equal(monitor.received, '');
    assert.equal(idsOf(asking)[0][0], node.server!.nodeId.slice(0, 8));
    assert.equal(reset.received, MESSAGE);
    assert.equal(await s.call(node, 'CLIENT', 'ID'), 6);
  });
});

longTest('a message has the same id at all nodes, and a restart of its node repeats no id', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const [node, ...others] = s.machines;
    const publish = async () => {
      await s.call(node, 'PUBLISH', 'c', 'm');
      for (const key of ['a', 'b', 'c', 'balance:a'])
        await s.call(node, 'EVAL', "redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'c', 'm')", 1, key);
      await s.time.sleep(100);
    };
    const subscribe = (at: Machine) => RawSocket.open(s, at, CAPA, 'SUBSCRIBE c');
    const [own, one, other] = [await subscribe(node), await subscribe(others[0]), await subscribe(others[1])];
    await publish();
    assert.deepEqual(idsOf(own), idsOf(one));
    await s.stop(node);
    await s.heal();
    await publish();
    const ids = idsOf(one);
    assert.deepEqual(idsOf(other), ids);
    assert.equal(new Set(ids.map(([, number]) => number)).size, 10);
    for (const [name] of ids) assert.equal(name, node.server!.nodeId.slice(0, 8));
  });
});

longTest('a client id names no other client, at another node or after a restart', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const idAt = async (at: Machine) => Number((await (await RawSocket.open(s, at)).send('CLIENT ID')).slice(1));
    const round = () => Promise.all([...s.machines, ...s.machines].map(idAt));
    const before = await round();
    await s.stop(s.machines[0]);
    await s.heal();
    const after = await round();
    assert.equal(new Set([...before, ...after]).size, 12);
    assert.ok(Math.min(after[0], after[3]) > Math.max(before[0], before[3]));
    const kill = async (id: number) => Promise.all(s.machines.map((at) => s.call(at, 'CLIENT', 'KILL', 'ID', id)));
    assert.deepEqual(await kill(before[0]), [0, 0, 0]);
    assert.deepEqual(await kill(before[1]), [0, 1, 0]);
  });
});

const WOKEN = [
  ['BLMOVE $ $-to LEFT LEFT 0', 'RPUSH $ item'],
  ['BRPOPLPUSH $ $-to 0', 'RPUSH $ item'],
  ['XREADGROUP GROUP g c BLOCK 0 STREAMS $ >', 'XADD $ * f item'],
];

for (const nodes of [1, 3])
  longTest(`a woken command that takes effect after a FIN gets its reply, with ${nodes} nodes`, () => {
    const s = new GroupScene(nodes, { settings: [], appendfsync: 'always' });
    return s.play(async () => {
      const [node] = s.machines;
      let [served, dropped] = [0, 0];
      for (const [i, lines] of WOKEN.entries())
        for (let step = 0; step < 24; step++) {
          const key = `k${i}-${step}`;
          const [wait, wake] = lines.map((line) => line.replaceAll('$', key));
          const isStream = wait.startsWith('X');
          if (isStream) await s.call(node, 'XGROUP', 'CREATE', key, 'g', '0', 'MKSTREAM');
          const [worker, producer] = [await RawSocket.open(s, node, wait), await RawSocket.open(s, node)];
          // The FIN comes before the wake-up in the first step, and later and later behind it in the others.
          if (step === 0) worker.connection.halfClose();
          if (step === 0) await s.time.sleep(10);
          const pushed = producer.send(wake);
          await s.time.sleep(step / 2);
          if (step > 0) worker.connection.halfClose();
          await Promise.all([pushed, s.time.sleep(300)]);
          assert.ok(worker.isEnded);
          const taken = isStream
            ? ((await s.call(node, 'XPENDING', key, 'g')) as number[])[0]
            : await s.call(node, 'LLEN', `${key}-to`);
          assert.equal(worker.received.includes('item'), taken === 1, wait);
          if (taken === 1) served++;
          else dropped++;
        }
      assert.ok(served > 0 && dropped > 0);
    });
  });
