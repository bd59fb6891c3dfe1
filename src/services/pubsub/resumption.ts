/**
 * Lets a subscriber go on at another node without missing a message (`CLIENT CAPA resume`).
 *
 * Such a subscriber is told its *position*: for each origin, the number up to which it has been given all its messages.
 * The position precedes each confirmation of a subscription, so it never reaches back before one. At its next node the
 * subscriber subscribes again, and `DYNAMO RESUME` then gives it the kept messages beyond its position (`replay.ts`).
 */
import type { Client } from '../../connection/client.ts';
import type { Relayed } from './batch-reader.ts';
import type { KeptMessages } from './kept-messages.ts';
import { push, shortId } from './message-forms.ts';
import type { MessageRelay } from './message-relay.ts';

/** A subscriber that hears nothing gets a new position at this interval in ms, if others have got messages. */
export const POSITION_MS = 2000;
/** It also gets one whenever this share of the kept messages has been replaced. */
const TURNOVER = 1 / 4;
const GAP = push('gap');

export interface ResumptionDeps {
  readonly kept: KeptMessages;
  readonly relay: MessageRelay;
  give(client: Client, bytes: Buffer): void;
}

export class Resumption {
  /** True once any subscriber has wanted positions. */
  isUsed = false;
  /** Those subscribers, each with the position that it was told last. */
  private readonly told = new Map<Client, Buffer | null>();
  /** Those of them that have got a message since the last round. */
  private readonly busy = new Set<Client>();
  /** For each origin, the numbers of the messages that wait for their turn (`message-order.ts`), in ascending order. */
  private readonly waiting = new Map<string, Set<number>>();
  private last: Buffer | null = null;
  /** When all subscribers were last told their position, and `KeptMessages.addedBytes` at that time. */
  private round = { at: 0, bytes: 0 };
  private readonly deps: ResumptionDeps;

  constructor(deps: ResumptionDeps) {
    this.deps = deps;
  }

  /** Tells a subscriber its position, now and in future. */
  follow(client: Client): void {
    this.isUsed = true;
    this.told.set(client, null);
    this.tell([client]);
  }

  forget(client: Client): void {
    this.told.delete(client);
    this.busy.delete(client);
  }

  /** Notes that a subscriber has got a message, which it must remember until its next position. */
  onGiven(client: Client): void {
    if (this.told.has(client)) this.busy.add(client);
  }

  /** Keeps the positions below a message that waits for its turn. Returns the function to call at its delivery. */
  holdBelow({ origin, number }: Pick<Relayed, 'origin' | 'number'>): () => void {
    const numbers = this.waiting.getOrInsertComputed(origin, () => new Set()).add(number);
    return () => {
      numbers.delete(number);
      if (numbers.size === 0) this.waiting.delete(origin);
    };
  }

  /** Tells all subscribers that they may have missed messages. */
  onGap(): void {
    for (const client of this.told.keys()) this.deps.give(client, GAP);
  }

  /** @param now a monotonic time in ms */
  cron(now: number): void {
    const { addedBytes, maxBytes } = this.deps.kept;
    const isRound = now - this.round.at >= POSITION_MS || addedBytes - this.round.bytes >= TURNOVER * maxBytes;
    if (isRound) this.round = { at: now, bytes: addedBytes };
    const clients = isRound ? this.told : this.busy;
    if (clients.size > 0) this.tell(clients.keys());
    this.busy.clear();
  }

  private tell(clients: Iterable<Client>): void {
    const { kept, relay, give } = this.deps;
    relay.seal();
    const entries = [...kept.streams].map(([origin, { latest }]) => {
      const [firstWaiting = Number.POSITIVE_INFINITY] = this.waiting.get(origin) ?? [];
      return `${shortId(origin)}-${Math.min(latest, firstWaiting - 1)}`;
    });
    const position = push('position', entries.join(' '));
    if (!this.last?.equals(position)) this.last = position;
    for (const client of clients) {
      if (this.told.get(client) === this.last) continue;
      this.told.set(client, this.last);
      give(client, this.last);
    }
  }
}
