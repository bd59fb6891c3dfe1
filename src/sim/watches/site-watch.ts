/** Collects during a run what the checkers of sites (`checkers/sites`) need, and then runs those checkers. */
import { PART_BYTES } from '../../cluster/bus/fragments.ts';
import { WINDOW_BYTES } from '../../sites/feed-sender.ts';
import { checkBounded } from '../checkers/bounded.ts';
import type { Op } from '../checkers/history.ts';
import { checkConfirmed, checkInStep, checkLocal, checkStored, type Journey } from '../checkers/sites.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Machine, SimCluster } from '../cluster.ts';
import type { Nemesis } from '../faults/nemesis.ts';
import type { LinkedSites } from '../sites.ts';
import type { Reply, SimClient } from '../world/client.ts';
import type { SeededRandom } from '../world/random.ts';

const WAIT_MS = 3000;
const PAUSE_MS = 400;
/** A value that is too long for the feed. */
const LONG_BYTES = 140_000;

/**
 * A client that changes site: it writes in one, waits there (`WAIT`) or in the other (`SYNC`), and reads in the other.
 */
class Traveller {
  readonly journeys: Journey[] = [];
  private isStopped = false;
  private running: Promise<void> = Promise.resolve();
  private readonly client: SimClient;
  private readonly linked: LinkedSites;
  private readonly random: SeededRandom;
  private readonly pipelines: boolean;

  /** @param pipelines true if some writes share a pipeline with their `WAIT` */
  constructor(linked: LinkedSites, random: SeededRandom, pipelines: boolean) {
    this.linked = linked;
    this.random = random;
    this.pipelines = pipelines;
    this.client = linked.client();
  }

  start(): void {
    this.running = this.travel();
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.running;
  }

  private async travel(): Promise<void> {
    const { linked, random } = this;
    const { sites, time } = linked;
    // Long values trigger comparisons that would hide a missing dirty flag, so only some runs have them.
    const longShare = random.next() < 0.3 ? 0.2 : 0;
    const any = (site: SimCluster) => site.members[random.int(site.members.length)];
    for (let n = 0; !this.isStopped && sites.length > 1; n++) {
      const at = random.int(sites.length);
      const [from, to] = [sites[at], sites[(at + 1 + random.int(sites.length - 1)) % sites.length]];
      const [key, fromMs, others] = [`w${n}`, time.monotonic(), sites.length - 1];
      const length = random.next() < longShare ? LONG_BYTES : 1;
      const how = random.next() < 0.5 ? 'WAIT' : 'SYNC';
      const [value, wait] = ['x'.repeat(length), ['DYNAMO', 'SITES', 'WAIT', String(others), String(WAIT_MS)]];
      const diskWrites = diskWritesOf(to);
      const isConfirmed =
        how === 'WAIT' && this.pipelines && random.next() < 0.5
          ? (await this.callAfter(any(from), ['MSET', key, value, `${key}:twin`, 'x'], wait)) === others
          : (await this.call(any(from), 'APPEND', key, value)) === length &&
            (how === 'WAIT'
              ? await this.call(any(from), ...wait)
              : await this.call(any(to), 'DYNAMO', 'SITES', how, String(WAIT_MS))) === others;
      const mayBeStored = diskWritesOf(to) > diskWrites;
      if (isConfirmed && sites.includes(to)) {
        const reader = any(to);
        const found = await this.call(reader, 'STRLEN', key);
        if (found !== undefined)
          this.journeys.push({
            key,
            how,
            node: reader.index,
            fromMs,
            toMs: time.monotonic(),
            isFound: found === length,
            mayBeStored,
          });
      }
      await time.sleep(random.next() * PAUSE_MS);
    }
  }

  /** Sends a write and a second command in one pipeline. Returns the second reply if both have succeeded. */
  private async callAfter(at: Machine | undefined, write: string[], words: string[]): Promise<Reply | undefined> {
    if (at === undefined) return undefined;
    const [written, outcome] = await this.client.pipeline(at.address, [write, words], 2 * WAIT_MS);
    this.linked.trace.note(`traveller < ${at.name} ${write[0]} ${write[1]} ${JSON.stringify([written, outcome])}`);
    return written.kind === 'ok' && outcome.kind === 'ok' ? outcome.reply : undefined;
  }

  /**
   * Returns the reply, or undefined for an error or no reply.
   * @param at undefined if the site has lost all its members since the journey began
   */
  private async call(at: Machine | undefined, ...words: string[]): Promise<Reply | undefined> {
    if (at === undefined) return undefined;
    const { trace } = this.linked;
    trace.note(`traveller > ${at.name} ${words.join(' ').slice(0, 40)}`);
    const outcome = await this.client.call(at.address, words, 2 * WAIT_MS);
    trace.note(`traveller < ${at.name} ${JSON.stringify(outcome)}`);
    return outcome.kind === 'ok' ? outcome.reply : undefined;
  }
}

export class SiteWatch {
  readonly traveller: Traveller;
  private readonly queues = verdict('queues between sites');
  private readonly inStep = verdict('in step');
  private readonly linked: LinkedSites;

  constructor(linked: LinkedSites, random: SeededRandom, pipelines: boolean) {
    this.linked = linked;
    this.traveller = new Traveller(linked, random, pipelines);
  }

  sampleQueues(): void {
    const most = WINDOW_BYTES.value + 2 * PART_BYTES;
    const ceilings = { 'bytes in flight to a site': most, 'bytes waiting from a site': most };
    add(this.queues, checkBounded(this.linked.gauges(), ceilings));
  }

  /** Compares the sites if all nodes report being in step. A hinted write has not reached its home replicas yet. */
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
      checkStored(this.traveller.journeys, (fromMs, toMs) => nemesis.wasSplit(fromMs, toMs, 'full')),
      checkLocal(history, Math.min(untilMs, nemesis.firstLocalMs), this.linked.all.rttMs),
    ];
  }
}

function diskWritesOf({ machines }: SimCluster): number {
  return machines.reduce((sum, { disk }) => sum + disk.writeCount, 0);
}

function add(sum: Verdict, one: Verdict): void {
  sum.judged += one.judged;
  for (const problem of one.problems) if (!sum.problems.includes(problem)) sum.problems.push(problem);
}
