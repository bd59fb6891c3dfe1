// @isolation simulated
/**
 * Clients that cache, while nodes are killed, paused and cut off: in a calm cluster nobody has an old value for longer
 * than a message takes, and whatever has happened, nobody has one for good.
 */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { cases, scaledTest } from '../../effort.ts';
import { CachingClient } from '../../scenes/caching-client.ts';
import { SeededRandom } from '../../world/random.ts';

const KEYS = 16;
/** More than a message takes here, in ms. */
const MESSAGE_MS = 100;
const CALM_MS = 2000;
/** Everything is compared and delivered this long after a fault, in ms. */
const HEALED_MS = 5000;

/** A string or a hash: any replica may answer for the one, only its coordinator for the other. */
const readOf = (i: number) => (i % 2 === 0 ? ['GET', `r${i}`] : ['HGET', `r${i}`, 'f']);
const writeOf = (i: number, value: number) =>
  i % 2 === 0 ? ['SET', `r${i}`, String(value)] : ['HSET', `r${i}`, 'f', String(value)];

for (const [nodes, seed, faults] of cases(
  [[3, 2, 1]],
  [
    [3, 2, 4],
    [5, 3, 4],
  ],
))
  scaledTest(`${nodes} nodes, seed ${seed}, ${faults} faults: no client that caches keeps an old value`, async () => {
    const cluster = new SimCluster({ seed, nodes, partitions: 32 });
    const { machines, network, time } = cluster;
    const random = new SeededRandom(seed);
    const pick = <T>(list: readonly T[]) => list[Math.floor(random.next() * list.length)];
    const written = Array.from({ length: KEYS }, () => [{ value: 0, at: 0 }]);
    const problems: string[] = [];
    let [isCalm, isQuiet, isOver] = [true, false, false];
    const clients = machines.flatMap((m) => [new CachingClient(cluster, m), new CachingClient(cluster, m)]);

    const write = async (i: number) => {
      for (let value = 1; !isOver; value++) {
        while (isQuiet && !isOver) await time.sleep(10);
        const outcome = await cluster.client().call(pick(machines).address, writeOf(i, value), 8000);
        if (outcome.kind === 'ok') written[i].push({ value, at: time.monotonic() });
        await time.sleep(random.next() * 100);
      }
    };
    const read = async (client: CachingClient) => {
      while (!isOver) {
        const i = Math.floor(random.next() * KEYS);
        const since = time.monotonic() - MESSAGE_MS;
        const least = written[i].findLast((w) => w.at <= since)!;
        const wasCalm = isCalm;
        const found = await client.read(`r${i}`, readOf(i));
        if (wasCalm && isCalm && found !== undefined && Number(found) < least.value)
          problems.push(`node ${client.machine.index}: r${i} is ${least.value} since ${least.at}, and was ${found}`);
        await time.sleep(random.next() * 5);
      }
    };
    const strike = async () => {
      const a = pick(machines);
      const b = pick(machines.filter((m) => m !== a));
      const kind = Math.floor(random.next() * 3);
      if (kind === 0) {
        network.cut(a.host, b.host);
        network.cut(b.host, a.host);
      } else if (kind === 1) cluster.kill(a);
      else cluster.pause(a);
      await time.sleep(random.next() * 4000);
      // what was written last, nobody writes again
      isQuiet = true;
      await time.sleep(random.next() * 20);
      network.healAll();
      if (kind === 1) await cluster.start(a);
      else if (kind === 2) cluster.resume(a);
      assert.ok(await cluster.ready(60_000), cluster.unready() ?? '');
      await time.sleep(HEALED_MS);
      await look();
      isQuiet = false;
    };
    const look = async () => {
      for (const client of clients)
        for (const [key, value] of [...client.kept]) {
          const now = await cluster.client().call(client.machine.address, readOf(Number(key.slice(1))), 8000);
          if (now.kind === 'ok' && now.reply !== value && client.kept.get(key) === value)
            problems.push(`node ${client.machine.index} keeps ${value} of ${key}, it is ${now.reply}`);
        }
    };
    await cluster.play(async () => {
      const loops = [...written.keys()].map(write).concat(clients.map(read));
      await time.sleep(CALM_MS);
      isCalm = false;
      for (let n = 0; n < faults; n++) await strike();
      isOver = true;
      await Promise.all(loops);
      await cluster.stopAll();
    });
    assert.deepEqual(problems.slice(0, 5), []);
    assert.ok(clients.every((client) => client.hits > 100));
  });
