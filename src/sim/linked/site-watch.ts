/** Gathers what the checkers of sites (`checkers/sites`) need during a run, and has them judge. */
import { PART_BYTES } from '../../cluster/bus/fragments.ts';
import { WINDOW_BYTES } from '../../sites/feed-sender.ts';
import { checkBounded } from '../checkers/bounded.ts';
import type { Op } from '../checkers/history.ts';
import { checkConfirmed, checkInStep, checkLocal } from '../checkers/sites.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Nemesis } from '../nemesis.ts';
import type { SeededRandom } from '../world/random.ts';
import type { LinkedSites } from './linked-sites.ts';
import { Traveller } from './traveller.ts';

const MOST_BYTES = WINDOW_BYTES + 2 * PART_BYTES;
const CEILINGS = { 'bytes under way to a site': MOST_BYTES, 'bytes waiting from a site': MOST_BYTES };

export class SiteWatch {
  readonly traveller: Traveller;
  private readonly queues = verdict('queues between sites');
  private readonly inStep = verdict('in step');
  private readonly linked: LinkedSites;

  constructor(linked: LinkedSites, random: SeededRandom) {
    this.linked = linked;
    this.traveller = new Traveller(linked, random);
  }

  sampleQueues(): void {
    add(this.queues, checkBounded(this.linked.gauges(), CEILINGS));
  }

  /** Compares the sites if all nodes say that they are in step. A write in a hint has not reached its own homes yet. */
  async compare(keys: readonly string[]): Promise<void> {
    const { linked } = this;
    const isQuiet = () => linked.unready() === null && [...linked.gauges().values()].every((x) => x['hints'] === 0);
    if (!isQuiet()) return;
    const copies = await linked.copiesBySite(keys);
    if (isQuiet()) add(this.inStep, checkInStep(copies));
  }

  /** @param untilMs the end of the trouble */
  verdicts(history: readonly Op[], nemesis: Nemesis, untilMs: number): Verdict[] {
    return [
      this.inStep,
      this.queues,
      checkConfirmed(this.traveller.journeys, (fromMs, toMs) => nemesis.wasSplit(fromMs, toMs)),
      checkLocal(history, Math.min(untilMs, nemesis.firstLocalMs), this.linked.all.rttMs),
    ];
  }
}

function add(sum: Verdict, one: Verdict): void {
  sum.judged += one.judged;
  for (const problem of one.problems) if (!sum.problems.includes(problem)) sum.problems.push(problem);
}
