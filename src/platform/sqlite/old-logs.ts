/**
 * Reads the journal and the groups' logs of schema 7 and older, which are SQLite tables in `journal.db` and `groups.db`
 * (docs/internals/STORAGE.md#schema-versions). `conversion.ts` turns them into plain logs.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { crc32 } from 'node:zlib';
import { GrammeError } from '../../base/errors.ts';
import { sumOf } from '../../base/lists.ts';
import type { JournalRow, LogStep } from '../../ports/engine.ts';
import { nullIfMissing } from '../os/loss-file.ts';
import { SideFile } from '../os/side-file.ts';
import { confirmed, type DataFiles, type Handle, isCorrupt, OLD_GROUPS, OLD_JOURNAL, unreadable } from './files.ts';
import type { Syncing } from './wal-check.ts';
import { WalRecovery } from './wal-recovery.ts';

/** The suffix of the file with the *high-water mark*: the last fsynced batch, or the sum of the groups' last steps. */
export const HIGH_WATER_SUFFIX = '-end';
/** The number of batches that one query reads. */
const PAGE_BATCHES = 16;
/** A file whose first start was interrupted has no table yet. */
const BATCHES = 'CREATE TABLE IF NOT EXISTS batches (seq INTEGER PRIMARY KEY, crc, bytes);';
const STEPS = 'CREATE TABLE IF NOT EXISTS steps (name, seq, keep_from, crc, bytes, PRIMARY KEY (name, seq));';

/** Returns the high-water mark of a file, or 0 if it is missing or damaged. */
async function highWaterOf({ file }: Handle): Promise<number> {
  const n = Number(await new SideFile(file + HIGH_WATER_SUFFIX).read());
  return Number.isSafeInteger(n) ? n : 0;
}

/**
 * Passes on the batches in order, and resolves with the last batch that is known to have been fsynced. A damaged file is
 * set aside, and the call rejects.
 */
export async function readOldJournal(
  files: DataFiles,
  syncing: Syncing,
  each: (row: JournalRow) => Promise<void>,
): Promise<number> {
  const handle = files.handle(OLD_JOURNAL);
  await new WalRecovery(files, OLD_JOURNAL).recover(syncing);
  await files.open(handle, OLD_JOURNAL, BATCHES, 'NORMAL', 'EXCLUSIVE');
  const damage = await readBatches(files, handle, each).finally(() => handle.close().catch(() => {}));
  if (damage !== null) throw await files.setAsideDamaged(OLD_JOURNAL, damage);
  // After a loss the batch numbers may have begun again from a lower value.
  return files.findings.length > 0 ? 0 : highWaterOf(handle);
}

/** Resolves with a description of the first damage, or null. */
async function readBatches(
  files: DataFiles,
  handle: Handle,
  each: (row: JournalRow) => Promise<void>,
): Promise<string | null> {
  const sql = 'SELECT seq, crc, bytes FROM batches WHERE seq > ? ORDER BY seq LIMIT ?';
  const cannotRead = (error: unknown) => Promise.reject(unreadable(handle.file, error));
  for (let after = -1; ;) {
    const rows = await confirmed(() =>
      handle.all<{ seq: number; crc: number; bytes: Buffer | string }>(sql, after, PAGE_BATCHES),
    ).catch((error: Error) => (isCorrupt(error) ? error.message : cannotRead(error)));
    if (typeof rows === 'string') return rows;
    if (rows.length === 0) return null;
    for (const { seq, crc, bytes: cell } of rows) {
      const bytes = typeof cell === 'string' ? await readLongBatch(handle.file, cell).catch(cannotRead) : cell;
      if (Buffer.isBuffer(bytes) && isSoundBatch(seq, crc, bytes)) await each({ seq, bytes });
      else if (typeof cell !== 'string' || (await wasSynced(handle, seq))) return `batch ${seq} fails its checksum`;
      else {
        files.log.error(
          { batch: seq, copy: await files.keepCopy(handle) },
          'the last batches of the journal are incomplete, as after a power cut: writes acknowledged right before it may be missing; a copy is kept',
        );
        return null;
      }
      after = seq;
    }
  }
}

/**
 * Verifies a batch's checksum. Before schema 4 the checksum did not cover the batch's number. Damage to a batch's first
 * record length can make a new batch pass for such an old one, so the record lengths of an old batch must add up.
 */
function isSoundBatch(seq: number, crc: number, bytes: Buffer): boolean {
  if (crc32(bytes, seq >>> 0) === crc) return true;
  let at = 0;
  while (at + 4 <= bytes.length) at += 4 + bytes.readUInt32LE(at);
  return at === bytes.length && crc32(bytes) === crc;
}

/** The row of a long batch names its file, its offset, its length, and the last long batch that was fsynced. */
const locationOf = (cell: string) => cell.split(' ').map(Number);

/** Reads a long batch. The result is shorter, or empty, if its file has no more or its row is damaged. */
async function readLongBatch(journal: string, cell: string): Promise<Buffer> {
  const [file, at, length] = locationOf(cell);
  if (![file, at, length].every((n) => Number.isSafeInteger(n) && n >= 0)) return Buffer.alloc(0);
  await using handle = await fs.promises.open(`${journal}-${file}`).catch(nullIfMissing);
  if (handle === null) return Buffer.alloc(0);
  const bytes = Buffer.allocUnsafeSlow(Math.max(0, Math.min(length, (await handle.stat()).size - at)));
  return bytes.subarray(0, (await handle.read(bytes, 0, bytes.length, at)).bytesRead);
}

/** Returns true if a long batch was fsynced according to its own row or a later one, or if such a row is damaged. */
async function wasSynced(handle: Handle, seq: number): Promise<boolean> {
  const sql = "SELECT bytes FROM batches WHERE seq >= ? AND typeof(bytes) = 'text'";
  return (await handle.all<{ bytes: string }>(sql, seq)).some(({ bytes }) => !(locationOf(bytes)[3] < seq));
}

/** Resolves with the steps of all groups, in order. Rejects with `DATA_DAMAGED` if any may be missing. */
export async function readOldGroupLogs(files: DataFiles, syncing: Syncing): Promise<LogStep[]> {
  await using handle = files.handle(OLD_GROUPS);
  const damaged = (why: string) => new GrammeError('DATA_DAMAGED', why);
  if (!(await new WalRecovery(files, OLD_GROUPS).recoverIfSound(syncing)))
    throw damaged(`${path.basename(handle.file)}-wal is damaged`);
  await files.open(handle, OLD_GROUPS, STEPS, 'FULL', 'EXCLUSIVE');
  const sql = 'SELECT name AS "group", seq, crc, bytes FROM steps ORDER BY name, seq';
  const rows = await confirmed(() => handle.all<StepRow>(sql));
  for (const row of rows) if (!(await complete(handle, row))) throw damaged('a step fails its checksum');
  const lastSteps = new Map(rows.map(({ group, seq }) => [group, seq]));
  if (sumOf([...lastSteps.values()], (seq) => seq) < (await highWaterOf(handle)))
    throw damaged('its latest steps are missing');
  return rows;
}

type StepRow = LogStep & { crc: number };

/** Completes the row of a long step with its earlier parts. Returns false if the step fails its checksum. */
async function complete(handle: Handle, row: StepRow): Promise<boolean> {
  const isSound = () => Buffer.isBuffer(row.bytes) && row.crc === crc32(row.bytes, crc32(`${row.group} ${row.seq}`));
  if (isSound()) return true;
  if ((await handle.all("SELECT 1 FROM sqlite_schema WHERE name = 'parts'")).length === 0) return false;
  const sql = 'SELECT bytes FROM parts WHERE name = ? AND seq = ? ORDER BY n';
  const earlier = await confirmed(() => handle.all<{ bytes: Buffer }>(sql, row.group, row.seq));
  const parts = [...earlier, row].map(({ bytes }) => bytes);
  if (!parts.every((part) => Buffer.isBuffer(part))) return false;
  row.bytes = Buffer.concat(parts);
  return isSound();
}
