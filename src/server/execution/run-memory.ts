/**
 * Limits what one run of a script or transaction writes and publishes, because all of that stays in memory until the
 * run ends. The data counts against the command limit. Each write and message also takes objects on the heap, which
 * outweigh the data of small ones, and count against the memory for such objects. So do the values that the
 * writes make.
 */
import { writesTooMuch } from '../../base/errors.ts';
import { Abort, type CommandContext } from '../../commands/core/command.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Runner } from './runner.ts';

/** The heap memory of a write's undo record, with what the undo itself needs, in bytes. */
const WRITE_BYTES = 600;
/** The same for the deletion of a key, which also leaves a tombstone and a copy of the key's context. */
const DELETION_BYTES = 1200;
/** The heap memory of a message or keyspace event that waits for the end of the run, beside its text, in bytes. */
const EFFECT_BYTES = 400;
/** A run may always take this many times the command limit, which small writes need beside their arguments. */
const COMMAND_FACTOR = 4;

export class RunMemory {
  /** The length of the journal's open batch when the run began, in bytes. */
  private journalStart = 0;
  /** The memory of the keys when the run began, in bytes. */
  private keyBytesStart = 0;
  private publishedBytes = 0;
  /** The heap memory of the run's undo records up to the timestamp `countedUpTo`, in bytes. */
  private undoBytes = 0;
  private countedUpTo = 0;
  private readonly run: CommandContext & Runner;

  constructor(run: CommandContext & Runner) {
    this.run = run;
  }

  begin(): void {
    this.journalStart = this.run.keys.journal.w.pos;
    this.keyBytesStart = this.run.keys.accounts.bytes;
    this.publishedBytes = this.undoBytes = this.countedUpTo = 0;
  }

  /** The number of bytes that the run has put into the journal or has published from scripts. */
  private get dataBytes(): number {
    return this.run.keys.journal.w.pos - this.journalStart + this.publishedBytes;
  }

  /**
   * Throws if the run has written more than `maxData` bytes, or has filled the memory with its writes and the values
   * that they have made, and can still be undone. A short command such as SETBIT can make a large value.
   */
  check(maxData: number): void {
    const { keys, mayRunAgain, server } = this.run;
    const { dataBytes } = this;
    if (!mayRunAgain || dataBytes === 0) return;
    if (dataBytes > maxData) throw new Abort(writesTooMuch(maxData, 'command limit'));
    const most = Math.max(server.memory.objects, COMMAND_FACTOR * server.memory.command);
    if (dataBytes + keys.accounts.bytes - this.keyBytesStart > most) throw new Abort(writesTooMuch(most, 'key budget'));
  }

  /** Counts a script's call that writes or publishes. Throws if the call does not fit, and the run can be undone. */
  admit(command: Command, call: Argv): void {
    const { effects, mayRunAgain, server } = this.run;
    const { command: maxData, objects: maxHeap } = server.memory;
    let bytes = 0;
    for (let i = 1; i < call.argc; i++) bytes += call.len(i);
    if (mayRunAgain && this.dataBytes + bytes > maxData) throw writesTooMuch(maxData, 'command limit');
    this.countUndoRecords();
    const heapBytes = this.undoBytes + (effects?.length ?? 0) * EFFECT_BYTES;
    if (mayRunAgain && heapBytes > maxHeap) throw writesTooMuch(maxHeap, 'key budget');
    this.check(Number.POSITIVE_INFINITY);
    if (!command.write) this.publishedBytes += bytes;
  }

  /** Counts the records that are new since the last call. One command may change many keys, or none. */
  private countUndoRecords(): void {
    const { latest } = this.run.keys.undoLog;
    for (let change = latest; change !== null && change.to > this.countedUpTo; change = change.next)
      this.undoBytes += change.replacedAll && change.fields.length === 0 ? DELETION_BYTES : WRITE_BYTES;
    this.countedUpTo = latest?.to ?? 0;
  }
}
