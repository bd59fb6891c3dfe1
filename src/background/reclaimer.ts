/**
 * Gives unused memory back to the operating system, by starting garbage collections that V8 would not start.
 *
 * V8 collects when a program allocates. So the memory of deleted keys would stay with a node that has little to do, as
 * would the room that the heap needed under load. V8 also lets dead buffers pile up without regard to a container's
 * limit.
 *
 * The reclaimer watches the *overhead*: all memory that the collector manages, less the memory of the keys. The
 * *surplus* is how far the overhead has risen above its lowest value since the last collection, and estimates what
 * another collection would free. A node whose memory does not change has no surplus, and so never collects.
 */
import { trimScratchWriters } from '../base/bytes.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import type { Heap, Host } from '../ports/host.ts';
import { BEAT_MS } from './metronome.ts';

/** A node is *calm* if its main thread has worked for less than `CALM_SHARE` of a period of `CALM_MS`. */
export const CALM_MS = 5000;
const CALM_SHARE = 0.1;
/**
 * A calm node collects a surplus of this many bytes. A collection takes time in proportion to the objects on the heap,
 * so the surplus must also reach `WORTHWHILE_SHARE` of their size.
 */
const WORTHWHILE_BYTES = 16 * 1024 * 1024;
const WORTHWHILE_SHARE = 1 / 4;
/**
 * A node that is not calm, but works for less than `LOADED_SHARE` of a period, collects a surplus of this many bytes,
 * or of the size of its objects if that is more. The amount is well above the 64 MB to which the young generation
 * grows under any load.
 */
const LARGE_SURPLUS_BYTES = 96 * 1024 * 1024;
const LOADED_SHARE = 0.75;
/**
 * Once the process takes `CROWDED_SHARE` of the memory that it may use, it collects even under load, whenever the
 * surplus reaches `CROWDED_SURPLUS_SHARE` of that memory.
 */
const CROWDED_SHARE = 2 / 3;
const CROWDED_SURPLUS_SHARE = 1 / 32;
/**
 * Huge values leave dead buffers faster than a collection beside the commands frees them. So a crowded process blocks
 * for its collection if its objects take at most this many bytes, because the pause grows with the objects.
 */
const FEW_OBJECTS_BYTES = 64 * 1024 * 1024;

interface Deps {
  readonly heap: Heap;
  readonly host: Pick<Host, 'residentBytes' | 'totalMemoryBytes'>;
  readonly clock: Pick<Clock, 'monotonic'>;
  readonly timers: Pick<Timers, 'every'> & { readonly isDozing: boolean };
  /** Returns the bytes that the keys in memory hold on to. */
  keyBytes(): number;
}

export class Reclaimer {
  /** The overhead outside of the young generation when the last collection began, in bytes. */
  private oldOverheadBefore = 0;
  /** The memory outside of the young generation at the previous beat, in bytes. */
  private oldBytesAtBeat = Number.POSITIVE_INFINITY;
  /** The lowest overhead since the last collection began, in bytes. */
  private lowestOverhead = Number.POSITIVE_INFINITY;
  /** The memory of the keys when the last collection began, in bytes. */
  private keyBytesBefore = 0;
  /** When the current period began, and how long the main thread had worked by then, in ms. */
  private periodBeganAt = 0;
  private workedMsBefore = 0;
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
  }

  /** Starts the checks, which run until the process ends. */
  start(): void {
    const { timers } = this.deps;
    this.measure();
    this.endPeriod();
    timers.every(CALM_MS, () => this.collectIfThereIsTime());
    timers.every(BEAT_MS, () => timers.isDozing || this.collectIfCrowded());
  }

  private collectIfThereIsTime(): void {
    const { overhead, surplus, objectBytes } = this.measure();
    const share = this.endPeriod();
    if (share >= CALM_SHARE) {
      if (share < LOADED_SHARE && surplus >= Math.max(LARGE_SURPLUS_BYTES, objectBytes)) this.collect(overhead);
      return;
    }
    // A collection that has freed much is repeated, because only the next one compacts the pages that it has thinned.
    // The young generation has no such pages, so what it gives back does not count.
    const freed = this.oldOverheadBefore - this.lowestOverhead;
    // Keys that were deleted right after that collection have refilled the overhead, and so show in neither figure.
    const deleted = this.keyBytesBefore - this.deps.keyBytes();
    const worthwhile = Math.max(WORTHWHILE_BYTES, objectBytes * WORTHWHILE_SHARE);
    if (Math.max(surplus, freed, deleted) >= worthwhile) this.collect(overhead);
  }

  private collectIfCrowded(): void {
    const { host, heap } = this.deps;
    const { overhead, surplus } = this.measure();
    const total = host.totalMemoryBytes();
    const oldBytes = overhead + this.deps.keyBytes() - heap.youngBytes();
    const growth = oldBytes - this.oldBytesAtBeat;
    this.oldBytesAtBeat = oldBytes;
    if (surplus < total * CROWDED_SURPLUS_SHARE || host.residentBytes() < total * CROWDED_SHARE) return;
    // A blocking collection alone leaves the young generation its 64 MB, which suits small commands but not huge ones.
    if (growth >= total * CROWDED_SURPLUS_SHARE) heap.startShrinking();
    this.collect(overhead, heap.sizes().objectBytes <= FEW_OBJECTS_BYTES);
  }

  private measure(): { overhead: number; surplus: number; objectBytes: number } {
    const { heldBytes, objectBytes } = this.deps.heap.sizes();
    const overhead = heldBytes - this.deps.keyBytes();
    this.lowestOverhead = Math.min(this.lowestOverhead, overhead);
    return { overhead, surplus: overhead - this.lowestOverhead, objectBytes };
  }

  /** Begins a new period, and returns the share of the last one for which the main thread has worked. */
  private endPeriod(): number {
    const [now, workedMs] = [this.deps.clock.monotonic(), this.deps.heap.workedMs()];
    const share = (workedMs - this.workedMsBefore) / (now - this.periodBeganAt);
    this.periodBeganAt = now;
    this.workedMsBefore = workedMs;
    return share;
  }

  private collect(overhead: number, blocks = false): void {
    this.lowestOverhead = overhead;
    this.oldOverheadBefore = overhead - this.deps.heap.youngBytes();
    this.keyBytesBefore = this.deps.keyBytes();
    trimScratchWriters();
    if (blocks) this.deps.heap.collectNow();
    else this.deps.heap.startShrinking();
  }
}
