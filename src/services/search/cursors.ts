/**
 * The cursors of `FT.AGGREGATE` on this node. A cursor holds the finished rows of its aggregation, so later writes and
 * changes of the cluster do not affect it. Other nodes do not know the cursor.
 */
import { ReplyError } from '../../base/errors.ts';
import type { Random, Timer, Timers } from '../../ports/clock.ts';
import type { Columns } from '../../search/aggregation/columns.ts';
import type { Rows } from '../../search/aggregation/pipeline.ts';
import type { CursorOptions } from '../../search/aggregation/plan.ts';

/** As in Redis, an index has at most this many cursors on one node. */
export const MAX_CURSORS = 128;
/** Some clients keep a cursor's id in a signed integer of 32 bits. */
const MAX_ID = 2 ** 31 - 1;
/** Estimates of what a cursor and each of its properties take beside their texts and the rows, in bytes. */
const CURSOR_BYTES = 1024;
const PROPERTY_BYTES = 128;
const TOO_MANY = new ReplyError(`ERR too many cursors: an index has at most ${MAX_CURSORS} on each node`);

export interface Table extends Rows {
  readonly columns: Pick<Columns, 'shown' | 'wholeKeySlot'>;
  /** The length of the command's arguments, which the names and values of the table may keep in memory. */
  readonly argumentBytes: number;
}

export interface Cursor {
  readonly id: number;
  readonly indexId: string;
  /** The rights of the user who has made the cursor. Only a user with the same rights may use it. */
  readonly rights: string;
  readonly table: Table;
  readonly options: CursorOptions;
  /** The position of the next row. */
  at: number;
  timer: Timer | null;
}

export class Cursors {
  private readonly byId = new Map<number, Cursor>();
  private readonly byIndex = new Map<string, Set<Cursor>>();
  private readonly timers: Timers;
  private readonly random: Random;

  constructor(timers: Timers, random: Random) {
    this.timers = timers;
    this.random = random;
  }

  get size(): number {
    return this.byId.size;
  }

  of(indexId: string): ReadonlySet<Cursor> {
    return this.byIndex.get(indexId) ?? new Set();
  }

  /** Makes a cursor, which takes over the table's memory even if this throws. */
  open(indexId: string, rights: string, table: Table, options: CursorOptions): Cursor {
    const { allowance, argumentBytes, columns } = table;
    const ofIndex = this.byIndex.get(indexId) ?? new Set();
    try {
      if (ofIndex.size >= MAX_CURSORS) throw TOO_MANY;
      allowance.take(
        CURSOR_BYTES + indexId.length + rights.length + argumentBytes + columns.shown.size * PROPERTY_BYTES,
      );
    } catch (error) {
      allowance.release();
      throw error;
    }
    let id = 0;
    while (id === 0 || this.byId.has(id)) id = this.random.bytes(4).readUInt32LE() & MAX_ID;
    const cursor = { id, indexId, rights, table, options, at: 0, timer: null };
    this.byId.set(id, cursor);
    this.byIndex.set(indexId, ofIndex.add(cursor));
    this.advance(cursor, 0);
    return cursor;
  }

  find(id: number, indexId: string, rights: string): Cursor | null {
    const cursor = this.byId.get(id);
    return cursor?.indexId === indexId && cursor.rights === rights ? cursor : null;
  }

  /** Moves the cursor on and restarts its timeout. Returns its id, or 0 if it has reached the end and is closed. */
  advance(cursor: Cursor, rows: number): number {
    cursor.at += rows;
    if (cursor.at === cursor.table.rows.length) {
      this.close(cursor);
      return 0;
    }
    cursor.timer?.cancel();
    cursor.timer = this.timers.after(cursor.options.idleMs, () => this.close(cursor));
    return cursor.id;
  }

  close(cursor: Cursor): void {
    cursor.timer?.cancel();
    cursor.table.allowance.release();
    this.byId.delete(cursor.id);
    const ofIndex = this.byIndex.get(cursor.indexId);
    if (ofIndex?.delete(cursor) && ofIndex.size === 0) this.byIndex.delete(cursor.indexId);
  }

  closeAll(): void {
    for (const cursor of this.byId.values()) this.close(cursor);
  }
}
