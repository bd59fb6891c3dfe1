/**
 * Which form of Redis's format a server reads. Only hashes whose fields have deadlines differ between releases. All
 * other values are written as in Redis 7.0, which later releases and Valkey read.
 */

import { ByteReader, ByteWriter } from '../base/bytes.ts';
import { RDB_VERSION, TIMED_RDB_VERSION, VALKEY_RDB_VERSION, writeLength, writeString } from '../commands/rdb.ts';
import { writeTime } from '../commands/rdb-streams.ts';
import { isTimed, kindOf, RDB, readTimedFields } from '../commands/rdb-values.ts';
import type { SnapshotKey } from './snapshot.ts';

export interface Format {
  /** The version that payloads and snapshots name. */
  version: number;
  /** The type for hashes whose fields have deadlines; null when the deadlines must be left out. */
  timed: typeof RDB.timedFields | typeof RDB.valkeyTimedFields | null;
}

const REDIS_7: Format = { version: RDB_VERSION, timed: null };
const REDIS_7_4: Format = { version: TIMED_RDB_VERSION, timed: RDB.timedFields };
const VALKEY_9: Format = { version: VALKEY_RDB_VERSION, timed: RDB.valkeyTimedFields };

function formatFor(name: string, release: number): Format {
  if (release < 7) throw new Error(`${name} ${release} can't read this format: Redis 7.0 and later can, and Valkey`);
  if (name === 'valkey') return release >= 9 ? VALKEY_9 : REDIS_7;
  return release >= 7.4 ? REDIS_7_4 : REDIS_7;
}

/** @param text `7.0`, `redis-8.8`, `valkey-9` */
export function formatNamed(text: string): Format {
  const found = /^(?:(redis|valkey)[- ]?)?(\d+(?:\.\d+)?)(?:\.\d+)*$/i.exec(text.trim());
  if (found === null)
    throw new Error(`'${text}' is not a release of Redis or Valkey: try 7.0, redis-8.2 or valkey-9.0`);
  return formatFor((found[1] ?? 'redis').toLowerCase(), Number(found[2]));
}

/** The format for a running server; null for Gramme, which reads all of them. @param info fields of its INFO */
export function formatOf(info: Record<string, string>): Format | null {
  if (info['gramme_version'] !== undefined) return null;
  const valkey = info['valkey_version'];
  return formatNamed(valkey === undefined ? `redis-${info['redis_version']}` : `valkey-${valkey}`);
}

/**
 * Converts a key to a format. `lost`: its fields had deadlines, which the format can't hold.
 * @param wanted null for Gramme
 * @param moved gives the deadline to write for that of a field
 */
export function fitted(
  key: SnapshotKey,
  wanted: Format | null,
  moved = (deadline: number) => deadline,
): { key: SnapshotKey; lost: boolean } {
  const { value, version } = key;
  const kind = value === null ? RDB.string : kindOf(value[0], version);
  if (value === null || !isTimed(kind)) return { key: { ...key, version: wanted?.version ?? version }, lost: false };
  const format = wanted ?? REDIS_7_4;
  const w = new ByteWriter(value.length * 2);
  const fields = readTimedFields(new ByteReader(value, 1), kind);
  if (format.timed !== null) for (let i = 2; i < fields.length; i += 3) fields[i] = String(moved(Number(fields[i])));
  w.u8((format.timed ?? RDB.hash) & 0xff);
  let first = Number.MAX_SAFE_INTEGER;
  for (let i = 2; i < fields.length; i += 3) if (fields[i] !== '0') first = Math.min(first, Number(fields[i]));
  if (format.timed === RDB.timedFields) writeTime(w, first);
  writeLength(w, fields.length / 3);
  for (let i = 0; i < fields.length; i += 3) {
    const deadline = Number(fields[i + 2]);
    if (format.timed === RDB.timedFields) writeLength(w, deadline === 0 ? 0 : deadline - first + 1);
    writeString(w, fields[i]);
    writeString(w, fields[i + 1]);
    if (format.timed === RDB.valkeyTimedFields) writeTime(w, deadline === 0 ? -1 : deadline);
  }
  const written = Buffer.from(w.buf.subarray(0, w.pos));
  return { key: { ...key, value: written, version: format.version }, lost: format.timed === null };
}
