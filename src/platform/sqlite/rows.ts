/**
 * Reads and writes many rows of `data.db` in one statement: their numbers and bytes are packed into a few blobs, which
 * the SQL takes apart. Binding values row by row, or making an object for each row, costs several times as much.
 */
import { crcOf } from '../../base/hash.ts';
import { ACTOR_BYTES } from '../../causality/actors.ts';
import type { EntryRow, KeyRow, RowBatch } from '../../ports/engine.ts';

/** Most rows of one statement. Each has a number in a temporary table: reading these is faster than counting in SQL. */
export const MOST_ROWS = 4096;
export const MAKE_NUMBERS = `CREATE TEMP TABLE numbers (n INTEGER PRIMARY KEY);
  INSERT INTO numbers WITH RECURSIVE c(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM c LIMIT ${MOST_ROWS}) SELECT n FROM c`;

/**
 * Packs the numbers of rows into a blob, as decimal digits of fixed widths. SQLite reads them in less than half the
 * time of JSON, and most of what the fold writes is rows.
 */
export class Digits {
  private readonly widths: readonly number[];
  private readonly bytes: number;
  /** SQL for each number of a row. */
  readonly columns: string[];

  constructor(widths: readonly number[]) {
    this.widths = widths;
    const bytes = widths.reduce((sum, width) => sum + width);
    this.bytes = bytes;
    let at = 1;
    this.columns = widths.map((width) => {
      at += width;
      return `CAST(substr(?2, n * ${bytes} + ${at - width}, ${width}) AS INTEGER)`;
    });
  }

  write(rows: readonly number[][]): Buffer {
    const { widths } = this;
    const out = Buffer.allocUnsafe(rows.length * this.bytes);
    let at = 0;
    for (const row of rows)
      for (let i = 0; i < widths.length; i++) {
        let v = row[i];
        // a wrong number must not end up in another row
        if (!Number.isSafeInteger(v) || v < 0) throw new Error(`a row's number ${i} is ${v}`);
        const end = at + widths[i];
        for (let d = end - 1; d >= at; d--) {
          const rest = Math.floor(v / 10);
          out[d] = 48 + (v - rest * 10);
          v = rest;
        }
        if (v > 0) throw new Error(`a row's number ${i} has too many digits`);
        at = end;
      }
    return out;
  }
}

/** ?2: the rows' digits; ?3: the number of rows. */
const EACH_ROW = 'FROM temp.numbers WHERE n < ?3';

/** A part of ?1, the blob that the offsets point into. */
const part = (start: string, length: string) => `substr(?1, ${start} + 1, ${length})`;

/**
 * Columns of `RowBatch.puts`: db, place, start and length of the key, deadline, start and length of the state, spread;
 * and the checksum.
 */
export const KEY_DIGITS = new Digits([5, 16, 10, 10, 16, 10, 10, 1, 10]);
/** Columns of `RowBatch.entryPuts`: db, place, key, field, start of the actor, hlc, payload. */
export const ENTRY_DIGITS = new Digits([5, 16, 10, 10, 10, 10, 10, 16, 10, 10]);

function putKeysSql(): string {
  const [db, pos, key, keyLength, deadline, state, stateLength, spread, crc] = KEY_DIGITS.columns;
  return `INSERT OR REPLACE INTO keys (db, pos, key, deadline, spread, state, crc)
  SELECT ${db}, ${pos}, ${part(key, keyLength)}, ${deadline}, ${spread}, ${part(state, stateLength)}, ${crc}
  ${EACH_ROW}`;
}

function putEntriesSql(): string {
  const [db, pos, key, keyLength, field, fieldLength, actor, hlc, payload, payloadLength] = ENTRY_DIGITS.columns;
  return `INSERT OR REPLACE INTO entries (db, pos, key, field, actor, hlc, payload)
  SELECT ${db}, ${pos}, ${part(key, keyLength)}, ${part(field, fieldLength)}, ${part(actor, '8')}, ${hlc},
    ${part(payload, payloadLength)} ${EACH_ROW}`;
}

/** What a row's numbers add to its checksum. Its place is checked against its name (`store/disk/damage`). */
function mixOf(db: number, deadline: number, spread: number): number {
  return Math.imul(2 * db + spread, 0x9e3779b1) ^ Math.imul(deadline / 2 ** 32, 0x85ebca6b) ^ deadline;
}

/** Adds its checksum to each of `RowBatch.puts`. */
export function addRowChecksums({ bytes, puts }: RowBatch): void {
  for (const row of puts) {
    const [db, , key, keyLength, deadline, state, stateLength, spread] = row;
    const crc = crcOf(bytes, state, state + stateLength, crcOf(bytes, key, key + keyLength));
    row[8] = (crc ^ mixOf(db, deadline, spread)) >>> 0;
  }
}

export const PUT_KEYS = putKeysSql();
export const PUT_ENTRIES = putEntriesSql();

/**
 * Reads entry rows as one blob, which costs a quarter of reading them one by one. Each row is: its numbers in
 * hexadecimal digits (length of the field, hlc, length of the payload), actor, field, payload.
 */
export const READ_ENTRIES = `SELECT CAST(group_concat(
    printf('%08x%014x%08x', length(field), hlc, length(payload)) || actor || field || payload, '') AS BLOB) AS bytes
  FROM (SELECT field, actor, hlc, payload FROM entries WHERE db = ? AND pos = ? AND key = ?
    AND (field, actor, hlc) > (?, ?, ?) ORDER BY field, actor, hlc LIMIT ?)`;

export function entriesIn(bytes: Buffer): EntryRow[] {
  const rows: EntryRow[] = [];
  let at = 0;
  const number = (digits: number) => Number.parseInt(bytes.latin1Slice(at, (at += digits)), 16);
  const text = (length: number) => bytes.latin1Slice(at, (at += length));
  while (at < bytes.length) {
    const fieldBytes = number(8);
    const hlc = number(14);
    const payloadBytes = number(8);
    // the key's checksum reveals that the rest is missing
    if (!(at + ACTOR_BYTES + fieldBytes + payloadBytes <= bytes.length && fieldBytes >= 0 && payloadBytes >= 0)) break;
    const actor = text(ACTOR_BYTES);
    const field = text(fieldBytes);
    rows.push({ field, actor, hlc, payload: bytes.subarray(at, (at += payloadBytes)) as Buffer });
  }
  return rows;
}

/** In place of a checksum: the row was written before there were any. */
const NO_CRC = 2 ** 32;
/** In place of a row that is none of ours. */
const MALFORMED = '!';
const LARGEST = Number.MAX_SAFE_INTEGER;
/** A damaged number of a database is looked for among this many. */
const LIKELY_DATABASES = 256;

/**
 * Reads key rows as one blob in the same way, with decimal digits. A damaged number must not take more of them.
 * @param rows a query for all columns
 */
const readKeys = (rows: string) => `SELECT CAST(group_concat(iif(
    typeof(key) = 'blob' AND typeof(state) = 'blob' AND db BETWEEN 0 AND 99999 AND pos BETWEEN 0 AND ${LARGEST},
    printf('%05d%016d%016d%d%010d%010d%010d', db, pos, deadline & ${LARGEST}, spread & 1,
      ifnull(crc & ${NO_CRC - 1}, ${NO_CRC}), length(key), length(state)) || key || state,
    '${MALFORMED}'), '') AS BLOB) AS bytes
  FROM (${rows})`;

export const READ_FIRST = readKeys('SELECT * FROM keys ORDER BY db, pos LIMIT 1');
export const READ_LAST = readKeys('SELECT * FROM keys ORDER BY db DESC, pos DESC LIMIT 1');
export const READ_PLACE = readKeys('SELECT * FROM keys WHERE db = ? AND pos = ?');
export const READ_PLACES = readKeys(
  'SELECT k.* FROM json_each(?) j CROSS JOIN keys k ON k.db = j.value->>0 AND k.pos = j.value->>1',
);
export const READ_RANGE = readKeys('SELECT * FROM keys WHERE db = ? AND pos >= ? AND pos < ? ORDER BY pos LIMIT ?');

/** The rows that it returns share the blob's memory. */
export function keysIn(bytes: Buffer): KeyRow[] {
  const rows: KeyRow[] = [];
  let at = 0;
  const number = (digits: number) => {
    let n = 0;
    for (const end = at + digits; at < end; at++) n = 10 * n + (bytes[at] - 48);
    return n;
  };
  while (at < bytes.length) {
    if (bytes[at] === MALFORMED.charCodeAt(0)) throw new Error('SQLITE_CORRUPT: a row is malformed');
    const [db, pos, deadline, spread] = [number(5), number(16), number(16), number(1)];
    const [crc, keyBytes, stateBytes] = [number(10), number(10), number(10)];
    const mix = crc === NO_CRC ? mixOf(db, deadline, spread) : crc ^ crcOf(bytes, at, at + keyBytes + stateBytes);
    const key = bytes.latin1Slice(at, (at += keyBytes));
    const state = bytes.subarray(at, (at += stateBytes)) as Buffer;
    if (mix === mixOf(db, deadline, spread)) {
      rows.push({ db, pos, key, deadline, spread: spread === 1, state });
      continue;
    }
    for (let other = 0; other < LIKELY_DATABASES; other++)
      if (mix === mixOf(other, deadline, spread)) throw new Error('SQLITE_CORRUPT: a row is in the wrong database');
    rows.push({ db, pos, key, deadline, spread: false, state: Buffer.alloc(0) });
  }
  return rows;
}

// below, `value` is the array of a row's numbers, and ?1 the blob that their offsets point into
export const DELETE_KEYS = `DELETE FROM keys WHERE (db, pos, key) IN
  (SELECT value->>0, value->>1, substr(?1, (value->>2) + 1, value->>3) FROM json_each(?2))`;
export const DELETE_ENTRIES = `DELETE FROM entries WHERE (db, pos, key, field, actor, hlc) IN
  (SELECT value->>0, value->>1, substr(?1, (value->>2) + 1, value->>3), substr(?1, (value->>4) + 1, value->>5),
    substr(?1, (value->>6) + 1, 8), value->>7 FROM json_each(?2))`;
export const CLEAR_ENTRIES = `DELETE FROM entries WHERE (db, pos, key) IN
  (SELECT value->>0, value->>1, substr(?1, (value->>2) + 1, value->>3) FROM json_each(?2))`;
