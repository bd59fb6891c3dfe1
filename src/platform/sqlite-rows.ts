/**
 * Reads and writes many rows of `data.db` in one statement: their numbers and bytes are packed into a few blobs, which
 * the SQL takes apart. Binding values row by row, or making an object for each row, costs several times as much.
 */
import { ACTOR_BYTES } from '../causality/actors.ts';
import type { EntryRow, KeyRow } from '../ports/engine.ts';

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
 * Columns of `RowBatch.puts`: db, place, start and length of the key, deadline, start and length of the state, spread.
 */
export const KEY_DIGITS = new Digits([5, 16, 10, 10, 16, 10, 10, 1]);
/** Columns of `RowBatch.entryPuts`: db, place, key, field, start of the actor, hlc, payload. */
export const ENTRY_DIGITS = new Digits([5, 16, 10, 10, 10, 10, 10, 16, 10, 10]);

function putKeysSql(): string {
  const [db, pos, key, keyLength, deadline, state, stateLength, spread] = KEY_DIGITS.columns;
  return `INSERT OR REPLACE INTO keys (db, pos, key, deadline, spread, state)
  SELECT ${db}, ${pos}, ${part(key, keyLength)}, ${deadline}, ${spread}, ${part(state, stateLength)} ${EACH_ROW}`;
}

function putEntriesSql(): string {
  const [db, pos, key, keyLength, field, fieldLength, actor, hlc, payload, payloadLength] = ENTRY_DIGITS.columns;
  return `INSERT OR REPLACE INTO entries (db, pos, key, field, actor, hlc, payload)
  SELECT ${db}, ${pos}, ${part(key, keyLength)}, ${part(field, fieldLength)}, ${part(actor, '8')}, ${hlc},
    ${part(payload, payloadLength)} ${EACH_ROW}`;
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
    const actor = text(ACTOR_BYTES);
    const field = text(fieldBytes);
    rows.push({ field, actor, hlc, payload: bytes.subarray(at, (at += payloadBytes)) as Buffer });
  }
  return rows;
}

/** Reads key rows as one blob in the same way, with decimal digits. @param rows a query for all columns */
const readKeys = (rows: string) => `SELECT CAST(group_concat(
    printf('%05d%016d%016d%d%010d%010d', db, pos, deadline, spread, length(key), length(state)) || key || state, '') AS BLOB) AS bytes
  FROM (${rows})`;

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
    const [db, pos, deadline] = [number(5), number(16), number(16)];
    const spread = number(1) === 1;
    const [keyBytes, stateBytes] = [number(10), number(10)];
    const key = bytes.latin1Slice(at, (at += keyBytes));
    rows.push({ db, pos, key, deadline, spread, state: bytes.subarray(at, (at += stateBytes)) as Buffer });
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
