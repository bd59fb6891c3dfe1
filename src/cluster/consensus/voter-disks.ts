/**
 * Tracks the free disk space of a key group's voters, for admission control. Every write must reach the disks of a
 * majority, so the coordinator stops accepting writes while those disks still have their reserves. Otherwise an entry
 * could stay undecided for good, and reads, deletes and elections would wait behind it. It also tracks whose disks
 * hang (`disk-watch.ts`).
 */
import { tunable } from '../../base/tunable.ts';
import type { Journal } from '../../store/journal/journal.ts';
import { type Hang, NO_HANG } from './disk-watch.ts';

/** The levels of writes that a disk accepts, from worst to best. A full disk accepts only commands that free memory. */
export const TAKES_NOTHING = 0;
export const TAKES_REMOVALS = 1;
export const TAKES_ALL = 2;

export interface DiskState {
  /** One of the `TAKES_` constants. */
  readonly takes: number;
  /** The free space, including the reserve. */
  readonly freeBytes: number;
  /**
   * True if the voter's store has all entries that have left the log. A voter with a full disk accepts no repairs, so
   * it can coordinate only if this is true.
   */
  readonly isWhole: boolean;
}

/** The state assumed for a voter that has reported none yet. */
const UNKNOWN: DiskState = { takes: TAKES_ALL, freeBytes: Number.MAX_SAFE_INTEGER, isWhole: true };

/**
 * The largest share of the free space that one entry may have. An entry is written to the group's log and to
 * the journal, and its keys then pass through the write-ahead log of the rows.
 */
export const ENTRY_SHARE = 1 / 4;
/**
 * The largest share of the free space that the whole log may have. It is smaller than `ENTRY_SHARE`, because the log's
 * entries may still need their space when the next entry is accepted.
 */
const LOG_SHARE = 1 / 16;
/**
 * An entry up to this size is accepted however little space is free, because it fits into pages that the files reuse.
 */
const SMALL_ENTRY_BYTES = 64 * 1024;
/** The size of the log above which commands wait for entries to leave it, however much disk space is free. */
export const MAX_LOG_BYTES = tunable('group-log-bytes', 64 * 1024 * 1024, 4096);
/**
 * The largest share of the default memory for keys that the log may have. An election or a gap sends the whole log in
 * one message, which takes several copies.
 */
export const LOG_MEMORY_SHARE = 1 / 8;

/**
 * Returns the state of this node's disk.
 * @param canSaveLog false while the saves of the group's log fail
 */
export function diskStateOf(journal: Journal, canSaveLog: boolean, isWhole: boolean): DiskState {
  const { failure, acceptsRemovals, room } = journal;
  const takes = !acceptsRemovals || !canSaveLog ? TAKES_NOTHING : failure === null ? TAKES_ALL : TAKES_REMOVALS;
  const freeBytes = Math.min(Math.max(0, Math.floor(room.free + room.reserved)), UNKNOWN.freeBytes);
  return { takes, freeBytes, isWhole };
}

export class VoterDisks {
  /** This node's disk. */
  own = UNKNOWN;
  /**
   * The state of the worst disk in the best majority of the responding voters. That disk limits what the group accepts.
   */
  private majority = UNKNOWN;
  private hasMajority = false;
  /** True if a majority of the voters has disks that have room and do not hang. */
  private hasSoundMajority = false;
  private readonly reported = new Map<string, DiskState>();
  private readonly hangs = new Map<string, Hang>();

  hangOf(peerId: string): Hang {
    return this.hangs.get(peerId) ?? NO_HANG;
  }

  of(peerId: string): DiskState {
    return this.reported.get(peerId) ?? UNKNOWN;
  }

  /** Records the disk state from a peer's message. */
  onReport(peerId: string, state: DiskState, hang: Hang): void {
    this.hangs.set(peerId, hang);
    this.reported.set(peerId, state);
  }

  /**
   * Recomputes which writes a majority of the voters can accept.
   * @param peerIds the other voters that are responding
   * @param majority how many voters make a majority
   */
  update(own: DiskState, ownHang: Hang, peerIds: readonly string[], majority: number): void {
    const isSound = ({ takes }: DiskState, { part }: Hang) => takes === TAKES_ALL && part === '';
    const soundPeers = peerIds.filter((id) => isSound(this.of(id), this.hangOf(id)));
    this.hasSoundMajority = soundPeers.length + Number(isSound(own, ownHang)) >= majority;
    const states = [own, ...peerIds.map((id) => this.of(id))];
    const best = states.sort((a, b) => b.takes - a.takes || b.freeBytes - a.freeBytes);
    this.own = own;
    this.hasMajority = best.length >= majority;
    // If no majority responds, assume that there is room, so that the client's error does not blame the disks.
    this.majority = best[majority - 1] ?? UNKNOWN;
  }

  /**
   * Returns true if a majority of the voters has room for a write.
   * @param addsData false for a command that frees memory, such as DEL
   * @param bytes the size of the write's entry; 0 before the command has run
   */
  accept(addsData: boolean, bytes: number): boolean {
    const { takes, freeBytes } = this.majority;
    if (takes < (addsData ? TAKES_ALL : TAKES_REMOVALS)) return false;
    return bytes <= Math.max(SMALL_ENTRY_BYTES, freeBytes * ENTRY_SHARE);
  }

  /**
   * Returns true if the peer should be sent no entries, because its disk is full or hangs while a majority can do
   * without it. Further entries would use up the peer's reserve, or pile up in its memory.
   */
  isSpared(peerId: string): boolean {
    if (this.hasSoundMajority && this.hangOf(peerId).part !== '') return true;
    return this.hasMajority && this.majority.takes === TAKES_ALL && this.of(peerId).takes !== TAKES_ALL;
  }

  /**
   * Returns true if a log of this size is so large that commands must wait until entries have left it.
   * @param memory the default memory for keys, in bytes
   */
  isLogFull(bytes: number, memory: number): boolean {
    if (bytes > memory * LOG_MEMORY_SHARE) return true;
    return (
      MAX_LOG_BYTES.isExceededBy(bytes) || bytes > Math.max(SMALL_ENTRY_BYTES, this.majority.freeBytes * LOG_SHARE)
    );
  }
}
