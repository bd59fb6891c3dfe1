/**
 * Notices that this node's disk hangs, for all its key groups. A majority can decide entries without the coordinator's
 * disk, so a hang does not show at once. But the coordinator can then neither shorten its log nor load a key, and must
 * hand over (`coordinator.ts`).
 *
 * Only calls of the disk itself are timed. A flush of the journal also waits for other nodes, and the load of a large
 * key takes many reads, so their durations prove nothing. Times are on the listening clock.
 */
import type { GroupDeps } from './deps.ts';

/** The part of a disk that hangs, or '' for none. A part is encoded as its index, so the order must not change. */
export const HUNG_PARTS = ['', 'reads', 'checkpoints', 'journal', 'log'] as const;
export type HungPart = (typeof HUNG_PARTS)[number];

/** What a voter reports about the speed of its disk. */
export interface Hang {
  readonly part: HungPart;
  /** True if the disk hangs, or has hung within `DOUBTED_MS`. */
  readonly isRecent: boolean;
}

export const NO_HANG: Hang = { part: '', isRecent: false };

/** A disk hangs if a call has not returned for this long, in ms. */
const HUNG_MS = 1500;
/**
 * A coordinator hands over when a call has not returned for this long, in ms. If all disks are equally slow, the other
 * voters have reported their own hangs by then, and the coordinator stays.
 */
const HAND_OVER_MS = 2200;
/** A voter is not asked to take over for this long after its disk has hung, in ms. */
const DOUBTED_MS = 10_000;
/** A write is allowed one more ms for each of this many bytes. */
const BYTES_PER_MS = 20_000;
/** The extra time that a checkpoint is allowed while clients wait for it, in ms, since it consists of many calls. */
const CHECKPOINT_MS = 10_000;
/** A wait of less than this many ms is ordinary. */
const BRIEF_MS = 100;

interface Wait {
  /** When the wait began, plus the time that is allowed for its size. */
  readonly from: number;
}

export class DiskWatch {
  hang = NO_HANG;
  /** True if the disk has hung for so long that this node should coordinate no group. */
  mustHandOver = false;
  private readonly deps: Pick<GroupDeps, 'store' | 'log' | 'timers'>;
  private readonly saves = new Set<Wait>();
  private readonly loads = new Set<Wait>();
  /** A small read that shows, during a long load, whether reads return at all. */
  private readonly probes = new Set<Wait>();
  private now = 0;
  private journalWorkedAt = 0;
  private checkpointsWorkedAt = 0;
  private backlogBytes = 0;
  private hungAt = Number.NEGATIVE_INFINITY;

  constructor(deps: Pick<GroupDeps, 'store' | 'log' | 'timers'>) {
    this.deps = deps;
  }

  /** Times a write of a group's log. */
  timeSave<T>(bytes: number, save: Promise<T>): Promise<T> {
    return this.time(this.saves, save, bytes);
  }

  /** Notes that a group waits for keys from the disk. */
  timeLoad<T>(load: Promise<T>): Promise<T> {
    return this.time(this.loads, load);
  }

  private time<T>(waits: Set<Wait>, work: Promise<T>, bytes = 0): Promise<T> {
    const wait = { from: this.now + bytes / BYTES_PER_MS };
    const end = () => waits.delete(wait);
    waits.add(wait);
    work.then(end, end);
    return work;
  }

  private longestMs(waits: Set<Wait>): number {
    let ms = 0;
    for (const { from } of waits) ms = Math.max(ms, this.now - from);
    return ms;
  }

  /** Updates `hang` and `mustHandOver`. It is called every few ms, and keeps the node awake while a call is slow. */
  sweep(now: number): void {
    const { store } = this.deps;
    const { diskWaitMs, backlogBytes } = store.journal;
    this.now = now;
    if (this.probes.size === 0 && this.longestMs(this.loads) > BRIEF_MS)
      void this.time(this.probes, store.engine.isEmpty());
    if (diskWaitMs < BRIEF_MS) this.journalWorkedAt = now;
    if (backlogBytes === 0 || backlogBytes < this.backlogBytes || !store.isOverloaded()) this.checkpointsWorkedAt = now;
    this.backlogBytes = backlogBytes;
    const waitedMs = [
      0,
      this.longestMs(this.probes),
      now - this.checkpointsWorkedAt - CHECKPOINT_MS,
      // The journal's own figure includes the stalls of this process.
      Math.min(diskWaitMs, now - this.journalWorkedAt),
      this.longestMs(this.saves),
    ];
    if (waitedMs.some((ms) => ms > BRIEF_MS)) this.deps.timers.stir?.();
    this.mustHandOver = waitedMs.some((ms) => ms > HAND_OVER_MS);
    this.setPart(HUNG_PARTS.findLast((_, i) => waitedMs[i] > HUNG_MS) ?? '');
  }

  private setPart(part: HungPart): void {
    const { hang, deps, now } = this;
    if (part !== '') this.hungAt = now;
    const isRecent = now - this.hungAt < DOUBTED_MS;
    if (part === hang.part && isRecent === hang.isRecent) return;
    this.hang = { part, isRecent };
    if (isRecent && !hang.isRecent)
      deps.log.warn(
        { part },
        "this node's disk hangs, so other voters coordinate its key groups if their disks work. Check the disk",
      );
    else if (!isRecent) deps.log.info({}, "this node's disk no longer hangs");
  }
}
