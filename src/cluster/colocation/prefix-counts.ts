/**
 * Counts, for the prefixes of keys, the commands that run on this node, and those among them that are *joint*. A joint
 * command has keys in several slots, and so needs leases in a cluster without a lead.
 *
 * Only a sample of the commands is looked at, and each counts for those that were skipped. Commands that may be joint
 * have a sampler of their own, so that a busy cache does not hide a quiet queue.
 */
import { isUtf8 } from 'node:buffer';
import { mix32 } from '../../base/hash.ts';
import type { Clock } from '../../ports/clock.ts';
import { hashedPartOf, isPrefixWord } from '../../ring/colocation.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';

/** Rates are measured over windows of this many ms, and all counts are halved at this interval. */
const WINDOW_MS = 5000;
export const HALF_LIFE_MS = 3_600_000;
/** A sampler aims at this many samples in a window, but looks at no fewer than one in `MAX_STRIDE` commands. */
const WINDOW_SAMPLES = 250;
const MAX_STRIDE = 64;
/** The table keeps this many prefixes. It drops the rarest ones whenever it has twice as many. */
export const MAX_COUNTED_PREFIXES = 256;
/** The limits on what is looked at: the keys of a command, and the segments and bytes of a key. */
export const MAX_SAMPLED_KEYS = 32;
const MAX_SEGMENTS = 3;
const MAX_PREFIX_BYTES = 64;

const SEGMENTS = /[^:|./-]*[:|./-]|[^:|./-]+/g;
export const ENDS_SEGMENT = /[:|./-]$/;

export interface PrefixCount {
  /** The prefix as text. */
  readonly prefix: string;
  commands: number;
  joint: number;
  /** The joint commands that were looked at. */
  samples: number;
  /** The joint commands a second in the busiest window. */
  peak: number;
}

/** Chooses commands at uneven distances, because a program may repeat a fixed sequence. */
export class Sampler {
  /** The number of commands that the chosen one stands for. */
  weight = 1;
  private stride = 1;
  private countdown = 1;
  private draws = 0;
  private samples = 0;
  private commands = 0;

  /** Returns true if the next command is to be looked at. This is on the hot path. */
  isDue(): boolean {
    if (--this.countdown > 0) return false;
    this.weight = this.stride;
    this.commands += this.weight;
    if (++this.samples % WINDOW_SAMPLES === 0) this.stride = Math.min(MAX_STRIDE, 2 * this.stride);
    this.countdown = 1 + (mix32(++this.draws) % (2 * this.stride - 1));
    return true;
  }

  onWindowOver(): void {
    this.stride = Math.min(MAX_STRIDE, Math.ceil(this.commands / WINDOW_SAMPLES) || 1);
    this.samples = this.commands = 0;
  }
}

export class PrefixCounts {
  readonly ofJoint = new Sampler();
  readonly ofOthers = new Sampler();
  private table = new Map<string, PrefixCount & { inWindow: number }>();
  private window = 0;
  private period = 0;
  private readonly clock: Pick<Clock, 'monotonic'>;

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.clock = clock;
  }

  /**
   * Counts a command that a sampler has chosen. The keys of a group are left out, because the set can't take them.
   * @param keys latin1 strings
   */
  count(keys: readonly string[], sampler: Sampler, groups: KeyGroups): void {
    this.age();
    const ordinary = keys.filter((key) => groups.at(groups.slotOf(key)) === null);
    const isJoint = sampler === this.ofJoint && new Set(ordinary.map((key) => groups.slotOf(key))).size > 1;
    for (const prefix of new Set(ordinary.flatMap(prefixesOf))) {
      const count = this.table.getOrInsertComputed(prefix, newCount);
      count.commands += sampler.weight;
      if (!isJoint) continue;
      count.joint += sampler.weight;
      count.inWindow += sampler.weight;
      count.samples++;
      count.peak = Math.max(count.peak, (1000 * count.inWindow) / WINDOW_MS);
    }
    if (this.table.size >= 2 * MAX_COUNTED_PREFIXES) this.table = new Map(this.commonest().map((x) => [x.prefix, x]));
  }

  list(): PrefixCount[] {
    this.age();
    return this.commonest().map(({ inWindow: _, ...count }) => count);
  }

  /** A prefix that joint commands use ranks by these too, so that many busier prefixes don't displace it. */
  private commonest() {
    const rankOf = ({ commands, samples }: PrefixCount) => commands + MAX_STRIDE * samples;
    return [...this.table.values()].sort((a, b) => rankOf(b) - rankOf(a)).slice(0, MAX_COUNTED_PREFIXES);
  }

  private age(): void {
    const now = this.clock.monotonic();
    const [window, period] = [Math.floor(now / WINDOW_MS), Math.floor(now / HALF_LIFE_MS)];
    if (window === this.window) return;
    const factor = 0.5 ** (period - this.period);
    [this.window, this.period] = [window, period];
    for (const sampler of [this.ofJoint, this.ofOthers]) sampler.onWindowOver();
    for (const count of this.table.values()) {
      count.inWindow = 0;
      for (const field of ['commands', 'joint', 'samples', 'peak'] as const) count[field] *= factor;
    }
  }
}

const newCount = (prefix: string) => ({ prefix, commands: 0, joint: 0, samples: 0, peak: 0, inWindow: 0 });

/**
 * Returns the prefixes of a key that end with one of its first segments, as text. A segment ends with a separator or
 * with the name. A segment with a digit is taken for an id, unless it is the first one or follows an empty one.
 */
export function prefixesOf(key: string): string[] {
  const part = hashedPartOf(key);
  const segments = part.slice(0, MAX_PREFIX_BYTES).match(SEGMENTS) ?? [];
  const prefixes: string[] = [];
  for (const [i, segment] of segments.slice(0, MAX_SEGMENTS).entries()) {
    if (i > 0 && segments[i - 1].length > 1 && /\d/.test(segment)) break;
    const bytes = Buffer.from(segments.slice(0, i + 1).join(''), 'latin1');
    // A prefix must be safe to print, so it ends before the first invisible character.
    const prefix = isUtf8(bytes) ? bytes.toString().split(/[\p{C}\p{Z}]/u, 1)[0] : '';
    if (!isPrefixWord(prefix) || prefix === prefixes.at(-1)) break;
    prefixes.push(prefix);
  }
  return prefixes;
}
