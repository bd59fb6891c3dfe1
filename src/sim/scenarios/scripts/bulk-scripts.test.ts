// @isolation simulated
/** A long pipeline of scripts that need leases, such as BullMQ's `addBulk`, soon gets a single coordinator. */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { longTest } from '../../effort.ts';

/** The script uses a key that it does not name, so the scripts of a pipeline run one after another. */
const ADD = "local id = redis.call('incr', KEYS[1]) redis.call('set', 'job:' .. id, ARGV[1]) return id";
const KEYS = Array.from({ length: 12 }, (_, i) => `queue:${i}`);

for (const [jobs, switches] of [
  [500, true],
  [40, false],
] as const)
  longTest(
    `a pipeline of ${jobs} scripts ${switches ? 'switches in less than two seconds' : 'does not switch'}`,
    async () => {
      const cluster = new SimCluster({
        seed: 1,
        nodes: 3,
        partitions: 64,
        settings: [['cluster-coordinators', 'auto']],
      });
      await cluster.play(async () => {
        const { machines, network, time } = cluster;
        const slowLink = { ...network.faults, delay: { kind: 'fixed', ms: 2 } } as const;
        for (const a of machines) for (const b of machines) network.setFaults(a.host, b.host, slowLink);
        await time.sleep(2000);
        const ids = Array.from({ length: jobs }, (_, i) => i + 1);
        const commands = ids.map((id) => ['EVAL', ADD, String(KEYS.length), ...KEYS, String(id)]);
        const outcomes = cluster.client().pipeline(machines[0].address, commands, 60_000);
        await time.sleep(1900);
        for (const { server } of machines) assert.equal(server!.routing!.cluster.ring.hasLead, switches);
        assert.deepEqual(
          (await outcomes).map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome)),
          ids,
        );
      });
    },
  );
