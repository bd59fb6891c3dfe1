/**
 * Manages the engine's use of disk space. It keeps the reserve (`os/disk-reserve`) and releases it when a write finds
 * the disk full, limits the logs on a small disk, and returns empty pages of `data.db` to the system.
 */

import * as fs from 'node:fs';
import { tryOr } from '../../base/errors.ts';
import { CHECKPOINT_TRANSACTION_ROWS } from '../../base/limits.ts';
import { isDiskFull, type Room } from '../../ports/engine.ts';
import { DiskReserve } from '../os/disk-reserve.ts';
import { diskSpace, diskSpaceSync } from '../os/disk-space.ts';
import { DATA_PAGE_BYTES, type Handle } from './files.ts';

/** The largest share of the disk that one log may take, and the lowest limit for a write-ahead log, in pages. */
const LOG_SHARE = 1 / 16;
const LEAST_LOG_PAGES = 100;
/** The empty pages that `data.db` keeps for reuse, and the most pages that it returns to the system each second. */
const KEPT_EMPTY_PAGES = 2500;
const RETURNED_PAGES = 2000;
/** Returned pages pass through the write-ahead log, so a nearly full disk returns fewer at once, down to this many. */
const LEAST_RETURNED_PAGES = 64;
/** The most pages in use for which `letShrink` rewrites a file. Rewriting this many takes some tenths of a second. */
const REWRITTEN_PAGES = 5000;
/** A write-ahead log, and a step of a deletion at two pages for each row, may take this share of the free space. */
const FREE_SHARE = 1 / 4;

/** Returns a file's size, or 0 if it is missing or unreadable. Whoever reads the file reports that. */
export function sizeOf(file: string): number {
  return tryOr(() => fs.statSync(file).size, 0);
}

/** Returns true unless twice the reserve is free beside it. A node that has refused writes waits for that much room. */
export function isShortOf(room: Room): boolean {
  return room.reserved === 0 || room.free <= 2 * room.reserved;
}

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
    if (this.reserve.isUsedUp) this.reserve.release();
  }

  /** Reads the size of the disk, and sets `maxLogBytes`. */
  async measure(): Promise<void> {
    const { size } = await diskSpace(this.directory);
    this.maxLogBytes = size * LOG_SHARE;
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
      if (!isDiskFull(error)) throw error;
    });
  }

  get free(): number {
    return diskSpaceSync(this.directory).free;
  }

  /** True if one transaction may lack the room to delete many rows, since all their pages pass through the log. */
  get isTight(): boolean {
    return this.free < 2 * (sizeOf(this.data.file) + sizeOf(`${this.data.file}-wal`));
  }

  /** Empties the write-ahead log while `data.db` has room for its pages. No transaction may be open. */
  async giveUpLog(): Promise<void> {
    if (sizeOf(`${this.data.file}-wal`) <= this.free * FREE_SHARE) return;
    await this.withReserve(() => this.data.exec('PRAGMA wal_checkpoint(TRUNCATE)')).catch(() => {});
  }

  /**
   * Throws unless a transaction fits into the `free` bytes of its beginning, both in the log and in the file. A log
   * whose pages the file can't take could never be emptied again.
   */
  async expectRoom(free: number, writtenBytes: number, nextBytes: number): Promise<void> {
    if (writtenBytes + nextBytes <= free * FREE_SHARE) return;
    const growth = Math.max(0, (await this.data.pages()).pages * DATA_PAGE_BYTES - sizeOf(this.data.file));
    if (writtenBytes + growth + 2 * nextBytes > free * (1 - FREE_SHARE)) throw new Error('the disk is full');
  }

  /** Runs `step` in transactions that fit on the disk, until it returns true. Call it in a turn. */
  async deleteInSteps(step: (rows: number) => Promise<boolean>): Promise<void> {
    const transaction = async () => {
      await this.giveUpLog();
      const fitting = 1 + Math.floor((this.free * FREE_SHARE) / (2 * DATA_PAGE_BYTES));
      try {
        await this.data.exec('BEGIN IMMEDIATE');
        const isDone = await step(Math.min(CHECKPOINT_TRANSACTION_ROWS.value, fitting));
        await this.data.exec('COMMIT');
        return isDone;
      } catch (error) {
        await this.data.exec('ROLLBACK').catch(() => {});
        throw error;
      }
    };
    while (!(await this.withReserve(transaction)));
  }

  /** Creates the reserve if it is missing, and reports the free space. It leaves `data.db` alone. */
  measureOnly(): Promise<Room> {
    return this.reserve.keep();
  }

  /** Returns some empty pages to the system, creates the reserve if it is missing, and reports the free space. */
  async keep(): Promise<Room> {
    if (!this.data.isTaken) await this.giveUpLog();
    const room = await this.reserve.keep();
    const { finishedTurns } = this.data;
    const isShort = isShortOf(room);
    if (this.data.isTaken || (finishedTurns === this.countedAfterTurns && !isShort)) return room;
    const { pages, empty } = await this.data.pages();
    this.countedAfterTurns = finishedTurns;
    if (empty <= (isShort ? 0 : Math.max(KEPT_EMPTY_PAGES, pages / 4)) || this.data.isTaken) return room;
    const count = Math.min(RETURNED_PAGES, Math.max(LEAST_RETURNED_PAGES, Math.floor(room.free / DATA_PAGE_BYTES / 4)));
    // The file shrinks only at a WAL checkpoint, and a full disk takes no writes that would cause one.
    const returnPages = `PRAGMA incremental_vacuum(${count}); PRAGMA wal_checkpoint(PASSIVE)`;
    await this.data.exclusively(() => this.withReserve(() => this.data.exec(returnPages))).catch(() => {});
    return this.reserve.keep();
  }

  /** Runs a write. If the disk is full, releases the reserve and runs the write once more. */
  async withReserve<T>(write: () => Promise<T>): Promise<T> {
    try {
      return await write();
    } catch (error) {
      if (!isDiskFull(error) || !this.reserve.release()) throw error;
      this.onFull();
      return write();
    }
  }
}
