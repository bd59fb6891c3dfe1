// @isolation simulated
/** Broadcast tracking names only the keys that the tracking client's user may read at that moment. */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { invalidates } from '../../commands/listening.ts';
import { cases, scaledTest } from '../../effort.ts';

const KEYS = ['all:1', 'read:1', 'write:1', 'selected:1', 'secret:1'];

for (const nodes of cases([3], [1, 5]))
  scaledTest(`${nodes} nodes: a user hears of no key that it may not read`, () => {
    const cluster = new SimCluster({ seed: 1, nodes });
    const { machines, time } = cluster;
    const send = (line: string) => cluster.ask(machines[0], line.split(' '));
    return cluster.play(async () => {
      for (const machine of machines) {
        await send('ACL SETUSER shop reset on >pw ~all:* %R~read:* %W~write:* +@all (~selected:* +get)');
        const [narrow, wide] = [cluster.strictClient(), cluster.strictClient()];
        for (const client of [narrow, wide]) {
          await client.connect(machine.address);
          const login = client === narrow ? 'HELLO 3 AUTH shop pw' : 'HELLO 3';
          await client.send([login.split(' '), ['CLIENT', 'TRACKING', 'ON', 'BCAST']]);
        }
        const heardOf = async () => {
          const from = [narrow, wide].map(({ inbox }) => inbox.pushes.length);
          for (const key of KEYS) await send(`SET ${key} 1`);
          await narrow.send([['SET', 'write:1', '2']]);
          await time.sleep(200);
          return [narrow, wide].map(({ inbox }, i) =>
            KEYS.filter((key) => inbox.pushes.slice(from[i]).some((push) => invalidates(push, key))),
          );
        };
        await time.sleep(3000);
        assert.deepEqual(await heardOf(), [['all:1', 'read:1', 'selected:1'], KEYS]);
        await send('ACL SETUSER shop resetkeys clearselectors ~secret:*');
        assert.deepEqual(await heardOf(), [['secret:1'], KEYS]);
        for (const client of [narrow, wide]) client.close();
      }
    });
  });
