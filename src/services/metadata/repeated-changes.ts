/**
 * Recognizes a change of a library or an index that a cluster client sends to every master (`cluster-enabled`).
 *
 * In Redis Cluster each master has its own definitions, so clients send `FUNCTION LOAD` to all of them and fail if one
 * refuses. Here the first master changes the definitions for all, and the others would reply `already exists`. So each
 * node remembers the changes that it has answered. A node that is about to refuse a command asks its peers, and replies
 * as the first master did if the command is a *repeat*:
 *
 * - A peer has answered identical arguments within `REPEAT_MS`.
 * - This node has not answered them yet.
 * - No definition that the command concerns has changed since. Otherwise the reply would report a state that is gone.
 */

import { hash52 } from '../../base/hash.ts';
import { tunable } from '../../base/tunable.ts';
import { ASK_REPEAT } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Listeners } from '../../cluster/events/cluster-events.ts';
import type { Clock } from '../../ports/clock.ts';

/** A command can be a repeat for this many ms after its first answer. */
export const REPEAT_MS = 5000;
/** A node remembers at most this many changes, and forgets the oldest first. */
const MAX_CHANGES = tunable('repeated-changes', 4096, 64);
const ASK_MS = 1000;

/** The kinds of definitions. The subject of a change is its kind, a space, and its key in the replicated map. */
export type DefinitionKind = 'library' | 'index';

export interface Change {
  /** The definitions that the command has changed. */
  readonly subjects: readonly string[];
  /** The reply, which is a name, or null for `OK`. */
  readonly reply: string | null;
}

export const subjectOf = (kind: DefinitionKind, key: string) => `${kind} ${key}`;

/** Returns a number that identifies a command by its database and its words. */
export function digestOf(db: number, words: readonly string[]): number {
  return hash52(`${db} ${words.map((word) => `${word.length} ${word}`).join('')}`);
}

export class RepeatedChanges {
  /** The changes that this node has answered, by digest and oldest first. `at` is in monotonic ms. */
  private readonly answered = new Map<number, Change & { at: number }>();
  /** When any definition last changed on this node, in monotonic ms. */
  private changedAt = Number.NEGATIVE_INFINITY;
  private readonly cluster: Cluster;
  private readonly clock: Clock;

  /** @param changes report the keys whose values have changed, for each kind of definition */
  constructor(cluster: Cluster, clock: Clock, changes: Record<DefinitionKind, Listeners<string>>) {
    this.cluster = cluster;
    this.clock = clock;
    for (const kind of ['library', 'index'] as const) changes[kind].add((key) => this.forget(subjectOf(kind, key)));
    cluster.rpc.on(ASK_REPEAT, (_, digest) => this.recent(digest) ?? null);
  }

  /** Records a change. Call it in the same tick as the change, so that no peer sees the change without the record. */
  note(digest: number, change: Change): void {
    const { answered } = this;
    const at = this.clock.monotonic();
    answered.delete(digest);
    for (const [oldest, other] of answered) {
      if (at - other.at < REPEAT_MS && !MAX_CHANGES.isReachedBy(answered.size)) break;
      answered.delete(oldest);
    }
    answered.set(digest, { ...change, at });
  }

  /**
   * Resolves with the change that a refused command repeats, and counts it as answered. Otherwise resolves with null.
   */
  async claim(digest: number): Promise<Change | null> {
    const { peers, rpc } = this.cluster;
    // Some programs try to create their index before each write, and these refusals should cost no request.
    if (this.clock.monotonic() - this.changedAt >= REPEAT_MS || this.recent(digest) !== undefined) return null;
    const asked = [...peers.byId.values()].filter((peer) => peer.isHealthy);
    const responses = await Promise.allSettled(asked.map((peer) => rpc.call(peer, ASK_REPEAT, digest, ASK_MS)));
    const [change] = responses.flatMap((x) => (x.status === 'fulfilled' ? (x.value ?? []) : []));
    if (change === undefined || this.recent(digest) !== undefined) return null;
    this.note(digest, change);
    return change;
  }

  private recent(digest: number): Change | undefined {
    const change = this.answered.get(digest);
    return change !== undefined && this.clock.monotonic() - change.at < REPEAT_MS ? change : undefined;
  }

  private forget(subject: string): void {
    this.changedAt = this.clock.monotonic();
    for (const [digest, { subjects }] of this.answered) if (subjects.includes(subject)) this.answered.delete(digest);
  }
}
