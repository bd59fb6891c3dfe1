// @isolation simulated
/** Tests that clients see the subscribers and functions of all nodes, even while a node is stalled. */
import assert from 'node:assert/strict';
import type { Machine } from '../../sim/cluster.ts';
import { cases, scaledTest } from '../../sim/effort.ts';
import { Scene } from '../../sim/scene.ts';

const LIMIT_MS = 20_000;

/** Plays on three nodes. `call` sends a command to a node, over a new connection. */
async function play(
  seed: number,
  scene: (s: Scene, call: (at: Machine, line: string, last?: string) => Promise<unknown>) => Promise<void>,
): Promise<void> {
  const s = new Scene({ seed, nodes: 3, partitions: 16, appendfsync: 'everysec' });
  await s.play(async () => {
    const call = async (at: Machine, line: string, last?: string) => {
      const words = last === undefined ? line.split(' ') : [...line.split(' '), last];
      const outcome = await s.cluster.client().call(at.address, words, LIMIT_MS);
      return outcome.kind === 'ok' ? outcome.reply : outcome;
    };
    await scene(s, call);
  });
  assert.deepEqual(s.cluster.problems, []);
}

for (const stallMs of cases([450], [3000, 15_000]))
  scaledTest(`subscribers of a node are known, and hear, when another one has stalled for ${stallMs} ms`, () =>
    play(1, async (s, call) => {
      const { cluster } = s;
      const [here, there, idle] = cluster.machines;
      const heard: unknown[] = [];
      const listener = cluster.client();
      listener.onMessage = (message) => heard.push(message);
      assert.equal((await listener.call(there.address, ['SUBSCRIBE', 'news'], LIMIT_MS)).kind, 'ok');
      for (const paused of [here, idle, there]) {
        cluster.pause(paused);
        await s.sleep(stallMs);
        for (const at of cluster.machines) {
          if (at.state !== 'up') continue;
          assert.deepEqual(await call(at, 'PUBSUB CHANNELS'), ['news'], `${at.name}, ${paused.name} stalls`);
          assert.deepEqual(await call(at, 'PUBSUB NUMSUB news'), ['news', 1]);
        }
        cluster.resume(paused);
        // the first thing that it is asked for
        assert.deepEqual(await call(paused, 'PUBSUB CHANNELS'), ['news'], `${paused.name} goes on`);
        for (const at of cluster.machines) assert.equal(await call(at, 'PUBLISH news', at.name), 1, at.name);
        await s.sleep(5000);
        for (const at of cluster.machines)
          assert.equal(await call(at, 'PUBLISH news', at.name), 1, `${at.name}, later`);
        // A message that has not left its node when the node stalls may be lost with the link.
        await s.sleep(100);
      }
      assert.equal(heard.length, 18);
      // a new process has no subscribers, and says so
      cluster.kill(there);
      await cluster.start(there);
      await s.sleep(1000);
      for (const at of cluster.machines) assert.deepEqual(await call(at, 'PUBSUB CHANNELS'), [], at.name);
    }),
  );

scaledTest('a library of functions is known to a node that stalled while it was loaded', () =>
  play(2, async (s, call) => {
    const { cluster } = s;
    const [first, second, absent] = cluster.machines;
    const load = (at: Machine, name: string) =>
      call(at, 'FUNCTION LOAD', `#!lua name=${name}\nredis.register_function('${name}', function() return 1 end)`);
    const names = async (at: Machine) =>
      ((await call(at, 'FUNCTION LIST')) as [unknown, string][]).map((library) => library[1]).sort();
    for (const [i, stallMs] of cases([100, 3000], [450, 15_000]).entries()) {
      cluster.pause(absent);
      await s.sleep(stallMs);
      assert.equal(await load(i % 2 === 0 ? first : second, `f${i}`), `f${i}`);
      assert.deepEqual(await names(second), [`f${i}`]);
      cluster.resume(absent);
      assert.deepEqual(await names(absent), [`f${i}`], `after ${stallMs} ms`);
      assert.equal(await call(absent, `FCALL f${i} 0`), 1);
      cluster.pause(absent);
      await s.sleep(stallMs);
      assert.equal(await call(first, `FUNCTION ${i % 2 === 0 ? 'FLUSH' : `DELETE f${i}`}`), 'OK');
      cluster.resume(absent);
      assert.deepEqual(await names(absent), [], `after another ${stallMs} ms`);
    }
  }),
);
