/**
 * Reads the rows of `data.db` on a connection of its own, so that reads need not wait for a checkpoint's transaction
 * and see only committed rows. A query returns many rows as one blob (`rows`).
 */

import { type DueRow, type EntryRow, type KeyRow, type RowName, TooManyBytes } from '../../ports/engine.ts';
import { confirmed, type Handle, isCorrupt } from './files.ts';
import {
  entriesIn,
  FIND_EXCESS,
  keysIn,
  namesIn,
  type Query,
  READ_DUE,
  READ_ENTRIES,
  READ_FIRST,
  READ_LAST,
  READ_NAMES,
  READ_PLACE,
  READ_PLACES,
  READ_RANGE,
  READ_SIZES,
  SUM_ENTRIES,
} from './rows.ts';

/** A result of either form of a `Query`. */
type Result = { bytes?: Buffer | number | null; head?: Buffer | null; piece?: Buffer | null };

function blobsOf(results: readonly Result[]): Buffer[] {
  const blobs: Buffer[][] = [];
  for (const { bytes, head, piece } of results) {
    if (typeof bytes === 'number') throw new TooManyBytes(Math.floor(bytes));
    const first = bytes ?? head;
    if (first) blobs.push([first]);
    if (piece) blobs.at(-1)?.push(piece);
  }
  return blobs.map((parts) => (parts.length === 1 ? parts[0] : Buffer.concat(parts)));
}

/** The part of `SqliteEngine` that reads rows. */
export abstract class RowReader {
  protected abstract readonly reader: Handle;
  /** Checks the error of a failed read of keys or entries for damage. */
  protected abstract noteError(error: unknown): void;

  /** @param cacheBytes the size of the writer's page cache. The reader gets a quarter of that */
  protected async openReader(cacheBytes: number): Promise<void> {
    await this.reader.open('reader');
    await this.reader.exec(
      `PRAGMA query_only = 1; PRAGMA cell_size_check = 1; PRAGMA busy_timeout = 5000; PRAGMA cache_size = -${Math.ceil(cacheBytes / 4096)}; PRAGMA mmap_size = 0`,
    );
  }

  /** Reads the first and the last row of the table, and rejects if either shows that the file is damaged. */
  protected async readFirstAndLast(): Promise<void> {
    for (const sql of [READ_FIRST, READ_LAST]) await this.read(keysIn, sql, []);
  }

  /** Runs one of the `READ_` queries, and parses its blob, or the blob of each row. */
  private async read<T>(parse: (bytes: Buffer) => T[], sql: string, params: unknown[]): Promise<T[]> {
    try {
      return blobsOf(await confirmed(() => this.reader.all<Result>(sql, ...params))).flatMap(parse);
    } catch (error) {
      if (!(error instanceof TooManyBytes)) this.noteError(error);
      throw error;
    }
  }

  private readUpTo<T>(parse: (bytes: Buffer) => T[], query: Query, params: unknown[], maxBytes?: number): Promise<T[]> {
    if (maxBytes === undefined) return this.read(parse, query.plain, params);
    return this.read(parse, query.limited, [...params, maxBytes]);
  }

  load(places: number[], maxBytes?: number): Promise<KeyRow[]> {
    if (places.length === 2) return this.read(keysIn, READ_PLACE, places);
    const pairs: number[][] = [];
    for (let i = 0; i < places.length; i += 2) pairs.push([places[i], places[i + 1]]);
    return this.readUpTo(keysIn, READ_PLACES, [JSON.stringify(pairs)], maxBytes);
  }

  async range(db: number, from: number, to: number, limit: number, maxBytes?: number): Promise<KeyRow[]> {
    const rows = await this.readUpTo(keysIn, READ_RANGE, [db, from, to, limit], maxBytes);
    if (rows.length < limit) return rows;
    // The limit may have split the keys that share the last ring position, so all of those keys are read again.
    const last = rows[rows.length - 1].pos;
    if ((await this.rowNames(db, last, last + 1, 1)).length < 2) return rows;
    return [...rows.filter(({ pos }) => pos !== last), ...(await this.load([db, last]))];
  }

  async countFitting(places: [db: number, pos: number][], bytes: number): Promise<number> {
    const [excess] = await this.reader.all<{ i: number }>(FIND_EXCESS, JSON.stringify(places), bytes);
    return excess?.i ?? places.length;
  }

  async bytesAt(places: [db: number, pos: number][]): Promise<number[]> {
    const [{ sizes }] = await this.reader.all<{ sizes: string }>(READ_SIZES, JSON.stringify(places));
    return JSON.parse(sizes);
  }

  async keyNames(db: number, from: number, to: number): Promise<string[]> {
    const rows = await this.reader.all<{ key: Buffer }>(
      'SELECT key FROM keys WHERE db = ? AND pos >= ? AND pos < ?',
      db,
      from,
      to,
    );
    return rows.map((r) => r.key.latin1Slice());
  }

  rowNames(db: number, from: number, to: number, limit: number): Promise<RowName[]> {
    return this.read(namesIn, READ_NAMES, [db, from, to, limit]);
  }

  async entryBytes(db: number, pos: number, key: string): Promise<number> {
    const [{ bytes }] = await this.reader.all<{ bytes: number }>(SUM_ENTRIES, db, pos, Buffer.from(key, 'latin1'));
    return bytes;
  }

  entries(
    db: number,
    pos: number,
    key: string,
    after: EntryRow | null = null,
    limit = Number.MAX_SAFE_INTEGER,
    maxBytes?: number,
  ): Promise<EntryRow[]> {
    const names = [key, after?.field ?? '', after?.actor ?? ''].map((name) => Buffer.from(name, 'latin1'));
    return this.readUpTo(entriesIn, READ_ENTRIES, [db, pos, ...names, after?.hlc ?? -1, limit], maxBytes);
  }

  async due(until: number, limit: number, after: DueRow | null = null): Promise<DueRow[]> {
    const rows = await this.reader.all<{ db: number; pos: number; key: Buffer; deadline: number }>(
      READ_DUE,
      after?.deadline ?? 0,
      after?.db ?? 0,
      after?.pos ?? 0,
      Buffer.from(after?.key ?? '', 'latin1'),
      until,
      limit,
    );
    return rows.map((r) => ({ ...r, key: r.key.latin1Slice() }));
  }

  async isEmpty(): Promise<boolean> {
    const rows = await this.reader.all('SELECT 1 FROM keys LIMIT 1').catch((error) => {
      if (isCorrupt(error)) return null;
      throw error;
    });
    return rows?.length === 0;
  }
}
