// @isolation simulated
/**
 * A node is down while clients extend TTLs, and starts when the old deadlines have passed. However slowly it starts, it
 * removes nothing before it knows who else has its keys.
 */
import assert from 'node:assert/strict';
import { longTest, test } from '../../effort.ts';
import { Pods } from '../../pods.ts';
import { Scene } from '../../scene.ts';
import { SiteScene } from '../../site-scene.ts';

const MAKERS = [['SET', 'v'], ['HSET', 'f', 'v'], ['SADD', 'm'], ['INCR']];
const KEYS = MAKERS.flatMap(([name]) => [0, 1, 2, 3].map((i) => `${name}:${i}`));
const TTL_MS = 8000;
/** Until a removal would have reached everybody. */
const SPREAD_MS = 8000;

type Ask = (...words: string[]) => Promise<unknown>;

async function makeKeys(ask: Ask): Promise<void> {
  for (const key of KEYS) {
    const [name, ...rest] = MAKERS.find(([maker]) => key.startsWith(maker))!;
    await ask(name, key, ...rest);
    assert.equal(await ask('PEXPIRE', key, String(TTL_MS)), 1);
  }
}

async function extendKeys(ask: Ask): Promise<void> {
  for (const key of KEYS) assert.equal(await ask('EXPIRE', key, '3600'), 1);
}

for (const isAloneFirst of [false, true])
  (!isAloneFirst ? test : longTest)(
    `a member that ${isAloneFirst ? 'is started without its directives' : 'starts slowly'} deletes no key`,
    async () => {
      const world = new Pods(1);
      await world.play(async () => {
        const pods = [0, 1, 2].map((i) => world.pod('g', i));
        const [away, staying] = pods;
        const ask: Ask = (...words) => world.ask(staying, ...words);
        await Promise.all(pods.map((pod) => world.start(pod)));
        await world.whole(pods);
        await makeKeys(ask);
        await world.sleep(1000);
        world.cluster.kill(away);
        await extendKeys(ask);
        await world.sleep(2 * TTL_MS);
        if (isAloneFirst) {
          world.configure(away, null);
          await world.expectRefusal(away, /belongs to a member of a cluster/);
          world.configure(away, 'g');
        }
        // each start takes other times
        for (let starts = 0; starts < 3; starts++) {
          world.cluster.kill(away);
          await world.start(away);
          await world.sleep(100);
        }
        await world.whole(pods);
        await world.sleep(SPREAD_MS);
        for (const pod of pods) assert.equal(await world.ask(pod, 'EXISTS', ...KEYS), KEYS.length);
      });
    },
  );

longTest('a site of one node that starts slowly deletes no key', async () => {
  const s = new SiteScene({ seed: 1, sizes: [1, 1], startStepMs: 400 });
  await s.play(async () => {
    const [away, staying] = s.sites;
    const ask: Ask = (...words) => s.call(staying, ...words);
    await s.startAll();
    await makeKeys(ask);
    await s.ready();
    await away.stop(away.machines[0]);
    await extendKeys(ask);
    await s.time.sleep(2 * TTL_MS);
    await away.start(away.machines[0]);
    await s.ready();
    await s.time.sleep(SPREAD_MS);
    await s.expectEverywhere(KEYS.length, 'EXISTS', ...KEYS);
  });
});

test('a replay keeps what an overwrite has covered, or the old value would come back from a replica that missed it', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1, appendfsync: 'always' });
  await s.play(async () => {
    const [first, second, third] = s.cluster.homes('r0');
    await s.ask(first, 'set', ['SET', 'r0', 'old']);
    await s.sleep(1000);
    s.cluster.kill(first);
    await s.ask(second, 'set', ['SET', 'r0', 'new']);
    // only their journals have it
    for (const m of [second, third]) s.cluster.kill(m);
    await Promise.all([second, third].map((m) => s.cluster.start(m)));
    await s.cluster.start(first);
    assert.ok(await s.cluster.ready(60_000));
    for (const m of [first, second, third]) assert.deepEqual((await s.ask(m, 'dget', ['DGET', 'r0'])).values, ['new']);
  });
});
