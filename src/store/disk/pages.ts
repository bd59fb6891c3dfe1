/**
 * Reads rows in *pages*, which are limited in bytes as well as in rows, because a single row may hold many megabytes.
 * The engine refuses a read that is too large before it has read any value, and fewer rows are then requested.
 */

import { ENTRY_PAGE_ROWS } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { type Engine, type EntryRow, type KeyRow, TooManyBytes } from '../../ports/engine.ts';

/** The most bytes in one page. A single row may have more. */
export const PAGE_BYTES = tunable('disk-page-bytes', 4 * 1024 * 1024, 64);

/** Calls `read` for `count` rows, or for as many as fit into a page. Returns the rows, and the count that was used. */
export async function readPage<T>(
  count: number,
  read: (count: number, maxBytes?: number) => Promise<T[]>,
): Promise<{ rows: T[]; count: number }> {
  for (;;) {
    try {
      return { rows: await read(count, count > 1 ? PAGE_BYTES.value : undefined), count };
    } catch (error) {
      if (!PAGE_BYTES.countIf(error instanceof TooManyBytes)) throw error;
      count = Math.max(1, Math.min(count >> 1, (error as TooManyBytes).fittingRows));
    }
  }
}

/** Reads the first page of the rows with from <= pos < to. The next page begins at `next`, which is `to` at the end. */
export async function readRange(
  engine: Pick<Engine, 'range'>,
  db: number,
  from: number,
  to: number,
  limit: number,
): Promise<{ rows: KeyRow[]; next: number }> {
  const { rows, count } = await readPage(limit, (most, maxBytes) => engine.range(db, from, to, most, maxBytes));
  return { rows, next: rows.length < count ? to : rows[rows.length - 1].pos + 1 };
}

/** Yields the pages of a key's entry rows that follow `after`. */
export async function* entryPages(
  engine: Engine,
  { db, pos, key }: Pick<KeyRow, 'db' | 'pos' | 'key'>,
  after: EntryRow | null = null,
): AsyncGenerator<EntryRow[]> {
  const read = (most: number, maxBytes?: number) => engine.entries(db, pos, key, after, most, maxBytes);
  for (let most = ENTRY_PAGE_ROWS.value; ;) {
    const { rows, count } = await readPage(most, read);
    yield rows;
    if (!ENTRY_PAGE_ROWS.countIf(rows.length >= count)) return;
    after = rows[rows.length - 1];
    most = Math.min(2 * count, ENTRY_PAGE_ROWS.value);
  }
}
