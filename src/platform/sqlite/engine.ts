/**
 * The `sqlite` engine: stores a node's data in the files of its data directory (docs/internals/STORAGE.md).
 *
 * `data.db` holds the rows, and `node.db` small named values. Each is in WAL mode and has one writer. This file opens
 * and closes all files, and runs the transactions of checkpoints. It delegates the journal to `journal-file`, the groups'
 * logs to `group-files`, `node.db` to `node-file` and disk space to `disk-room`, and inherits the reads of rows from
 * `row-reader`.
 */

import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from '../../base/errors.ts';
import { CHECK_PAGES_BYTES } from '../../base/limits.ts';
import { sumOf } from '../../base/lists.ts';
import type {
  Backup,
  Engine,
  EngineListener,
  HintRow,
  JournalRow,
  LogStep,
  Losses,
  Room,
  RowBatch,
  RowMove,
  SyncPolicy,
} from '../../ports/engine.ts';
import { isDiskFull } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { logFiles } from '../../store/log/format.ts';
import { GROUP_LOGS } from '../../store/log/group-logs.ts';
import { makePrivateDirectory } from '../os/backup-permissions.ts';
import { type BackupSource, clearBackups, expectFinished, SqliteBackup } from './backup.ts';
import { Conversion } from './conversion.ts';
import { MAKE_NUMBERS } from './digits.ts';
import { DiskRoom, isShortOf, sizeOf } from './disk-room.ts';
import { confirmed, DATA, DATA_PAGE_BYTES, DataFiles, Handle, isCorrupt, JOURNAL, LOCK, NODE } from './files.ts';
import { GroupFiles } from './group-files.ts';
import { HintsFile } from './hints.ts';
import { JournalFile } from './journal-file.ts';
import { sqliteDriver } from './libraries.ts';
import { isSound, putMeta, readMeta } from './meta.ts';
import { IDENTITY, NodeFile } from './node-file.ts';
import { RowReader } from './row-reader.ts';
import { addNewColumns, clearDatabase, DATA_SCHEMA, deleteOrphans, moveRows, type Orphan, writeRows } from './rows.ts';
import { WalRecovery } from './wal-recovery.ts';
import { WalSync } from './wal-sync.ts';

/** A log has several files at a time, so each gets the share of the disk for one log divided by this. */
const LOG_FILE_DIVISOR = 16;
/** The named value of `data.db` that lists the deleted keys whose entry rows are still there. */
const ORPHANS = 'rows.orphans';

export interface SqliteOptions {
  directory: string;
  log: Log;
  /** The size of the writer's page cache, in bytes. The reader gets a quarter of that. */
  cacheBytes: number;
  /**
   * True if the directory is a damaged copy that is being salvaged. A damaged named value is then logged and ignored.
   */
  isSalvage?: boolean;
}

/**
 * Returns true if a server is running on this directory, and changes no file. A running server locks `node.db`
 * exclusively, so reading it fails. The lock file proves nothing, because it stays behind when a server is killed.
 */
export async function isInUse(directory: string): Promise<boolean> {
  const file = path.join(directory, NODE);
  // A running server always has a write-ahead log, and closing the database removes the log.
  if (!fs.existsSync(file) || !fs.existsSync(`${file}-wal`)) return false;
  const index = `${file}-shm`;
  const hadIndex = fs.existsSync(index);
  const handle = new Handle(file);
  try {
    await handle.open('observer');
    await handle.exec('SELECT count(*) FROM meta');
    return false;
  } catch (error) {
    return /SQLITE_(BUSY|LOCKED)/.test((error as Error).message);
  } finally {
    await handle.close().catch(() => {});
    // Reading the log creates this index file, and a read-only connection leaves it behind. A running server has none.
    if (!hadIndex) fs.rmSync(index, { force: true });
  }
}

export class SqliteEngine extends RowReader implements Engine {
  private readonly data: Handle;
  protected readonly reader: Handle;
  private readonly journal: JournalFile;
  private readonly node: NodeFile;
  private readonly hints: HintsFile;
  private readonly groups: GroupFiles;
  private readonly files: DataFiles;
  private readonly options: SqliteOptions;
  private readonly dataWal: WalSync;
  private readonly room: DiskRoom;
  /** The inodes of the open files, by name. They reveal when a file is deleted or moved. */
  private readonly inodes = new Map<string, number>();
  /** The first file that was found to be taken away, or null. */
  private gone: string | null = null;
  /** The backups in progress. */
  private readonly backups = new Set<Backup>();
  private listener: EngineListener | null = null;
  /** Releases the write connection, which `beginRows` has taken. Null if no transaction is open. */
  private endRows: (() => void) | null = null;
  /** The open transaction's free disk space at its beginning, its bytes so far, and on a tight disk its orphans. */
  private transaction: { free: number; bytes: number; orphans?: Orphan[] } = { free: 0, bytes: 0 };
  /** The stored value of `ORPHANS`. No transaction begins while there is one, since it might create such a key anew. */
  private orphans: Buffer | undefined;
  /** True if this engine has locked the directory. */
  private owner = false;

  constructor(options: SqliteOptions) {
    super();
    this.options = options;
    this.files = new DataFiles(options.directory, options.log);
    this.data = this.files.handle(DATA);
    this.reader = this.files.handle(DATA);
    this.dataWal = new WalSync(this.data, (error) => this.listener?.onSyncFailure(DATA, error));
    this.node = new NodeFile(this.files);
    this.hints = new HintsFile(this.files);
    this.groups = new GroupFiles(this.files);
    this.room = new DiskRoom(options.directory, this.data, () => this.listener?.onDiskFull());
    this.journal = new JournalFile(this.files);
    this.journal.log.onSyncFailure = (error) => this.listener?.onSyncFailure('the journal', error);
    this.groups.logs.log.onSyncFailure = (error) => this.listener?.onSyncFailure(GROUP_LOGS, error);
  }

  listen(listener: EngineListener): void {
    this.listener = listener;
  }

  async open(): Promise<void> {
    const { directory } = this.options;
    try {
      await makePrivateDirectory(directory);
      fs.accessSync(directory, fs.constants.W_OK);
    } catch (error) {
      throw new GrammeError('DATA_DIR', `can't use the data directory ${directory}: ${(error as Error).message}`);
    }
    expectFinished(directory);
    this.room.makeWayForStart();
    await this.node.open();
    fs.writeFileSync(path.join(directory, LOCK), String(process.pid));
    this.owner = true;
    clearBackups(directory);
    const [{ version }] = await this.node.handle.all<{ version: string }>('SELECT sqlite_version() AS version');
    this.options.log.info({ sqlite: version, driver: (await sqliteDriver()).name }, 'the data directory is open');
    await this.files.readLosses();
    // A node's identity is stored only after all files have been created. So if it exists, a missing file was lost.
    if ((await this.metaOf(this.node.handle)).has(IDENTITY))
      for (const name of [JOURNAL, DATA]) if (await this.files.isGone(name)) await this.files.noteGone(name);
    // The groups' logs assume that the store has its data.
    for (const name of [JOURNAL, DATA])
      if (await this.files.isGone(name)) await this.groups.setAside(`${name} is missing`);
    await new WalRecovery(this.files, DATA).recover(this.node.syncingOf(DATA));
    await this.files.open(this.data, DATA, DATA_SCHEMA, 'NORMAL', 'NORMAL', addNewColumns);
    await new Conversion(this.files, this.node, this.groups, this.room).run();
    await this.room.withReserve(() => this.data.raiseSchema());
    await this.room.giveUpLog();
    await this.room.letShrink();
    this.orphans = (await this.metaOf(this.data)).get(ORPHANS);
    for (const name of [NODE, DATA]) this.inodes.set(name, fs.statSync(path.join(directory, name)).ino);
    await this.room.measure();
    const dataWalPages = this.room.walPages(8000, DATA_PAGE_BYTES);
    await this.data.exec(
      `PRAGMA cache_size = -${Math.ceil(this.options.cacheBytes / 1024)}; PRAGMA wal_autocheckpoint = ${dataWalPages}; PRAGMA journal_size_limit = ${dataWalPages * DATA_PAGE_BYTES * 2}; PRAGMA temp_store = MEMORY; ${MAKE_NUMBERS}`,
    );
    await this.openReader(this.options.cacheBytes);
  }

  async keepRoom(): Promise<Room> {
    await this.checkFiles();
    if (this.dataWal.hasFailed) return this.room.measureOnly();
    if (this.orphans && !this.data.isTaken) await this.data.exclusively(() => this.deleteOrphans()).catch(() => {});
    const room = await this.room.keep();
    const [fileBytes, isShort] = [this.room.maxLogBytes / LOG_FILE_DIVISOR, isShortOf(room)];
    await Promise.allSettled([this.journal.fit(fileBytes, !isShort), this.groups.logs.log.fit(fileBytes, !isShort)]);
    return isShort ? this.room.keep() : room;
  }

  /** Throws if a file was deleted, moved or replaced. Writes to such a file still succeed, but their data would be lost. */
  private async checkFiles(): Promise<void> {
    const { directory } = this.options;
    const files = [...this.inodes];
    // The calls run together, so that their results wake the event loop only once.
    const [found, ofJournal, ofGroups] = await Promise.all([
      Promise.all(files.map(([name]) => fs.promises.stat(path.join(directory, name)).catch(() => null))),
      this.journal.log.findLostFile(),
      this.groups.logs.log.findLostFile(),
    ]);
    const ofSqlite = files.find(([, inode], i) => found[i]?.ino !== inode)?.[0];
    this.gone ??= ofSqlite ?? ofJournal ?? ofGroups;
    if (this.gone === null) return;
    // Without `data.db`, the directory may be another server's by now.
    if (ofSqlite === undefined && ofJournal !== null) this.journal.log.leaveFiles().catch(() => {});
    const what = `${path.join(directory, this.gone)} was deleted or moved while the server runs`;
    const advice = "save its keys with 'gramme export', then start it again";
    const rotation = this.gone.endsWith('.log') ? '. The file holds data, so no tool may rotate or replace it' : '';
    throw new GrammeError('DATA_GONE', `${what}: ${advice}${rotation}`);
  }

  async repair(): Promise<void> {
    await this.room.withReserve(() => this.journal.log.sync());
    await this.room.withReserve(() => this.groups.logs.log.sync());
    if (this.dataWal.hasFailed) await this.room.withReserve(() => this.syncRows());
  }

  async close(): Promise<void> {
    await this.rollbackRows();
    await Promise.allSettled([...this.backups].map((backup) => backup.end()));
    await this.reader.close();
    // SQLite copies its log into the database when it is closed.
    if (this.dataWal.hasFailed) await this.syncRows().catch(() => {});
    await this.data.exclusively(() => this.data.close());
    await this.dataWal.close();
    await this.journal.log.close();
    await this.hints.close();
    await this.groups.logs.close();
    await this.node.close();
    if (this.owner) fs.rmSync(path.join(this.options.directory, LOCK), { force: true });
    this.owner = false;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  putHints(hints: HintRow[]): Promise<void> {
    return this.hints.put(hints);
  }

  dropHints(hints: HintRow[]): Promise<void> {
    return this.hints.drop(hints);
  }

  readHints(): Promise<HintRow[]> {
    return this.hints.read();
  }

  appendLog(step: LogStep, keepFrom: number): Promise<void> {
    return this.room
      .withReserve(() => this.groups.logs.append(step, keepFrom))
      .catch((error) => {
        // Each write of this log includes its fsync. The groups have their own rules for a full disk.
        if (!isDiskFull(error)) this.listener?.onSyncFailure(GROUP_LOGS, error);
        throw error;
      });
  }

  readLogs(): Promise<LogStep[]> {
    return this.groups.read();
  }

  get losses(): Losses {
    return this.files;
  }

  async getMeta(name: string): Promise<Buffer | null> {
    return (await this.metaOf(name.startsWith('rows.') ? this.data : this.node.handle)).get(name) ?? null;
  }

  /** Reads all named values of a file. All are verified, because a value with a damaged name would look missing. */
  private async metaOf(file: Handle): Promise<Map<string, Buffer>> {
    const damaged = (what: string) => {
      const why = `${path.basename(file.file)} is damaged (${what})`;
      if (this.options.isSalvage) return this.options.log.error({}, why);
      throw new GrammeError('DATA_DAMAGED', `${why}; restore a backup, or read the keys out with 'gramme recover'`);
    };
    const rows = await confirmed(() => readMeta(file)).catch((error) => {
      if (!isCorrupt(error)) throw error;
      damaged(error.message);
      return [];
    });
    for (const row of rows) if (!isSound(row)) damaged(`the value ${JSON.stringify(row.name)} fails its checksum`);
    return new Map(rows.filter(isSound).map(({ name, value }) => [name, value]));
  }

  setMeta(name: string, value: Buffer): Promise<void> {
    return this.room.withReserve(() => this.node.put(name, value));
  }

  // ------------------------------------------------------------------ journal

  append(seq: number, bytes: Buffer, length: number): Promise<void> {
    return this.room.withReserve(() => this.journal.log.append(seq, [bytes.subarray(0, length)]));
  }

  appendNow(seq: number, bytes: Buffer, length: number): boolean {
    return this.journal.log.appendNow(seq, bytes, length);
  }

  async setSync(policy: SyncPolicy): Promise<void> {
    this.journal.log.syncsEach = policy === 'always';
  }

  syncJournal(): Promise<void> {
    return this.journal.log.sync();
  }

  async readJournal(each: (row: JournalRow) => Promise<void>): Promise<number> {
    const found = fs.statSync(`${this.data.file}-wal`, { throwIfNoEntry: false });
    if (found !== undefined) this.inodes.set(`${DATA}-wal`, found.ino);
    return this.journal.read(each);
  }

  dropJournal(upTo: number): Promise<void> {
    return this.room.withReserve(() => this.journal.drop(upTo));
  }

  // ------------------------------------------------------------------ rows

  async beginRows(): Promise<void> {
    this.endRows = await this.data.takeTurn();
    try {
      await this.dataWal.beforeWriting();
      await this.deleteOrphans();
      this.transaction = { free: this.room.free, bytes: 0, orphans: this.room.isTight ? [] : undefined };
      await this.data.exec('BEGIN IMMEDIATE');
    } catch (error) {
      await this.rollbackRows();
      throw error;
    }
  }

  async writeRows(batch: RowBatch): Promise<void> {
    await this.room.expectRoom(this.transaction.free, this.transaction.bytes, batch.bytes.length);
    this.transaction.bytes += batch.bytes.length;
    await writeRows(this.data, batch, this.transaction.orphans);
  }

  async commitRows(meta: Record<string, Buffer>): Promise<void> {
    for (const [name, value] of Object.entries(meta)) await putMeta(this.data, name, value);
    const found = this.transaction.orphans;
    const orphans = found?.length ? Buffer.from(JSON.stringify(found)) : undefined;
    if (orphans) await putMeta(this.data, ORPHANS, orphans);
    await this.data.exec('COMMIT');
    this.orphans = orphans;
    this.endTurn();
  }

  private async deleteOrphans(): Promise<void> {
    if (this.orphans === undefined) return;
    await this.room.deleteInSteps((rows) => deleteOrphans(this.data, String(this.orphans), rows));
    await this.data.run('DELETE FROM meta WHERE name = ?', ORPHANS);
    this.orphans = undefined;
  }

  syncRows(): Promise<void> {
    return this.data.exclusively(() => this.dataWal.sync());
  }

  async rollbackRows(): Promise<void> {
    if (this.endRows === null) return;
    await this.data.exec('ROLLBACK').catch(() => {});
    await this.room.giveUpLog().catch(() => {});
    this.endTurn();
  }

  private endTurn(): void {
    this.endRows?.();
    this.endRows = null;
  }

  moveRows(db: number, moves: readonly RowMove[]): Promise<void> {
    return moveRows(this.data, db, moves);
  }

  async clearDb(db: number): Promise<void> {
    await clearDatabase(this.data, db);
  }

  async clearAhead(db: number): Promise<void> {
    if (!this.room.isTight) return;
    await this.data.exclusively(async () => {
      await this.dataWal.beforeWriting();
      await this.room.deleteInSteps((rows) => clearDatabase(this.data, db, rows));
    });
  }

  // ------------------------------------------------------------------ reading

  protected noteError(error: unknown): void {
    if (isCorrupt(error)) this.listener?.onDamage((error as Error).message);
  }

  // ------------------------------------------------------------------ backups and checks

  async backup(directory: string): Promise<void> {
    const backup = this.newBackup(path.resolve(directory));
    try {
      await backup.copyRows();
      await backup.seal();
    } finally {
      await backup.end();
    }
  }

  stageBackup(): Backup {
    return this.newBackup(null);
  }

  private newBackup(directory: string | null): Backup {
    const original: BackupSource = {
      directory: this.options.directory,
      journal: this.journal,
      node: this.node.handle,
      bytes: async () => {
        const { pages, empty } = await this.data.pages();
        return (pages - empty) * DATA_PAGE_BYTES + (await this.size()).journal;
      },
      checkFiles: () => this.checkFiles(),
    };
    const backup: Backup = new SqliteBackup(original, directory, () => this.backups.delete(backup));
    this.backups.add(backup);
    return backup;
  }

  async verify(): Promise<string | null> {
    // The check uses a connection of its own, so that clients' reads need not wait for it.
    await using checker = new Handle(this.data.file);
    try {
      // A row with a damaged database number sorts first or last, and no other read would reach it.
      await this.readFirstAndLast();
      if ((await this.size()).data > CHECK_PAGES_BYTES) return null;
      await checker.open('copier');
      await checker.exec('PRAGMA busy_timeout = 5000');
      // A fault counts only if a second check finds it too. Otherwise it was a transient I/O error.
      return (await confirmed(() => checker.check())) && (await checker.check());
    } catch (error) {
      if (isCorrupt(error)) return (error as Error).message;
      throw error;
    }
  }

  async size(): Promise<{ data: number; journal: number }> {
    const { directory } = this.options;
    const journal = logFiles(JOURNAL, await fs.promises.readdir(directory).catch(() => []));
    return {
      data: sizeOf(this.data.file) + sizeOf(`${this.data.file}-wal`),
      journal: sumOf(journal, (name) => sizeOf(path.join(directory, name))),
    };
  }
}
