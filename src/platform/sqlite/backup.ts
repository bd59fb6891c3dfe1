/**
 * Copies the files of a running engine into a directory (docs/BACKUP.md).
 *
 * Rows are copied first, on a connection of their own, while reads, writes and folds go on. The journal is copied
 * afterwards, and keeps all batches from before the rows were read. So the copy is what a crash would have left at the
 * moment when it is *sealed*, however long the rows have taken.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from '../../base/errors.ts';
import type { Backup } from '../../ports/engine.ts';
import { CHECKSUMS, checksumLine, checksumOf } from '../os/backup-checksums.ts';
import { replaceFile } from '../os/replace-file.ts';
import { DATA, Handle, JOURNAL, JOURNAL_PAGE_BYTES, NODE } from './files.ts';
import { BatchLocation } from './long-batches.ts';

/** How the directories begin in which backups wait to be downloaded. They are within the data directory. */
const STAGED = 'backup-to-download-';
/** Batches that are read at once. The journal takes new ones in between. */
const PAGE_BATCHES = 16;
/** A backup on the disk of the data leaves this much of it free, or this share of a small one. */
const LEAVES_BYTES = 64 * 1024 * 1024;
const LEAVES_SHARE = 1 / 8;

/** What a backup needs of its engine. */
export interface BackupSource {
  readonly directory: string;
  readonly journal: Handle;
  readonly node: Handle;
  /** About the size of a copy. */
  bytes(): Promise<number>;
  /** No batch is dropped from the first call to the second. */
  keepJournal(): Promise<void>;
  releaseJournal(): Promise<void>;
}

/** A server may be started on a backup, but not on a part of one. */
export function expectFinished(directory: string): void {
  if (fs.statSync(path.join(directory, CHECKSUMS), { throwIfNoEntry: false })?.size === 0)
    throw new GrammeError('DATA_DIR', `${directory} is a backup that was not finished`);
}

/** Called when a data directory is opened: its checksums hold no longer, and a crash may have left staged backups. */
export function clearBackups(directory: string): void {
  fs.rmSync(path.join(directory, CHECKSUMS), { force: true });
  for (const name of fs.readdirSync(directory))
    if (name.startsWith(STAGED)) fs.rmSync(path.join(directory, name), { recursive: true, force: true });
}

const vacuumInto = (file: string) => `VACUUM INTO '${file.replaceAll("'", "''")}'`;

/** Makes a file safe from a power cut. */
export async function syncFile(file: string): Promise<void> {
  const handle = await fs.promises.open(file, 'r+');
  await handle.sync().finally(() => handle.close());
}

export class SqliteBackup implements Backup {
  private readonly original: BackupSource;
  private readonly directory: string;
  private readonly isStaged: boolean;
  /** The files that it has made, or begun to. */
  private readonly made: string[] = [];
  private isSealed = false;
  /** The latest step. They run one after the other. */
  private step: Promise<void> = Promise.resolve();
  private ending: Promise<void> | null = null;
  private readonly onEnd: () => void;

  /** @param directory null for one that is removed at the end */
  constructor(original: BackupSource, directory: string | null, onEnd: () => void) {
    this.onEnd = onEnd;
    this.original = original;
    this.isStaged = directory === null;
    this.directory = directory ?? fs.mkdtempSync(path.join(original.directory, STAGED));
  }

  private fileOf(name: string): string {
    return path.join(this.directory, name);
  }

  /** The path of a file that is about to be written. */
  private make(name: string): string {
    this.made.push(name);
    return this.fileOf(name);
  }

  private next(work: () => Promise<void>): Promise<void> {
    this.step = this.step.then(() => {
      this.expectWanted();
      return work();
    });
    return this.step;
  }

  private expectWanted(): void {
    if (this.ending !== null) throw new GrammeError('IO', 'the backup was given up');
  }

  copyRows(): Promise<void> {
    return this.next(async () => {
      await this.claim();
      await this.expectRoom();
      await this.original.keepJournal();
      const rows = new Handle(path.join(this.original.directory, DATA));
      await rows.open('copier');
      try {
        // the copy can shrink in any case. In a file that can already, this setting would be a write
        if (!(await rows.pages()).canShrink) await rows.exec('PRAGMA auto_vacuum = INCREMENTAL');
        await rows.exec(vacuumInto(this.make(DATA)));
      } finally {
        await rows.close();
      }
    });
  }

  private async claim(): Promise<void> {
    await fs.promises.mkdir(this.directory, { recursive: true });
    for (const file of [DATA, JOURNAL, NODE, CHECKSUMS].map((name) => this.fileOf(name)))
      if (fs.existsSync(file)) throw new GrammeError('DATA_DIR', `${file} exists already; give an empty directory`);
    // of two backups into one directory, the second fails here
    await fs.promises.writeFile(this.fileOf(CHECKSUMS), '', { flag: 'wx', flush: true });
    this.made.push(CHECKSUMS);
  }

  /** A backup must not fill the disk that the server writes to. */
  private async expectRoom(): Promise<void> {
    if (fs.statSync(this.directory).dev !== fs.statSync(this.original.directory).dev) return;
    const { bavail, blocks, bsize } = await fs.promises.statfs(this.directory);
    const needed = (await this.original.bytes()) + Math.min(LEAVES_BYTES, blocks * bsize * LEAVES_SHARE);
    const mb = (bytes: number) => `${Math.ceil(bytes / 1024 / 1024)} MB`;
    if (bavail * bsize < needed)
      throw new GrammeError('IO', `the disk of the data has ${mb(bavail * bsize)} free, and ${mb(needed)} are needed`);
  }

  seal(): Promise<void> {
    return this.next(async () => {
      await this.copyJournal();
      await this.original.releaseJournal();
      await this.original.node.exec(vacuumInto(this.make(NODE)));
      let lines = '';
      for (const name of this.made.filter((name) => name !== CHECKSUMS)) {
        this.expectWanted();
        if (!this.isStaged) await syncFile(this.fileOf(name));
        lines += checksumLine(name, await checksumOf(this.fileOf(name)));
      }
      await replaceFile(this.fileOf(CHECKSUMS), lines);
      this.isSealed = true;
    });
  }

  /** Page by page, because the journal has only one connection, and writes wait while that is in use. */
  private async copyJournal(): Promise<void> {
    const { journal } = this.original;
    const [{ last }] = await journal.all<{ last: number }>('SELECT coalesce(max(seq), 0) AS last FROM batches');
    const [{ sql }] = await journal.all<{ sql: string }>("SELECT sql FROM sqlite_master WHERE name = 'batches'");
    const [{ user_version: version }] = await journal.all<{ user_version: number }>('PRAGMA user_version');
    const longFiles = new Map<number, number>();
    const copy = new Handle(this.make(JOURNAL));
    await fs.promises.writeFile(copy.file, '');
    await copy.open('copier');
    try {
      await copy.exec(
        `PRAGMA page_size = ${JOURNAL_PAGE_BYTES}; PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; BEGIN; ${sql}; PRAGMA user_version = ${version}`,
      );
      for (let after = -1; after < last; ) {
        this.expectWanted();
        const rows = await journal.all<{ seq: number; crc: number; bytes: Buffer | string }>(
          'SELECT seq, crc, bytes FROM batches WHERE seq > ? AND seq <= ? ORDER BY seq LIMIT ?',
          after,
          last,
          PAGE_BATCHES,
        );
        for (const { seq, crc, bytes } of rows) {
          if (typeof bytes === 'string') BatchLocation.parse(bytes).note(seq, longFiles);
          await copy.run('INSERT INTO batches (seq, crc, bytes) VALUES (?, ?, ?)', seq, crc, bytes);
        }
        after = rows.at(-1)?.seq ?? last;
      }
      await copy.exec('COMMIT');
    } finally {
      await copy.close();
    }
    for (const first of longFiles.keys()) {
      const name = `${JOURNAL}-${first}`;
      await fs.promises.copyFile(`${journal.file}-${first}`, this.make(name), fs.constants.COPYFILE_FICLONE);
    }
  }

  async read(name: string, at: number, most: number): Promise<Buffer> {
    if (!this.isSealed || !this.made.includes(name)) throw new GrammeError('IO', 'the backup has no such file');
    const handle = await fs.promises.open(this.fileOf(name));
    const { buffer, bytesRead } = await handle
      .read(Buffer.allocUnsafeSlow(most), 0, most, at)
      .finally(() => handle.close());
    return buffer.subarray(0, bytesRead);
  }

  end(): Promise<void> {
    this.ending ??= this.step
      .catch(() => {})
      .then(() => this.clear())
      .finally(() => this.onEnd());
    return this.ending;
  }

  private async clear(): Promise<void> {
    await this.original.releaseJournal();
    if (this.isStaged) await fs.promises.rm(this.directory, { recursive: true, force: true });
    // the empty list of checksums goes last
    else if (!this.isSealed)
      for (const name of this.made.toReversed()) await fs.promises.rm(this.fileOf(name), { force: true });
  }
}
