/**
 * Manages the engine's use of disk space. It keeps the reserve (`os/disk-reserve`) and releases it when a write finds
 * the disk full, limits the write-ahead logs on a small disk, and returns empty pages of `data.db` to the system.
 */

import * as fs from 'node:fs';
import type { Room } from '../../ports/engine.ts';
import { DiskReserve, isFull } from '../os/disk-reserve.ts';
import type { Handle } from './files.ts';

/** The largest share of the disk that one log may take, and the lowest limit for a write-ahead log, in pages. */
const LOG_SHARE = 1 / 16;
const LEAST_LOG_PAGES = 100;
/** The empty pages that `data.db` keeps for reuse, and the most pages that it returns to the system each second. */
const KEPT_EMPTY_PAGES = 2500;
const RETURNED_PAGES = 2000;
/** The file shrinks only at a WAL checkpoint, and a full disk takes no writes that would cause one. */
const RETURN_PAGES = `PRAGMA incremental_vacuum(${RETURNED_PAGES}); PRAGMA wal_checkpoint(PASSIVE)`;
/** The most pages in use for which `letShrink` rewrites a file. Rewriting this many takes some tenths of a second. */
const REWRITTEN_PAGES = 5000;

export class DiskRoom {
  /** The most bytes that one log file may take on this disk. It is known after `measure`. */
  maxLogBytes = 0;
  /** The value of `Handle.finishedTurns` when the empty pages were last counted. Only a writer changes their number. */
  private countedAfterTurns = -1;
  private readonly directory: string;
  private readonly data: Handle;
  private readonly reserve: DiskReserve;
  private readonly onFull: () => void;

  /**
   * @param data the connection that writes `data.db`
   * @param onFull is called when the disk is full and the reserve has been released
   */
  constructor(directory: string, data: Handle, onFull: () => void) {
    this.directory = directory;
    this.data = data;
    this.reserve = new DiskReserve(directory);
    this.onFull = onFull;
  }

  /** Releases the reserve if the disk is too full for the writes of a start. */
  makeWayForStart(): void {
    this.reserve.makeWay();
  }

  /** Reads the size of the disk, and sets `maxLogBytes`. */
  async measure(): Promise<void> {
    const { blocks, bsize } = await fs.promises.statfs(this.directory);
    this.maxLogBytes = blocks * bsize * LOG_SHARE;
  }

  /** Returns the length in pages at which a write-ahead log gets a WAL checkpoint. It is less on a small disk. */
  walPages(maxPages: number, pageBytes: number): number {
    return Math.max(LEAST_LOG_PAGES, Math.min(maxPages, Math.floor(this.maxLogBytes / pageBytes)));
  }

  /** Rewrites a small `data.db` of 0.1.0 or 0.2.0, which could otherwise never return empty pages to the system. */
  async letShrink(): Promise<void> {
    const { pages, empty, canShrink } = await this.data.pages();
    if (canShrink || pages - empty > REWRITTEN_PAGES) return;
    await this.data.rewrite().catch((error) => {
      if (!isFull(error)) throw error;
    });
  }

  /** Returns some empty pages to the system, creates the reserve if it is missing, and reports the free space. */
  async keep(): Promise<Room> {
    const { finishedTurns } = this.data;
    if (!this.data.isTaken && finishedTurns !== this.countedAfterTurns) {
      const { pages, empty } = await this.data.pages();
      this.countedAfterTurns = finishedTurns;
      if (empty > KEPT_EMPTY_PAGES && empty > pages / 4 && !this.data.isTaken)
        await this.data.inTurn(() => this.data.exec(RETURN_PAGES)).catch(() => {});
    }
    return this.reserve.keep();
  }

  /** Runs a write. If the disk is full, releases the reserve and runs the write once more. */
  async withReserve<T>(write: () => Promise<T>): Promise<T> {
    try {
      return await write();
    } catch (error) {
      if (!isFull(error) || !this.reserve.release()) throw error;
      this.onFull();
      return write();
    }
  }
}
