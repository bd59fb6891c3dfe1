/**
 * `groups.db`: stores the replicated logs of key groups. Each save of a log appends one row, called a *step*, and is
 * fsynced. The file exists only on a node that has peers and key groups. Backups leave it out, because a restored node
 * must not vote on the basis of outdated Paxos promises.
 *
 * A long step is cut into *parts*, and its row holds only the last one. The row is written last, and its checksum
 * covers all parts, so the parts of an interrupted save mean nothing.
 */
import * as fs from 'node:fs';
import { crc32 } from 'node:zlib';
import { LOG_PART_BYTES, type LogStep } from '../../ports/engine.ts';
import { HighWater } from '../os/high-water.ts';
import { confirmed, type DataFiles, GROUPS, type Handle } from './files.ts';
import type { Syncing } from './wal-check.ts';
import { WalRecovery } from './wal-recovery.ts';

/** The trigger deletes obsolete steps, so that appending and deleting take one statement and one fsync. */
const SCHEMA = `CREATE TABLE IF NOT EXISTS steps (
    name TEXT NOT NULL, seq INTEGER NOT NULL, keep_from INTEGER NOT NULL, crc INTEGER NOT NULL, bytes BLOB NOT NULL,
    PRIMARY KEY (name, seq));
  CREATE TRIGGER IF NOT EXISTS drop_steps AFTER INSERT ON steps
    BEGIN DELETE FROM steps WHERE name = new.name AND seq < new.keep_from; END;`;
/** The statement replaces an existing row, because a step whose fsync failed may have been stored anyway. */
const APPEND = 'INSERT OR REPLACE INTO steps (name, seq, keep_from, crc, bytes) VALUES (?, ?, ?, ?, ?)';
const READ = 'SELECT name AS "group", seq, crc, bytes FROM steps ORDER BY name, seq';
/** The first long step adds this to the file, so that other files do not pay for the second trigger. */
const PARTS_SCHEMA = `CREATE TABLE IF NOT EXISTS parts (
    name TEXT NOT NULL, seq INTEGER NOT NULL, n INTEGER NOT NULL, bytes BLOB NOT NULL, PRIMARY KEY (name, seq, n));
  CREATE TRIGGER IF NOT EXISTS drop_parts AFTER INSERT ON steps
    BEGIN DELETE FROM parts WHERE name = new.name AND seq < new.keep_from; END;`;
const FIND_PARTS_TABLE = "SELECT 1 FROM sqlite_schema WHERE name = 'parts'";
const PUT_PART = 'INSERT OR REPLACE INTO parts (name, seq, n, bytes) VALUES (?, ?, ?, ?)';
/** An interrupted save may have left more parts than the step that takes its number. */
const DROP_PARTS_FROM = 'DELETE FROM parts WHERE name = ? AND seq = ? AND n >= ?';
const READ_PARTS = 'SELECT bytes FROM parts WHERE name = ? AND seq = ? ORDER BY n';

type StepRow = LogStep & { crc: number };

const checksumOf = ({ group, seq }: LogStep, parts: readonly Buffer[]) =>
  parts.reduce((crc, part) => crc32(part, crc), crc32(`${group} ${seq}`));

const cut = (bytes: Buffer) =>
  Array.from({ length: Math.ceil(bytes.length / LOG_PART_BYTES) }, (_, n) =>
    bytes.subarray(n * LOG_PART_BYTES, (n + 1) * LOG_PART_BYTES),
  );

/** SQLite's default length of a write-ahead log, in pages of 4 KB, at which the log is written into its file. */
export const MAX_WAL_PAGES = 1000;

export class GroupLogsFile {
  /** The engine lowers this on a small disk, so that the write-ahead log can't use up the reserve. */
  walPages = MAX_WAL_PAGES;
  private readonly files: DataFiles;
  private readonly handle: Handle;
  private opening: Promise<void> | null = null;
  /** The number of each group's last step. The sum only grows, so a lower sum reveals a file that was rolled back. */
  private readonly lastSteps = new Map<string, number>();
  private readonly end: HighWater;

  constructor(files: DataFiles) {
    this.files = files;
    this.handle = files.handle(GROUPS);
    this.end = new HighWater(this.handle.file);
  }

  private open(): Promise<void> {
    this.opening ??= this.files
      .open(this.handle, GROUPS, SCHEMA, 'FULL', 'EXCLUSIVE')
      .then(() => this.handle.exec(`PRAGMA wal_autocheckpoint = ${this.walPages}`))
      .catch((error) => {
        this.opening = null;
        throw error;
      });
    return this.opening;
  }

  async append(step: LogStep, keepFrom: number): Promise<void> {
    await this.open();
    const parts = [...(step.before ?? []), step.bytes].flatMap(cut);
    const crc = checksumOf(step, parts);
    const last = parts.pop();
    if (parts.length > 0) await this.putParts(step, parts);
    await this.handle.run(APPEND, step.group, step.seq, keepFrom, crc, last);
    this.lastSteps.set(step.group, step.seq);
    // The high-water mark is raised before any other node can learn of the step.
    await this.end.raise(this.steps);
  }

  private async putParts({ group, seq }: LogStep, parts: readonly Buffer[]): Promise<void> {
    await this.handle.exec(PARTS_SCHEMA);
    await this.handle.run(DROP_PARTS_FROM, group, seq, parts.length);
    for (const [n, part] of parts.entries()) await this.handle.run(PUT_PART, group, seq, n, part);
  }

  /** Completes the row of a long step with its other parts. Returns false if the step fails its checksum. */
  private async complete(row: StepRow): Promise<boolean> {
    if (!Buffer.isBuffer(row.bytes)) return false;
    if (row.crc === checksumOf(row, [row.bytes])) return true;
    if ((await this.handle.all(FIND_PARTS_TABLE)).length === 0) return false;
    const others = await confirmed(() => this.handle.all<{ bytes: Buffer }>(READ_PARTS, row.group, row.seq));
    const parts = [...others.map(({ bytes }) => bytes), row.bytes];
    if (!parts.every((part) => Buffer.isBuffer(part))) return false;
    row.bytes = Buffer.concat(parts);
    return row.crc === checksumOf(row, parts);
  }

  private get steps(): number {
    return [...this.lastSteps.values()].reduce((sum, seq) => sum + seq, 0);
  }

  /**
   * Reads all steps. A damaged file is set aside whole, because any lost part may have held a Paxos promise. The
   * high-water mark tells whether an incomplete last save had been fsynced, so saves do not move a sync mark.
   */
  async read(syncing: Syncing = 'each-commit'): Promise<LogStep[]> {
    if (!fs.existsSync(this.handle.file)) {
      await this.end.forget();
      return [];
    }
    if (this.files.findings.length > 0) return this.giveUp('the node has lost data');
    if (this.opening === null && !(await new WalRecovery(this.files, GROUPS).recoverIfSound(syncing)))
      return this.giveUp('its write-ahead log is damaged');
    try {
      await this.open();
    } catch (error) {
      if ((error as { code?: string }).code !== 'DATA_DAMAGED') throw error;
      return this.giveUp((error as Error).message);
    }
    const rows = await confirmed(() => this.handle.all<StepRow>(READ));
    for (const row of rows) if (!(await this.complete(row))) return this.giveUp('a step fails its checksum');
    for (const { group, seq } of rows) this.lastSteps.set(group, seq);
    return this.steps < (await this.end.read()) ? this.giveUp('its latest steps are missing') : rows;
  }

  /**
   * Sets the logs aside if one of the named store files is missing, because they assume that the store has its data.
   */
  async giveUpWithout(names: readonly string[]): Promise<void> {
    const gone = names.find((name) => !fs.existsSync(this.files.handle(name).file));
    if (gone !== undefined && fs.existsSync(this.handle.file)) await this.giveUp(`${gone} is missing`);
  }

  private async giveUp(why: string): Promise<LogStep[]> {
    await this.close();
    this.files.moveAside(GROUPS);
    this.lastSteps.clear();
    await this.end.forget();
    this.files.log.error(
      { why },
      `${GROUPS} is set aside: this node has no vote until the other voters take it in again`,
    );
    return [];
  }

  async close(): Promise<void> {
    this.opening = null;
    await this.end.close();
    await this.handle.close();
  }
}
