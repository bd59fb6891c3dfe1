// @isolation simulated
/** A blocked client gets its invalidations during the wait, and the reply to a blocked read is tracked all the same. */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { invalidates, tracking } from '../../commands/listening.ts';
import { cases, scaledTest } from '../../effort.ts';

const BLOCK_MS = 300;
const PAUSE_MS = 100;

/** For each way in which the wait can end, a write during the wait, and whether the read then returns an entry. */
const ENDINGS: [ending: string, write: string, finds: boolean][] = [
  ['an entry', 'XADD KEY 6-1 f v', true],
  ['its timeout', 'XADD KEY 2-1 f v', false],
];

for (const nodes of cases([3], [1, 5]))
  scaledTest(`${nodes} nodes: a change after a blocked XREAD invalidates its reply`, () => {
    const cluster = new SimCluster({ seed: 1, nodes });
    const { machines, time } = cluster;
    return cluster.play(async () => {
      for (const machine of machines)
        for (const [ending, write, finds] of ENDINGS) {
          const key = `${ending} at ${machine.name}`;
          const send = (text: string) => cluster.ask(machines[0], text.split(' ').with(1, key));
          const reader = cluster.strictClient();
          await reader.connect(machine.address);
          await reader.send(tracking());
          await send('XADD KEY 1-1 f v');
          const reading = reader.send([['XREAD', 'BLOCK', String(BLOCK_MS), 'STREAMS', key, '5-0']]);
          await time.sleep(PAUSE_MS);
          await send('XADD KEY 1-2 f v');
          await time.sleep(PAUSE_MS);
          await send(write);
          const [{ reply, pushesBefore }] = await reading;
          assert.equal(reply !== null, finds, key);
          await send('XADD KEY 7-1 f v');
          await time.sleep(PAUSE_MS);
          const later = reader.inbox.pushes.slice(pushesBefore);
          assert.ok(
            later.some((push) => invalidates(push, key)),
            key,
          );
          reader.close();
        }
    });
  });

for (const nodes of cases([3], [1, 5]))
  scaledTest(`${nodes} nodes: an invalidation does not wait for the end of a blocking command`, () => {
    const cluster = new SimCluster({ seed: 1, nodes });
    return cluster.play(async () => {
      for (const machine of cluster.machines)
        for (const blocking of [`BLPOP list ${BLOCK_MS / 1000}`, `XREAD BLOCK ${BLOCK_MS} STREAMS stream $`]) {
          const client = cluster.strictClient();
          await client.connect(machine.address);
          await client.send([...tracking(), ['GET', 'k']]);
          const waiting = client.send([['SET', 'k', 'new'], blocking.split(' ')]);
          await cluster.time.sleep(PAUSE_MS);
          assert.ok(
            client.inbox.pushes.some((push) => invalidates(push, 'k')),
            `${blocking} at ${machine.name}`,
          );
          await waiting;
          client.close();
        }
    });
  });
