/**
 * The tables of `data.db`, and the SQL statements that write and read many rows at once. A query returns all its rows
 * as one blob, because letting the driver create an object for each row costs several times as much.
 */
import { crcOf } from '../../base/hash.ts';
import { pushAll } from '../../base/lists.ts';
import { ACTOR_BYTES } from '../../causality/actors.ts';
import type { EntryRow, KeyRow, RowBatch, RowMove, RowName } from '../../ports/engine.ts';
import { Digits, EACH_ROW, part } from './digits.ts';
import type { Handle } from './files.ts';
import { META_SCHEMA } from './meta.ts';
import {
  ADDRESS_DIGITS,
  ARE_OF_DATABASE,
  addressOf,
  addValues,
  contentOf,
  deletePiecesOf,
  FIND_OTHER_PIECES,
  firstId,
  isLong,
  type LongValue,
  lengthOf,
  PIECES_SCHEMA,
  readPieces,
  replaceValues,
} from './pieces.ts';

export const DATA_SCHEMA = `
  CREATE TABLE IF NOT EXISTS keys (
    db INTEGER NOT NULL, pos INTEGER NOT NULL, key BLOB NOT NULL,
    deadline INTEGER NOT NULL, spread INTEGER NOT NULL, state BLOB NOT NULL, crc INTEGER,
    at INTEGER, mark_batch INTEGER, mark_offset INTEGER,
    PRIMARY KEY (db, pos, key)) WITHOUT ROWID;
  CREATE INDEX IF NOT EXISTS keys_deadline ON keys (deadline) WHERE deadline > 0;
  CREATE TABLE IF NOT EXISTS entries (
    db INTEGER NOT NULL, pos INTEGER NOT NULL, key BLOB NOT NULL, field BLOB NOT NULL,
    actor BLOB NOT NULL, hlc INTEGER NOT NULL, payload BLOB NOT NULL, at INTEGER,
    PRIMARY KEY (db, pos, key, field, actor, hlc)) WITHOUT ROWID;
  ${PIECES_SCHEMA}
  ${META_SCHEMA}`;

/**
 * Gives the tables of 0.3.0 and older the columns of schema 5, which takes no time. Their long values stay in the rows
 * until those are written again, because a row is readable in both forms.
 */
export async function addNewColumns(file: Handle): Promise<void> {
  const columns = await file.all<{ name: string }>('PRAGMA table_info(keys)');
  if (columns.some(({ name }) => name === 'at')) return;
  await file.exec(`ALTER TABLE keys ADD COLUMN at INTEGER; ALTER TABLE entries ADD COLUMN at INTEGER;
    ALTER TABLE keys ADD COLUMN mark_batch INTEGER; ALTER TABLE keys ADD COLUMN mark_offset INTEGER`);
}

// ---------------------------------------------------------------------- writing

/**
 * Describes how to write the rows of one table. Each row is an array of numbers that begins with db and ring position.
 */
interface Puts {
  digits: Digits;
  /** Finds the addresses of the rows that will be replaced. */
  find: string;
  put: string;
  /** The index of the value's offset in a row's numbers. The value's length is the next number. */
  value: number;
  nameBytes(row: number[]): number;
  /** Returns the offset at which the last part of a row's name ends. */
  nameEnd(row: number[]): number;
}

/** SQL that finds the addresses of existing long values. It skips the lookups if the file has no pieces. */
const findAddresses = (table: string, name: string) => `SELECT n, ${addressOf('r')} AS address
  FROM ${EACH_ROW} CROSS JOIN ${table} r ON ${name} WHERE EXISTS (SELECT 1 FROM pieces) AND address NOT NULL`;

function keyPuts(): Puts {
  // The columns of `RowBatch.puts`, the checksum and the address.
  const digits = new Digits([5, 16, 10, 10, 16, 10, 10, 1, 16, 10, 10, ADDRESS_DIGITS]);
  const [db, pos, key, keyLength, deadline, state, stateLength, spread, batch, offset, crc, address] = digits.columns;
  return {
    digits,
    find: findAddresses('keys', `r.db = ${db} AND r.pos = ${pos} AND r.key = ${part(key, keyLength)}`),
    put: `INSERT OR REPLACE INTO keys (db, pos, key, deadline, spread, state, crc, at, mark_batch, mark_offset)
      SELECT ${db}, ${pos}, ${part(key, keyLength)}, ${deadline}, ${spread}, ${part(state, stateLength)}, ${crc},
        ${firstId(db, address)}, ${batch}, ${offset} FROM ${EACH_ROW}`,
    value: 5,
    nameBytes: (row) => row[3],
    nameEnd: (row) => row[2] + row[3],
  };
}

function entryPuts(): Puts {
  // The columns of `RowBatch.entryPuts`, and the address.
  const digits = new Digits([5, 16, 10, 10, 10, 10, 10, 16, 10, 10, ADDRESS_DIGITS]);
  const [db, pos, key, keyLength, field, fieldLength, actor, hlc, payload, payloadLength, address] = digits.columns;
  const name = `${db}, ${pos}, ${part(key, keyLength)}, ${part(field, fieldLength)}, ${part(actor, `${ACTOR_BYTES}`)}, ${hlc}`;
  return {
    digits,
    find: findAddresses('entries', `(r.db, r.pos, r.key, r.field, r.actor, r.hlc) = (${name})`),
    put: `INSERT OR REPLACE INTO entries (db, pos, key, field, actor, hlc, payload, at)
      SELECT ${name}, ${part(payload, payloadLength)}, ${firstId(db, address)} FROM ${EACH_ROW}`,
    value: 8,
    nameBytes: (row) => row[3] + row[5],
    nameEnd: (row) => Math.max(row[2] + row[3], row[4] + row[5], row[6] + ACTOR_BYTES),
  };
}

const KEY_PUTS = keyPuts();
const ENTRY_PUTS = entryPuts();

/**
 * Returns the offset at which the names and short values of these rows end. Every statement copies its bytes twice, and
 * a batch may end with a value of many megabytes that only the statement for pieces needs. The result is at least 1,
 * because `substr` does not work on an empty blob.
 */
function endOfRows(table: Puts, rows: readonly number[][]): number {
  let end = 1;
  for (const row of rows) {
    const length = row[table.value + 1];
    end = Math.max(end, table.nameEnd(row), isLong(table.nameBytes(row), length) ? 0 : row[table.value] + length);
  }
  return end;
}

/**
 * Writes rows, and stores their long values in pieces. A value that stays long keeps its address, so that the pages
 * around it stay full.
 * @param rows are modified. The last number of each is the address, and must be 0 on entry
 */
async function put(file: Handle, table: Puts, bytes: Buffer, rows: number[][]): Promise<void> {
  const { digits, value } = table;
  const head = bytes.subarray(0, endOfRows(table, rows)) as Buffer;
  const found = await digits.run<{ n: number; address: number }>(file, table.find, head, rows);
  const old = new Map(found.map(({ n, address }) => [n, address]));
  const values: (LongValue & { row: number[] })[] = [];
  rows.forEach((row, n) => {
    const length = isLong(table.nameBytes(row), row[value + 1]) ? row[value + 1] : 0;
    const address = old.get(n) ?? 0;
    if (length > 0 || address > 0) values.push({ row, db: row[0], start: row[value], length, address });
  });
  const [kept, fresh] = [values.filter(({ address }) => address > 0), values.filter(({ address }) => address === 0)];
  await replaceValues(file, bytes, kept);
  await addValues(file, bytes, fresh);
  for (const { row, length, address } of values) {
    if (length === 0) continue;
    row[value + 1] = 0;
    row[row.length - 1] = address;
  }
  await digits.run(file, table.put, head, rows);
}

/**
 * The statements that delete rows by the first columns of their names. ?2 has the arrays of their numbers as JSON, and
 * ?1 the bytes that these point into.
 */
function deletion(table: string, columns: string[], name: string): string[] {
  const ofRow = columns.map((column) => `r.${column}`);
  return [
    deletePiecesOf(`json_each(?2) j CROSS JOIN ${table} r ON (${ofRow}) = (${name})`),
    `DELETE FROM ${table} WHERE (${columns}) IN (SELECT ${name} FROM json_each(?2) j)`,
  ];
}

const KEY_NAME = ['db', 'pos', 'key'];
const ENTRY_NAME = [...KEY_NAME, 'field', 'actor', 'hlc'];
const NAMED_KEY = 'j.value->>0, j.value->>1, substr(?1, (j.value->>2) + 1, j.value->>3)';
const NAMED_ENTRY = `${NAMED_KEY}, substr(?1, (j.value->>4) + 1, j.value->>5),
  substr(?1, (j.value->>6) + 1, ${ACTOR_BYTES}), j.value->>7`;
const DELETE_KEYS = deletion('keys', KEY_NAME, NAMED_KEY);
const CLEAR_ENTRIES = deletion('entries', KEY_NAME, NAMED_KEY);
const DELETE_ENTRIES = deletion('entries', ENTRY_NAME, NAMED_ENTRY);

/** A key whose entry rows are obsolete, with its name in hexadecimal digits. */
export type Orphan = { db: number; pos: number; hex: string };
const FIND_ORPHANS = `SELECT j.value->>0 AS db, j.value->>1 AS pos, hex(substr(?1, (j.value->>2) + 1, j.value->>3))
  AS hex FROM json_each(?2) j WHERE EXISTS (SELECT 1 FROM entries WHERE (${KEY_NAME}) = (${NAMED_KEY}))`;
const ORPHANED = `(SELECT r.* FROM (SELECT DISTINCT value FROM json_each(?1)) j
  CROSS JOIN entries r ON (r.db, r.pos, r.key) = (j.value->>'db', j.value->>'pos', unhex(j.value->>'hex'))
  WHERE NOT EXISTS (SELECT 1 FROM keys k WHERE (k.db, k.pos, k.key) = (r.db, r.pos, r.key) AND k.spread) LIMIT ?2) r`;

/** Deletes up to `limit` entry rows of a JSON list of orphans. Returns true if none was left. */
export async function deleteOrphans(file: Handle, orphans: string, limit: number): Promise<boolean> {
  await file.run(deletePiecesOf(ORPHANED), orphans, limit);
  const sql = `DELETE FROM entries WHERE (${ENTRY_NAME}) IN (SELECT ${ENTRY_NAME} FROM ${ORPHANED}) RETURNING 1`;
  return (await file.all(sql, orphans, limit)).length === 0;
}

/**
 * Returns what a row's numeric columns contribute to its checksum. The ring position is left out, because it is checked
 * against the key name (`store/disk/damage`). A row without a journal position has 0 for `batch` and `offset`, which
 * contributes nothing.
 */
function mixOf(db: number, deadline: number, spread: number, batch: number, offset: number): number {
  const position =
    Math.imul(batch, 0xc2b2ae35) ^ Math.imul(batch / 2 ** 32, 0x165667b1) ^ Math.imul(offset, 0x27d4eb2f);
  return Math.imul(2 * db + spread, 0x9e3779b1) ^ Math.imul(deadline / 2 ** 32, 0x85ebca6b) ^ deadline ^ position;
}

/**
 * Writes a batch, one statement at a time, because the package `sqlite3` may reorder concurrent statements.
 * @param orphans if given, receives the keys that get no new entries, and their old entries stay for `deleteOrphans`
 */
export async function writeRows(file: Handle, batch: RowBatch, orphans?: Orphan[]): Promise<void> {
  const { bytes } = batch;
  const remove = async (statements: string[], rows: number[][]) => {
    if (rows.length > 0) for (const sql of statements) await file.run(sql, bytes, JSON.stringify(rows));
  };
  const spreadAt = new Set(batch.puts.filter((row) => row[7] === 1).map((row) => row[1]));
  const clears = batch.entryClears.concat(batch.deletes);
  const later = clears.filter(([, pos]) => !spreadAt.has(pos));
  const now = orphans ? clears.filter(([, pos]) => spreadAt.has(pos)) : clears;
  if (orphans && later.length > 0) pushAll(orphans, await file.all<Orphan>(FIND_ORPHANS, bytes, JSON.stringify(later)));
  await remove(CLEAR_ENTRIES, now);
  await remove(DELETE_KEYS, batch.deletes);
  await remove(DELETE_ENTRIES, batch.entryDeletes);
  const entries = batch.entryPuts.map((row) => [...row, 0]);
  await put(file, ENTRY_PUTS, bytes, entries);
  const keys = batch.puts.map(([db, pos, key, keyLength, deadline, state, length, spread, seq = 0, offset = 0]) => {
    const ofBytes = crcOf(bytes, state, state + length, crcOf(bytes, key, key + keyLength));
    const crc = (ofBytes ^ mixOf(db, deadline, spread, seq, offset)) >>> 0;
    return [db, pos, key, keyLength, deadline, state, length, spread, seq, offset, crc, 0];
  });
  await put(file, KEY_PUTS, bytes, keys);
}

const MOVES = ['keys', 'entries'].map(
  (table) => `UPDATE ${table} SET pos = m.target FROM (
    SELECT value->>0 AS db, value->>1 AS pos, substr(?1, (value->>2) + 1, value->>3) AS key, value->>4 AS target
    FROM json_each(?2)) m WHERE ${table}.db = m.db AND ${table}.pos = m.pos AND ${table}.key = m.key`,
);

/** Moves rows to other ring positions. Checksums stay valid, since none covers the position. */
export async function moveRows(file: Handle, db: number, moves: readonly RowMove[]): Promise<void> {
  let names = '';
  const rows = moves.map(({ pos, key, to }) => [db, pos, (names += key).length - key.length, key.length, to]);
  // A space is appended because `substr` does not work on an empty blob.
  const bytes = Buffer.from(`${names} `, 'latin1');
  for (const sql of MOVES) await file.run(sql, bytes, JSON.stringify(rows));
}

/** Deletes a database's rows, or about `limit` of them, beginning with the keys. Returns true if none is left. */
export async function clearDatabase(file: Handle, db: number, limit?: number): Promise<boolean> {
  const others = (table: string) =>
    `SELECT 1 FROM ${table} WHERE db < ?1 UNION ALL SELECT 1 FROM ${table} WHERE db > ?1 LIMIT 1`;
  for (const [table, findOthers, isOwn, name] of [
    ['keys', others('keys'), 'db = ?1', KEY_NAME.join()],
    ['entries', others('entries'), 'db = ?1', ENTRY_NAME.join()],
    ['pieces', FIND_OTHER_PIECES, ARE_OF_DATABASE, 'id'],
  ]) {
    const some = `DELETE FROM ${table} WHERE (${name}) IN (SELECT ${name} FROM ${table} WHERE ${isOwn} LIMIT ?2)`;
    // A DELETE without a condition frees whole pages and writes none of them, so it works on a full disk.
    if ((await file.all(findOthers, db)).length === 0) await file.exec(`DELETE FROM ${table}`);
    else if (limit === undefined) await file.run(`DELETE FROM ${table} WHERE ${isOwn}`, db);
    else if ((await file.all(`${some} RETURNING 1`, db, limit)).length === limit) return false;
  }
  return true;
}

// ---------------------------------------------------------------------- reading

/**
 * Two forms of a query. `limited` returns all rows as one blob, and has a further parameter: the most bytes that the
 * rows may have. If they have more, it reads no value, and returns the number of rows that would fit in place of the
 * blob. `plain` is for rows of any size. It returns large pieces one by one, because joining them in SQL takes six
 * copies.
 */
export interface Query {
  plain: string;
  limited: string;
}

/** Describes how a query returns the rows `r` of one table. */
interface Reads {
  /** The column with the rows' values, and the other columns that `row` uses. */
  value: string;
  others: string;
  /** Returns SQL for a row's bytes. These end with `value`, and announce `length` bytes for it. */
  row(value: string, length: string): string;
}

/** @param rows the SQL after FROM, for rows `r` */
function plainQuery({ value, row }: Reads, rows: string): string {
  return readPieces(row, value, rows);
}

/**
 * @param rows the SQL after FROM, for rows `r`. It needs a LIMIT, or SQLite fetches the pieces for each use of a value
 * @param most the parameter for the limit, which follows the numbered parameters of `rows`
 */
function query(reads: Reads, rows: string, most: string): Query {
  const { value, others, row } = reads;
  const sizes = `SELECT length(r.key) + ${lengthOf('r', value)} AS size FROM ${rows}`;
  const blob = `SELECT CAST(group_concat(${row('content', 'length(content)')}, '') AS BLOB)
    FROM (SELECT ${others}, ${contentOf('r', value)} AS content FROM ${rows})`;
  return {
    plain: plainQuery(reads, rows),
    limited: `SELECT iif(total(size) > ${most}, ${most} / avg(size), (${blob})) AS bytes FROM (${sizes})`,
  };
}

/** An entry row is: three numbers in hexadecimal digits (field's length, hlc, payload's length), actor, field, payload. */
const ENTRY_READS: Reads = {
  value: 'payload',
  others: 'field, actor, hlc',
  row: (payload, length) => `printf('%08x%014x%08x', length(field), hlc, ${length}) || actor || field || ${payload}`,
};

const ENTRIES_AFTER = `entries r WHERE db = ?1 AND pos = ?2 AND key = ?3 AND (field, actor, hlc) > (?4, ?5, ?6)
  ORDER BY field, actor, hlc LIMIT ?7`;
export const READ_ENTRIES = query(ENTRY_READS, ENTRIES_AFTER, '?8');

export const SUM_ENTRIES = `SELECT total(${lengthOf('r', 'payload')}) AS bytes FROM entries r WHERE db = ? AND pos = ? AND key = ?`;

/** SQL for the size of the rows at the place `j`, which is a JSON pair (db, pos). */
const BYTES_AT_PLACE = `(SELECT total(${lengthOf('r', 'state')} + iif(r.spread, (
    SELECT total(${lengthOf('e', 'payload')}) FROM entries e WHERE e.db = r.db AND e.pos = r.pos), 0))
  FROM keys r WHERE r.db = j.value->>0 AND r.pos = j.value->>1)`;

/** Reads the sizes at a JSON list of places, as a JSON list. */
export const READ_SIZES = `SELECT json_group_array(${BYTES_AT_PLACE}) AS sizes FROM json_each(?) j`;

/**
 * Finds the first of some places at which their rows add up to more than a number of bytes. The parameters are a JSON
 * list of pairs (db, pos), and that number. SQLite does not look at the places behind the one that it finds.
 */
export const FIND_EXCESS = `SELECT i FROM (SELECT j.key AS i, sum(${BYTES_AT_PLACE}) OVER (ROWS UNBOUNDED PRECEDING) AS bytes
  FROM json_each(?) j) WHERE bytes > ? LIMIT 1`;

export function entriesIn(bytes: Buffer): EntryRow[] {
  const rows: EntryRow[] = [];
  let at = 0;
  const number = (digits: number) => Number.parseInt(bytes.latin1Slice(at, (at += digits)), 16);
  const text = (length: number) => bytes.latin1Slice(at, (at += length));
  while (at < bytes.length) {
    const fieldBytes = number(8);
    const hlc = number(14);
    const payloadBytes = number(8);
    // Reading stops at a malformed row. The key's checksum then reveals that entries are missing.
    if (!(at + ACTOR_BYTES + fieldBytes + payloadBytes <= bytes.length && fieldBytes >= 0 && payloadBytes >= 0)) break;
    const actor = text(ACTOR_BYTES);
    const field = text(fieldBytes);
    rows.push({ field, actor, hlc, payload: bytes.subarray(at, (at += payloadBytes)) as Buffer });
  }
  return rows;
}

/** The value that stands for a missing checksum, in a row written before schema 4. */
const NO_CRC = 2 ** 32;
/** The marker that a query emits for a row whose columns have the wrong types or ranges. */
const MALFORMED = '!';
const LARGEST = Number.MAX_SAFE_INTEGER;
/** If a row fails its checksum, this many database numbers are tried, to detect a damaged `db` column. */
const LIKELY_DATABASES = 256;

/** A key row has its numbers in decimal digits. They are masked, so that a damaged one can't exceed its width. */
const KEY_READS: Reads = {
  value: 'state',
  others: 'r.db, r.pos, r.key, r.deadline, r.spread, r.crc, r.mark_batch, r.mark_offset',
  row: (state, length) => `iif(
    typeof(key) = 'blob' AND typeof(${state}) = 'blob' AND db BETWEEN 0 AND 99999 AND pos BETWEEN 0 AND ${LARGEST},
    printf('%05d%016d%016d%d%010d%016d%010d%010d%010d', db, pos, deadline & ${LARGEST}, spread & 1,
      ifnull(crc & ${NO_CRC - 1}, ${NO_CRC}), mark_batch & ${LARGEST}, mark_offset & ${2 ** 32 - 1},
      length(key), ${length}) || key || ${state},
    '${MALFORMED}')`,
};

export const READ_FIRST = plainQuery(KEY_READS, 'keys r ORDER BY db, pos LIMIT 1');
export const READ_LAST = plainQuery(KEY_READS, 'keys r ORDER BY db DESC, pos DESC LIMIT 1');
export const READ_PLACE = plainQuery(KEY_READS, 'keys r WHERE db = ? AND pos = ? LIMIT -1');
const AT_PLACES = 'json_each(?1) j CROSS JOIN keys r ON r.db = j.value->>0 AND r.pos = j.value->>1 LIMIT -1';
export const READ_PLACES = query(KEY_READS, AT_PLACES, '?2');
const IN_RANGE = 'keys r WHERE db = ?1 AND pos >= ?2 AND pos < ?3 ORDER BY pos LIMIT ?4';
export const READ_RANGE = query(KEY_READS, IN_RANGE, '?5');

/**
 * Reads positions and key names as one blob. The parameters are db, the first and the end position, and the number of
 * rows, beyond which only rows at the same position are read.
 */
export const READ_NAMES = `SELECT CAST(group_concat(printf('%016d%010d', pos, length(key)) || key, '') AS BLOB) AS bytes
  FROM (SELECT pos, key FROM keys WHERE db = ?1 AND pos >= ?2 AND typeof(pos) = 'integer' AND typeof(key) = 'blob'
    AND pos <= (SELECT max(pos) FROM (SELECT pos FROM keys WHERE db = ?1 AND pos >= ?2 AND pos < ?3 ORDER BY pos LIMIT ?4))
    ORDER BY pos LIMIT -1)`;

/**
 * Reads a page of the rows with expired parts. The parameters are the last row of the previous page, the time, and the
 * number of rows. The partial index requires `deadline > 0`. That term stands last, because SQLite searches the index by
 * the first lower bound, and would otherwise pass all earlier pages again.
 */
export const READ_DUE = `SELECT db, pos, key, deadline FROM keys
  WHERE (deadline, db, pos, key) > (?, ?, ?, ?) AND deadline <= ? AND deadline > 0
  ORDER BY deadline, db, pos, key LIMIT ?`;

export function namesIn(bytes: Buffer): RowName[] {
  const rows: RowName[] = [];
  let at = 0;
  const text = (length: number) => bytes.latin1Slice(at, (at += length));
  while (at < bytes.length) rows.push({ pos: Number(text(16)), key: text(Number(text(10))) });
  return rows;
}

/** Parses a blob of key rows and verifies their checksums. The returned rows share the blob's memory. */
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
    const [crc, batch, offset, keyBytes, stateBytes] = [number(10), number(16), number(10), number(10), number(10)];
    const mix = crc === NO_CRC ? null : crc ^ crcOf(bytes, at, at + keyBytes + stateBytes);
    const key = bytes.latin1Slice(at, (at += keyBytes));
    const state = bytes.subarray(at, (at += stateBytes)) as Buffer;
    // A row may lack a checksum only if it is so old that it has no journal position either.
    if (mix === null ? batch === 0 : mix === mixOf(db, deadline, spread, batch, offset)) {
      const row: KeyRow = { db, pos, key, deadline, spread: spread === 1, state };
      if (batch > 0) row.position = { batch, offset };
      rows.push(row);
      continue;
    }
    for (let other = 0; other < LIKELY_DATABASES; other++)
      if (mix === mixOf(other, deadline, spread, batch, offset))
        throw new Error('SQLITE_CORRUPT: a row is in the wrong database');
    rows.push({ db, pos, key, deadline, spread: false, state: Buffer.alloc(0) });
  }
  return rows;
}
