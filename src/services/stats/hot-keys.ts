/**
 * Measures the calls, time and bytes that each key costs this node, while a measurement is running
 * (docs/MONITORING.md).
 *
 * `HOTKEYS` and each `gramme top` have separate measurements, so they do not disturb each other. A command is counted
 * on the node where it runs, and not on a node that only forwards it, so the counts of all nodes can be summed.
 */
import type { Clock, Random } from '../../ports/clock.ts';
import type { Host } from '../../ports/host.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import { SLOTS } from '../../ring/slots.ts';
import { NAME_BYTES, type Sums, Tally } from './tally.ts';

/** The sums of a key. */
export const CALLS = 0;
export const MICROSECONDS = 1;
export const BYTES = 2;

export interface CountOptions {
  /** 0 for no end. */
  readonly durationMs: number;
  /** The sampling rate: one in this many commands is counted for its keys. */
  readonly sample: number;
  /** Null for all. */
  readonly slots: ReadonlySet<number> | null;
  /** Names begin with the number of their database and a colon. Redis does not tell databases apart. */
  readonly byDatabase: boolean;
}

/** A command that has run. */
export interface KeyUse {
  readonly argv: Argv;
  /** The positions of the command's keys in `argv`. */
  readonly positions: readonly number[];
  /** The client's number of its database. */
  readonly db: number;
  readonly cost: Readonly<Sums>;
  /** The part of its bytes that is not its reply. */
  readonly requestBytes: number;
}

interface Deps {
  readonly clock: Clock;
  readonly random: Random;
  readonly host: Host;
}

export class KeyCount {
  /** The sampled commands in the chosen slots. */
  readonly keys = new Tally();
  /** The totals of all commands with keys. `inSlots` has the totals of the keys in the chosen slots. */
  readonly all: Sums = [0, 0, 0];
  readonly inSlots: Sums = [0, 0, 0];
  readonly options: CountOptions;
  readonly startedAt: number;
  private readonly began: Moment;
  private ended: Moment | null = null;
  private readonly deps: Deps;

  constructor(deps: Deps, options: CountOptions) {
    this.deps = deps;
    this.options = options;
    this.startedAt = deps.clock.now();
    this.began = momentOf(deps);
  }

  /**
   * True until the measurement is stopped or its duration has passed. The duration is checked here, without a timer.
   */
  get isActive(): boolean {
    const { durationMs } = this.options;
    if (this.ended === null && durationMs > 0 && this.deps.clock.monotonic() >= this.began.ms + durationMs)
      this.ended = { ...momentOf(this.deps), ms: this.began.ms + durationMs };
    return this.ended === null;
  }

  stop(): void {
    if (this.isActive) this.ended = momentOf(this.deps);
  }

  /** How long it has run, and the processor time of the whole process meanwhile. */
  get elapsed(): Moment {
    const [from, to] = [this.began, this.isActive ? momentOf(this.deps) : this.ended!];
    return { ms: to.ms - from.ms, userMs: to.userMs - from.userMs, systemMs: to.systemMs - from.systemMs };
  }

  /** Counts a command. Its time and bytes are divided among its keys, and each key gets the whole call. */
  add({ argv, positions, db, cost }: KeyUse, groups: KeyGroups): void {
    const { sample, slots, byDatabase } = this.options;
    const isSampled = sample === 1 || this.deps.random.next() * sample < 1;
    const [us, bytes] = [cost[MICROSECONDS] / positions.length, cost[BYTES] / positions.length];
    this.all[MICROSECONDS] += cost[MICROSECONDS];
    this.all[BYTES] += cost[BYTES];
    for (const i of positions) {
      if (slots !== null && !slots.has(argv.slot(i, groups))) continue;
      this.inSlots[MICROSECONDS] += us;
      this.inSlots[BYTES] += bytes;
      if (!isSampled) continue;
      const start = argv.offsets[2 * i];
      const name = argv.len(i) > NAME_BYTES ? argv.buf.latin1Slice(start, start + NAME_BYTES) : argv.str(i);
      this.keys.add(byDatabase ? `${argv.databaseOf(i, db)}:${name}` : name, cost[CALLS], us, bytes);
    }
  }
}

interface Moment {
  readonly ms: number;
  readonly userMs: number;
  readonly systemMs: number;
}

function momentOf({ clock, host }: Deps): Moment {
  const { user, system } = host.cpu('process');
  return { ms: clock.monotonic(), userMs: user * 1000, systemMs: system * 1000 };
}

/** What commands have cost, by slot, for `CLUSTER SLOT-STATS`. */
class SlotCount {
  readonly microseconds = new Float64Array(SLOTS);
  readonly bytesIn = new Float64Array(SLOTS);
  readonly bytesOut = new Float64Array(SLOTS);

  add({ argv, positions, cost, requestBytes }: KeyUse, groups: KeyGroups): void {
    for (const i of positions) {
      const slot = argv.slot(i, groups);
      this.microseconds[slot] += cost[MICROSECONDS] / positions.length;
      this.bytesIn[slot] += requestBytes / positions.length;
      this.bytesOut[slot] += (cost[BYTES] - requestBytes) / positions.length;
    }
  }

  clear(): void {
    for (const sums of [this.microseconds, this.bytesIn, this.bytesOut]) sums.fill(0);
  }
}

/** What `HOTKEYS START` has begun, and what it was asked to show. */
export interface HotKeysSession {
  readonly count: KeyCount;
  readonly shown: number;
  readonly hasCpu: boolean;
  readonly hasNet: boolean;
}

export class HotKeys {
  /** True if a measurement may be active. While it is false, commands check nothing else here. */
  isOn = false;
  session: HotKeysSession | null = null;
  slots: SlotCount | null = null;
  private readonly counts = new Set<KeyCount>();
  private readonly deps: Deps;

  constructor({ clock, random, host }: Deps) {
    this.deps = { clock, random, host };
  }

  start(options: CountOptions): KeyCount {
    this.dropEnded();
    const count = new KeyCount(this.deps, options);
    this.counts.add(count);
    this.isOn = true;
    return count;
  }

  stop(count: KeyCount): void {
    count.stop();
    this.dropEnded();
  }

  countSlots(isWanted: boolean): void {
    this.slots = isWanted ? (this.slots ?? new SlotCount()) : null;
    this.dropEnded();
  }

  add(use: KeyUse, groups: KeyGroups): void {
    this.slots?.add(use, groups);
    this.dropEnded();
    for (const count of this.counts) count.add(use, groups);
  }

  private dropEnded(): void {
    for (const count of this.counts) if (!count.isActive) this.counts.delete(count);
    this.isOn = this.counts.size > 0 || this.slots !== null;
  }
}
