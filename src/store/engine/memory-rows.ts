/**
 * Keeps rows in memory, ordered by ring position and indexed by expiry time. The `memory` engine and the simulator's
 * disks use it in place of `data.db`.
 *
 * Each row holds a copy of its bytes, because a slice of a `RowBatch` would keep the whole batch in memory.
 */

import { ByteReader } from '../../base/bytes.ts';
import { bisect, sumOf } from '../../base/lists.ts';
import { SORTABLE_BYTES, sortableBytes } from '../../causality/dot.ts';
import { BTree, type Codec, Cursor } from '../../crdt/btree/btree.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import type { DueRow, EntryRow, KeyRow, RowBatch, RowMove } from '../../ports/engine.ts';

/** Splits the B-tree key of a leaf's current record into its number (see `sortableBytes`) and the key's name. */
function readField({ buffer, fieldAt, fieldEnd }: Leaf): { n: number; key: string } {
  const name = fieldAt + SORTABLE_BYTES;
  return { n: buffer.readUIntBE(fieldAt + 1, 6) + buffer[fieldAt] * 2 ** 48, key: buffer.latin1Slice(name, fieldEnd) };
}

/** The codec of the B-tree that orders rows by ring position. */
const ROWS: Codec<KeyRow> = {
  fieldOf: (row) => sortableBytes(row.pos) + row.key,
  write(w, { db, deadline, spread, state, position }) {
    w.varint(db);
    w.varint(deadline);
    w.u8(spread ? 1 : 0);
    w.varint(position?.batch ?? 0);
    w.varint(position?.offset ?? 0);
    w.bytes(state);
  },
  read(leaf) {
    const { n: pos, key } = readField(leaf);
    const r = new ByteReader(leaf.buffer, leaf.restAt, leaf.restEnd);
    const [db, deadline, spread, batch, offset] = [r.varint(), r.varint(), r.u8() === 1, r.varint(), r.varint()];
    // The state is copied, because the caller keeps it while the leaf's buffer may change.
    const row = { db, pos, key, deadline, spread, state: Buffer.from(leaf.buffer.subarray(r.pos, r.end)) };
    return batch === 0 ? row : { ...row, position: { batch, offset } };
  },
};

/** The codec of the B-tree that orders rows by expiry time, the earliest first. */
const DEADLINES: Codec<DueRow> = {
  fieldOf: ({ deadline, key }) => sortableBytes(deadline) + key,
  write(w, { db, pos }) {
    w.varint(db);
    w.varint(pos);
  },
  read(leaf) {
    const { n: deadline, key } = readField(leaf);
    const r = new ByteReader(leaf.buffer, leaf.restAt, leaf.restEnd);
    return { db: r.varint(), pos: r.varint(), key, deadline };
  },
};

function order(a: EntryRow, b: EntryRow): number {
  if (a.field !== b.field) return a.field < b.field ? -1 : 1;
  if (a.actor !== b.actor) return a.actor < b.actor ? -1 : 1;
  return a.hlc - b.hlc;
}

/** The entry rows of one key. */
class EntryRows {
  readonly rows = new Map<string, EntryRow>();
  /** A sorted copy of the rows, or null if a row has changed since the last sort. */
  private ordered: EntryRow[] | null = null;

  change(name: string, row: EntryRow | null): void {
    if (row === null) this.rows.delete(name);
    else this.rows.set(name, row);
    this.ordered = null;
  }

  page(after: EntryRow | null, limit: number): EntryRow[] {
    const all = (this.ordered ??= [...this.rows.values()].sort(order));
    const from = after === null ? 0 : bisect(0, all.length, (i) => order(all[i], after) <= 0);
    return all.slice(from, from + limit);
  }
}

/** The rows of one database. */
class Table {
  readonly rows = new BTree(ROWS, new Cursor());
  readonly deadlines = new BTree(DEADLINES, new Cursor());
  readonly entries = new Map<string, EntryRows>();

  put(row: KeyRow): void {
    const old = this.rows.get(ROWS.fieldOf(row));
    if (old !== null && old.deadline > 0) this.deadlines.delete(DEADLINES.fieldOf(old));
    this.rows.put(row);
    if (row.deadline > 0) this.deadlines.put(row);
  }

  delete(pos: number, key: string): void {
    const field = sortableBytes(pos) + key;
    this.entries.delete(key);
    const row = this.rows.get(field);
    if (row === null) return;
    this.rows.delete(field);
    if (row.deadline > 0) this.deadlines.delete(DEADLINES.fieldOf(row));
  }

  changeEntry(key: string, name: string, row: EntryRow | null): void {
    let of = this.entries.get(key);
    if (of === undefined) {
      if (row === null) return;
      this.entries.set(key, (of = new EntryRows()));
    }
    of.change(name, row);
  }
}

/** A change to the rows, as a function that can be applied to several copies of them. */
export type RowsChange = (rows: Rows) => void;

export class Rows {
  readonly meta = new Map<string, Buffer>();
  private readonly tables = new Map<number, Table>();

  private table(db: number): Table {
    return this.tables.getOrInsertComputed(db, () => new Table());
  }

  /**
   * Turns a batch into a `RowsChange`, which applies the batch's parts in the same order as the `sqlite` engine. The
   * bytes are copied, so the caller may reuse the batch at once.
   */
  static change(batch: RowBatch): RowsChange {
    const { bytes, entryClears, deletes, entryDeletes, entryPuts, puts } = batch;
    const text = (start: number, length: number) => bytes.latin1Slice(start, start + length);
    const copy = (start: number, length: number) => Buffer.from(bytes.subarray(start, start + length));
    const named = (at: number[]) => ({ db: at[0], pos: at[1], key: text(at[2], at[3]) });
    const entry = (at: number[]) => ({ ...named(at), name: `${text(at[4], at[5])}\0${text(at[6], 8)}\0${at[7]}` });
    const cleared = entryClears.map(named);
    const gone = deletes.map(named);
    const entriesGone = entryDeletes.map(entry);
    const entriesPut = entryPuts.map((at) => {
      const row = { field: text(at[4], at[5]), actor: text(at[6], 8), hlc: at[7], payload: copy(at[8], at[9]) };
      return { ...entry(at), row };
    });
    const put = puts.map((at) => ({
      ...named(at),
      deadline: at[4],
      state: copy(at[5], at[6]),
      spread: at[7] !== 0,
      position: { batch: at[8] ?? 0, offset: at[9] ?? 0 },
    }));
    return (rows) => {
      for (const { db, key } of cleared) rows.table(db).entries.delete(key);
      for (const { db, pos, key } of gone) rows.table(db).delete(pos, key);
      for (const { db, key, name } of entriesGone) rows.table(db).changeEntry(key, name, null);
      for (const { db, key, name, row } of entriesPut) rows.table(db).changeEntry(key, name, row);
      for (const row of put) rows.table(row.db).put(row);
    };
  }

  get size(): number {
    return sumOf(this.tables.values(), ({ rows }) => rows.size);
  }

  move(db: number, moves: readonly RowMove[]): void {
    const table = this.table(db);
    for (const { pos, key, to } of moves) {
      const [row, entries] = [this.range(db, pos, pos + 1, 1).find((x) => x.key === key), table.entries.get(key)];
      if (row === undefined) continue;
      table.delete(pos, key);
      table.put({ ...row, pos: to });
      if (entries !== undefined) table.entries.set(key, entries);
    }
  }

  clear(db: number): void {
    this.tables.delete(db);
  }

  /**
   * Returns up to `limit` rows of one database with from <= pos < to, in order. Rows that share the last position are
   * all included, even beyond the limit.
   */
  range(db: number, from: number, to: number, limit: number): KeyRow[] {
    const found: KeyRow[] = [];
    const { rows } = this.table(db);
    rows.walk(rows.rank(sortableBytes(from)), 1, (row) => {
      if (row.pos >= to || (found.length >= limit && found[found.length - 1].pos !== row.pos)) return false;
      found.push(row);
      return true;
    });
    return found;
  }

  /** Returns up to `limit` rows that follow `after` and expire no later than `until`, the earliest first. */
  due(until: number, limit: number, after: DueRow | null = null): DueRow[] {
    const found: DueRow[] = [];
    for (const [db, { deadlines }] of this.tables) {
      let from = 0;
      // Rows with the same expiry time are ordered by database.
      if (after !== null && db === after.db) from = deadlines.rank(`${DEADLINES.fieldOf(after)}\0`);
      else if (after !== null) from = deadlines.rank(sortableBytes(after.deadline + (db < after.db ? 1 : 0)));
      let n = 0;
      deadlines.walk(from, 1, (row) => {
        if (row.deadline > until || n++ === limit) return false;
        found.push(row);
        return true;
      });
    }
    return found.sort((a, b) => a.deadline - b.deadline || a.db - b.db).slice(0, limit);
  }

  /** Returns up to `limit` of a key's entry rows that follow `after`, in order. */
  entries(db: number, key: string, after: EntryRow | null = null, limit = Number.MAX_SAFE_INTEGER): EntryRow[] {
    return this.table(db).entries.get(key)?.page(after, limit) ?? [];
  }
}
