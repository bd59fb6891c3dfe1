/** Remembers since when a user has had each of its rights to channels, so that `DYNAMO RESUME` shows it no earlier message. */
import { globMatch } from '../base/glob.ts';

const ALL_CHANNELS = '*';

export class ChannelGrants {
  /** The monotonic time in ms from which each of the user's patterns has held without a break. */
  private since = new Map<string, number>();

  /** Replaces the patterns. One that an earlier pattern has covered keeps that time. */
  update(patterns: Iterable<string>, now: number): void {
    this.since = new Map(Array.from(patterns, (pattern) => [pattern, Math.min(now, this.sinceOf(pattern, true))]));
  }

  /** Returns since when the user may hear a channel or a pattern. The time is infinite if it may not. */
  sinceOf(name: string, isPattern: boolean): number {
    let since = Number.POSITIVE_INFINITY;
    if (isPattern) return Math.min(this.since.get(ALL_CHANNELS) ?? since, this.since.get(name) ?? since);
    for (const [pattern, at] of this.since)
      if (at < since && (pattern === ALL_CHANNELS || globMatch(pattern, name))) since = at;
    return since;
  }
}
