/**
 * The deduplication table of a key group. A *receipt* records the id and the reply of a command that was forwarded or
 * belongs to a session, and travels with the command's log entry. Every voter keeps recent receipts in memory, because entries leave the log within a
 * second and a new coordinator must still recognise a command that is sent again. The table does no I/O.
 *
 * A missing receipt proves that a command left no entry only where the table has no gap. The table therefore tracks the
 * log index after which it is complete. That index moves forward on a restart, on an eviction, when entries were
 * settled without this voter, and when an entry's receipts are unknown. A new configuration begins with an empty table.
 * A client knows no index, so the table also tracks the time since which it is complete.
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
  /** A monotonic time at which the entry existed. */
  readonly seenAt: number;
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

/** A decided receipt of a session. A *rider* is that of a command which has written nothing. */
export interface Found {
  readonly receipt: Receipt;
  readonly isRider: boolean;
  /** The table lacks no later entry if it is complete since this monotonic time. */
  readonly seenAt: number;
}

export class ReceiptTable {
  bytes = 0;
  /** The table lacks no receipt of a command that has run after this monotonic time. */
  completeSince = Number.POSITIVE_INFINITY;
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
  private readonly monotonic: () => number;
  private readonly maxBytes: () => number;

  /** @param maxBytes lowers `MAX_TABLE_BYTES` on a node with little memory */
  constructor(monotonic: () => number, maxBytes: () => number) {
    this.monotonic = monotonic;
    this.maxBytes = maxBytes;
  }

  /** Adds the receipts of the log's entries up to index `upTo`. Only a coordinator passes an undecided index. */
  follow(log: LogView, upTo: number): void {
    const { configuration, first } = log.head;
    if (configuration.n !== this.configurationNumber || this.last < first - 1) this.restart(configuration.n, first - 1);
    const seenAt = this.last < upTo ? this.monotonic() : 0;
    while (this.last < upTo) {
      const entry = log.entryAt(++this.last);
      if (entry.kind !== 'records') continue;
      const { receipts } = entry;
      if (receipts === undefined) this.noteGap(this.last, seenAt);
      else if (receipts.length > 0) this.add({ index: this.last, addedAt: this.now, seenAt, receipts });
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
    const sender = this.senderOf(tag);
    const receipt = sender?.receipts.get(sequence);
    if (receipt !== undefined) return receipt;
    if ((configurationNumber !== this.configurationNumber || after < this.completeAfter) && !breaks.repeatsDespiteGap)
      return 'unknown';
    const isOvertaken = connection !== 0 && (sender?.highest.get(connection) ?? 0) > sequence;
    return isOvertaken ? 'overtaken' : 'absent';
  }

  /** Returns a session's receipts from the sequence number `from` on. Those from before the time `since` may be left out. */
  ofSession(tag: number, serial: number, from: number, since: number): Found[] {
    const found: Found[] = [];
    // Thousands of blocked clients may ask at once, each for a time that begins before all rows.
    if ((this.senderOf(tag)?.highest.get(serial) ?? -1) < from) return found;
    for (let i = this.rows.length - 1; i >= this.evicted && this.rows[i]!.seenAt >= since; i--) {
      const { index, receipts, seenAt } = this.rows[i]!;
      if (index > this.decided) continue;
      for (const receipt of receipts)
        if (receipt.connection === serial && receipt.tag === tag && receipt.sequence >= from)
          found.push({ receipt, isRider: receipt !== receipts.at(-1), seenAt });
    }
    return found.reverse();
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
    this.completeSince = this.monotonic();
    this.rows = [];
    this.bytes = this.evicted = 0;
    this.index = null;
  }

  private add(row: Row): void {
    this.rows.push(row);
    this.bytes += bytesOfReceipts(row.receipts);
    if (this.index !== null) this.addToIndex(row);
    const maxBytes = Math.min(MAX_TABLE_BYTES.value, this.maxBytes());
    while (MAX_TABLE_BYTES.countIf(this.bytes > maxBytes)) this.evict();
  }

  private senderOf(tag: number): Sender | undefined {
    if (this.index === null) {
      this.index = { senders: new Map(), builtAt: this.now };
      for (let i = this.evicted; i < this.rows.length; i++) this.addToIndex(this.rows[i]!);
    }
    return this.index.senders.get(tag);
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

  private noteGap(index: number, seenAt: number): void {
    this.completeAfter = Math.max(this.completeAfter, index);
    this.completeSince = Math.max(this.completeSince, seenAt);
  }

  private evict(): void {
    const { index, seenAt, receipts } = this.rows[this.evicted]!;
    this.rows[this.evicted++] = null;
    this.bytes -= bytesOfReceipts(receipts);
    this.noteGap(index, seenAt);
    if (2 * this.evicted >= this.rows.length) [this.rows, this.evicted] = [this.rows.slice(this.evicted), 0];
  }
}
