/**
 * Prepares the write-ahead logs of a data directory at a start: ends each log at its last usable transaction, and
 * reports damage (docs/internals/STORAGE.md).
 *
 * A log is copied before a committed transaction is cut off. If the disk refuses the copy of a log that is not damaged,
 * the start continues without it. The rest of the log is then fsynced, so that neither its old end nor its unsynced
 * transactions can confuse the start after another power cut.
 */

import * as fs from 'node:fs';
import * as path from 'node:path';
import { syncDirectory } from '../os/replace-file.ts';
import {
  asideName,
  DATA,
  DATA_PAGE_BYTES,
  type DataFiles,
  NODE,
  OLD_JOURNAL,
  OLD_JOURNAL_PAGE_BYTES,
  storedPageBytes,
} from './files.ts';
import { syncFile } from './sync-file.ts';
import { SyncedEnd } from './synced-end.ts';
import { checkLog, type LogState, type Syncing } from './wal-check.ts';

export class WalRecovery {
  private readonly files: DataFiles;
  private readonly name: string;
  private readonly file: string;
  private readonly syncedEnd: SyncedEnd;

  /** @param name the name of the SQLite file */
  constructor(files: DataFiles, name: string) {
    this.files = files;
    this.name = name;
    this.file = path.join(files.directory, `${name}-wal`);
    this.syncedEnd = new SyncedEnd(path.join(files.directory, name));
  }

  /**
   * Ends the log, whether or not it is damaged. Damage to the log of `data.db` is not recorded as a loss, because the
   * journal may still hold the lost changes. The store checks that.
   */
  async recover(syncing: Syncing): Promise<void> {
    const state = await this.check(syncing);
    if (state !== null) await this.end(state);
  }

  /** Ends the log only if it is damaged. A sound log may end in the frames of an open transaction, which must stay. */
  async recoverIfDamaged(syncing: Syncing): Promise<void> {
    const state = await this.check(syncing);
    if (state?.isDamaged) await this.end(state);
  }

  /** Ends the log, unless it is damaged. A damaged log is left as it is, and gives false. */
  async recoverIfSound(syncing: Syncing): Promise<boolean> {
    const state = await this.check(syncing);
    if (state?.isDamaged) return false;
    if (state !== null) await this.end(state);
    return true;
  }

  private async check(syncing: Syncing): Promise<LogState | null> {
    const journal = path.join(this.files.directory, OLD_JOURNAL);
    const pageBytes =
      this.name === OLD_JOURNAL ? ((await storedPageBytes(journal)) ?? OLD_JOURNAL_PAGE_BYTES) : DATA_PAGE_BYTES;
    const state = await checkLog(this.file, { syncing, syncedEnd: await this.syncedEnd.read(), pageBytes });
    // `node.db` is open already, because it holds the lock. So what SQLite has read of its log can't be taken back.
    const hasReadTooMuch = this.name === NODE && state !== null && state.readable > state.end;
    return hasReadTooMuch ? { ...state, end: state.readable, isDamaged: true } : state;
  }

  private async reportDamage({ end, lostCommits }: LogState): Promise<void> {
    const { files, name } = this;
    const aside = asideName(`${name}-wal`);
    if (name !== DATA) await files.note(`${name}-wal was damaged, and a copy is kept as ${aside}`);
    await this.copyAs(aside);
    files.setAside.push(aside);
    files.log.error(
      { file: `${name}-wal`, copy: aside, at: end, transactions: lostCommits },
      "a write-ahead log is damaged: what follows the damage can't be read, and acknowledged writes may be missing; a copy is kept",
    );
  }

  /** Keeps a copy of a log with a hole, because damage behind a synced end that is too low looks the same. */
  private async reportPowerCut({ end, lostCommits }: LogState): Promise<void> {
    const { files, name } = this;
    const aside = asideName(`${name}-wal`, 'unsynced');
    const copy = await this.copyAs(aside).catch(() => null);
    files.log.warn(
      { file: `${name}-wal`, copy, at: end, transactions: lostCommits },
      'a write-ahead log is incomplete behind its last known fsync, as after a power cut, and ends there; you may delete the copy',
    );
  }

  private async copyAs(name: string): Promise<string> {
    const copy = path.join(this.files.directory, name);
    await fs.promises.copyFile(this.file, copy, fs.constants.COPYFILE_FICLONE);
    await syncFile(copy);
    return name;
  }

  private async end(state: LogState): Promise<void> {
    if (state.isDamaged) await this.reportDamage(state);
    else if (state.lostCommits > 0) await this.reportPowerCut(state);
    const stored = await this.syncedEnd.read();
    if (stored?.salts === state.salts && stored.end === state.end && state.fileBytes === state.end) return;
    // The synced end must never point behind the end of the log, or the next start would report the same damage again.
    if (stored?.salts === state.salts && stored.end > state.end) {
      await this.syncedEnd.remove();
      await syncDirectory(this.files.directory);
    }
    const log = await fs.promises.open(this.file, 'r+');
    try {
      await log.truncate(state.end);
      await log.datasync();
    } finally {
      await log.close();
    }
    await this.syncedEnd.write(state);
    await this.syncedEnd.close();
  }
}
