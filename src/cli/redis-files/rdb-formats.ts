/**
 * Determines which variant of the RDB format a server reads. Releases differ in three things: hashes whose fields have
 * expiry times, the idempotent producers of streams, and listpacks with elements of three particular lengths
 * (`hasAmbiguousLength`). All other values are written as in Redis 7.0, which later releases and Valkey can read.
 */

import { ByteReader, ByteWriter, encode } from '../../base/bytes.ts';
import { BLOOM } from '../../crdt/core/kinds.ts';
import {
  PRODUCERS_RDB_VERSION,
  RDB_VERSION,
  readLength,
  readString,
  skipString,
  TIMED_RDB_VERSION,
  VALKEY_RDB_VERSION,
  writeLength,
  writeString,
} from '../../rdb/encoding.ts';
import { hasAmbiguousLength, listpackOf, readListpack } from '../../rdb/listpack.ts';
import { moduleTypeOf, whyUnreadable } from '../../rdb/modules.ts';
import { readStreamEnd, writeStreamEnd, writeTime } from '../../rdb/streams.ts';
import { hasFieldDeadlines, kindOf, PACKED, RDB, STREAMS, timedFields } from '../../rdb/values.ts';
import type { SnapshotKey } from './rdb-reader.ts';

export interface Format {
  /** The RDB version that payloads and snapshots declare. */
  version: number;
  /** The type for hashes whose fields have deadlines; null when the deadlines must be left out. */
  timed: typeof RDB.timedFields | typeof RDB.valkeyTimedFields | null;
  /** True if listpacks are written in the padded form (`hasAmbiguousLength`). */
  isPadded: boolean;
  /** True if the server reads streams as Redis 8.8 writes them, with their idempotent producers. */
  hasProducers?: true;
  isValkey?: true;
}

const REDIS_7: Format = { version: RDB_VERSION, timed: null, isPadded: true };
const REDIS_7_4: Format = { version: TIMED_RDB_VERSION, timed: RDB.timedFields, isPadded: true };
const REDIS_8_8: Format = {
  version: PRODUCERS_RDB_VERSION,
  timed: RDB.timedFields,
  isPadded: false,
  hasProducers: true,
};
const VALKEY_9: Format = { version: VALKEY_RDB_VERSION, timed: RDB.valkeyTimedFields, isPadded: true };

function formatFor(name: string, release: string): Format {
  const [major, minor = 0] = release.split('.').map(Number);
  const isSince = (a: number, b: number) => major > a || (major === a && minor >= b);
  if (major < 7) throw new Error(`${name} ${release} can't read this format: Redis 7.0 and later can, and Valkey`);
  if (name === 'valkey') return { ...(isSince(9, 0) ? VALKEY_9 : REDIS_7), isPadded: !isSince(9, 1), isValkey: true };
  return isSince(8, 8) ? REDIS_8_8 : isSince(7, 4) ? REDIS_7_4 : REDIS_7;
}

/** Returns the format of a release, which is named like `7.0`, `redis-8.8` or `valkey-9`. */
export function formatNamed(text: string): Format {
  const found = /^(?:(redis|valkey)[- ]?)?(\d+(?:\.\d+)?)(?:\.\d+)*$/i.exec(text.trim());
  if (found === null)
    throw new Error(`'${text}' is not a release of Redis or Valkey: try 7.0, redis-8.2 or valkey-9.0`);
  return formatFor((found[1] ?? 'redis').toLowerCase(), found[2]);
}

/** Returns the format for a running server, given its `INFO`. Returns null for Gramme, which reads all formats. */
export function formatOf(info: Record<string, string>): Format | null {
  if (info['gramme_version'] !== undefined) return null;
  const valkey = info['valkey_version'];
  return formatNamed(valkey === undefined ? `redis-${info['redis_version']}` : `valkey-${valkey}`);
}

export const NO_PRODUCERS = 'only Redis 8.8 and Gramme take producers';
export const takesProducers = (format: Format | null) => format === null || format.hasProducers === true;

/** Returns why a server can't take a key, or null if it may. Redis and Valkey are assumed to have any module. */
export function whyUnfit({ value }: SnapshotKey, format: Format | null): string | null {
  const module = moduleTypeOf(value);
  if (module === null) return null;
  if (format === null) return whyUnreadable(module);
  return format.isValkey && module.type === BLOOM
    ? 'it is a Bloom filter, and those of Valkey have other hashes'
    : null;
}

const ONE_LISTPACK: readonly number[] = [RDB.hashListpack, RDB.zsetListpack, RDB.setListpack];
/** No shorter listpack has an element in which releases differ. */
const DISPUTED_BYTES = 16_383;

/** Returns a value with its listpacks in the given form. Returns null if the value is the same in both forms. */
export function repackValue(value: Buffer, isPadded: boolean): Buffer | null {
  const r = new ByteReader(value, 1);
  const parts: Buffer[] = [];
  let copied = 0;
  const listpack = () => {
    const from = r.pos;
    const bytes = readString(r);
    const elements = bytes.length < DISPUTED_BYTES ? [] : readListpack(bytes);
    if (!elements.some(hasAmbiguousLength)) return;
    const repacked = encode((w) => writeString(w, listpackOf(elements, isPadded)));
    parts.push(value.subarray(copied, from), repacked);
    copied = r.pos;
  };
  if (ONE_LISTPACK.includes(value[0])) listpack();
  else if (value[0] === RDB.quicklist2)
    for (let n = readLength(r); n > 0; n--) {
      if (readLength(r) === PACKED) listpack();
      else skipString(r);
    }
  else if (STREAMS.includes(value[0]))
    for (let n = readLength(r); n > 0; n--) {
      skipString(r);
      listpack();
    }
  return parts.length === 0 ? null : Buffer.concat([...parts, value.subarray(copied)]);
}

/** Converts a stream of Redis 8.6 or later to the form of Redis 7.0, without producers. Other values stay unchanged. */
export function withoutProducers(key: SnapshotKey): SnapshotKey {
  const { value } = key;
  if (value === null || (value[0] !== RDB.stream4 && value[0] !== RDB.stream5)) return key;
  const r = new ByteReader(value, 1);
  for (let n = 2 * readLength(r); n > 0; n--) skipString(r);
  const entries = value.subarray(1, r.pos);
  const end = readStreamEnd(r, STREAMS.indexOf(value[0]));
  const plainEnd = encode((w) => writeStreamEnd(w, { ...end, producers: null }));
  return {
    ...key,
    ...(end.producers !== null && { whyNoProducers: NO_PRODUCERS }),
    value: Buffer.concat([Buffer.of(RDB.stream2), entries, plainEnd]),
    version: RDB_VERSION,
  };
}

/**
 * Converts a key to a format, and notes in the key what the format can't hold.
 * @param wanted the format; null for Gramme
 * @param moved converts a field's deadline into the one to write
 */
export function fitToFormat(
  given: SnapshotKey,
  wanted: Format | null,
  moved = (deadline: number) => deadline,
): SnapshotKey {
  const key = takesProducers(wanted) ? given : withoutProducers(given);
  const { value, version } = key;
  const kind = value === null ? RDB.string : kindOf(value[0], version);
  if (value === null || !hasFieldDeadlines(kind)) {
    const packed = value === null || wanted === null ? null : repackValue(value, wanted.isPadded);
    return { ...key, value: packed ?? value, version: wanted?.version ?? version };
  }
  const format = wanted ?? REDIS_7_4;
  const w = new ByteWriter(value.length * 2);
  const fields = [...timedFields(new ByteReader(value, 1), kind)];
  if (format.timed !== null) for (const field of fields) field.deadline = moved(field.deadline);
  w.u8((format.timed ?? RDB.hash) & 0xff);
  let first = Number.MAX_SAFE_INTEGER;
  for (const { deadline } of fields) if (deadline !== 0) first = Math.min(first, deadline);
  if (format.timed === RDB.timedFields) writeTime(w, first);
  writeLength(w, fields.length);
  for (const { name, value, deadline } of fields) {
    if (format.timed === RDB.timedFields) writeLength(w, deadline === 0 ? 0 : deadline - first + 1);
    writeString(w, name);
    writeString(w, value);
    if (format.timed === RDB.valkeyTimedFields) writeTime(w, deadline === 0 ? -1 : deadline);
  }
  const hasLostTtls = format.timed === null && fields.some(({ deadline }) => deadline !== 0);
  return { ...key, value: w.toBuffer(), version: format.version, hasLostTtls };
}
