/**
 * The *reserve* is a file that holds disk space for emergencies. A write may be acknowledged before it is in the
 * journal, and when the disk then turns out to be full, it is too late to refuse the write. Deleting the reserve makes
 * room for such writes, for commands that free memory, and for a restart.
 */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { Room } from '../../ports/engine.ts';
import { diskSpace, diskSpaceSync } from './disk-space.ts';

const FILE = 'reserve';
const MAX_BYTES = 16 * 1024 * 1024;
/** On a small disk the reserve is no more than this share. */
const SHARE = 1 / 32;
/**
 * The reserve is made again when this many times its size is free. Otherwise it would fill a nearly full disk each
 * second.
 */
const SPARE = 2;
const CHUNK_BYTES = 1024 * 1024;
/** A start writes less than this. */
const START_BYTES = 2 * CHUNK_BYTES;

export class DiskReserve {
  private held = 0;
  private readonly directory: string;
  private readonly file: string;

  constructor(directory: string) {
    this.directory = directory;
    this.file = path.join(directory, FILE);
  }

  /** Makes the reserve if there is enough room. */
  async keep(): Promise<Room> {
    const disk = await diskSpace(this.directory);
    const { free } = disk;
    if (this.held > 0) return { reserved: this.held, free, disk };
    const wanted = Math.floor(Math.min(MAX_BYTES, disk.size * SHARE));
    const there = (await fs.promises.stat(this.file).catch(() => null))?.size ?? 0;
    if (there < wanted) {
      if (free < SPARE * wanted) return { reserved: 0, free, disk };
      try {
        await this.fill(wanted);
      } catch {
        // Another program has filled the disk meanwhile.
        this.release();
        return { reserved: 0, free, disk };
      }
    }
    this.held = wanted;
    return { reserved: wanted, free: free - Math.max(0, wanted - there), disk };
  }

  /** True if no reserve is held, and the disk has too little space for the few writes of a start. */
  get isUsedUp(): boolean {
    if (this.held > 0) return false;
    return diskSpaceSync(this.directory).free < START_BYTES;
  }

  private fill(bytes: number): Promise<void> {
    // The bytes are random, so that a file system can't compress them.
    const chunk = randomBytes(Math.min(bytes, CHUNK_BYTES));
    const chunks: Buffer[] = [];
    for (let left = bytes; left > 0; left -= chunk.length) chunks.push(chunk.subarray(0, left));
    return fs.promises.writeFile(this.file, chunks, { flush: true });
  }

  /** Deletes the reserve. Returns false when there was none. */
  release(): boolean {
    this.held = 0;
    if (!fs.existsSync(this.file)) return false;
    fs.rmSync(this.file, { force: true });
    return true;
  }
}
