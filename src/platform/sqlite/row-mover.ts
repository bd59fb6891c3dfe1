/**
 * Upgrades a `data.db` of 0.3.0 or older in the background: moves long values out of their rows into `pieces`, and
 * returns the freed space to the system (docs/UPGRADING.md).
 *
 * Rows are readable in both forms, so no client waits for the upgrade. It passes through each table once, in short
 * transactions, and records its progress in the table `moving`. It copies bytes and checksums without decoding them, so
 * a damaged row is still recognized as damaged afterwards.
 */

import * as path from 'node:path';
import { clearTimeout, setTimeout } from 'node:timers';
import { MAX_DATABASES } from '../../base/limits.ts';
import type { RowUpgrade } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { diskSpace } from '../os/disk-space.ts';
import { DATA_PAGE_BYTES, Handle } from './files.ts';
import { addValues, firstId, isLong, type LongValue } from './pieces.ts';
import { ENTRY_NAME, KEY_NAME } from './rows.ts';

/** One step examines at most this many rows and moves at most this many bytes, but always at least one row. */
const STEP_ROWS = 1000;
const STEP_BYTES = 1024 * 1024;
/** A longer value stays in its row until it is rewritten. It wastes little space, and moving it takes much memory. */
const MAX_VALUE_BYTES = 8 * 1024 * 1024;
/** The number of empty pages that each step of the last phase returns to the system. */
const STEP_PAGES = 500;
/** After a step, the upgrade pauses for this many times the step's duration. */
const REST = 2;
/** The waits in ms before the next step, after a step that could not run and after one that failed. */
const WAIT_MS = 1000;
const RETRY_MS = 10_000;
/** A step needs `ROOM_TIMES` its bytes of disk space, and must leave `LEAVES_BYTES` free. */
const ROOM_TIMES = 4;
const LEAVES_BYTES = 4 * 1024 * 1024;
/** No step runs while the write-ahead log has more pending pages than this, as it may during a backup or a check. */
const MAX_LOG_PAGES = 4000;
/** A file that can't shrink is finally rewritten if it uses at most this many pages. Checkpoints wait meanwhile. */
const MAX_REWRITTEN_PAGES = 65_536;

interface Table {
  name: string;
  /** The columns of its primary key, the bytes of those that may be long, and the column of the value. */
  columns: string[];
  nameBytes: string;
  value: string;
  /** The other columns, without `at`. */
  others: string[];
}

const TABLES: Table[] = [
  {
    name: 'keys',
    columns: KEY_NAME,
    nameBytes: 'length(key)',
    value: 'state',
    others: ['deadline', 'spread', 'crc', 'mark_batch', 'mark_offset'],
  },
  {
    name: 'entries',
    columns: ENTRY_NAME,
    nameBytes: 'length(key) + length(field)',
    value: 'payload',
    others: [],
  },
];

/** A row that a step has examined. All fields are 0 for a row that must not be moved, such as a damaged one. */
interface Found {
  inDb: number;
  nameBytes: number;
  bytes: number;
}

/** Gives the tables of an older schema their new columns, which takes no time, and notes that rows are to be moved. */
export async function prepareMove(file: Handle): Promise<void> {
  const columns = await file.all<{ name: string }>('PRAGMA table_info(keys)');
  if (columns.some(({ name }) => name === 'at')) return;
  await file.exec(`ALTER TABLE keys ADD COLUMN at INTEGER; ALTER TABLE entries ADD COLUMN at INTEGER;
    ALTER TABLE keys ADD COLUMN mark_batch INTEGER; ALTER TABLE keys ADD COLUMN mark_offset INTEGER;
    CREATE TABLE moving (name TEXT, db INTEGER, pos INTEGER, key BLOB, field BLOB, actor BLOB, hlc INTEGER)`);
  for (const { name } of TABLES) await file.run("INSERT INTO moving VALUES (?, -1, 0, x'', x'', x'', 0)", name);
}

export class RowMover implements RowUpgrade {
  state: RowUpgrade['state'] = 'done';
  rows = 0;
  private timer: NodeJS.Timeout | undefined;
  private isStopped = false;
  private readonly file: Handle;
  private readonly log: Log;
  private readonly onError: (error: unknown) => void;

  /**
   * @param file the connection that writes rows
   * @param onError is called when a step fails, and must call `giveUp` if the error means damage
   */
  constructor(file: Handle, log: Log, onError: (error: unknown) => void) {
    this.file = file;
    this.log = log;
    this.onError = onError;
  }

  async open(): Promise<void> {
    if ((await this.file.all("SELECT 1 FROM sqlite_master WHERE name = 'moving'")).length > 0) this.state = 'running';
  }

  start(): void {
    if (this.state === 'done' || this.isStopped || this.timer !== undefined) return;
    this.log.info({}, 'data.db is from 0.3.0 or older: its rows are upgraded in the background');
    this.stepAfter(0);
  }

  giveUp(): void {
    if (this.state !== 'done') this.state = 'failing';
    void this.stop();
  }

  /** Stops the upgrade, and resolves when no step is running. The next start resumes from there. */
  stop(): Promise<void> {
    this.isStopped = true;
    clearTimeout(this.timer);
    return this.file.inTurn(async () => {});
  }

  private stepAfter(ms: number): void {
    if (this.isStopped || this.state === 'done') return;
    this.timer = setTimeout(async () => {
      try {
        const worked = await this.step();
        this.stepAfter(worked === null ? WAIT_MS : worked * REST);
      } catch (error) {
        if (this.state !== 'failing')
          this.log.error(
            { error: String(error) },
            'the upgrade of data.db was interrupted; it is retried unless the file is damaged',
          );
        this.state = 'failing';
        this.onError(error);
        this.stepAfter(RETRY_MS);
      }
    }, ms).unref();
  }

  /** Does the next part of the work. Resolves with the ms that this took, or with null if it must wait. */
  step(): Promise<number | null> {
    return this.file.inTurn(async () => {
      if (this.isStopped || this.state === 'done') return null;
      const began = performance.now();
      const [log] = await this.file.all<{ log: number; checkpointed: number }>('PRAGMA wal_checkpoint(PASSIVE)');
      if (log.log - log.checkpointed > MAX_LOG_PAGES) return null;
      const { free } = await diskSpace(path.dirname(this.file.file));
      const maxBytes = (free - LEAVES_BYTES) / ROOM_TIMES;
      const left = await this.file.all<{ name: string }>('SELECT name FROM moving');
      const table = TABLES.find(({ name }) => left.some((row) => row.name === name));
      const hadRoom = maxBytes > 0 && (await (table ? this.move(table, maxBytes) : this.shrink(maxBytes)));
      if (!hadRoom && this.state !== 'waiting for room')
        this.log.warn({ freeBytes: free }, 'the upgrade of data.db waits for room on the disk; free some space');
      if (!hadRoom) this.state = 'waiting for room';
      else if (!this.isStopped) this.state = 'running';
      return hadRoom ? performance.now() - began : null;
    });
  }

  /** Goes through the next rows of a table. Returns false if the first one is too large for the disk. */
  private async move(table: Table, maxBytes: number): Promise<boolean> {
    const { file } = this;
    const { name, columns, value } = table;
    const next = `FROM ${name} WHERE (${columns}) > (SELECT ${columns} FROM moving WHERE name = '${name}')
      ORDER BY ${columns} LIMIT ?`;
    const mayMove = `typeof(db) = 'integer' AND db BETWEEN 0 AND ${MAX_DATABASES - 1}
      AND typeof(pos) = 'integer' AND pos BETWEEN 0 AND ${Number.MAX_SAFE_INTEGER}
      AND typeof(${value}) = 'blob' AND length(${value}) <= ${MAX_VALUE_BYTES} AND at IS NULL`;
    const of = (column: string) => `iif(${mayMove}, ${column}, 0)`;
    const found = await file.all<Found>(
      `SELECT ${of('db')} AS inDb, ${of(table.nameBytes)} AS nameBytes,
        ${of(`length(${value})`)} AS bytes ${next}`,
      STEP_ROWS,
    );
    if (found.length === 0) {
      await file.run('DELETE FROM moving WHERE name = ?', name);
      return true;
    }
    let count = 0;
    for (let bytes = 0; count < found.length; count++) {
      bytes += found[count].nameBytes + found[count].bytes;
      if (bytes > maxBytes || (bytes > STEP_BYTES && count > 0)) break;
    }
    if (count === 0) return false;
    await file.exec(`CREATE TEMP TABLE IF NOT EXISTS step_${name} AS SELECT * FROM ${name} WHERE 0; BEGIN IMMEDIATE`);
    try {
      const copied = [...columns, ...table.others];
      await file.run(`INSERT INTO step_${name} (${copied}, ${value}) SELECT ${copied}, ${of(value)} ${next}`, count);
      await this.advance(table, count);
      const moved = await this.moveLongValues(table, found.slice(0, count));
      await file.exec(`DELETE FROM step_${name}; COMMIT`);
      this.rows += moved;
    } catch (error) {
      await file.exec('ROLLBACK').catch(() => {});
      throw error;
    }
    return true;
  }

  /**
   * Records the step's last row as the progress. Throws if rows are out of order, since the wrong ones might be moved.
   */
  private async advance({ name, columns }: Table, count: number): Promise<void> {
    const of = (row: string) => `(${columns.map((column) => `${row}.${column}`)})`;
    const [{ ordered }] = await this.file.all<{ ordered: number }>(
      `SELECT count(*) AS ordered FROM step_${name} b LEFT JOIN step_${name} a ON a.rowid = b.rowid - 1, moving m
        WHERE m.name = '${name}' AND ${of('b')} > ${of('m')} AND (b.rowid = 1 OR ${of('b')} > ${of('a')})`,
    );
    if (ordered !== count) throw new Error('SQLITE_CORRUPT: its rows are out of order');
    await this.file.run(
      `UPDATE moving SET (${columns}) = (SELECT ${columns} FROM step_${name} WHERE rowid = ?) WHERE name = '${name}'`,
      count,
    );
  }

  /**
   * Moves the step's long values into pieces, and returns their number. The rows are deleted and inserted again,
   * because SQLite merges pages after a deletion, but not when rows get shorter.
   */
  private async moveLongValues(table: Table, found: readonly Found[]): Promise<number> {
    const { file } = this;
    const { name, columns, value } = table;
    const step = `step_${name}`;
    const rowids: number[] = [];
    const values: LongValue[] = [];
    let start = 0;
    for (const [i, { inDb: db, nameBytes, bytes }] of found.entries()) {
      if (!isLong(nameBytes, bytes)) continue;
      rowids.push(i + 1);
      values.push({ db, start, length: bytes, address: 0 });
      start += bytes;
    }
    if (values.length === 0) return 0;
    await file.run(`DELETE FROM ${step} WHERE rowid NOT IN (SELECT value FROM json_each(?))`, JSON.stringify(rowids));
    const [{ bytes }] = await file.all<{ bytes: Buffer }>(
      `SELECT CAST(group_concat(${value}, '') AS BLOB) AS bytes FROM ${step}`,
    );
    await file.run(`DELETE FROM ${name} WHERE (${columns}) IN (SELECT ${columns} FROM ${step})`);
    const [{ deleted }] = await file.all<{ deleted: number }>('SELECT changes() AS deleted');
    if (deleted !== values.length || bytes.length !== start)
      throw new Error('SQLITE_CORRUPT: a row is not found again');
    await addValues(file, bytes, values);
    await file.run(
      `UPDATE ${step} SET ${value} = x'', at = ${firstId('db', 'j.value->>1')} FROM json_each(?) j
        WHERE ${step}.rowid = j.value->>0`,
      JSON.stringify(values.map(({ address }, i) => [rowids[i], address])),
    );
    await file.run(`INSERT INTO ${name} SELECT * FROM ${step}`);
    return values.length;
  }

  /** Returns empty pages to the system, and ends the upgrade. Returns false if the disk has no room for that. */
  private async shrink(maxBytes: number): Promise<boolean> {
    const { file } = this;
    const { pages, empty, canShrink } = await file.pages();
    if (canShrink && empty > 0) {
      await file.exec(`PRAGMA incremental_vacuum(${Math.min(STEP_PAGES, Math.ceil(maxBytes / DATA_PAGE_BYTES))})`);
      // Checkpoints may keep emptying pages, so the upgrade ends once few empty pages are left.
      if (empty > STEP_PAGES) return true;
    } else if (empty > pages / 4) await this.rewrite(pages - empty, maxBytes);
    await file.exec('DROP TABLE moving; PRAGMA wal_checkpoint(PASSIVE)');
    this.state = 'done';
    this.isStopped = true;
    this.log.info({ rows: this.rows }, 'the rows of data.db are upgraded');
    return true;
  }

  /** Rewrites a file of 0.1.0 or 0.2.0, which can't shrink in any other way. */
  private async rewrite(pages: number, maxBytes: number): Promise<void> {
    // A separate connection is used, because the writer's would keep SQLite's temporary copy in memory.
    const copier = new Handle(this.file.file);
    try {
      if (pages > MAX_REWRITTEN_PAGES) throw new Error('it is too large to be rewritten while it is in use');
      if (pages * DATA_PAGE_BYTES > maxBytes) throw new Error('the disk has no room to rewrite it');
      await copier.open('copier');
      await copier.rewrite();
    } catch (error) {
      this.log.warn(
        { why: (error as Error).message },
        'data.db keeps its size, and uses its empty room for new rows; a restored backup of it is smaller',
      );
    } finally {
      await copier.close();
    }
  }
}
