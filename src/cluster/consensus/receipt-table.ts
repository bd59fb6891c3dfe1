/**
 * The deduplication table of a key group. A *receipt* records the id and the reply of a forwarded command, and travels
 * with the command's log entry. Every voter keeps recent receipts in memory, because entries leave the log within a
 * second and a new coordinator must still recognise a command that is sent again. The table does no I/O.
 *
 * A missing receipt proves that a command left no entry only where the table has no gap. The table therefore tracks the
 * log index after which it is complete. That index moves forward on a restart, on an eviction, when entries were
 * settled without this voter, and when an entry's receipts are unknown. A new configuration begins with an empty table.
 */
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { GroupLog } from './log.ts';
import { bytesOfReceipts, type CommandId, type Receipt } from './protocol.ts';

/** How long a receipt is kept, in ms. */
export const KEEP_RECEIPTS_MS = 30_000;
/** The most memory that the receipts of one group may use. */
export const MAX_TABLE_BYTES = tunable('group-receipt-table-bytes', 32 * 1024 * 1024, 512);
/** The lookup index is discarded this long after it was built, in ms. Until then it also retains evicted receipts. */
const KEEP_INDEX_MS = 2000;

type LogView = Pick<GroupLog, 'head' | 'decided' | 'entryAt'>;

/** The receipts of one entry. */
interface Row {
  readonly index: number;
  readonly addedAt: number;
  readonly receipts: readonly Receipt[];
}

/**
 * The part of the lookup index for one forwarding process: its receipts by sequence number, and the highest sequence
 * number of each of its connections.
 */
interface Sender {
  readonly receipts: Map<number, Receipt>;
  readonly highest: Map<number, number>;
}

/**
 * What the table knows of a command that has no receipt:
 * - `absent`: the command has left no entry.
 * - `overtaken`: the command has left no entry, but a later command of its connection has.
 * - `unknown`: the command may have an entry that the table has not seen or has evicted.
 */
export type Missing = 'absent' | 'overtaken' | 'unknown';

export class ReceiptTable {
  bytes = 0;
  private configurationNumber = -1;
  /** The table has the receipts of all entries after index `completeAfter`, up to index `last`. */
  private completeAfter = 0;
  private last = 0;
  /** The index of the last decided entry in the table. Later entries are this coordinator's own proposals. */
  private decided = 0;
  /** The receipts in log order. The first `evicted` elements are null. */
  private rows: (Row | null)[] = [];
  private evicted = 0;
  /** The lookup index. Only a failover needs lookups, so the first lookup builds it. */
  private index: { senders: Map<number, Sender>; builtAt: number } | null = null;
  private now = 0;

  /** Adds the receipts of the log's entries up to index `upTo`. Only a coordinator passes an undecided index. */
  follow(log: LogView, upTo: number): void {
    const { configuration, first } = log.head;
    if (configuration.n !== this.configurationNumber || this.last < first - 1) this.restart(configuration.n, first - 1);
    while (this.last < upTo) {
      const entry = log.entryAt(++this.last);
      if (entry.kind !== 'records') continue;
      if (entry.receipts === undefined) this.completeAfter = Math.max(this.completeAfter, this.last);
      else if (entry.receipts.length > 0) this.add({ index: this.last, addedAt: this.now, receipts: entry.receipts });
    }
    this.decided = Math.min(log.decided, this.last);
  }

  /** Forgets all receipts, because other entries have replaced theirs. */
  clear(): void {
    this.restart(-1, 0);
  }

  /** Removes the undecided entries when their ballot has ended. The next ballot may put others in their place. */
  dropUndecided(): void {
    while (this.rows.length > this.evicted && this.rows.at(-1)!.index > this.decided)
      this.bytes -= bytesOfReceipts(this.rows.pop()!.receipts);
    this.last = this.decided;
    this.index = null;
  }

  /**
   * Returns a command's receipt, or what is known without one.
   * @param configurationNumber the configuration in which the command was first sent
   * @param after a log index that was decided before the command was first sent
   */
  find({ tag, sequence, connection }: CommandId, configurationNumber: number, after: number): Receipt | Missing {
    if (this.index === null) {
      this.index = { senders: new Map(), builtAt: this.now };
      for (let i = this.evicted; i < this.rows.length; i++) this.addToIndex(this.rows[i]!);
    }
    const sender = this.index.senders.get(tag);
    const receipt = sender?.receipts.get(sequence);
    if (receipt !== undefined) return receipt;
    if ((configurationNumber !== this.configurationNumber || after < this.completeAfter) && !breaks.repeatsDespiteGap)
      return 'unknown';
    const isOvertaken = connection !== 0 && (sender?.highest.get(connection) ?? 0) > sequence;
    return isOvertaken ? 'overtaken' : 'absent';
  }

  /** Sets the current time, and discards the receipts and the lookup index that are too old. */
  sweep(now: number): void {
    this.now = now;
    while (this.evicted < this.rows.length && now - this.rows[this.evicted]!.addedAt > KEEP_RECEIPTS_MS) this.evict();
    if (this.index !== null && now - this.index.builtAt > KEEP_INDEX_MS) this.index = null;
  }

  private restart(configurationNumber: number, after: number): void {
    this.configurationNumber = configurationNumber;
    this.completeAfter = this.last = this.decided = after;
    this.rows = [];
    this.bytes = this.evicted = 0;
    this.index = null;
  }

  private add(row: Row): void {
    this.rows.push(row);
    this.bytes += bytesOfReceipts(row.receipts);
    if (this.index !== null) this.addToIndex(row);
    while (MAX_TABLE_BYTES.isExceededBy(this.bytes)) this.evict();
  }

  private addToIndex({ receipts }: Row): void {
    const { senders } = this.index!;
    for (const receipt of receipts) {
      const { tag, sequence, connection } = receipt;
      if (!senders.has(tag)) senders.set(tag, { receipts: new Map(), highest: new Map() });
      const sender = senders.get(tag)!;
      sender.receipts.set(sequence, receipt);
      sender.highest.set(connection, Math.max(sequence, sender.highest.get(connection) ?? 0));
    }
  }

  private evict(): void {
    const { index, receipts } = this.rows[this.evicted]!;
    this.rows[this.evicted++] = null;
    this.bytes -= bytesOfReceipts(receipts);
    this.completeAfter = Math.max(this.completeAfter, index);
    if (2 * this.evicted >= this.rows.length) [this.rows, this.evicted] = [this.rows.slice(this.evicted), 0];
  }
}
