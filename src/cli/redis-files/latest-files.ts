/**
 * Decides whether a Redis's snapshot or its append-only files were written last. Modification times are unreliable,
 * because copying a file changes them. But a snapshot records its own creation time, which also reveals whether the
 * file has been copied.
 */
import * as fs from 'node:fs';
import { ByteReader } from '../../base/bytes.ts';
import { tryOr } from '../../base/errors.ts';
import { readString } from '../../rdb/encoding.ts';
import type { RedisFile } from './manifest.ts';

/** The start of the AUX field with the creation time, which is among the first fields of a snapshot. */
const MADE_AT = '\xfa\x05ctime';
const HEAD_BYTES = 256;
/** Writing a snapshot is assumed to take at most WRITE_MS ms, plus one ms for every BYTES_PER_MS bytes. */
const WRITE_MS = 5000;
const BYTES_PER_MS = 5000;

/** Returns when a snapshot was begun, in ms since 1970, or null if the snapshot does not record that. */
function madeAt(file: string): number | null {
  const head = Buffer.alloc(2 * HEAD_BYTES);
  const handle = fs.openSync(file, 'r');
  fs.readSync(handle, head, 0, HEAD_BYTES, 0);
  fs.closeSync(handle);
  const at = head.indexOf(MADE_AT, 0, 'latin1');
  if (at < 0) return null;
  return tryOr(() => Number(readString(new ByteReader(head, at + MADE_AT.length))), 0) * 1000 || null;
}

function hasOwnTime(snapshot: string): boolean {
  const { mtimeMs, size } = fs.statSync(snapshot);
  const made = madeAt(snapshot);
  return made !== null && mtimeMs - made < WRITE_MS + size / BYTES_PER_MS;
}

/** Returns true if the snapshot was written after the append-only files, or null if the order is unknown. */
export function isSnapshotLater(snapshot: string, appendOnly: readonly RedisFile[]): boolean | null {
  const made = madeAt(snapshot);
  if (made === null) return null;
  // Copying a file can only make its modification time later, so an earlier time is conclusive.
  if (appendOnly.every(({ file }) => fs.statSync(file).mtimeMs < made)) return true;
  const first = appendOnly[0].file;
  if ((madeAt(first) ?? 0) > made) return false;
  return hasOwnTime(snapshot) && (!first.endsWith('.rdb') || hasOwnTime(first)) ? false : null;
}
