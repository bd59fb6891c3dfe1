/**
 * Anti-entropy for one partition (Dynamo paper, 4.7): two replicas compare their Merkle trees to find the keys in which
 * they differ.
 *
 * Each side runs an `Exchange`, a pure state machine that takes a message or scanned rows and returns effects. Like
 * Riak's hashtree, it knows nothing of sockets or storage. The two sides send one message each in turn. A message
 * responds to the items of the previous one, one level further down the tree:
 *
 * - `root`: if the root hashes differ, the response has the hash sums of the partition's TREE_FANOUT subranges.
 * - `sums`: for each subrange that differs, the response has its sums, or the list of its keys if these are few.
 * - `list`: the receiver compares the list with its own rows of that range, and repairs the differences.
 *
 * Sums of ranges finer than the tree are computed from rows. So the messages do not depend on how far either side's
 * tree has grown, and a partition with a million keys in one slot needs as little traffic as one with a thousand.
 *
 * `diff.test` measures the cost for 1,000 differing keys out of 1,000,000:
 *
 * - With 1024 partitions it is 0.33 MB and 3 round trips. Each root takes 15 bytes. About 640 partitions differ, by 1.6
 *   keys each. Each of them sends 16 sums of 7 bytes, and then 16 more sums and a list of about 4 keys for every key
 *   that differs.
 * - With all keys in one partition or slot it is 0.28 MB and 7 round trips. A tree that has not grown yet reads
 *   all rows up to four times for that, and one that has grown reads only those of the leaves that differ.
 *
 * The budget is 1 % of all data plus ten times the data that differs. That is 0.64 MB if a key has only a name of 16
 * bytes and its hashes, and 2.6 MB with values of 100 bytes. A fan-out of 4 would save a third of the bytes for twice
 * the round trips, and a fan-out of 64 would double the bytes.
 */
import { assert } from '../base/assert.ts';
import { ByteReader, ByteWriter, readList, TruncatedError, writeList } from '../base/bytes.ts';
import { addHash } from '../base/hash.ts';
import { tunable } from '../base/tunable.ts';
import { leafTerm, type MerkleTree, TREE_FANOUT } from './tree.ts';

/** A range with at most this many keys is sent as a list of keys, because 16 sums cost as much as 4 or 5 keys. */
export const LIST_KEYS = tunable('merkle-list-keys', 5, 1);
/** No further items are added to a message once it has this many bytes. */
export const MAX_EXCHANGE_BYTES = tunable('merkle-message-bytes', 64 * 1024, 32);
/** Most keys in a list from a peer. Lists can be long, because the finest ranges are always listed in full. */
export const MAX_LIST_KEYS = 65536;

/** The facts about one key that the tree is computed from. `key` is a latin1 string. */
export interface TreeRow {
  db: number;
  pos: number;
  key: string;
  contextHash: number;
  checksum: number;
}

export type DifferenceKind =
  | 'missing-here' // only the peer has it
  | 'missing-there' // only we have it
  | 'differs' // other contexts: join both
  | 'damaged'; // same context, other state: one of the copies is to be refetched whole and never joined

export type ExchangeEffect =
  | { kind: 'send'; bytes: Buffer }
  /** The caller must read the rows of all databases with first <= pos < end, and pass them to `onRowsScanned`. */
  | { kind: 'scan'; first: number; end: number }
  | { kind: 'difference'; what: DifferenceKind; db: number; key: string }
  /** The exchange is complete: neither side has anything more to send. */
  | { kind: 'done' };

/** A subrange of the partition: number `index` of TREE_FANOUT^level equal parts. */
interface Range {
  level: number;
  index: number;
}

type ListedKey = Omit<TreeRow, 'pos'>;

type Item =
  | { kind: 'root'; sum: number }
  | { kind: 'sums'; range: Range; sums: number[] }
  | { kind: 'list'; range: Range; rows: readonly ListedKey[] };

/** The purpose of a requested scan: to compare its rows with a peer's item, or to answer for a range that differs. */
type Job = Exclude<Item, { kind: 'root' }> | { kind: 'answer'; range: Range };

const EXCHANGE_FORMAT = 1;
/** Flags of a message. `IDLE` means that the sender has no more items queued, and `END` that it has finished. */
const IDLE = 1;
const END = 2;
const ROOT = 0;
const SUMS = 1;
const LIST = 2;

const nameOf = (row: { db: number; key: string }) => `${row.db}:${row.key}`;
const termOf = (r: TreeRow) => leafTerm(r.db, r.pos, r.contextHash, r.checksum);
const sumOf = (rows: readonly TreeRow[]) => rows.reduce((sum, row) => addHash(sum, termOf(row)), 0);

export class Exchange {
  private readonly tree: MerkleTree;
  private readonly maxLevel: number;
  /** Items that are still to be sent. They are sent last in, first out (depth first), which keeps the list short. */
  private readonly pendingAnswers: Item[] = [];
  private readonly jobs: Job[] = [];
  private remoteIdle = false;
  private myTurn = false;
  private finished = false;

  constructor(tree: MerkleTree) {
    this.tree = tree;
    this.maxLevel = Math.floor(Math.log2(tree.span) / Math.log2(TREE_FANOUT));
  }

  /** Begins the exchange on the initiator's side, by sending the root hash. */
  start(): ExchangeEffect[] {
    assert(!this.myTurn && !this.finished, 'an exchange is started before anything else happens in it');
    this.pendingAnswers.push({ kind: 'root', sum: this.tree.root() });
    this.myTurn = true;
    return this.proceed();
  }

  /** Handles a message from the peer. Throws `TruncatedError` if it is malformed; the caller must then give up. */
  receive(bytes: Buffer): ExchangeEffect[] {
    if (this.finished) return [];
    if (this.myTurn) throw new TruncatedError();
    const { flags, items } = this.decode(bytes);
    if (flags & END) {
      this.finished = true;
      return [{ kind: 'done' }];
    }
    this.remoteIdle = (flags & IDLE) !== 0;
    this.myTurn = true;
    for (const item of items) this.compareItem(item);
    return this.proceed();
  }

  /** Handles the rows of the current scan. */
  onRowsScanned(rows: readonly TreeRow[]): ExchangeEffect[] {
    const job = this.jobs.pop();
    if (job === undefined) return [];
    assert(this.myTurn, 'rows are scanned only while the peer waits for our message');
    if (job.kind === 'list') return [...differencesOf(rows, job.rows), ...this.proceed()];
    if (job.kind === 'answer') this.answerFromRows(job.range, rows);
    else
      this.subRangeRows(job.range, rows).forEach((part, i) => {
        if (sumOf(part) !== job.sums[i]) this.answerFromRows(this.subRange(job.range, i), part);
      });
    return this.proceed();
  }

  // ------------------------------------------------------------------ ranges

  private spanAt(level: number): number {
    return this.tree.span / TREE_FANOUT ** level;
  }

  private firstOf(range: Range): number {
    return this.tree.first + range.index * this.spanAt(range.level);
  }

  private subRange(range: Range, i: number): Range {
    return { level: range.level + 1, index: range.index * TREE_FANOUT + i };
  }

  /** Divides the rows of a range among its subranges. */
  private subRangeRows(range: Range, rows: readonly TreeRow[]): TreeRow[][] {
    const first = this.firstOf(range);
    const span = this.spanAt(range.level + 1);
    const parts = Array.from({ length: TREE_FANOUT }, (): TreeRow[] => []);
    for (const row of rows) parts[Math.floor((row.pos - first) / span)].push(row);
    return parts;
  }

  /** Returns the sums and key counts of the subranges, or null if they are finer than the tree in memory. */
  private subRangeSums(range: Range): { sum: number; count: number }[] | null {
    const span = this.spanAt(range.level + 1);
    const parts: { sum: number; count: number }[] = [];
    for (let i = 0; i < TREE_FANOUT; i++) {
      const part = this.tree.range(this.firstOf(this.subRange(range, i)), span);
      if (part === null) return null;
      parts.push(part);
    }
    return parts;
  }

  // ------------------------------------------------------------------ decisions

  private compareItem(item: Item): void {
    if (item.kind === 'root') {
      const sum = this.tree.root();
      if (sum !== item.sum) this.answer({ level: 0, index: 0 }, this.tree.count());
    } else if (item.kind === 'sums') {
      const parts = this.subRangeSums(item.range);
      if (parts === null) this.jobs.push(item);
      else
        parts.forEach((part, i) => {
          if (part.sum !== item.sums[i]) this.answer(this.subRange(item.range, i), part.count);
        });
    } else this.jobs.push(item);
  }

  /** Queues the response for a range that differs: the sums of its subranges, or the list of its keys. */
  private answer(range: Range, count: number): void {
    if (count === 0) {
      this.pendingAnswers.push({ kind: 'list', range, rows: [] });
      return;
    }
    const parts = this.isListed(range, count) ? null : this.subRangeSums(range);
    if (parts !== null) this.pendingAnswers.push({ kind: 'sums', range, sums: parts.map((p) => p.sum) });
    else this.jobs.push({ kind: 'answer', range });
  }

  /** Queues the response for a range that differs, like `answer`, once its rows have been scanned. */
  private answerFromRows(range: Range, rows: readonly TreeRow[]): void {
    if (this.isListed(range, rows.length)) this.pendingAnswers.push({ kind: 'list', range, rows });
    else this.pendingAnswers.push({ kind: 'sums', range, sums: this.subRangeRows(range, rows).map(sumOf) });
  }

  /** Returns true if a range with `count` keys is sent as a list, because they are few or it has no subranges. */
  private isListed(range: Range, count: number): boolean {
    return !LIST_KEYS.isExceededBy(count) || range.level >= this.maxLevel;
  }

  /** Requests the next scan. If no scan is left and it is this side's turn, sends the next message. */
  private proceed(): ExchangeEffect[] {
    const job = this.jobs.at(-1);
    if (job !== undefined) {
      const first = this.firstOf(job.range);
      return [{ kind: 'scan', first, end: first + this.spanAt(job.range.level) }];
    }
    if (!this.myTurn) return [];
    this.myTurn = false;
    if (this.pendingAnswers.length === 0 && this.remoteIdle) {
      this.finished = true;
      return [{ kind: 'send', bytes: this.encode(END) }, { kind: 'done' }];
    }
    return [{ kind: 'send', bytes: this.encode(0) }];
  }

  // ------------------------------------------------------------------ messages

  /** Encodes the next message: format, flags, partition, and then as many queued items as fit. */
  private encode(flags: number): Buffer {
    const w = new ByteWriter(1024);
    w.u8(EXCHANGE_FORMAT);
    w.u8(flags);
    w.varint(this.tree.partition);
    while (this.pendingAnswers.length > 0 && !MAX_EXCHANGE_BYTES.isReachedBy(w.pos))
      encodeItem(w, this.pendingAnswers.pop()!);
    if (this.pendingAnswers.length === 0) w.buf[1] |= IDLE;
    return w.toBuffer();
  }

  private decode(bytes: Buffer): { flags: number; items: Item[] } {
    const r = new ByteReader(bytes);
    if (r.u8() !== EXCHANGE_FORMAT) throw new TruncatedError();
    const flags = r.u8();
    if (r.varint() !== this.tree.partition) throw new TruncatedError();
    const items: Item[] = [];
    while (!r.done) items.push(this.decodeItem(r));
    return { flags, items };
  }

  private decodeItem(r: ByteReader): Item {
    const kind = r.u8();
    if (kind === ROOT) return { kind: 'root', sum: r.u53() };
    const level = r.u8();
    const index = r.varint();
    // The finest ranges have no subranges, so they can't have sums.
    if (level > this.maxLevel - (kind === SUMS ? 1 : 0) || index >= TREE_FANOUT ** level) throw new TruncatedError();
    const range = { level, index };
    if (kind === SUMS) {
      const mask = r.u8() | (r.u8() << 8);
      const sums = Array.from({ length: TREE_FANOUT }, (_, i) => (mask & (1 << i) ? r.u53() : 0));
      return { kind: 'sums', range, sums };
    }
    if (kind !== LIST) throw new TruncatedError();
    const readRow = () => ({ db: r.varint(), key: r.str(), contextHash: r.u53(), checksum: r.u53() });
    return { kind: 'list', range, rows: readList(r, readRow, MAX_LIST_KEYS) };
  }
}

function differenceOf(own: TreeRow, other: ListedKey): DifferenceKind | null {
  if (own.contextHash !== other.contextHash) return 'differs';
  return own.checksum !== other.checksum ? 'damaged' : null;
}

/** Compares this side's rows of a range with the peer's list of that range. */
function* differencesOf(rows: readonly TreeRow[], listed: readonly ListedKey[]): Iterable<ExchangeEffect> {
  const remote = new Map(listed.map((row) => [nameOf(row), row]));
  for (const row of rows) {
    const other = remote.get(nameOf(row));
    const what = other === undefined ? 'missing-there' : differenceOf(row, other);
    if (what !== null) yield { kind: 'difference', what, db: row.db, key: row.key };
    remote.delete(nameOf(row));
  }
  for (const { db, key } of remote.values()) yield { kind: 'difference', what: 'missing-here', db, key };
}

function encodeItem(w: ByteWriter, item: Item): void {
  if (item.kind === 'root') {
    w.u8(ROOT);
    w.u53(item.sum);
    return;
  }
  w.u8(item.kind === 'sums' ? SUMS : LIST);
  w.u8(item.range.level);
  w.varint(item.range.index);
  if (item.kind === 'sums') {
    const mask = item.sums.reduce((m, s, i) => (s !== 0 ? m | (1 << i) : m), 0);
    w.u8(mask & 255);
    w.u8(mask >>> 8);
    for (const s of item.sums) if (s !== 0) w.u53(s);
    return;
  }
  writeList(w, item.rows, (row) => {
    w.varint(row.db);
    w.str(row.key);
    w.u53(row.contextHash);
    w.u53(row.checksum);
  });
}
