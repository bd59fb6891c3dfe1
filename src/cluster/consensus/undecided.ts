/**
 * Tracks the commands that a key group's coordinator has run but that a majority has not confirmed yet, and holds back
 * their replies. Their writes are already in the store, but only later commands of the same group see them. Other
 * nodes' stores, subscribers and the journal on disk do not.
 *
 * If the coordinator's ballot ends first, the writes are rolled back in the store. Their entries stay in the log, and
 * the next coordinator either commits or discards them.
 */
import type { Log } from '../../ports/log.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import { changesByKey, erase } from '../../store/write/erase.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';

/** Is called once, with true if the command is committed. After false, a write may still take effect. */
export type Outcome = (isCommitted: boolean) => void;

/** A command that has run at the coordinator and waits for a majority. */
export interface Run {
  /** The index of the entry that must be decided first: the command's own entry, or for a read the log's last entry. */
  readonly index: number;
  /** The round of heartbeats that a majority must acknowledge to confirm a read. It is 0 for a write. */
  readonly round: number;
  /** The undo record of the command's writes, or null if the command only read. */
  readonly changes: UndoRecord | null;
  /** When the command ran, on the clock for command timeouts (`Group.commandTime`). */
  readonly at: number;
  tell: Outcome | null;
}

export class Undecided {
  private runs: Run[] = [];
  /** The number of elements at the start of `runs` that have already finished. */
  private finishedCount = 0;
  /** The log index of the latest undecided write, or 0 if there is none. */
  private lastWrite = 0;
  /** True if a command has finished since the last `sweep`. */
  private hasProgressed = false;
  /** When `sweep` last found that a command had finished. */
  private progressedAt = 0;
  private watchers: { index: number; tell: (isDropped: boolean) => void }[] = [];
  private readonly keys: WritableKeyspace;
  private readonly log: Log;

  constructor(keys: WritableKeyspace, log: Log) {
    this.keys = keys;
    this.log = log;
  }

  get count(): number {
    return this.runs.length - this.finishedCount;
  }

  get hasWrites(): boolean {
    return this.lastWrite > 0;
  }

  add(run: Run): void {
    this.runs.push(run);
    if (run.changes !== null) this.lastWrite = run.index;
  }

  /** Resolves with false when all writes so far are decided, or with true if they are rolled back. */
  whenDecided(): Promise<boolean> {
    const index = this.lastWrite;
    return index === 0 ? Promise.resolve(false) : new Promise((tell) => this.watchers.push({ index, tell }));
  }

  /**
   * Finishes the commands that are now committed, in the order in which they ran.
   * @param decided the index of the last decided entry
   * @param confirmed the latest round of heartbeats that a majority has acknowledged
   * @param onWrite is called with the log index of each finished write
   */
  confirm(decided: number, confirmed: number, onWrite: (index: number) => void): void {
    while (this.count > 0) {
      const { index, round, changes, tell } = this.runs[this.finishedCount];
      // A read needs no round of its own once a later write is decided, because that also confirms the ballot.
      if (index > decided || (round > confirmed && index === decided)) break;
      this.finishedCount++;
      this.hasProgressed = true;
      if (changes !== null) {
        this.keys.undoLog.forget(changes);
        if (index === this.lastWrite) this.lastWrite = 0;
        onWrite(index);
      }
      tell?.(true);
    }
    if (2 * this.finishedCount >= this.runs.length)
      [this.runs, this.finishedCount] = [this.runs.slice(this.finishedCount), 0];
    while (this.watchers.length > 0 && this.watchers[0].index <= decided) this.watchers.shift()!.tell(false);
  }

  /**
   * Fails the commands that have waited for `limitMs` while no other command has finished. Their writes may still be
   * decided later. A coordinator without a majority does not wait this long, because it resigns.
   */
  sweep(now: number, limitMs: number): void {
    if (this.hasProgressed) [this.hasProgressed, this.progressedAt] = [false, now];
    if (now - this.progressedAt <= limitMs) return;
    for (let i = this.finishedCount; i < this.runs.length && now - this.runs[i].at > limitMs; i++) {
      const run = this.runs[i];
      run.tell?.(false);
      run.tell = null;
    }
  }

  /** Rolls back the undecided writes in the store and fails all waiting commands, because the ballot has ended. */
  dropAll(slot: number): void {
    const { keys } = this;
    const runs = this.runs.slice(this.finishedCount);
    [this.runs, this.finishedCount, this.lastWrite] = [[], 0, 0];
    const commands = runs.map((run) => run.changes).reverse();
    for (const changes of commands) keys.undoLog.markForUndo(changes);
    for (const ofKey of changesByKey(commands)) {
      // Stop at the newest change that another node has sent back, because that change is decided.
      const stays = ofKey.findIndex((c) => c.isKnownElsewhere);
      const changes = stays < 0 ? ofKey : ofKey.slice(0, stays);
      if (changes.length > 0 && !erase(keys, changes, 'drop'))
        this.log.error(
          { key: changes[0].o.key },
          'assertion failed: an undecided write to a key group can be rolled back',
        );
      keys.undoCounts[slot]++;
    }
    for (const changes of commands) keys.undoLog.forget(changes);
    for (const { tell } of this.watchers.splice(0)) tell(true);
    for (const { tell } of runs) tell?.(false);
  }
}
