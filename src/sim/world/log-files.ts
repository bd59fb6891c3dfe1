/**
 * Simulated plain files, for the real code of the logs (`ports/log-folder.ts`).
 *
 * A kill loses nothing that the system has accepted. A power cut decides for each unsynced sector by itself whether the
 * disk has it, so writes are torn, and are stored out of order. A file keeps its old or its new size, and the folder
 * keeps a random prefix of the unsynced changes to its list of files.
 *
 * A failed sync is as on Linux: the system still shows the bytes, but no later sync stores them unless they are written
 * again. They are gone when they leave the cache.
 */
import { assert } from '../../base/assert.ts';
import { tryOr } from '../../base/errors.ts';
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import type { SeededRandom } from './random.ts';

/** A real sector has 512 bytes or more. A smaller one tears more of the short records. */
const SECTOR_BYTES = 128;

/** The ways in which one process calls its disk (`SimEngine`). */
export interface Calls {
  read<T>(effect: () => T): Promise<T>;
  write<T>(syncs: boolean, effect: () => T): Promise<T>;
  writeNow(effect: () => void): void;
  isQuick(): boolean;
}

let lastFileId = 0;

export class SimPlainFile {
  readonly id = ++lastFileId;
  /** The file is buf[0, size) to the system. All further bytes of `buf` are zeros. */
  private buf = Buffer.alloc(0);
  size = 0;
  private syncedSize = 0;
  /** For each sector with unsynced changes, what the disk has there. */
  private readonly unsynced = new Map<number, Buffer>();

  /** The same for each sector that a sync has failed to store. */
  private readonly failed = new Map<number, Buffer>();

  read(at: number, length: number): Buffer {
    return Buffer.from(this.buf.subarray(Math.min(at, this.size), Math.min(at + length, this.size)));
  }

  write(bytes: Buffer, at: number): void {
    this.willChange(at, at + bytes.length);
    bytes.copy(this.buf, at);
    this.size = Math.max(this.size, at + bytes.length);
  }

  truncate(length: number): void {
    this.willChange(length, Math.max(length, this.size));
    this.buf.fill(0, length);
    this.size = length;
  }

  private willChange(from: number, to: number): void {
    if (to + SECTOR_BYTES > this.buf.length) this.buf = Buffer.concat([this.buf], 2 * (to + SECTOR_BYTES));
    for (let at = from - (from % SECTOR_BYTES); at < to; at += SECTOR_BYTES) {
      if (this.unsynced.has(at)) continue;
      const shown = () => (at < this.syncedSize ? Buffer.from(this.buf.subarray(at, at + SECTOR_BYTES)) : EMPTY_SECTOR);
      this.unsynced.set(at, this.failed.get(at) ?? shown());
      this.failed.delete(at);
    }
  }

  failSync(): void {
    for (const [at, old] of this.unsynced) this.failed.set(at, old);
    this.unsynced.clear();
  }

  /** Drops the file's clean sectors from the cache, as a shortage of memory does. */
  evict(): void {
    for (const [at, old] of this.failed) old.copy(this.buf, at);
    this.failed.clear();
    this.buf.fill(0, this.size);
  }

  /** Syncs the sectors that have bytes in [from, to). */
  sync(from = 0, to = Number.POSITIVE_INFINITY): void {
    for (const at of this.unsynced.keys()) if (at < to && at + SECTOR_BYTES > from) this.unsynced.delete(at);
    this.syncedSize = to >= this.size ? this.size : Math.max(this.syncedSize, to);
  }

  powerCut(random: SeededRandom): void {
    this.evict();
    const lostShare = random.pick([0, 0.1, 0.5, 1]);
    for (const [at, old] of this.unsynced) if (random.next() < lostShare) old.copy(this.buf, at);
    if (random.next() < lostShare) this.size = this.syncedSize;
    this.buf.fill(0, this.size);
    this.sync();
  }

  copy(): SimPlainFile {
    const copy = new SimPlainFile();
    copy.buf = Buffer.from(this.buf);
    copy.size = copy.syncedSize = this.size;
    return copy;
  }
}

const EMPTY_SECTOR = Buffer.alloc(SECTOR_BYTES);

type Listing = Map<string, SimPlainFile>;

/** The files of one log, which outlast a process. */
export class SimFiles {
  listing: Listing = new Map();
  /** The lists of files that a power cut may leave besides the present one, oldest first. */
  private earlier: Listing[] = [];

  get bytes(): number {
    return this.listing.values().reduce((sum, { size }) => sum + size, 0);
  }

  change(step: (listing: Listing) => void): void {
    this.earlier.push(new Map(this.listing));
    step(this.listing);
  }

  sync(): void {
    this.earlier = [];
  }

  powerCut(random: SeededRandom): void {
    this.listing = random.pick([...this.earlier, this.listing]);
    this.sync();
    for (const file of this.listing.values()) file.powerCut(random);
  }

  /** Returns what the system shows, as if all of it were synced. */
  copy(): SimFiles {
    const copy = new SimFiles();
    for (const [name, file] of this.listing) copy.listing.set(name, file.copy());
    return copy;
  }
}

/** The files as one process has them. */
export class SimFolder implements LogFolder {
  private readonly files: () => SimFiles;
  private readonly calls: Calls;

  constructor(files: () => SimFiles, calls: Calls) {
    this.files = files;
    this.calls = calls;
  }

  get isQuick(): boolean {
    return this.calls.isQuick();
  }

  async list(): Promise<string[]> {
    return [...this.files().listing.keys()];
  }

  async open(name: string): Promise<PlainFile> {
    const files = this.files();
    if (!files.listing.has(name))
      await this.calls.write(false, () => files.change((listing) => listing.set(name, new SimPlainFile())));
    return openFile(files.listing.get(name)!, this.calls);
  }

  async inspect(name: string, at: number, length: number): ReturnType<LogFolder['inspect']> {
    const file = this.files().listing.get(name);
    return file === undefined ? null : { id: file.id, size: file.size, bytes: file.read(at, length) };
  }

  rename(from: string, to: string): Promise<void> {
    return this.calls.write(false, () =>
      this.files().change((listing) => listing.set(to, listing.get(from)!).delete(from)),
    );
  }

  remove(name: string): Promise<void> {
    return this.calls.read(() => this.files().change((listing) => listing.delete(name)));
  }

  sync(): Promise<void> {
    return this.calls.write(true, () => this.files().sync());
  }
}

function openFile(content: SimPlainFile, calls: Calls): PlainFile {
  let isOpen = true;
  const file = () => {
    assert(isOpen, 'a closed file is not used');
    return content;
  };
  const failSync = (error: Error): never => {
    content.failSync();
    throw error;
  };
  return {
    id: content.id,
    size: async () => file().size,
    read: (at, length) => calls.read(() => file().read(at, length)),
    // A process that dies during a synced write may leave its bytes unsynced.
    write: async (parts, at, isSynced) => {
      const written = calls.write(isSynced, () => {
        const bytes = Buffer.concat(parts);
        file().write(bytes, at);
        return at + bytes.length;
      });
      const end = await (isSynced ? written.catch(failSync) : written);
      if (isSynced) file().sync(at, end);
    },
    writeNow: (bytes, length, rest, at) =>
      calls.writeNow(() => file().write(Buffer.concat([bytes.subarray(0, length)].concat(rest)), at)),
    writeSoon: (bytes) => tryOr(() => calls.writeNow(() => file().write(bytes, 0)), undefined),
    sync: () => calls.write(true, () => file().sync()).catch(failSync),
    truncate: (length) => calls.write(false, () => file().truncate(length)),
    close: async () => {
      isOpen = false;
    },
  };
}
