/**
 * Supplies a log with its next file, and takes back the files that it has finished with.
 *
 * A synced write is quickest if it changes neither the size nor the blocks of its file. So a new file is filled with
 * zeros in advance, and an obsolete one is kept as a *spare* and used again under a new name. Spares are used and
 * removed oldest first, so the files that remain never have a gap between their records.
 */
import type { Random } from '../../ports/clock.ts';
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import { type FileName, newFileName } from './format.ts';

const MAX_SPARES = 2;
const ZEROS = Buffer.alloc(64 * 1024);

export class FileSupply {
  /** False while the disk is short of room. No spare is then kept, and no file is filled. */
  hasRoom = true;
  lastSerial = 0;
  /** The names of the spares, oldest first. */
  private readonly spares: string[] = [];
  private readonly folder: LogFolder;
  private readonly log: string;
  private readonly random: Random;
  private readonly onSyncFailure: (error: Error) => never;

  /** @param onSyncFailure is given the error of a failed fsync, and throws it */
  constructor(folder: LogFolder, log: string, random: Random, onSyncFailure: (error: Error) => never) {
    this.onSyncFailure = onSyncFailure;
    this.folder = folder;
    this.log = log;
    this.random = random;
  }

  /** Resolves with an open file that has no records, and whose name would survive a power cut. */
  async take(filledBytes: number): Promise<FileName & { file: PlainFile; size: number }> {
    const { folder } = this;
    const next = newFileName(this.log, ++this.lastSerial, this.random);
    const spare = this.spares.shift();
    let file: PlainFile | undefined;
    try {
      if (spare !== undefined) await folder.rename(spare, next.name);
      file = await folder.open(next.name);
      if (this.hasRoom && filledBytes > 0 && (await fill(file, filledBytes)))
        await file.sync().catch(this.onSyncFailure);
      await folder.sync().catch(this.onSyncFailure);
      return { ...next, file, size: await file.size() };
    } catch (error) {
      await file?.close().catch(() => {});
      await this.remove(spare === undefined ? [next.name] : [spare, next.name]);
      throw error;
    }
  }

  /** Takes back closed files whose records are obsolete. */
  giveBack(names: readonly string[], areReusable: boolean): Promise<void> {
    for (const name of names) this.spares.push(name);
    return this.remove(this.spares.splice(0, this.spares.length - (areReusable && this.hasRoom ? MAX_SPARES : 0)));
  }

  /** A file that can't be removed now goes at the next start. */
  private async remove(names: readonly string[]): Promise<void> {
    for (const name of names) await this.folder.remove(name).catch(() => {});
  }
}

/**
 * Extends a file with zeros, and resolves with true if it has written any. If the disk has no room for them, the file is
 * left empty and grows with its records.
 */
async function fill(file: PlainFile, bytes: number): Promise<boolean> {
  const from = await file.size();
  try {
    for (let at = from; at < bytes; at += ZEROS.length) await file.write([ZEROS.subarray(0, bytes - at)], at, false);
    return from < bytes;
  } catch {
    await file.truncate(0);
    return false;
  }
}
