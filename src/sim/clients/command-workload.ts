/**
 * The part of a random run that sends generated commands: one contest after another (`contest`), and chatter beside
 * them (`chatter`). It also gives the verdicts on what these clients have seen.
 */

import { type Heard, NOTHING_HEARD } from '../checkers/effects.ts';
import { findOneOrder, type Step } from '../checkers/one-order.ts';
import type { Window } from '../checkers/order.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import { type Ground, mix } from '../cluster.ts';
import { ALL_EVENTS } from '../commands/listening.ts';
import { LIBRARY, SCRIPT } from '../commands/scripts.ts';
import { SingleNode } from '../single-node.ts';
import { SeededRandom } from '../world/random.ts';
import type { StrictClient, Words } from '../world/strict-client.ts';
import { Chatter } from './chatter.ts';
import { Contest, GROUP_PREFIX, type Placement, type Refusal, type Rudeness } from './contest.ts';

export interface CommandOptions extends Rudeness {
  /** Where the keys of contests may be. Without any, there are no contests. */
  placements: readonly Placement[];
  /** The number of clients that chatter. */
  chatters: number;
  /** The run's directives for compact encodings. They can show in a reply, so the model gets them too. */
  encodings: readonly Words[];
  /** True if each contest has a listener, and its side effects are judged. The nodes then need `ALL_EVENTS`. */
  listens: boolean;
}

/** The databases that these clients need: two for contests, and two that chatter may flush and swap. */
export const DATABASES = 4;

const MAX_CONTENDERS = 4;
/** The mean pause between two contests, in ms. */
const PAUSE_MS = 350;
/** The clients of a contest with a listener stay connected for this many ms after it, to hear late side effects. */
const LINGER_MS = 4000;

export class CommandWorkload {
  private readonly ground: Ground;
  private readonly options: CommandOptions;
  private readonly random: SeededRandom;
  private readonly contenders: StrictClient[];
  private readonly chatters: Chatter[];
  private readonly contests: { contest: Contest; beganMs: number }[] = [];
  private running: Promise<void>[] = [];
  private isStopped = false;

  constructor(ground: Ground, seed: number, options: CommandOptions) {
    this.ground = ground;
    this.options = options;
    this.random = new SeededRandom(mix(seed, 6000));
    this.contenders = Array.from({ length: MAX_CONTENDERS }, () => ground.sites[0].strictClient());
    const prefixes = ['w:', 'w:{a}', ...(options.placements.includes('group') ? [`${GROUP_PREFIX}w:`] : [])];
    this.chatters = Array.from(
      { length: options.chatters },
      (_, i) => new Chatter(ground, new SeededRandom(mix(seed, 6001 + i)), prefixes, options),
    );
  }

  start(): void {
    this.isStopped = false;
    const repeat = async (work: () => Promise<void>) => {
      while (!this.isStopped) await work();
    };
    this.running = this.chatters.map((chatter) => repeat(() => chatter.visit()));
    if (this.options.placements.length > 0) this.running.push(repeat(() => this.playContest()));
  }

  /** Resolves when each client has had its last reply. */
  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.all(this.running);
  }

  /** The keys of all contests. */
  keys(): string[] {
    return this.contests.flatMap(({ contest }) => contest.keys);
  }

  private async playContest(): Promise<void> {
    const { ground, random, options } = this;
    const newClient = () => ground.sites[0].strictClient();
    const contenders = options.listens ? this.contenders.map(newClient) : this.contenders;
    // Chatter deletes scripts and functions.
    await contenders[0].connect(random.pick(ground.sites[0].members).address);
    await contenders[0].send([
      ['script', 'load', SCRIPT],
      ['function', 'load', LIBRARY],
    ]);
    const contest = new Contest(ground, random, `${this.contests.length}`, random.pick(options.placements), options);
    this.contests.push({ contest, beganMs: ground.time.monotonic() });
    const players = contenders.slice(0, 2 + random.int(MAX_CONTENDERS - 1));
    if (options.listens) {
      const [listener, reader] = [newClient(), newClient()];
      await contest.listen(listener);
      await contest.play(players, reader);
      ground.time.after(LINGER_MS, () => {
        for (const client of [listener, reader, ...players]) client.close();
      });
    } else {
      await contest.play(players, players[0]);
      for (const client of players) client.close();
    }
    await ground.time.sleep(random.next() * 2 * PAUSE_MS);
  }

  /**
   * Checks that no client got an error of the cluster at a time when nothing was wrong.
   * @param isExcused returns true if a change of the list of groups explains the error
   */
  judgeErrors(healthy: readonly Window[], isExcused: (refusal: Refusal) => boolean): Verdict {
    const v = verdict('a healthy cluster gives no errors');
    v.judged = this.contests.length + this.chatters.reduce((sum, { sent }) => sum + sent, 0);
    for (const { refusals } of [...this.contests.map(({ contest }) => contest), ...this.chatters])
      for (const { atMs, text } of refusals.filter((x) => !isExcused(x)))
        if (healthy.some(({ fromMs, toMs }) => fromMs <= atMs && atMs < toMs))
          v.problems.push(`at ${atMs.toFixed(1)} ${text}`);
    return v;
  }

  /**
   * Searches for one order of each contest, which must explain its replies and its side effects. The run's own time
   * must have stopped, because the model has its own.
   * @param windowsOf returns when an order was promised for this contest
   * @param healthy the times at which nothing was wrong
   */
  async judgeContests(
    windowsOf: (contest: Contest) => readonly Window[],
    healthy: readonly Window[],
  ): Promise<Verdict[]> {
    const order = verdict('one order of all commands');
    const events = verdict('keyspace events');
    const invalidations = verdict('invalidations');
    const { encodings, listens } = this.options;
    const [site] = this.ground.sites;
    const settings = [...encodings, ['databases', String(DATABASES)], ...(listens ? [ALL_EVENTS] : [])];
    await SingleNode.use(settings, async (node) => {
      for (const { contest, beganMs } of this.contests) {
        const hasBegunIn = ({ fromMs, toMs }: Window) => fromMs <= beganMs && beganMs < toMs;
        const window = windowsOf(contest).find(hasBegunIn);
        if (window === undefined) continue;
        const steps = contest.steps(window.toMs, site.machines.length > site.n);
        const hearing = contest.hearing(window.toMs, healthy.find(hasBegunIn)?.toMs ?? 0);
        const trials: Trial[] = [
          { verdict: order, steps, heard: NOTHING_HEARD, size: steps.filter((step) => step.seen !== null).length },
        ];
        if (hearing !== null) {
          const { heard, cacheHits, tracked } = hearing;
          trials.push(
            { verdict: events, steps, heard: { ...heard, keepers: [] }, size: heard.events.length },
            { verdict: invalidations, steps: [...steps, ...cacheHits], heard, size: tracked },
          );
        }
        node.keys = contest.keys;
        await judge(trials, node);
      }
    });
    return listens ? [order, events, invalidations] : [order];
  }
}

/** One search for an order, and the verdict that gets its result. `size` is how much the search judges. */
interface Trial {
  verdict: Verdict;
  steps: readonly Step[];
  heard: Heard;
  size: number;
}

/**
 * Makes trials of which each demands more than the one before. If the last one passes, so do all others, and it is the
 * only search. Otherwise the first trial that fails gets the blame.
 */
async function judge(trials: readonly Trial[], node: SingleNode): Promise<void> {
  const last = trials.at(-1)!;
  const ofLast = await findOneOrder(last.steps, node, last.heard);
  for (const trial of trials) {
    const found = ofLast === null || trial === last ? ofLast : await findOneOrder(trial.steps, node, trial.heard);
    if (found === 'undecided') trial.verdict.undecided++;
    else trial.verdict.judged += trial.size;
    if (found === null) continue;
    if (found !== 'undecided') trial.verdict.problems.push(found);
    return;
  }
}
