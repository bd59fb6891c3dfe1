/** An operator of a simulated cluster: `gramme status` asks the nodes of the simulator. */
import assert from 'node:assert/strict';
import type { Reply } from '../../src/cli/client/connection.ts';
import { pairs } from '../../src/cli/client/node-options.ts';
import { askNode, statusOf } from '../../src/cli/cluster/status.ts';
import type { ClusterStatus } from '../../src/cli/cluster/status-model.ts';
import { type Machine, SimCluster } from '../../src/sim/cluster.ts';

/** After any other error the tool would ping the address, in the real network. */
const REFUSED = new Error('ECONNREFUSED');
const LIMIT_MS = 30_000;

export class Operator {
  readonly cluster: SimCluster;
  /** Changes what a node is heard to reply, or throws in its place. */
  hear = (_args: readonly string[], reply: Reply): Reply => reply;

  constructor(nodes: number, ...settings: string[][]) {
    this.cluster = new SimCluster({ seed: 1, nodes, settings });
  }

  async call(at: Machine, ...args: string[]): Promise<Reply> {
    const outcome = await this.cluster.ask(at, args, 5000);
    if (outcome.kind !== 'ok') throw new Error(outcome.message);
    return this.hear(args, outcome.reply);
  }

  async status(at: Machine): Promise<ClusterStatus> {
    return statusOf(pairs(await this.call(at, 'DYNAMO', 'RING')), at.address, async (address) => {
      const machine = this.cluster.machines.find((m) => m.address === address);
      if (machine?.state !== 'up') throw REFUSED;
      const answers = await askNode({ ask: (_, ...args) => this.call(machine, ...args.flat()) }).catch(() =>
        Promise.reject(REFUSED),
      );
      // the tool goes by the real time
      return { ...answers, clockOffset: 0 };
    });
  }

  /** Resolves when the status has such a problem, with its advice. */
  async finds(at: Machine, problem: RegExp): Promise<ClusterStatus> {
    return this.awaits(at, ({ problems }) => problems.some(({ what, advice }) => problem.test(`${what}. ${advice}`)));
  }

  async awaits(at: Machine, is: (status: ClusterStatus) => boolean): Promise<ClusterStatus> {
    const { time } = this.cluster;
    for (const until = time.monotonic() + LIMIT_MS; ; await time.sleep(500)) {
      const status = await this.status(at);
      if (is(status)) return status;
      assert.ok(time.monotonic() < until, JSON.stringify([status.groups, status.problems]));
    }
  }

  async restart(machines: readonly Machine[], ...directives: string[][]): Promise<void> {
    await this.cluster.stopAll();
    for (const m of this.cluster.machines) m.directives = directives;
    await Promise.all(machines.map((m) => this.cluster.start(m)));
  }
}
