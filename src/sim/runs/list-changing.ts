/**
 * The part of a random run in which the list of key groups changes (the feature `regroup`). It starts and stops the
 * operator, the ballast, the onlookers and the watch together, and gives their verdicts.
 */
import { hasReached, STEPS } from '../../cluster/list/list-members.ts';
import type { Window } from '../checkers/order.ts';
import type { Verdict } from '../checkers/verdict.ts';
import { Ballast, FLUSHED_DATABASE } from '../clients/ballast.ts';
import { GROUP_PREFIX } from '../clients/contest.ts';
import { Onlookers } from '../clients/onlookers.ts';
import { type Ground, type Machine, mix } from '../cluster.ts';
import { ListOperator, siteOwnersOfPrefixes } from '../faults/list-operator.ts';
import { ListWatch } from '../watches/list-watch.ts';
import { auditStores } from '../watches/store-audit.ts';
import { SeededRandom } from '../world/random.ts';

/** Nodes may still move their keys and hand them over for this long after all faults have healed, in ms. */
const END_MS = 120_000;
/** The longest time for which a fault waits for a step of a move, in ms. */
const AIM_MS = 2500;

export class ListChanging {
  readonly watch: ListWatch;
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  private readonly operator: ListOperator;
  private readonly ballast: Ballast;
  private readonly onlookers: Onlookers;

  constructor(ground: Ground, seed: number, hasContestGroup: boolean, colocates: boolean) {
    this.ground = ground;
    this.random = new SeededRandom(mix(seed, 15));
    this.watch = new ListWatch(ground, hasContestGroup ? [`${GROUP_PREFIX}steady`] : []);
    this.operator = new ListOperator(ground, new SeededRandom(mix(seed, 12)), hasContestGroup, colocates);
    this.ballast = new Ballast(ground, new SeededRandom(mix(seed, 13)));
    this.onlookers = new Onlookers(ground, new SeededRandom(mix(seed, 26)));
  }

  static directives(hasSites: boolean): string[][] {
    return [['databases', String(FLUSHED_DATABASE + 1)], ...(hasSites ? siteOwnersOfPrefixes() : [])];
  }

  prepare(): Promise<void> {
    return this.ballast.write();
  }

  start(): void {
    this.watch.start();
    this.operator.start();
    this.ballast.startFlushing();
    this.onlookers.start();
  }

  /** Resolves when some node has reached a random step of a move. Moves are short, and faults would seldom meet one. */
  async reachStep(): Promise<void> {
    const { ground, random } = this;
    const [step, makesRoom] = [random.pick(STEPS), random.next() < 0.2];
    const isThere = ({ server }: Machine) =>
      server?.listChanges.move?.onlyMakesRoom === makesRoom &&
      hasReached(server.listChanges.report.attempt!.step, step);
    for (let ms = 0; ms < AIM_MS && !ground.members.some((m) => m.state === 'up' && isThere(m)); ms++)
      await ground.time.sleep(1);
  }

  /** Resolves when the last change has ended in all sites, or should have. All faults must have been healed. */
  async stop(): Promise<void> {
    await Promise.all([this.operator.stop(), this.ballast.stop(), this.onlookers.stop()]);
    await this.watch.awaitEnd(END_MS, () => this.operator.alignSites());
  }

  /**
   * @param healthy the periods in which nothing was wrong
   * @param clockErrorMs by how much a clock may have been wrong, or null if acknowledged writes may be lost
   */
  async verdicts(healthy: readonly Window[], clockErrorMs: number | null): Promise<Verdict[]> {
    const verdicts = [...this.watch.verdicts(healthy), await auditStores(this.ground)];
    if (clockErrorMs === null) return verdicts;
    return [...verdicts, await this.ballast.judge(clockErrorMs), await this.onlookers.judge(healthy)];
  }
}
