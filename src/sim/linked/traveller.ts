/** A client that changes site: it writes in one, waits there (`WAIT`) or in the other (`SYNC`), and reads in the other. */
import type { Journey } from '../checkers/sites.ts';
import type { Reply, SimClient } from '../client.ts';
import type { Machine, SimCluster } from '../cluster.ts';
import type { SeededRandom } from '../world/random.ts';
import type { LinkedSites } from './linked-sites.ts';

const WAIT_MS = 3000;
const PAUSE_MS = 400;
/** A value that is too long for the feed. */
const LONG_BYTES = 140_000;

export class Traveller {
  readonly journeys: Journey[] = [];
  private isStopped = false;
  private running: Promise<void> = Promise.resolve();
  private readonly client: SimClient;
  private readonly linked: LinkedSites;
  private readonly random: SeededRandom;

  constructor(linked: LinkedSites, random: SeededRandom) {
    this.linked = linked;
    this.random = random;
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
    // the comparisons that long values cause would hide a missing mark, so only some runs have them
    const longShare = random.next() < 0.3 ? 0.2 : 0;
    const any = (site: SimCluster) => site.members[random.int(site.members.length)];
    for (let n = 0; !this.isStopped && sites.length > 1; n++) {
      const at = random.int(sites.length);
      const [from, to] = [sites[at], sites[(at + 1 + random.int(sites.length - 1)) % sites.length]];
      const [key, fromMs, others] = [`w${n}`, time.monotonic(), sites.length - 1];
      const length = random.next() < longShare ? LONG_BYTES : 1;
      const how = random.next() < 0.5 ? 'WAIT' : 'SYNC';
      const isConfirmed =
        (await this.call(any(from), 'APPEND', key, 'x'.repeat(length))) === length &&
        (how === 'WAIT'
          ? await this.call(any(from), 'DYNAMO', 'SITES', how, String(others), String(WAIT_MS))
          : await this.call(any(to), 'DYNAMO', 'SITES', how, String(WAIT_MS))) === others;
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
          });
      }
      await time.sleep(random.next() * PAUSE_MS);
    }
  }

  /** The reply; undefined for an error or none. */
  private async call(at: Machine, ...words: string[]): Promise<Reply | undefined> {
    const { trace } = this.linked;
    trace.note(`traveller > ${at.name} ${words.join(' ').slice(0, 40)}`);
    const outcome = await this.client.call(at.address, words, 2 * WAIT_MS);
    trace.note(`traveller < ${at.name} ${JSON.stringify(outcome)}`);
    return outcome.kind === 'ok' ? outcome.reply : undefined;
  }
}
