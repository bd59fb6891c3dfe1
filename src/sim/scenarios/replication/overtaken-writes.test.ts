// @isolation simulated
/** A repair that meets a large write on its way must not send the same data again, which could exhaust the memory. */

import assert from 'node:assert/strict';
import { checkConvergence } from '../../checkers/convergence.ts';
import { SimCluster } from '../../cluster.ts';
import { cases, scaledTest } from '../../effort.ts';
import { CALM } from '../../world/network.ts';

/** The write must outlast the round trips of a repair, each of which waits for the socket's buffer. */
const BYTES = 8_000_000;
const ITEMS = Array.from({ length: BYTES / 1000 }, (_, i) => String(i).padEnd(1000, 'x'));
const KEY = '{k}written';
const SOURCE = '{k}source';
const SLOW = { ...CALM, bytesPerSecond: 10_000_000 };

const WRITES = cases(
  [],
  [
    ['RENAME', SOURCE, KEY],
    ['COPY', SOURCE, KEY],
    ['SORT', SOURCE, 'ALPHA', 'STORE', KEY],
    ['SET', KEY, ITEMS.join('')],
    ['HSET', KEY, ...ITEMS],
    ['SADD', KEY, ...ITEMS],
  ],
);

for (const write of WRITES)
  for (const repairer of ['coordinator', 'replica'] as const)
    scaledTest(`a large ${write[0]} crosses the link once, although its ${repairer} begins a repair`, () => {
      const cluster = new SimCluster({ seed: 1, nodes: 2, partitions: 1 });
      const { network, time } = cluster;
      return cluster.play(async () => {
        await cluster.ask(cluster.machines[0], ['RPUSH', SOURCE, ...ITEMS]);
        await time.sleep(1000);
        const [coordinator, replica] = cluster.homes(KEY);
        network.setFaults(coordinator.host, replica.host, SLOW);
        let bytes = 0;
        network.onDelivered = (from, to, { length }) => {
          if (from.split(':')[0] === coordinator.host && to.split(':')[0] === replica.host) bytes += length;
        };
        const written = cluster.ask(coordinator, write, 10_000);
        await time.waitFor('the write to be on its way', () => bytes > BYTES / 20, 1000, 1);
        const { address } = { coordinator, replica }[repairer];
        const repaired = await cluster.client().call(address, ['DYNAMO', 'REPAIR'], 10_000);
        assert.ok(repaired.kind === 'ok' && Number(repaired.reply) > 0, 'the repair has met the write');
        assert.equal((await written).kind, 'ok');
        await time.sleep(3000);
        assert.ok(bytes > BYTES && bytes < 1.5 * BYTES, `${bytes} bytes`);
        assert.deepEqual(checkConvergence(await cluster.copies([KEY, SOURCE])).problems, []);
      });
    });
