/**
 * Stores the long values of rows in the table `pieces` of `data.db` (docs/internals/STORAGE.md, "Formats").
 *
 * SQLite packs long rows badly. In `keys` and `entries` a row of more than 1,002 bytes takes an overflow page, which
 * every search that passes the row must read. In a table with rowids, two rows of just over half a page take two pages.
 * So a long value is cut into pieces that fill pages well, and its row holds only their *address*.
 *
 * Pieces have no checksum and no key name. The row's checksum covers them, so a bad or missing piece shows as damage to
 * its key.
 */
import { assert } from '../../base/assert.ts';
import { Digits, EACH_ROW, part } from './digits.ts';
import type { Handle } from './files.ts';

export const PIECES_SCHEMA = 'CREATE TABLE IF NOT EXISTS pieces (id INTEGER PRIMARY KEY, bytes BLOB NOT NULL);';

/** A value stays in its row if it has no more bytes than this, together with the row's name. */
const ROW_BYTES = 480;
/** The most bytes of a short piece: seven of them fill a page. */
const PIECE_BYTES = 568;
/**
 * In SQLite's file format, a row of `LOCAL_BYTES` plus a multiple of `OVERFLOW_BYTES` fills its overflow pages exactly.
 */
const LOCAL_BYTES = 489;
const OVERFLOW_BYTES = 4092;
/** A longer value needs no short pieces, because it wastes less than a page. */
const MAX_CUT_BYTES = 16 * 1024;
/**
 * A longer value is cut into *large* pieces, each of which has a statement of its own. The driver and SQLite together
 * make five copies of what a statement writes.
 */
const LARGE_BYTES = 1024 * 1024;

/** The most pieces, and so the most IDs, that one value may use. */
const MAX_PIECES = 16;
/**
 * Ids from one address to the next. No power of two is a multiple of this, so a flipped bit in a row never leads to
 * the pieces of another row, which would be deleted with it.
 */
const STRIDE = 3 * MAX_PIECES;
/**
 * The number of addresses in each database. Addresses are assigned in increasing order from 1, so new values fill new
 * pages and touch no old ones. At 10,000 new values a second they last for 27 years. With `MAX_DATABASES` the IDs just
 * fit into 63 bits.
 */
const ADDRESSES = 2 ** 43;
export const ADDRESS_DIGITS = 13;

export const isLong = (nameBytes: number, valueBytes: number) => valueBytes > 0 && nameBytes + valueBytes > ROW_BYTES;

// ---------------------------------------------------------------------- SQL; `row` names a row with the column `at`

/**
 * SQL for the ID of a value's first piece, which the column `at` holds. The ID is too large for a JavaScript number.
 */
export const firstId = (db: string, address: string) => `((${db}) * ${ADDRESSES} + nullif(${address}, 0)) * ${STRIDE}`;

const isPieceAt = (id: string) => `p.id BETWEEN ${id} AND ${id} + ${MAX_PIECES - 1}`;

/** SQL for a row's address. It is NULL if the row has no address, or a damaged one. */
export const addressOf = (row: string) =>
  `iif(${row}.at % ${STRIDE} = 0 AND ${row}.at / ${STRIDE * ADDRESSES} = ${row}.db, ${row}.at / ${STRIDE} % ${ADDRESSES}, NULL)`;

/** SQL for a row's value, whether that is stored in the row or in pieces. */
export const contentOf = (row: string, column: string) => `iif(${row}.at IS NULL, ${row}.${column},
  (SELECT CAST(ifnull(group_concat(p.bytes, ''), '') AS BLOB) FROM pieces p WHERE ${isPieceAt(`${row}.at`)}))`;

const lengthOfPieces = (row: string) =>
  `(SELECT total(octet_length(p.bytes)) FROM pieces p WHERE ${isPieceAt(`${row}.at`)})`;

/** SQL for the length of a row's value, including its pieces. */
export const lengthOf = (row: string, column: string) => `(length(${row}.${column}) + ${lengthOfPieces(row)})`;

/**
 * SQL for a query with one result for each of the rows `r`, or for each piece of a row whose value is large. The column
 * `head` is NULL in all but a row's first result.
 * @param head returns SQL for a row's bytes, from SQL for its value without the large pieces, and for its whole length
 */
export function readPieces(head: (value: string, length: string) => string, column: string, rows: string): string {
  const isLarge = `r.size > ${LARGE_BYTES}`;
  const isFirst = `p.id IS NULL OR p.id = (SELECT min(p.id) FROM pieces p WHERE ${isPieceAt('r.at')})`;
  return `SELECT CAST(p.bytes AS BLOB) AS piece,
      iif(${isFirst}, CAST(${head('content', `iif(${isLarge}, r.size, length(content))`)} AS BLOB), NULL) AS head
    FROM (SELECT r.*, iif(${isLarge}, x'', ${contentOf('r', column)}) AS content
      FROM (SELECT r.*, ${lengthOfPieces('r')} AS size FROM ${rows}) r LIMIT -1) r
    LEFT JOIN pieces p ON ${isLarge} AND ${isPieceAt('r.at')}`;
}

/** Deletes the pieces of the rows `r` of a join, before these are deleted. */
export const deletePiecesOf = (rows: string) => `DELETE FROM pieces WHERE id IN
  (SELECT p.id FROM ${rows} CROSS JOIN pieces p ON ${addressOf('r')} NOT NULL AND ${isPieceAt('r.at')})`;

/** SQL for the first piece ID of the database ?1. The cast is needed because `node:sqlite` binds numbers as floats. */
const FIRST_OF_DATABASE = `CAST(?1 AS INTEGER) * ${STRIDE * ADDRESSES}`;
const FIRST_OF_NEXT = `${FIRST_OF_DATABASE} + ${STRIDE * ADDRESSES}`;
export const ARE_OF_DATABASE = `id >= ${FIRST_OF_DATABASE} AND id < ${FIRST_OF_NEXT}`;
export const FIND_OTHER_PIECES = `SELECT 1 FROM pieces WHERE id < ${FIRST_OF_DATABASE}
  UNION ALL SELECT 1 FROM pieces WHERE id >= ${FIRST_OF_NEXT} LIMIT 1`;

/** The columns are db, address, and the number of the first piece to delete. */
const FROM_DIGITS = new Digits([5, ADDRESS_DIGITS, 2]);
const PIECES_FROM = (([db, address, piece]) => `${EACH_ROW} CROSS JOIN pieces p
  ON p.id BETWEEN ${firstId(db, address)} + ${piece} AND ${firstId(db, address)} + ${MAX_PIECES - 1}`)(
  FROM_DIGITS.columns,
);
const DELETE_FROM = `DELETE FROM pieces WHERE id IN (SELECT p.id FROM ${PIECES_FROM})`;
const FIND_LAST = `SELECT id / ${STRIDE} % ${ADDRESSES} AS address FROM pieces WHERE ${ARE_OF_DATABASE} ORDER BY id DESC LIMIT 1`;

/** Columns: db, address, number of the piece, its start and length. */
const PIECE_DIGITS = new Digits([5, ADDRESS_DIGITS, 2, 10, 10]);
const INTO_PIECES = (([db, address, piece, start, length]) =>
  `INTO pieces (id, bytes) SELECT ${firstId(db, address)} + ${piece}, ${part(start, length)} FROM ${EACH_ROW}`)(
  PIECE_DIGITS.columns,
);
const ADD_PIECES = `INSERT ${INTO_PIECES}`;
const REPLACE_PIECES = `REPLACE ${INTO_PIECES}`;

// ---------------------------------------------------------------------- writing

export interface LongValue {
  db: number;
  /** The value's offset in the buffer that is passed with it. */
  start: number;
  length: number;
  /** The value's address, or 0 until it has been given one. */
  address: number;
}

/**
 * Overwrites the values at existing addresses. A value of length 0 only deletes the old one. A piece that keeps its
 * length moves no other pieces, so little more than its own page is written.
 */
export async function replaceValues(file: Handle, bytes: Buffer, values: readonly LongValue[]): Promise<void> {
  const pieces: number[][] = [];
  const rests = values.map((value) => [value.db, value.address, cut(value, pieces)]);
  await FROM_DIGITS.run(file, DELETE_FROM, null, rests);
  await writePieces(file, REPLACE_PIECES, bytes, pieces);
}

/** Stores values, and gives each an address. */
export async function addValues(file: Handle, bytes: Buffer, values: readonly LongValue[]): Promise<void> {
  const last = new Map<number, number>();
  for (const value of values) {
    value.address = 1 + (last.get(value.db) ?? (await lastAddress(file, value.db)));
    assert(value.address < ADDRESSES, 'a database has addresses left for long values');
    last.set(value.db, value.address);
  }
  const pieces: number[][] = [];
  for (const value of values) cut(value, pieces);
  await writePieces(file, ADD_PIECES, bytes, pieces);
}

/** Writes pieces. Each statement gets a span of at most `LARGE_BYTES` of the bytes, or else one large piece. */
async function writePieces(file: Handle, sql: string, bytes: Buffer, pieces: readonly number[][]): Promise<void> {
  const endOf = (i: number) => pieces[i][3] + pieces[i][4];
  for (let first = 0, next = 1; first < pieces.length; first = next++) {
    const from = pieces[first][3];
    while (next < pieces.length && pieces[next][3] >= endOf(next - 1) && endOf(next) - from <= LARGE_BYTES) next++;
    const span = bytes.subarray(from, endOf(next - 1)) as Buffer;
    const some = pieces.slice(first, next).map(([db, address, n, at, length]) => [db, address, n, at - from, length]);
    await PIECE_DIGITS.run(file, sql, span, some);
  }
}

async function lastAddress(file: Handle, db: number): Promise<number> {
  const [last] = await file.all<{ address: number }>(FIND_LAST, db);
  return last?.address ?? 0;
}

/** Adds the numbers of a value's pieces to a list. Returns how many pieces it has. */
function cut({ db, address, start, length }: LongValue, pieces: number[][]): number {
  const largeBytes = Math.max(LARGE_BYTES, Math.ceil(length / MAX_PIECES));
  let n = 0;
  for (let at = 0; at < length; n++) {
    const size = length > LARGE_BYTES ? Math.min(length - at, largeBytes) : nextPieceBytes(length - at);
    pieces.push([db, address, n, start + at, size]);
    at += size;
  }
  return n;
}

/**
 * Returns the size of the next piece: first as much as fills whole overflow pages, then short pieces of equal length.
 */
function nextPieceBytes(left: number): number {
  if (left > MAX_CUT_BYTES) return left;
  if (left >= LOCAL_BYTES + OVERFLOW_BYTES) return left - ((left - LOCAL_BYTES) % OVERFLOW_BYTES);
  return Math.ceil(left / Math.ceil(left / PIECE_BYTES));
}
