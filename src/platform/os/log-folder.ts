/**
 * The real files of a log. A synced write is one system call, and so one trip to the thread pool, through a second
 * descriptor that has `O_DSYNC`.
 *
 * The folder also watches how long its writes take, so that a single server stops writing on its main thread while the
 * disk is slow.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { promisify } from 'node:util';
import { sumOf } from '../../base/lists.ts';
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import { PRIVATE_FILE_MODE } from './backup-permissions.ts';
import { nullIfMissing } from './loss-file.ts';
import { syncDirectory } from './replace-file.ts';

/** An unsynced write is slow if it takes this many ms, and one more for each `BYTES_PER_MS`. */
const SLOW_WRITE_MS = 25;
const BYTES_PER_MS = 100_000;
/** After a slow write, the disk counts as slow for this many ms, and then until a thread has made a quick write. */
const SLOW_FOR_MS = 1000;
/** While an fsync has run for this many ms, a write might have to wait for it. */
const SLOW_SYNC_MS = 250;
/** `writeSoon` makes at most one trip to a thread in this many ms. */
const SOON_MS = 10;
/** On macOS, `O_DSYNC` leaves the bytes in the drive's cache, whereas Node.js's fsync does not. */
const HAS_DSYNC = process.platform === 'linux';

const { O_RDONLY, O_RDWR, O_WRONLY, O_CREAT, O_DSYNC } = fs.constants;
const open = promisify(fs.open);
const close = promisify(fs.close);
const read = promisify(fs.read);
const fstat = promisify(fs.fstat);
const ftruncate = promisify(fs.ftruncate);

export class DiskFolder implements LogFolder {
  /** When the running fsync has begun and when the last slow write has ended, in monotonic ms, or null. */
  syncingSince: number | null = null;
  private slowAt: number | null = null;
  private readonly directory: string;

  constructor(directory: string) {
    this.directory = directory;
  }

  get isQuick(): boolean {
    return this.slowAt === null && (this.syncingSince === null || performance.now() - this.syncingSince < SLOW_SYNC_MS);
  }

  /** Notes the end of an unsynced write. */
  onWritten(began: number, bytes: number): void {
    const now = performance.now();
    if (now - began > SLOW_WRITE_MS + bytes / BYTES_PER_MS) this.slowAt = now;
    else if (this.slowAt !== null && now - this.slowAt > SLOW_FOR_MS) this.slowAt = null;
  }

  list(): Promise<string[]> {
    return fs.promises.readdir(this.directory);
  }

  async open(name: string): Promise<PlainFile> {
    const file = path.join(this.directory, name);
    const descriptor = await open(file, O_RDWR | O_CREAT, PRIVATE_FILE_MODE);
    const { ino } = await fstat(descriptor).catch((error) => close(descriptor).then(() => Promise.reject(error)));
    return new DiskFile(this, file, descriptor, ino);
  }

  async inspect(name: string, at: number, length: number): ReturnType<LogFolder['inspect']> {
    const file = path.join(this.directory, name);
    const stat = await fs.promises.stat(file).catch(nullIfMissing);
    if (stat === null) return null;
    const bytes = Buffer.alloc(length);
    if (length > 0) {
      const descriptor = await open(file, O_RDONLY);
      await read(descriptor, bytes, 0, length, at).finally(() => close(descriptor));
    }
    return { id: stat.ino, size: stat.size, bytes };
  }

  rename(from: string, to: string): Promise<void> {
    return fs.promises.rename(path.join(this.directory, from), path.join(this.directory, to));
  }

  remove(name: string): Promise<void> {
    return fs.promises.rm(path.join(this.directory, name), { force: true });
  }

  sync(): Promise<void> {
    return syncDirectory(this.directory);
  }
}

class DiskFile implements PlainFile {
  readonly id: number;
  private readonly folder: DiskFolder;
  private readonly file: string;
  /** It is -1 after `close`, so that a late call can't reach the next file that gets the same number. */
  private descriptor: number;
  private syncedDescriptor: number | null = null;
  /** The bytes that `writeSoon` has yet to write, its running write, and the timer of the pause behind that. */
  private soon: Buffer | null = null;
  private writingSoon: Promise<unknown> | null = null;
  private pause: NodeJS.Timeout | null = null;

  constructor(folder: DiskFolder, file: string, descriptor: number, inode: number) {
    this.id = inode;
    this.folder = folder;
    this.file = file;
    this.descriptor = descriptor;
  }

  async size(): Promise<number> {
    return (await fstat(this.descriptor)).size;
  }

  async read(at: number, length: number): Promise<Buffer> {
    const buf = Buffer.allocUnsafeSlow(length);
    let done = 0;
    for (let count = -1; count !== 0 && done < length; done += count)
      count = (await read(this.descriptor, buf, done, Math.min(length - done, 2 ** 30), at + done)).bytesRead;
    return buf.subarray(0, done);
  }

  async write(parts: readonly Buffer[], at: number, isSynced: boolean): Promise<void> {
    if (at === 0) this.soon = null;
    if (this.writingSoon !== null) await this.writingSoon;
    const isDirect = isSynced && HAS_DSYNC;
    if (isDirect) this.syncedDescriptor ??= await open(this.file, O_WRONLY | O_DSYNC);
    const began = isSynced ? 0 : performance.now();
    let done = 0;
    // A short write is followed by another, which gives the reason.
    for (let rest = parts; rest.length > 0;) {
      const written = await writev(isDirect ? this.syncedDescriptor! : this.descriptor, rest, at + done);
      rest = behind(rest, written);
      done += written;
    }
    if (!isSynced) this.folder.onWritten(began, done);
    else if (!isDirect) await this.sync();
  }

  writeNow(bytes: Buffer, length: number, rest: readonly Buffer[], at: number): void {
    const began = performance.now();
    const written =
      rest.length === 0
        ? fs.writeSync(this.descriptor, bytes, 0, length, at)
        : fs.writevSync(this.descriptor, [bytes.subarray(0, length)].concat(rest), at);
    if (written < length + sumOf(rest, lengthOf)) throw new Error('the write was cut short');
    this.folder.onWritten(began, written);
  }

  writeSoon(bytes: Buffer): void {
    this.soon = bytes;
    if (this.writingSoon !== null || this.pause !== null) return;
    this.soon = null;
    this.writingSoon = writev(this.descriptor, [bytes], 0)
      .catch(() => {})
      .then(() => {
        this.writingSoon = null;
        this.pause = setTimeout(() => {
          this.pause = null;
          if (this.soon !== null) this.writeSoon(this.soon);
        }, SOON_MS).unref();
      });
  }

  async sync(): Promise<void> {
    const { folder } = this;
    const isFirst = folder.syncingSince === null;
    if (isFirst) folder.syncingSince = performance.now();
    try {
      await new Promise<void>((resolve, reject) => fs.fdatasync(this.descriptor, (e) => (e ? reject(e) : resolve())));
    } finally {
      if (isFirst) folder.syncingSince = null;
    }
  }

  truncate(length: number): Promise<void> {
    return ftruncate(this.descriptor, length);
  }

  async close(): Promise<void> {
    if (this.soon !== null) await this.write([this.soon], 0, false).catch(() => {});
    if (this.writingSoon !== null) await this.writingSoon;
    const { descriptor, syncedDescriptor } = this;
    [this.descriptor, this.syncedDescriptor] = [-1, null];
    if (syncedDescriptor !== null) await close(syncedDescriptor);
    if (descriptor >= 0) await close(descriptor);
  }
}

const lengthOf = (part: Buffer) => part.length;

function writev(descriptor: number, parts: readonly Buffer[], at: number): Promise<number> {
  return new Promise((resolve, reject) => fs.writev(descriptor, parts, at, (e, n) => (e ? reject(e) : resolve(n))));
}

/** Returns what is left of the parts behind their first `count` bytes. */
function behind(parts: readonly Buffer[], count: number): Buffer[] {
  let [i, left] = [0, count];
  for (; i < parts.length && parts[i].length <= left; i++) left -= parts[i].length;
  return i === parts.length ? [] : [parts[i].subarray(left)].concat(parts.slice(i + 1));
}
