/**
 * Makes an online backup: copies the files of a running engine into a directory (docs/BACKUP.md).
 *
 * The rows are copied first, on a connection of their own, while reads, writes and checkpoints continue. Meanwhile no
 * journal batch is deleted. Then the journal is copied, which *seals* the backup. So the backup equals what a crash at
 * the moment of sealing would have left, however long the rows took to copy.
 */

import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from '../../base/errors.ts';
import type { Backup } from '../../ports/engine.ts';
import { LogBuilder } from '../../store/log/log-builder.ts';
import { CHECKSUMS, checksumLine, checksumOf } from '../os/backup-checksums.ts';
import { makePrivateDirectory, PRIVATE_FILE_MODE } from '../os/backup-permissions.ts';
import { diskSpace } from '../os/disk-space.ts';
import { DiskFolder } from '../os/log-folder.ts';
import { replaceFile } from '../os/replace-file.ts';
import { systemRandom } from '../os/system.ts';
import { DATA, Handle, JOURNAL, NODE, storeFilesIn } from './files.ts';
import type { JournalFile } from './journal-file.ts';
import { syncFile } from './sync-file.ts';

/** The name prefix of the subdirectories of the data directory in which backups wait to be downloaded. */
const STAGED = 'backup-to-download-';
/** A backup on the same disk as the data must leave this many bytes free, or this share of a small disk. */
const LEAVES_BYTES = 64 * 1024 * 1024;
const LEAVES_SHARE = 1 / 8;

/** What a backup needs of its engine. */
export interface BackupSource {
  readonly directory: string;
  readonly journal: JournalFile;
  readonly node: Handle;
  /** Estimates the size of a backup in bytes. */
  bytes(): Promise<number>;
  /** Throws if a file of the engine was deleted or moved. */
  checkFiles(): Promise<void>;
}

/** Throws if the directory is an unfinished backup. A server may be started on a finished one. */
export function expectFinished(directory: string): void {
  if (fs.statSync(path.join(directory, CHECKSUMS), { throwIfNoEntry: false })?.size === 0)
    throw new GrammeError('DATA_DIR', `${directory} is a backup that was not finished`);
}

/**
 * Removes a backup's checksum file, which a running server makes invalid, and any staged backups that a crash has left.
 * Call it when a data directory is opened.
 */
export function clearBackups(directory: string): void {
  fs.rmSync(path.join(directory, CHECKSUMS), { force: true });
  for (const name of fs.readdirSync(directory))
    if (name.startsWith(STAGED)) fs.rmSync(path.join(directory, name), { recursive: true, force: true });
}

const vacuumInto = (file: string) => `VACUUM INTO '${file.replaceAll("'", "''")}'`;

export class SqliteBackup implements Backup {
  private readonly original: BackupSource;
  private readonly directory: string;
  private readonly isStaged: boolean;
  /** The names of the files that this backup has created or begun to create. */
  private readonly made: string[] = [];
  private isSealed = false;
  /** The latest step of the backup. The steps run one after another. */
  private step: Promise<void> = Promise.resolve();
  private ending: Promise<void> | null = null;
  private readonly onEnd: () => void;

  /** @param directory the target, or null for a staged backup, whose temporary directory is removed by `end` */
  constructor(original: BackupSource, directory: string | null, onEnd: () => void) {
    this.onEnd = onEnd;
    this.original = original;
    this.isStaged = directory === null;
    this.directory = directory ?? fs.mkdtempSync(path.join(original.directory, STAGED));
  }

  private fileOf(name: string): string {
    return path.join(this.directory, name);
  }

  /** Creates an empty file that only the server's user may read, and returns its path. */
  private async make(name: string): Promise<string> {
    this.made.push(name);
    await fs.promises.writeFile(this.fileOf(name), '', { mode: PRIVATE_FILE_MODE });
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
    if (this.ending !== null) throw new GrammeError('IO', 'the backup was cancelled');
  }

  copyRows(): Promise<void> {
    return this.next(async () => {
      await this.claim();
      await this.expectRoom();
      // The backup opens `data.db` by its path, so that path must still lead to the open file.
      await this.original.checkFiles();
      await this.original.journal.keepFor(this);
      await using rows = new Handle(path.join(this.original.directory, DATA));
      await rows.open('copier');
      // This lets the copy shrink even if the original can't. On a file that can shrink, the pragma would be a write.
      if (!(await rows.pages()).canShrink) await rows.exec('PRAGMA auto_vacuum = INCREMENTAL');
      await rows.exec(vacuumInto(await this.make(DATA)));
    });
  }

  private async claim(): Promise<void> {
    await makePrivateDirectory(this.directory);
    for (const file of [...storeFilesIn(this.directory).sort(), CHECKSUMS].map((name) => this.fileOf(name)))
      if (fs.existsSync(file)) throw new GrammeError('DATA_DIR', `${file} exists already; give an empty directory`);
    // The file is created exclusively, so the second of two backups into one directory fails here.
    await fs.promises.writeFile(this.fileOf(CHECKSUMS), '', { flag: 'wx', flush: true, mode: PRIVATE_FILE_MODE });
    this.made.push(CHECKSUMS);
  }

  /** Throws if the backup would fill the disk that the server writes to. */
  private async expectRoom(): Promise<void> {
    if (fs.statSync(this.directory).dev !== fs.statSync(this.original.directory).dev) return;
    const { size, free } = await diskSpace(this.directory);
    const needed = (await this.original.bytes()) + Math.min(LEAVES_BYTES, size * LEAVES_SHARE);
    const mb = (bytes: number) => `${Math.ceil(bytes / 1024 / 1024)} MB`;
    if (free < needed)
      throw new GrammeError('IO', `the disk of the data has ${mb(free)} free, and ${mb(needed)} are needed`);
  }

  seal(): Promise<void> {
    return this.next(async () => {
      await this.copyJournal();
      await this.original.journal.releaseFor(this);
      await this.original.node.exec(vacuumInto(await this.make(NODE)));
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

  /** Copies the batches that the journal has now, and verifies each. Clients go on writing meanwhile. */
  private async copyJournal(): Promise<void> {
    const copy = new LogBuilder(new DiskFolder(this.directory), JOURNAL, systemRandom);
    for (const name of copy.names) await this.make(name);
    try {
      const last = await this.original.journal.read(({ seq, bytes }) => {
        this.expectWanted();
        return copy.add(seq, [bytes]);
      });
      await copy.finish(last);
    } finally {
      await copy.close();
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
    await this.original.journal.releaseFor(this);
    if (this.isStaged) await fs.promises.rm(this.directory, { recursive: true, force: true });
    // The empty checksum file is removed last, because it marks the directory as an unfinished backup.
    else if (!this.isSealed)
      for (const name of this.made.toReversed()) await fs.promises.rm(this.fileOf(name), { force: true });
  }
}
