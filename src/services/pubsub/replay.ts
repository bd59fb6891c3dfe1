/**
 * Implements `DYNAMO RESUME`, which gives a subscriber the kept messages beyond its position (`resumption.ts`).
 *
 * The replays of a node run one after another, in slices between which the node serves its other clients. Meanwhile a
 * subscriber gets no kept message directly, and its replay goes on until it has reached the latest one. All that it is
 * given waits behind the reply, which thus can say whether anything is missing.
 *
 * Invariant: a user gets no message from before it had the right to hear it, whatever position it sends.
 */
import type { Budget } from '../../base/budget.ts';
import { ReplyError } from '../../base/errors.ts';
import { globMatch } from '../../base/glob.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { Client } from '../../connection/client.ts';
import { CHANNEL, PATTERN, type Subscriptions } from '../../connection/subscriptions.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Relayed } from './batch-reader.ts';
import { ChannelIndex, type Steps } from './channel-index.ts';
import { KEEP_MS, type KeptMessages } from './kept-messages.ts';
import { shortId } from './message-forms.ts';
import type { MessageRelay } from './message-relay.ts';
import type { Resumption } from './resumption.ts';
import type { Subscribers } from './subscribers.ts';

/** A slice has this many steps, which take a few ms. Indexing a message is one step, and giving it takes several. */
export const SLICE_STEPS = tunable('replay-slice-steps', 16_384, 8);
const STEPS_TO_GIVE = 8;
const BYTES_PER_STEP = 256;
/** The index is kept for this many ms after its last use, because the subscribers of a lost node come one by one. */
const INDEX_MS = 5000;
const BAD_POSITION = new ReplyError('ERR the position is not one that a node has given');

/** The reply to `DYNAMO RESUME`. `YOUNG` is a gap at a node that has just started, so another node may have no gap. */
export type Coverage = 'OK' | 'GAP' | 'YOUNG';

interface Deps {
  readonly kept: KeptMessages;
  readonly relay: Pick<MessageRelay, 'seal'>;
  readonly subscribers: Subscribers;
  readonly resumption: Resumption;
  readonly budget: Budget;
  readonly timers: Pick<Timers, 'endOfTick'>;
  monotonic(): number;
  mayHearUnkept(subscriptions: Subscriptions): boolean;
}

export class Replay {
  private readonly queue: { readonly steps: Steps<Coverage>; readonly resolve: (coverage: Coverage) => void }[] = [];
  private index: ChannelIndex | null = null;
  private usedAt = 0;
  /** `KeptMessages.addedBytes` at the end of the last slice. */
  private seenBytes = 0;
  private readonly startedAt: number;
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
    this.startedAt = deps.monotonic();
  }

  /** Resolves when the subscriber has been given all that this node has. The caller must then reply. */
  resume(client: Client, position: string): Promise<Coverage> {
    const numbers = parsePosition(position);
    if (client.subscriptions === null || client.isSentinel) return Promise.resolve('GAP');
    const { subscribers, resumption, kept, timers } = this.deps;
    client.output.afterReply ??= [];
    subscribers.replaying.add(client);
    resumption.forget(client);
    const { promise, resolve } = Promise.withResolvers<Coverage>();
    if (this.queue.push({ steps: this.replay(client, client.subscriptions, numbers), resolve }) === 1) {
      this.seenBytes = kept.addedBytes;
      timers.endOfTick(() => this.runSlice());
    }
    return promise;
  }

  private runSlice(): void {
    const { queue } = this;
    const { kept, relay, timers, monotonic } = this.deps;
    relay.seal();
    // A slice grows with what has arrived since the last one, so that a replay outruns the publishers.
    for (let steps = SLICE_STEPS.value + kept.addedBytes - this.seenBytes; queue.length > 0;) {
      if (SLICE_STEPS.countIf(steps <= 0)) break;
      const { done, value } = queue[0].steps.next();
      if (done) queue.shift()!.resolve(value);
      steps -= done ? STEPS_TO_GIVE : value;
    }
    [this.seenBytes, this.usedAt] = [kept.addedBytes, monotonic()];
    if (queue.length > 0) timers.endOfTick(() => this.runSlice());
  }

  /** @param numbers the position, by the short id of each origin */
  private *replay(client: Client, subscriptions: Subscriptions, numbers: Map<string, number>): Steps<Coverage> {
    const { kept, subscribers, resumption, monotonic } = this.deps;
    const { names } = subscriptions;
    const numberOf = (origin: string) => numbers.get(shortId(origin)) ?? 0;
    const skipped = breaks.replaysTooFew ? [...kept.streams.keys()].sort()[0] : null;
    // This also covers a message that reaches this node only later, but was published before the subscriber came here.
    for (const kind of [CHANNEL, PATTERN] as const)
      for (const [name, at] of names[kind]) {
        names[kind].set(name, Math.min(at, client.user!.channelGrants.sinceOf(name, kind === PATTERN)));
        yield 1;
      }
    let [isLacking, isWithheld] = [false, false];
    const checkLosses = () => {
      isLacking ||= kept.streams.entries().some(([origin, { lost }]) => lost > numberOf(origin));
    };
    for (let next = kept.firstSerial; next < kept.endSerial && !client.isClosed;) {
      const index = this.indexFrom(Math.max(next, kept.firstSerial));
      yield* index.extend();
      checkLosses();
      const first = Math.max(next, index.firstBeyond(numberOf));
      for (const entry of yield* index.find(names[CHANNEL].keys(), names[PATTERN].keys(), first)) {
        const kept = index.read(entry);
        if (client.isClosed) break;
        if (kept === null) isLacking = true;
        else if (kept.message.number > numberOf(kept.message.origin) && kept.message.origin !== skipped)
          isWithheld = !this.give(client, subscriptions, kept.message, kept.at) || isWithheld;
        yield STEPS_TO_GIVE + names[PATTERN].size + (kept?.message.message.length ?? 0) / BYTES_PER_STEP;
      }
      for (const [origin, last] of index.lastNumbers()) numbers.set(shortId(origin), Math.max(last, numberOf(origin)));
      next = index.end;
    }
    checkLosses();
    subscribers.replaying.delete(client);
    if (client.wantsResume && client.subscriptions !== null) resumption.follow(client);
    if (isWithheld || this.deps.mayHearUnkept(subscriptions)) return 'GAP';
    return !isLacking ? 'OK' : monotonic() - this.startedAt < KEEP_MS ? 'YOUNG' : 'GAP';
  }

  /** Gives a message once for each subscription. Returns false if it is older than the right to one of them. */
  private give(client: Client, { names }: Subscriptions, message: Relayed, at: number): boolean {
    const { channel } = message;
    let isAllowed = true;
    const patterns = names[PATTERN].keys().filter((pattern) => globMatch(pattern, channel));
    for (const [kind, matching] of [
      [CHANNEL, names[CHANNEL].has(channel) ? [channel] : []],
      [PATTERN, patterns],
    ] as const)
      for (const name of matching) {
        if (at < names[kind].get(name)!) isAllowed = false;
        else this.deps.subscribers.replay(client, kind, name, message);
      }
    return isAllowed;
  }

  /** Returns an index that has the batch with this serial, or has room for it. */
  private indexFrom(serial: number): ChannelIndex {
    const { index } = this;
    if (index !== null && index.start <= serial && (serial < index.end || !index.isFull)) return index;
    index?.release();
    return (this.index = new ChannelIndex(this.deps.kept, this.deps.budget, serial));
  }

  /** @param now a monotonic time in ms */
  cron(now: number): void {
    if (this.index === null || this.queue.length > 0 || now - this.usedAt < INDEX_MS) return;
    this.index.release();
    this.index = null;
  }
}

function parsePosition(position: string): Map<string, number> {
  const numbers = new Map<string, number>();
  for (const entry of position.split(' ')) {
    const [, origin, number] = /^(\w+)-(\d{1,16})$/.exec(entry) ?? [];
    if (origin === undefined) throw BAD_POSITION;
    numbers.set(origin, Number(number));
  }
  return numbers;
}
