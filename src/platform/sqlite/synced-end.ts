/**
 * Stores the *synced end* of a write-ahead log in `<name>-synced`: the log's salts, and the offset up to which it has
 * been fsynced. A start needs the synced end to tell damage from the traces of a power cut (`wal-check`).
 *
 * The synced end is written after the fsync that it describes, so it is never too high. It is not fsynced itself, so
 * after a power cut it may be too low, of an earlier generation, or unreadable.
 */
import { SideFile } from '../os/side-file.ts';
import type { LogPosition } from './wal-format.ts';

export const SYNCED_END_SUFFIX = '-synced';

export class SyncedEnd {
  private readonly file: SideFile;

  /** @param of the path of the SQLite file whose log the synced end describes */
  constructor(of: string) {
    this.file = new SideFile(of + SYNCED_END_SUFFIX);
  }

  /** Returns the stored synced end, or null if it is missing or damaged. */
  async read(): Promise<LogPosition | null> {
    const found = /^([0-9a-f]{16}) (\d{16})$/.exec((await this.file.read()) ?? '');
    return found === null ? null : { salts: found[1], end: Number(found[2]) };
  }

  /**
   * Records that the log is fsynced up to a position. Errors are ignored, because the previous synced end is still
   * true.
   */
  async write({ salts, end }: LogPosition): Promise<void> {
    await this.file.write(`${salts} ${String(end).padStart(16, '0')}`);
  }

  remove(): Promise<void> {
    return this.file.remove();
  }

  close(): Promise<void> {
    return this.file.close();
  }
}
