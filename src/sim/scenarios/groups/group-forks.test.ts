// @isolation simulated
/** A voter's disk is rolled back while the only voter that could detect it is cut off, and later returns. */
import assert from 'node:assert/strict';
import { Operator } from '../../../../compat-tests/harness/simulated-operator.ts';
import { checkConvergence } from '../../checkers/convergence.ts';
import type { Machine } from '../../cluster.ts';
import { cases, scaledTest } from '../../effort.ts';

const LIMIT_MS = 30_000;
const LOST = /the group money may have lost acknowledged writes.*DYNAMO ACCEPT-LOSS/;

interface Fork {
  /** The number of writes that the restored voter and the lagging one decide without the witness. */
  writes: number;
  /** The restored voter, and not the witness, coordinates at the snapshot. */
  leads?: boolean;
  /** The witness reaches the lagging voter a second before it reaches the restored one. */
  meetsLater?: boolean;
  /** The witness still has the lost entries in its log, because it is cut off before they are settled. */
  isAbrupt?: boolean;
  /** The operator deletes `groups.db`, so nothing is lost. */
  deletesLogs?: boolean;
}

const FORKS = cases<Fork>(
  [{ writes: 1, meetsLater: true, isAbrupt: true }],
  [
    { writes: 1, meetsLater: true },
    { writes: 0 },
    { writes: 40 },
    { writes: 40, meetsLater: true },
    { writes: 1, leads: true, meetsLater: true },
    { writes: 40, leads: true },
    { writes: 0, deletesLogs: true },
  ],
);

for (const fork of FORKS)
  scaledTest(`a group goes on when the witness of a rollback returns: ${JSON.stringify(fork)}`, () => {
    const operator = new Operator(3, ['linearizable-keys', 'money', 'balance:']);
    const { cluster } = operator;
    const { network, time } = cluster;
    const groupAt = ({ server }: Machine) => server!.routing!.cluster.groups.all[0];
    const hosts = (...machines: Machine[]) => machines.map((m) => m.host);
    const served = async (at: Machine, ...command: string[]) => {
      await time.waitFor('a coordinator', () => groupAt(at).holderId !== '', LIMIT_MS, 10);
      return operator.call(at, ...command);
    };
    return cluster.play(async () => {
      await time.sleep(1000);
      const [first, second, behind] = cluster.machines.toSorted(
        (a, b) => Number(groupAt(b).isServing) - Number(groupAt(a).isServing),
      );
      const [witness, restored] = fork.leads ? [second, first] : [first, second];
      const snapshot = restored.disk.snapshot();
      const { disk } = groupAt(restored).log.head;
      network.partition(hosts(behind), hosts(witness, restored));
      for (let i = 1; i <= 10; i++) assert.equal(await served(witness, 'INCR', 'balance:before'), i);
      if (!fork.isAbrupt) await time.sleep(1000);

      cluster.kill(restored);
      restored.disk.copy(snapshot);
      if (fork.deletesLogs) restored.disk.deleteLogs();
      network.healAll();
      network.partition(hosts(witness), hosts(restored, behind));
      await cluster.start(restored);
      await time.sleep(5000);
      if (!fork.deletesLogs) assert.equal(await served(behind, 'GET', 'balance:before'), null);
      for (let i = 1; i <= fork.writes; i++) assert.equal(await served(behind, 'INCR', 'balance:after'), i);

      network.healAll();
      if (fork.meetsLater) {
        network.partition(hosts(witness), hosts(restored));
        await time.waitFor('the witness follows', () => groupAt(witness).log.hasLeader, LIMIT_MS, 10);
        await time.sleep(1000);
        network.healAll();
      }
      await time.waitFor('a new log', () => groupAt(restored).log.head.disk !== disk, LIMIT_MS, 10);
      assert.ok(await cluster.ready(LIMIT_MS), cluster.unready() ?? '');
      await time.sleep(2000);
      assert.deepEqual(checkConvergence(await cluster.copies(['balance:before', 'balance:after'])).problems, []);
      assert.equal(await served(witness, 'INCR', 'balance:after'), fork.writes + 1);
      assert.equal(await served(witness, 'GET', 'balance:before'), '10');

      if (!fork.deletesLogs) {
        await cluster.stop(restored);
        await cluster.start(restored);
        assert.ok(await cluster.ready(LIMIT_MS));
        const [{ lossReportedAt }] = (await operator.finds(behind, LOST)).groups!;
        assert.ok(lossReportedAt.includes(restored.address));
        for (const m of cluster.machines)
          if (lossReportedAt.includes(m.address)) await operator.call(m, 'DYNAMO', 'ACCEPT-LOSS');
      }
      await operator.awaits(behind, ({ ok }) => ok);
    });
  });
