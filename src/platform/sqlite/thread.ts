/** The worker thread of `driver-node`. It runs statements with `node:sqlite`, which blocks while the disk works. */
import * as fs from 'node:fs';
import type { Database, SQLInputValue, Statement } from 'node:sqlite';
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';

/**
 * The `workerData` that identifies this thread. It is needed because a program may run the whole server in a worker.
 */
export const SQLITE_THREAD = 'gramme: node:sqlite';

export type Row = Record<string, unknown>;

export interface Question {
  connection: number;
  action: 'open' | 'exec' | 'all' | 'close';
  /** For `open` this is the file, and `params` say whether it is read-only and whether it may be created. */
  sql: string;
  params: unknown[];
}

export interface Answer {
  rows: Row[];
  code?: string;
  /** Set on a failure. */
  message?: string;
}

/** The memory of longer blobs is transferred between threads. Copying is faster for shorter ones. */
export const HANDED_OVER_BYTES = 16 * 1024;
/** A prepared statement keeps a copy of its last parameters. It must drop them if a blob exceeds this size. */
const MAX_KEPT_BLOB_BYTES = 1024 * 1024;
/** How long a statement waits for a lock, in ms; the same as in the package `sqlite3`. */
const BUSY_MS = 1000;
/** Names of SQLite's result codes, from 1 up. */
const CODES =
  'ERROR INTERNAL PERM ABORT BUSY LOCKED NOMEM READONLY INTERRUPT IOERR CORRUPT NOTFOUND FULL CANTOPEN PROTOCOL EMPTY SCHEMA TOOBIG CONSTRAINT MISMATCH MISUSE NOLFS AUTH FORMAT RANGE NOTADB'.split(
    ' ',
  );

const CANTOPEN = 14;

/**
 * Packs the short blobs of all rows into one buffer. Returns the memory to transfer: this buffer and the long blobs.
 */
function gather(rows: Row[]): ArrayBuffer[] {
  const moved: ArrayBuffer[] = [];
  const short: { row: Row; name: string; bytes: Uint8Array }[] = [];
  let size = 0;
  for (const row of rows)
    for (const name in row) {
      const bytes = row[name];
      if (!(bytes instanceof Uint8Array)) continue;
      if (bytes.length > HANDED_OVER_BYTES) moved.push(bytes.buffer as ArrayBuffer);
      else {
        short.push({ row, name, bytes });
        size += bytes.length;
      }
    }
  const all = new Uint8Array(size);
  let at = 0;
  for (const { row, name, bytes } of short) {
    all.set(bytes, at);
    row[name] = all.subarray(at, (at += bytes.length));
  }
  return size > 0 ? [all.buffer, ...moved] : moved;
}

/** Returns true if a statement that has run with these parameters should drop its copy of them. */
export function isTooLongToKeep(params: readonly unknown[]): boolean {
  return params.some((param) => param instanceof Uint8Array && param.length > MAX_KEPT_BLOB_BYTES);
}

/**
 * Frees the memory of blobs that were transferred to this thread. The thread allocates so little else that its garbage
 * collector would let dozens of megabytes of them pile up.
 */
function free(params: readonly unknown[]): void {
  for (const param of params)
    if (param instanceof Uint8Array && param.length > HANDED_OVER_BYTES) (param.buffer as ArrayBuffer).transfer(0);
}

async function serve(port: MessagePort): Promise<void> {
  const { Database } = await import('node:sqlite');
  const open = new Map<number, { db: Database; statements: Map<string, Statement> }>();
  const answer = ({ connection, action, sql, params }: Question): Row[] => {
    if (action === 'open') {
      const [readOnly, create] = params;
      if (!create && !fs.existsSync(sql)) throw Object.assign(new Error(`there is no ${sql}`), { errcode: CANTOPEN });
      const db = new Database(sql, { readOnly: readOnly === true, timeout: BUSY_MS });
      open.set(connection, { db, statements: new Map() });
      return [];
    }
    const { db, statements } = open.get(connection)!;
    if (action === 'exec') {
      db.exec(sql);
      return [];
    }
    if (action === 'close') {
      open.delete(connection);
      db.close();
      return [];
    }
    const statement = statements.getOrInsertComputed(sql, () => db.prepare(sql));
    try {
      return statement.all(...(params as SQLInputValue[]));
    } finally {
      // `iterate` replaces the parameters, and runs nothing until its first row is requested.
      if (isTooLongToKeep(params)) statement.iterate().return?.();
      free(params);
    }
  };
  port.on('message', (question: Question) => {
    try {
      const rows = answer(question);
      port.postMessage({ rows } satisfies Answer, gather(rows));
    } catch (error) {
      const { message, errcode } = error as Error & { errcode?: number };
      // The low byte is the plain code; the rest is detail, as in SQLITE_IOERR_WRITE.
      const code = errcode === undefined ? undefined : `SQLITE_${CODES[(errcode & 255) - 1]}`;
      port.postMessage({
        rows: [],
        code,
        message: code === undefined ? message : `${code}: ${message}`,
      } satisfies Answer);
    }
  });
}

if (workerData === SQLITE_THREAD) void serve(parentPort!);
