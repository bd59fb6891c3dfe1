/** Remembers since when a user has had each of its rights to channels, so that `DYNAMO RESUME` shows it no earlier message. */
import { globMatch, literalPrefixOf } from '../base/glob.ts';

const ALL_CHANNELS = '*';
/** A pattern such as `news.*` is seen to cover a narrower one if it has at most this many bytes. */
const MAX_PREFIX_BYTES = 256;

export class ChannelGrants {
  /** The monotonic time in ms from which each of the user's patterns has held without a break. */
  private since = new Map<string, number>();

  /** Replaces the patterns. One that an earlier pattern has covered keeps that time. */
  update(patterns: Iterable<string>, now: number): void {
    this.since = new Map(Array.from(patterns, (pattern) => [pattern, Math.min(now, this.coveredSince(pattern))]));
  }

  /** Returns since when the user may hear all channels that match a pattern, as far as their beginnings show that. */
  private coveredSince(pattern: string): number {
    const prefix = literalPrefixOf(pattern);
    if (prefix === pattern) return this.sinceOf(pattern, false);
    let since = this.sinceOf(pattern, true);
    for (let length = 1; length <= Math.min(prefix.length, MAX_PREFIX_BYTES); length++)
      since = Math.min(since, this.since.get(`${prefix.slice(0, length)}*`) ?? since);
    return since;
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
