/**
 * The fault `leave-kill`: a node dies while it leaves, and an operator does what docs/MEMBERS.md says for that case.
 *
 * The node's old copies could bring deleted keys back. So it sometimes stays down until the members would have reaped
 * their tombstones, and only then hands its keys over, joins again, or returns although it was expelled.
 */
import { REAP_MS } from '../../cluster/repair/anti-entropy.ts';
import { REAP_AGE_MS } from '../../cluster/repair/deps.ts';
import type { Machine, SimCluster } from '../cluster.ts';
import { endProcess, restart, until } from '../processes.ts';
import type { SeededRandom } from '../world/random.ts';

/** How long each step of the operator may take, in ms. Small limits make a handover slow. */
const STEP_MS = 120_000;
/** After this many ms of absence, the members would have reaped the tombstones of its first seconds. */
const LONG_ABSENCE_MS = REAP_AGE_MS + REAP_MS + 10_000;
/** A node runs for this many ms before it dies again, so that the writes which it has acknowledged reach a disk. */
const REST_MS = 4000;

const MOMENTS = ['before the commit', 'after the commit', 'in the transfer', 'in the handover'] as const;
const SEQUELS = ['finishes', 'finishes', 'joins again', 'is forgotten'] as const;

export class DyingLeaver {
  private readonly cluster: SimCluster;
  private readonly random: SeededRandom;
  private readonly machine: Machine;
  private readonly id: string;
  private readonly others: Machine[];

  constructor(cluster: SimCluster, random: SeededRandom, machine: Machine) {
    this.cluster = cluster;
    this.random = random;
    this.machine = machine;
    this.id = machine.server!.nodeId;
    this.others = cluster.members.filter((m) => m !== machine);
  }

  /** @param ms the length of a short absence */
  async play(ms: number): Promise<void> {
    const { cluster, random, machine } = this;
    const [moment, sequel] = [random.pick(MOMENTS), random.pick(SEQUELS)];
    cluster.trace.note(`${machine.name} will die ${moment} of its leave, and then ${sequel}`);
    await this.leaveUntil(moment);
    const knowsOfLeave = !machine.member && (await this.savesLeave());
    await endProcess(cluster, random, machine, true);
    await cluster.time.sleep(!machine.member && random.next() < 0.6 ? LONG_ABSENCE_MS : ms);
    if (machine.member || sequel === 'joins again') {
      machine.member = true;
      await restart(cluster, machine);
    } else if (sequel === 'finishes') await this.finish(knowsOfLeave);
    else await this.returnForgotten();
    await cluster.ready(STEP_MS);
  }

  private get membership() {
    return this.machine.server?.routing?.cluster.membership;
  }

  /** Sends what `gramme leave` sends, and returns at the given moment. */
  private async leaveUntil(moment: (typeof MOMENTS)[number]): Promise<void> {
    const { cluster, random, machine, id } = this;
    const ask = (step: string) => cluster.ask(machine, ['DYNAMO', step], STEP_MS);
    await ask('LEAVE');
    if (moment === 'before the commit') return;
    await ask('PLAN');
    await ask('COMMIT');
    if (this.membership?.ring.isMember(id) !== false) return;
    machine.member = false;
    // A layout that only the dead node has would take effect at its next start.
    const hasLayout = ({ server }: Machine) => server?.routing?.cluster.ring.isMember(id) === false;
    await until(cluster, () => this.others.some(hasLayout), STEP_MS, 1);
    if (moment === 'in the handover') await until(cluster, () => !this.membership?.ring.isOwner(id), STEP_MS, 1);
    if (moment !== 'after the commit') await cluster.time.sleep(random.next() ** 3 * 2000);
  }

  /** Sometimes waits until the node's disk shows that it is handing over, and then returns true. */
  private async savesLeave(): Promise<boolean> {
    const { membership, id } = this;
    if (membership === undefined || this.random.next() < 0.3) return false;
    await membership.storage.saved();
    return membership.ring.isOwner(id);
  }

  /** Starts the node with `cluster-auto-join no`, and stops it once it has handed over. It may die again before. */
  private async finish(knowsOfLeave: boolean): Promise<void> {
    const { cluster, random, machine, id } = this;
    await this.startOutside();
    if (knowsOfLeave && this.membership?.isLeaving(id) === false)
      cluster.problems.push(`${machine.name} has forgotten that it leaves, so the next plan would add it`);
    if (random.next() < 0.3) {
      await cluster.time.sleep(REST_MS * (1 + random.next()));
      await endProcess(cluster, random, machine, true);
      await cluster.time.sleep(random.next() * REST_MS);
      await this.startOutside();
    }
    const isDone = () => this.membership?.holdsKeys(id) === false && cluster.unready() === null;
    if (!(await until(cluster, isDone, STEP_MS))) cluster.problems.push(`${machine.name} never ends its handover`);
    await cluster.stop(machine);
    await this.forget();
  }

  /** Has the members expel the node, and then starts it all the same. */
  private async returnForgotten(): Promise<void> {
    const { cluster, machine } = this;
    await this.forget();
    await cluster.ready(STEP_MS);
    // An expelled node must not start on its directory. Its data stays out anyway, but its list of groups may be old.
    if (this.others.some(({ server }) => server?.listChanges.stage !== 1)) return;
    await this.startOutside();
    await cluster.time.sleep(2 * REST_MS);
    await cluster.stop(machine);
  }

  private async startOutside(): Promise<void> {
    const { machine } = this;
    const { directives } = machine;
    machine.directives = [...directives, ['cluster-auto-join', 'no']];
    await restart(this.cluster, machine);
    // New machines copy the directives of the first one.
    machine.directives = directives;
  }

  /** Repeats `CLUSTER FORGET`, which a member refuses until it has noticed that the node is down. */
  private async forget(): Promise<void> {
    const { cluster, random, id } = this;
    const forgets = async () => (await cluster.ask(random.pick(this.others), ['CLUSTER', 'FORGET', id])).kind === 'ok';
    if (!(await until(cluster, forgets, STEP_MS))) cluster.problems.push(`no member forgets ${this.machine.name}`);
  }
}
