/**
 * Tracks how far the leader of a key group's log has replicated to one voter, like `Progress` in etcd's raft. It also
 * does the flow control for that voter. Like `log.ts`, it does no I/O and reads no clock.
 */
import { tunable } from '../../base/tunable.ts';
import { transferMs } from '../bus/fragments.ts';
import { NO_INDEX } from './protocol.ts';

/** The value of `VoterProgress.next` for a voter that must be sent all entries. It is below the index of any entry. */
export const WHOLE_LOG = 0;

/**
 * A voter gets no more entries while more than this many bytes sent to it are not on its disk yet. If entries leave the
 * log meanwhile, the voter catches up by anti-entropy.
 */
const MAX_UNSAVED_BYTES = tunable('group-unsaved-bytes', 16 * 1024 * 1024, 256);

export class VoterProgress {
  /**
   * The index of the last entry in the voter's log on disk under this ballot, or `NO_INDEX` until the voter reports it.
   */
  last = NO_INDEX;
  /** The index of the last entry that the voter's store has fsynced, or `NO_INDEX` until the voter reports it. */
  stored = NO_INDEX;
  /** The latest round of `append` messages that the voter has acknowledged. */
  round = 0;
  /** True if the voter has promised a higher ballot than the leader's. */
  hasOutvoted = false;
  /**
   * True if the voter's disk is full or hangs, and a majority can do without it. The voter then gets only heartbeats
   * (`VoterDisks.isSpared`).
   */
  isSpared = false;
  heardAt: number;
  /** The index of the next entry to send, or `WHOLE_LOG` if the voter needs all entries. */
  next = WHOLE_LOG;
  /** The round in which the whole log was last sent. A gap reported for an earlier round is already being filled. */
  private wholeRound = 0;
  private unsaved: { last: number; bytes: number }[] = [];
  private unsavedBytes = 0;

  constructor(now: number) {
    this.heardAt = now;
  }

  /** True if the leader must send this voter no further entries for now. */
  get isFull(): boolean {
    return this.isSpared || MAX_UNSAVED_BYTES.isExceededBy(this.unsavedBytes);
  }

  /**
   * Returns how long the voter has been silent, in ms, less the time allowed for transferring the entries in flight.
   */
  silentMs(now: number): number {
    return now - this.heardAt - transferMs(this.unsavedBytes);
  }

  onSent(round: number, last: number, bytes: number): void {
    if (this.next === WHOLE_LOG) this.wholeRound = round;
    this.next = last + 1;
    if (bytes === 0) return;
    this.unsaved.push({ last, bytes });
    this.unsavedBytes += bytes;
  }

  onAppended(round: number, last: number, stored: number): void {
    this.round = Math.max(this.round, round);
    this.last = Math.max(this.last, last);
    this.stored = Math.max(this.stored, stored);
    while (this.unsaved.length > 0 && this.unsaved[0].last <= last) this.unsavedBytes -= this.unsaved.shift()!.bytes;
  }

  /**
   * Handles a loss of messages to the voter, by scheduling the whole log to be sent again.
   * @param held the index of the voter's last entry; the entries sent after it are no longer in flight
   */
  onGap(round: number, held: number): void {
    if (round < this.wholeRound) return;
    this.next = WHOLE_LOG;
    while (this.unsaved.length > 0 && this.unsaved.at(-1)!.last > held) this.unsavedBytes -= this.unsaved.pop()!.bytes;
  }
}
