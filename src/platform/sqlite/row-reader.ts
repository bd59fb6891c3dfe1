/**
 * Reads the rows of `data.db` on a connection of its own, so that reads need not wait for a checkpoint's transaction
 * and see only committed rows. A query returns many rows as one blob (`rows`). If the result is too large for a blob,
 * the query is split in halves.
 */

import { ENTRY_PAGE_ROWS } from '../../base/limits.ts';
import { pushAll } from '../../base/lists.ts';
import type { DueRow, EntryRow, KeyRow, RowName } from '../../ports/engine.ts';
import { confirmed, type Handle, isCorrupt } from './files.ts';
import {
  entriesIn,
  FIND_PAGE_END,
  keysIn,
  namesIn,
  READ_ENTRIES,
  READ_FIRST,
  READ_LAST,
  READ_NAMES,
  READ_PLACE,
  READ_PLACES,
  READ_RANGE,
  SUM_ENTRIES,
} from './rows.ts';

export class RowReader {
  private readonly handle: Handle;
  private readonly onError: (error: unknown) => void;

  /** @param onError is called when a read of keys or entries fails, so that the engine can check for damage */
  constructor(handle: Handle, onError: (error: unknown) => void) {
    this.handle = handle;
    this.onError = onError;
  }

  /** @param cacheBytes the size of the writer's page cache. The reader gets a quarter of that */
  async open(cacheBytes: number): Promise<void> {
    await this.handle.open('reader');
    await this.handle.exec(
      `PRAGMA query_only = 1; PRAGMA cell_size_check = 1; PRAGMA busy_timeout = 5000; PRAGMA cache_size = -${Math.ceil(cacheBytes / 4096)}; PRAGMA mmap_size = 0`,
    );
  }

  close(): Promise<void> {
    return this.handle.close();
  }

  /** Passes an error to `onError`, and returns the error. */
  private reported(error: unknown): unknown {
    this.onError(error);
    return error;
  }

  /** Reads the first and the last row of the table, and rejects if either shows that the file is damaged. */
  async readFirstAndLast(): Promise<void> {
    for (const sql of [READ_FIRST, READ_LAST]) await this.readKeys(sql);
  }

  /** Runs one of the `READ_` queries for keys. Callers halve their request when the result is too large for a blob. */
  private async readKeys(sql: string, ...params: unknown[]): Promise<KeyRow[]> {
    try {
      const [{ bytes }] = await confirmed(() => this.handle.all<{ bytes: Buffer | null }>(sql, ...params));
      return bytes === null ? [] : keysIn(bytes);
    } catch (error) {
      throw this.reported(error);
    }
  }

  async load(places: number[]): Promise<KeyRow[]> {
    if (places.length === 2) return this.readKeys(READ_PLACE, places[0], places[1]);
    const pairs: number[][] = [];
    for (let i = 0; i < places.length; i += 2) pairs.push([places[i], places[i + 1]]);
    try {
      return await this.readKeys(READ_PLACES, JSON.stringify(pairs));
    } catch (error) {
      if (!isTooBig(error)) throw error;
      const half = 2 * (pairs.length >> 1);
      return [...(await this.load(places.slice(0, half))), ...(await this.load(places.slice(half)))];
    }
  }

  async range(db: number, from: number, to: number, limit: number): Promise<KeyRow[]> {
    let rows: KeyRow[];
    try {
      rows = await this.readKeys(READ_RANGE, db, from, to, limit);
    } catch (error) {
      if (!isTooBig(error) || limit < 2) throw error;
      const first = await this.range(db, from, to, limit >> 1);
      if (first.length < limit >> 1) return first;
      return [...first, ...(await this.range(db, first[first.length - 1].pos + 1, to, limit - first.length))];
    }
    if (rows.length === limit) {
      // The limit may have split the keys that share the last ring position, so all of those keys are read again.
      const last = rows[rows.length - 1].pos;
      const whole = await this.load([db, last]);
      while (rows.length > 0 && rows[rows.length - 1].pos === last) rows.pop();
      pushAll(rows, whole);
    }
    return rows;
  }

  /**
   * Returns the ring position that ends a page of about `rows` rows or `bytes` bytes, whichever is less, starting at
   * `from`. Returns null if no row is left. It serves callers of `range` that don't know how large the values are.
   */
  async pageEnd(db: number, from: number, rows: number, bytes: number): Promise<number | null> {
    const [{ last }] = await this.handle.all<{ last: number | null }>(FIND_PAGE_END, db, from, rows, bytes);
    return last === null ? null : last + 1;
  }

  async keyNames(db: number, from: number, to: number): Promise<string[]> {
    const rows = await this.handle.all<{ key: Buffer }>(
      'SELECT key FROM keys WHERE db = ? AND pos >= ? AND pos < ?',
      db,
      from,
      to,
    );
    return rows.map((r) => r.key.latin1Slice());
  }

  async rowNames(db: number, from: number, to: number, limit: number): Promise<RowName[]> {
    const [{ bytes }] = await this.handle.all<{ bytes: Buffer | null }>(READ_NAMES, db, from, to, limit);
    return bytes === null ? [] : namesIn(bytes);
  }

  async entryBytes(db: number, pos: number, key: string): Promise<number> {
    const [{ bytes }] = await this.handle.all<{ bytes: number }>(SUM_ENTRIES, db, pos, Buffer.from(key, 'latin1'));
    return bytes;
  }

  async entries(
    db: number,
    pos: number,
    key: string,
    after: EntryRow | null = null,
    limit = Number.MAX_SAFE_INTEGER,
  ): Promise<EntryRow[]> {
    const read = () =>
      this.handle.all<{ bytes: Buffer | null }>(
        READ_ENTRIES,
        db,
        pos,
        Buffer.from(key, 'latin1'),
        Buffer.from(after?.field ?? '', 'latin1'),
        Buffer.from(after?.actor ?? '', 'latin1'),
        after?.hlc ?? -1,
        limit,
      );
    try {
      const [{ bytes }] = await confirmed(read);
      return bytes === null ? [] : entriesIn(bytes);
    } catch (error) {
      if (!isTooBig(error) || limit < 2) throw this.reported(error);
      // The result is too large for a blob, so it is read in two parts.
      const most = ENTRY_PAGE_ROWS.cap(limit);
      const first = await this.entries(db, pos, key, after, most >> 1);
      if (first.length < most >> 1) return first;
      return [...first, ...(await this.entries(db, pos, key, first[first.length - 1], limit - first.length))];
    }
  }

  async due(until: number, limit: number, after: DueRow | null = null): Promise<DueRow[]> {
    const rows = await this.handle.all<{ db: number; pos: number; key: Buffer; deadline: number }>(
      `SELECT db, pos, key, deadline FROM keys WHERE deadline > 0 AND deadline <= ?
        AND (deadline, db, pos, key) > (?, ?, ?, ?) ORDER BY deadline, db, pos, key LIMIT ?`,
      until,
      after?.deadline ?? 0,
      after?.db ?? 0,
      after?.pos ?? 0,
      Buffer.from(after?.key ?? '', 'latin1'),
      limit,
    );
    return rows.map((r) => ({ ...r, key: r.key.latin1Slice() }));
  }

  async isEmpty(): Promise<boolean> {
    const rows = await this.handle.all('SELECT 1 FROM keys LIMIT 1').catch((error) => {
      if (isCorrupt(error)) return null;
      throw error;
    });
    return rows?.length === 0;
  }
}

/** Returns true if SQLite has refused a result as too large for a blob. */
function isTooBig(error: unknown): boolean {
  return (error as { code?: string }).code === 'SQLITE_TOOBIG';
}
