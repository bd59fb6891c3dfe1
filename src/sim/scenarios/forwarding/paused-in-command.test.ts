// @isolation simulated
/**
 * A coordinator that stalls in the middle of a forwarded command. Another node runs that command, and later ones.
 * When the first goes on, its run must not hide them.
 */

import assert from 'node:assert/strict';
import { msOfHlc } from '../../../causality/clock.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { bulkSeeds, tieredTest } from '../../effort.ts';
import { planted } from '../../world/planted.ts';

const STILL_MS = 1000;

/** Simulated time can't pass within a command. So the rest of it sees the clock of the moment at which it goes on. */
function stallInNextCommand(cluster: SimCluster, machine: Machine): void {
  const forwardReceiver = machine.server!.routing!.forwardReceiver;
  const { mayBegin } = forwardReceiver;
  forwardReceiver.mayBegin = (client) => {
    forwardReceiver.mayBegin = mayBegin;
    const may = forwardReceiver.mayBegin(client);
    cluster.pause(machine, false);
    cluster.skew(machine, STILL_MS);
    return may;
  };
}

for (const seed of bulkSeeds(1, 31))
  tieredTest(`a run that is interrupted is not newer than what is written meanwhile (seed ${seed})`, async () => {
    const cluster = new SimCluster({ seed, nodes: 3, partitions: 1 });
    const { time, network } = cluster;
    const story = async () => {
      network.faults = { ...network.faults, delay: { kind: 'exponential', min: 0.1, mean: 1 } };
      const [first, ...others] = cluster.homes('k');
      const client = cluster.client();
      const call = async (...args: string[]) => {
        const outcome = await client.call(others[seed % 2].address, args, 8000);
        return outcome.kind === 'ok' ? outcome.reply : outcome.message;
      };
      await call('SET', 'k', '0');
      stallInNextCommand(cluster, first);
      const still = time.sleep(STILL_MS);
      assert.equal(await call('SET', 'k', '1000'), 'OK');
      assert.equal(await call('SET', 'k', '0'), 'OK');
      assert.equal(first.state, 'paused');
      await still;
      cluster.skew(first, 0);
      cluster.resume(first);
      for (let n = 1; n <= 20; n++) assert.equal(await call('INCR', 'k'), n);
      // the clock is held for one command only
      await time.sleep(10_000);
      const { keys } = first.server!;
      assert.ok(msOfHlc(keys.clock.next()) >= Math.floor(first.time!.now()), 'timestamps follow the wall clock again');
    };
    await planted('trustsOwnClock', () => cluster.play(story));
  });
