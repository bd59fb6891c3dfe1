/**
 * Says which writes this node's disk takes, and logs each change of that. `Journal` extends this class and feeds it.
 *
 * | the disk                                        | new data | removals | batches that are under way |
 * |-------------------------------------------------|----------|----------|----------------------------|
 * | is full, or checkpoints keep failing            | refused  | accepted | stored                     |
 * | has failed an fsync                             | refused  | refused  | stored                     |
 * | refuses a batch, or its files were taken away   | refused  | refused  | not waited for             |
 */
import { GrammeError } from '../../base/errors.ts';
import type { Room } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';

const FULL = 'the disk is full: only commands that free memory are accepted until there is room';

const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

export class DiskState {
  /**
   * The reason why checkpoints can't truncate the journal, or null. Writes are refused while it is set, so that the
   * journal does not grow without bounds.
   */
  checkpointFailure: string | null = null;
  /** The disk space, as measured once a second and reduced by an estimate for each batch since. */
  room: Room = { reserved: Number.POSITIVE_INFINITY, free: Number.POSITIVE_INFINITY };
  /** True while the journal can be written. */
  takesBatches = true;
  /** The description of a failed fsync that is not repaired yet, or null. */
  protected syncFailure: string | null = null;
  /** True if data files were taken away while the server runs. Only a restart ends this state. */
  protected areFilesGone = false;
  protected readonly log: Log;
  /** The reason why the disk is full or takes no batches, or null. */
  private refusal: string | null = null;
  private repairFailure: string | null = null;

  constructor(log: Log) {
    this.log = log;
  }

  /** The reason why writes are refused, or null if they are accepted. */
  get failure(): string | null {
    return this.syncFailure ?? this.refusal ?? this.checkpointFailure;
  }

  /** True if commands that free memory are accepted. They are on a nearly full disk, whose reserve has room for them. */
  get acceptsRemovals(): boolean {
    return this.takesBatches && this.syncFailure === null;
  }

  /** True if writes are refused for lack of disk space, or soon will be. */
  get isShortOfSpace(): boolean {
    return this.isLowOnSpace || this.room.free < 2 * this.room.reserved;
  }

  /**
   * True if the reserve is used up, or if less than its size is free beside it. The remaining space is kept for
   * commands that free memory, and for the next start.
   */
  private get isLowOnSpace(): boolean {
    return this.room.reserved === 0 || this.room.free < this.room.reserved;
  }

  /** Refuses further writes, because the engine has found the disk full and has released the reserve. */
  onDiskFull(): void {
    this.room.reserved = 0;
    if (!this.areFilesGone) this.refuseWrites();
  }

  protected onMeasured(room: Room): void {
    if (this.areFilesGone) return;
    this.room = room;
    if (!this.takesBatches) return;
    if (this.isLowOnSpace) this.refuseWrites();
    else if (this.refusal !== null && room.free > 2 * room.reserved) this.recovered();
  }

  protected useRoom(bytes: number): void {
    this.room.free -= bytes;
    if (this.refusal === null && this.isLowOnSpace) this.refuseWrites();
  }

  /** Takes an error of `Engine.keepRoom`, and returns true if it is the first to say that files were taken away. */
  protected onCheckFailed(error: unknown): boolean {
    if (this.areFilesGone || !(error instanceof GrammeError) || error.code !== 'DATA_GONE') return false;
    this.log.error({}, error.message);
    [this.areFilesGone, this.takesBatches, this.refusal] = [true, false, error.message];
    return true;
  }

  protected onAppendFailed(error: unknown): void {
    if (this.areFilesGone) return;
    if (this.takesBatches)
      this.log.error(
        { error: messageOf(error) },
        "the journal can't be written, or could not be fsynced: writes are refused until a retry succeeds; check the disk",
      );
    this.takesBatches = false;
    this.refusal = messageOf(error);
  }

  protected onAppended(): void {
    if (this.takesBatches || this.areFilesGone) return;
    this.takesBatches = true;
    if (this.isLowOnSpace) this.refuseWrites();
    else this.recovered();
  }

  /** Returns false if an earlier failure is not repaired yet. */
  protected beginSyncFailure(what: string, error: unknown): boolean {
    if (this.syncFailure !== null) return false;
    this.repairFailure = messageOf(error);
    this.syncFailure = `${what} could not be fsynced: ${this.repairFailure}`;
    this.log.error(
      { error: this.repairFailure },
      `${what} could not be fsynced: writes are refused until the disk has stored the recent ones; check the disk`,
    );
    return true;
  }

  protected onRepairFailed(error: unknown): void {
    if (messageOf(error) === this.repairFailure) return;
    this.repairFailure = messageOf(error);
    this.log.error({ error: this.repairFailure }, 'the disk has not stored the recent writes, and writes stay refused');
  }

  protected endSyncFailure(): void {
    this.syncFailure = null;
    this.log.info({}, 'the disk has stored the recent writes, and fsyncs work again');
  }

  private refuseWrites(): void {
    if (this.refusal === null) this.log.error({ freeBytes: this.room.free }, FULL);
    this.refusal = FULL;
  }

  private recovered(): void {
    this.refusal = null;
    this.log.info({}, 'the journal can be written again');
  }
}
