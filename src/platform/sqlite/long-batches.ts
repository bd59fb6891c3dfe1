/**
 * Stores the journal's long batches in plain files beside `journal.db`. A batch's row then holds only its location
 * (docs/internals/STORAGE.md).
 *
 * SQLite writes a blob twice, page by page: to its log, and from there to its file. For large values that would take
 * more disk and CPU time than everything else together. The rows still define what the journal holds, and in which
 * order: bytes without a row were never acknowledged.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { JOURNAL_FILE_BYTES } from '../../base/limits.ts';
import { PRIVATE_FILE_MODE } from '../os/backup-permissions.ts';
import { nullIfMissing } from '../os/loss-file.ts';
import { syncDirectory } from '../os/replace-file.ts';

/** Size of the pieces in which a file is written again, in bytes. */
const COPY_BYTES = 1024 * 1024;

interface LongFile {
  /** The number of its first batch, with which its name ends. */
  readonly first: number;
  /** Its last batch, which may still be being written. */
  last: number;
  bytes: number;
  unsynced: boolean;
  /** True after a failed fsync, when the system may have dropped the bytes that it could not write. */
  doubted: boolean;
  /** Null for a file of an earlier start, which gets no more batches. */
  readonly handle: fs.promises.FileHandle | null;
}

/** The content of a long batch's row: where the batch is. */
export interface BatchLocation {
  readonly file: number;
  readonly at: number;
  readonly length: number;
  /** The last long batch that was fsynced when the row was written. */
  readonly synced: number;
}

export function parseLocation(text: string): BatchLocation {
  const [file, at, length, synced] = text.split(' ').map(Number);
  return { file, at, length, synced };
}

export function formatLocation({ file, at, length, synced }: BatchLocation): string {
  return `${file} ${at} ${length} ${synced}`;
}

/** Reads a long batch. The result is shorter, or empty, when the file has no more. */
export async function readBatch(journal: string, { file, at, length }: BatchLocation): Promise<Buffer> {
  // Invalid numbers mean that the row is damaged.
  if (![file, at, length].every((n) => Number.isSafeInteger(n) && n >= 0)) return Buffer.alloc(0);
  const handle = await fs.promises.open(`${journal}-${file}`).catch(nullIfMissing);
  if (handle === null) return Buffer.alloc(0);
  try {
    const { size } = await handle.stat();
    const bytes = Buffer.allocUnsafeSlow(Math.max(0, Math.min(length, size - at)));
    const { bytesRead } = await handle.read(bytes, 0, bytes.length, at);
    return bytes.subarray(0, bytesRead);
  } finally {
    await handle.close();
  }
}

/** The suffixes of a journal's files of long batches: what follows the journal's name. */
export function longSuffixes(journal: string): string[] {
  const name = path.basename(journal);
  return fs
    .readdirSync(path.dirname(journal))
    .filter((file) => file.startsWith(`${name}-`) && /^-\d+$/.test(file.slice(name.length)))
    .map((file) => file.slice(name.length));
}

/** Writes a file's bytes again in place. Bytes that are appended meanwhile are left alone. */
async function writeAgain(handle: fs.promises.FileHandle): Promise<void> {
  const { size } = await handle.stat();
  const chunk = Buffer.allocUnsafeSlow(Math.min(size, COPY_BYTES));
  for (let at = 0; at < size;) {
    const { bytesRead } = await handle.read(chunk, 0, Math.min(chunk.length, size - at), at);
    if (bytesRead === 0) return;
    await handle.write(chunk, 0, bytesRead, at);
    at += bytesRead;
  }
}

export class LongBatches {
  /** The files in use, oldest first. */
  private files: LongFile[] = [];
  /** The last batch that was written, and the last one that is safe from a power cut. */
  private written = 0;
  private synced = 0;
  private isNew = false;
  /** The last call of `sync`. The calls run one after another, so that none relies on an unfinished fsync. */
  private syncing: Promise<void> = Promise.resolve();
  /** Size from which a file gets no more batches, in bytes; less on a small disk. Files are only removed as a whole. */
  fileBytes = JOURNAL_FILE_BYTES;
  private readonly journal: string;

  /** @param journal path of the journal's own file */
  constructor(journal: string) {
    this.journal = journal;
  }

  /** Adopts the file of a batch that the start has read. */
  onBatchRead(seq: number, { file: first }: BatchLocation): void {
    let file = this.files.find((known) => known.first === first);
    if (file === undefined) {
      file = { first, last: seq, bytes: 0, unsynced: true, doubted: false, handle: null };
      this.files.push(file);
    }
    file.last = Math.max(file.last, seq);
    this.written = Math.max(this.written, seq);
  }

  /** Removes the files that no row of the journal refers to. Call it after the journal has been read. */
  onJournalRead(): void {
    for (const suffix of longSuffixes(this.journal))
      if (!this.files.some(({ first }) => `-${first}` === suffix)) fs.rmSync(this.journal + suffix, { force: true });
  }

  /** Appends a batch. Calls must not overlap; a failed one may be repeated. */
  async write(seq: number, bytes: Buffer, sync: boolean): Promise<BatchLocation> {
    let file = this.files.at(-1);
    if (file === undefined || file.handle === null || file.bytes >= this.fileBytes) file = await this.create(seq);
    // Set before the first await: a `drop` of earlier batches must not remove this file.
    file.last = seq;
    const at = file.bytes;
    for (let done = 0; done < bytes.length;) {
      const { bytesWritten } = await file.handle!.write(bytes, done, bytes.length - done, at + done);
      done += bytesWritten;
    }
    file.bytes = at + bytes.length;
    file.unsynced = true;
    this.written = seq;
    if (sync) await this.sync();
    return { file: file.first, at, length: bytes.length, synced: this.synced };
  }

  private async create(seq: number): Promise<LongFile> {
    const handle = await fs.promises.open(`${this.journal}-${seq}`, 'w+', PRIVATE_FILE_MODE);
    const file = { first: seq, last: seq, bytes: 0, unsynced: false, doubted: false, handle };
    this.files.push(file);
    this.isNew = true;
    return file;
  }

  /** Makes all written batches safe from a power cut. */
  sync(): Promise<void> {
    this.syncing = this.syncing.catch(() => {}).then(() => this.syncWritten());
    return this.syncing;
  }

  private async syncWritten(): Promise<void> {
    const upTo = this.written;
    if (upTo === this.synced) return;
    for (const file of [...this.files]) {
      if (!file.unsynced) continue;
      file.unsynced = false;
      try {
        await this.syncFile(file);
      } catch (error) {
        // The error does not matter if the file was dropped meanwhile.
        if (!this.files.includes(file)) continue;
        file.unsynced = true;
        file.doubted = true;
        throw error;
      }
    }
    if (this.isNew) {
      this.isNew = false;
      await syncDirectory(path.dirname(this.journal)).catch((error) => {
        this.isNew = true;
        throw error;
      });
    }
    this.synced = upTo;
  }

  private async syncFile(file: LongFile): Promise<void> {
    const handle = file.handle ?? (await fs.promises.open(`${this.journal}-${file.first}`, 'r+'));
    try {
      if (file.doubted) await writeAgain(handle);
      await handle.datasync();
      file.doubted = false;
    } finally {
      if (file.handle === null) await handle.close();
    }
  }

  /** Returns true if some file has no batch later than `upTo`. */
  mayDrop(upTo: number): boolean {
    return this.files.length > 0 && this.files[0].last <= upTo;
  }

  /** Removes files that are no longer needed. The deletion of their rows must be safe from a power cut. */
  async drop(upTo: number): Promise<void> {
    while (this.mayDrop(upTo)) {
      const file = this.files.shift()!;
      await file.handle?.close();
      // A file that can't be removed now goes at the next start.
      await fs.promises.rm(`${this.journal}-${file.first}`, { force: true }).catch(() => {});
    }
  }

  async close(): Promise<void> {
    for (const { handle } of this.files.splice(0)) await handle?.close();
  }
}
