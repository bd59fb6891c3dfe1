/**
 * Implements `maxmemory-policy`: chooses the keys to delete when memory is short. They are deleted as if by a command.
 * Keys that the policy protects are only unloaded from memory, and stay on disk.
 *
 * Redis samples a few random keys and deletes the coldest. Here `unloader` visits all keys in a scattered order
 * (`key-hand`), and deletes a key if it is as cold as the coldest in a large sample of recently visited keys. So an
 * unlucky small sample can't evict a hot key. A key's *warmth* is its rank under the policy, and the lowest goes first.
 */

import { tunable } from '../../base/tunable.ts';
import { msOfHlc } from '../../causality/clock.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { type StoredKey, USES, USES_SHIFT } from '../memory/stored-key.ts';
import { deadlineOf } from '../write/collections.ts';
import { HiddenKeys } from './hidden-keys.ts';

/** The number of keys in the sample from which `warmthBound` is computed. */
const SAMPLE_KEYS = tunable('eviction-sample-keys', 512, 2);

/** The initial LFU counter of a new key, as in Redis. It gives the key time to be used again before it is evicted. */
const NEW_USES = 5;
const MAX_USES = 255;

export interface EvictionRules {
  /** The value of `maxmemory-policy`. */
  policy: string;
  /** True if `maxmemory` is set. Otherwise no key is evicted, as in Redis. */
  isLimited: boolean;
  /** The value of `maxmemory-samples`. A higher number evicts colder keys, and takes longer. */
  samples: number;
  /** The value of `lfu-log-factor`. With a higher number, more uses are needed to increment a key's LFU counter. */
  logFactor: number;
  /** The value of `lfu-decay-time`: the idle minutes after which a key's LFU counter falls by one, or 0 for never. */
  decayMinutes: number;
}

export class Eviction {
  readonly hidden: HiddenKeys;
  private readonly keys: Keyspace;
  /** True if `maxmemory` is set and the policy is not `noeviction`. */
  isOn = false;
  /** True under a `volatile-*` policy, which evicts only keys with an expiry time. */
  private isVolatile = false;
  /** The measure by which keys are ranked: `lru`, `lrm`, `lfu`, `ttl` or `random`. */
  private criterion = '';
  private logFactor = 10;
  private decayMinutes = 1;
  /** About one key in this many counts as cold enough to be evicted. */
  private coldestOneIn = 5;
  /** Keys whose warmth is at or below this bound are evicted. */
  private warmthBound = Number.NEGATIVE_INFINITY;
  private readonly sample = new Float64Array(SAMPLE_KEYS.value);
  private sampled = 0;
  /** True if no sample has been completed during the current round over all keys. */
  private needsFirstSample = true;
  private dice = 1;

  constructor(keys: Keyspace) {
    this.keys = keys;
    this.hidden = new HiddenKeys(keys);
  }

  setRules(rules: EvictionRules): void {
    const [which, by = ''] = rules.policy.split('-');
    this.criterion = by;
    this.isOn = by !== '' && rules.isLimited;
    const { accounts } = this.keys;
    accounts.unpacked = this.isOn ? (accounts.unpacked ?? new Map()) : null;
    this.isVolatile = which === 'volatile';
    this.coldestOneIn = rules.samples;
    this.logFactor = rules.logFactor;
    this.decayMinutes = rules.decayMinutes;
    this.warmthBound = Number.NEGATIVE_INFINITY;
    this.sampled = 0;
    this.needsFirstSample = true;
    this.keys.countUse = this.isLfu ? (flags, used) => this.countUse(flags, used) : null;
  }

  get isLfu(): boolean {
    return this.criterion === 'lfu';
  }

  /** True under an `allkeys-*` policy. Cold keys outside of key groups are then deleted instead of unloaded. */
  get appliesToAllKeys(): boolean {
    return this.isOn && !this.isVolatile;
  }

  /** Returns true if the policy may evict this key. Keys of key groups are never evicted. */
  appliesTo(x: StoredKey | number): boolean {
    if (!this.isOn) return false;
    if (this.keys.groups.at(typeof x === 'number' ? this.keys.packed.slot(x) : x.slot) !== null) return false;
    if (this.keys.frozen?.moves(typeof x === 'number' ? this.keys.packed.key(x) : x.key)) return false;
    if (typeof x === 'number') return !this.isVolatile || this.keys.packed.deadline(x) !== 0;
    return x.type !== NONE && (!this.isVolatile || deadlineOf(x) !== 0);
  }

  /** Returns true if the key is cold enough to be evicted, as an expired key always is. It also samples the key. */
  isColdest(x: StoredKey | number): boolean {
    const { keys } = this;
    if (typeof x === 'number' ? !keys.isLiveRecord(x) : !keys.isLive(x)) return true;
    const warmth = this.warmth(x);
    this.sample[this.sampled++] = warmth;
    if (SAMPLE_KEYS.isReachedBy(this.sampled)) this.setBound();
    return warmth <= this.warmthBound;
  }

  /** Ends a round over all keys. If the keys were too few to fill a sample, the partial sample sets the bound. */
  endRound(): void {
    if (this.needsFirstSample && this.sampled > 0) this.setBound();
    this.needsFirstSample = true;
  }

  private setBound(): void {
    this.needsFirstSample = false;
    const seen = this.sample.subarray(0, this.sampled).sort();
    this.warmthBound = seen[Math.min(seen.length - 1, Math.floor(seen.length / this.coldestOneIn))];
    this.sampled = 0;
  }

  private warmth(x: StoredKey | number): number {
    if (this.criterion === 'random') return 0;
    const { packed } = this.keys;
    const isPacked = typeof x === 'number';
    if (this.criterion === 'ttl') return isPacked ? packed.deadline(x) : deadlineOf(x);
    const written = isPacked ? packed.highestTimestamp(x) : x.highestTimestamp();
    // Every replica knows the time of a key's last write, also after a restart, so LRM needs no record of its own.
    if (this.criterion === 'lrm') return written;
    const used = this.lastUse(isPacked ? packed.used(x) : x.used, written);
    if (this.criterion === 'lru') return used;
    // The time of the last use breaks ties between keys with the same LFU counter.
    const uses = isPacked ? this.useCount(packed.flags(x), packed.used(x)) : this.useCount(x.flags, x.used);
    return uses + used / 2 ** 33;
  }

  /**
   * Estimates the time of a key's last use, in fractional seconds. Uses are recorded only to the second, which is too
   * coarse for a small, busy cache. So the exact timestamp of the last write is used if that write was the last use,
   * and a read is assumed to have happened in the middle of its second.
   */
  private lastUse(used: number, written: number): number {
    const seconds = msOfHlc(written) / 1000;
    return seconds >= used ? seconds : (used + Math.min(used + 1, this.keys.scope.now / 1000)) / 2;
  }

  /** Returns the seconds since a key was last used. Under an LRM policy only writes count. */
  idleSeconds(o: StoredKey): number {
    const since = this.criterion === 'lrm' ? Math.floor(msOfHlc(o.highestTimestamp()) / 1000) : o.used;
    return Math.max(0, this.keys.scope.seconds - since);
  }

  /** Returns a key's LFU counter as Redis computes it: roughly the logarithm of its uses, less the decay while idle. */
  useCount(flags: number, used: number): number {
    const counted = ((flags & USES) >>> USES_SHIFT) ^ NEW_USES;
    if (this.decayMinutes === 0) return counted;
    const minutes = Math.floor(this.keys.scope.seconds / 60) - Math.floor(used / 60);
    return Math.max(0, counted - Math.floor(minutes / this.decayMinutes));
  }

  private countUse(flags: number, used: number): number {
    let uses = this.useCount(flags, used);
    // The counter is incremented with a falling probability. A linear congruential generator is random enough for that.
    this.dice = (Math.imul(this.dice, 1664525) + 1013904223) >>> 0;
    if (uses < MAX_USES && this.dice < 2 ** 32 / (Math.max(0, uses - NEW_USES) * this.logFactor + 1)) uses++;
    return withUses(flags, uses);
  }
}

/** Returns a key's flags with the LFU counter set to `uses`. */
export function withUses(flags: number, uses: number): number {
  return (flags & ~USES) | ((uses ^ NEW_USES) << USES_SHIFT);
}
