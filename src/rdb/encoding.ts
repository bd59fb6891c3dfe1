/**
 * Redis's dump format, which `DUMP` writes and `RESTORE` reads: lengths, strings, and the frame around them.
 *
 * A value has a type byte and its encoding (`values`). A payload adds the version of the format (two bytes) and a
 * CRC-64 (Jones). Strings are written plain or as integers. Compressed ones (LZF) are read too.
 */
import { ByteReader, ByteWriter, TruncatedError } from '../base/bytes.ts';
import { valueTooLarge } from '../base/errors.ts';
import { parseInt64 } from '../base/integer.ts';
import { MAX_STRING_BYTES } from '../base/limits.ts';
import { atOnce, inSlices, type Work, writeInParts } from '../base/time-slices.ts';

/** Redis 7.0 writes 10. Redis 7.4 writes 12, which is used for values that 7.0 can't read. */
export const RDB_VERSION = 10;
export const TIMED_RDB_VERSION = 12;
/** The version that Redis 8.8 writes. It is used for streams with idempotent producers. */
export const PRODUCERS_RDB_VERSION = 14;
/** The version that Redis 8.10 writes. It adds only compact hashes (`compact-hashes`), which Gramme never writes. */
const LATEST_RDB_VERSION = 15;
/** Marks a stream with late entries (`streams`). Redis and Valkey refuse this version, and could not keep them. */
export const LATE_ENTRIES_RDB_VERSION = 79;
/** Valkey has its own versions since release 9. From this one on, some types have another meaning than in Redis. */
export const VALKEY_RDB_VERSION = 80;
const LATEST_VALKEY_RDB_VERSION = 81;

/** Where and when a value that has been read will be written. */
export interface RestoreTarget {
  actor: number;
  /** The timestamp of the write that restores the value, or another unique timestamp. */
  to: number;
  /** The most bytes that its compressed strings may become. */
  maxBytes?: number;
}

/** Version and checksum behind a value. */
export const FRAME_BYTES = 10;
/** Bytes that are checksummed in one time slice. */
const CRC_BYTES = 512 * 1024;

// the reversed Jones polynomial 0xad93d23594c935a9, as two 32-bit halves
const CRC_HIGH = new Uint32Array(256);
const CRC_LOW = new Uint32Array(256);
for (let i = 0; i < 256; i++) {
  let crc = BigInt(i);
  for (let bit = 0; bit < 8; bit++) crc = crc & 1n ? (crc >> 1n) ^ 0x95ac9329ac4bc9b5n : crc >> 1n;
  CRC_HIGH[i] = Number(crc >> 32n);
  CRC_LOW[i] = Number(crc & 0xffffffffn);
}

export type Crc = readonly [high: number, low: number];

/** CRC-64 (Jones). @param before the checksum of the bytes before these */
export function crc64(bytes: Uint8Array, before: Crc = [0, 0]): Crc {
  let [high, low] = before;
  for (let i = 0; i < bytes.length; i++) {
    const k = (low ^ bytes[i]) & 255;
    low = ((low >>> 8) | (high << 24)) ^ CRC_LOW[k];
    high = (high >>> 8) ^ CRC_HIGH[k];
  }
  return [high >>> 0, low >>> 0];
}

export function writeLength(w: ByteWriter, n: number | bigint): void {
  if (n < 64) w.u8(Number(n));
  else if (n < 16384) {
    w.u8(0x40 | (Number(n) >> 8));
    w.u8(Number(n) & 255);
  } else if (n < 2 ** 32) {
    w.u8(0x80);
    w.ensure(4);
    w.pos = w.buf.writeUInt32BE(Number(n), w.pos);
  } else {
    w.u8(0x81);
    w.ensure(8);
    w.pos = w.buf.writeBigUInt64BE(BigInt(n), w.pos);
  }
}

export function writeString(w: ByteWriter, s: string): void {
  const n = s.length <= 11 ? parseInt64(s) : null;
  if (n !== null && n >= -2147483648n && n <= 2147483647n) {
    const v = Number(n);
    w.ensure(5);
    if (v >= -128 && v <= 127) {
      w.u8(0xc0);
      w.u8(v & 255);
    } else if (v >= -32768 && v <= 32767) {
      w.u8(0xc1);
      w.pos = w.buf.writeInt16LE(v, w.pos);
    } else {
      w.u8(0xc2);
      w.pos = w.buf.writeInt32LE(v, w.pos);
    }
    return;
  }
  writeLength(w, s.length);
  w.rawStr(s);
}

/** The payload of `DUMP`: the output of `write` in its frame. */
export function framePayload(write: (w: ByteWriter) => void, version = RDB_VERSION): Buffer {
  const w = new ByteWriter(1024);
  write(w);
  return Buffer.concat([w.buf.subarray(0, w.pos), frameOf(crc64(w.buf.subarray(0, w.pos)), version)]);
}

/** Builds the result of `framePayload` in parts, and yields between them. */
export function* framePayloadInSlices(write: (w: ByteWriter) => Work<void>, version = RDB_VERSION): Work<Buffer[]> {
  const w = new ByteWriter(1024);
  const parts: Buffer[] = [];
  let crc: Crc = [0, 0];
  yield* writeInParts(w, write(w), (part) => {
    crc = crc64(part, crc);
    parts.push(part);
  });
  return [...parts, frameOf(crc, version)];
}

/** @param crc of the value */
function frameOf(crc: Crc, version: number): Buffer {
  const frame = Buffer.alloc(FRAME_BYTES);
  frame[0] = version;
  const [high, low] = crc64(frame.subarray(0, 2), crc);
  frame.writeUInt32LE(low, 2);
  frame.writeUInt32LE(high, 6);
  return frame;
}

/** Returns true if this version of the format is later than those that Gramme knows. */
export function isTooNew(version: number): boolean {
  return version > (version < VALKEY_RDB_VERSION ? LATEST_RDB_VERSION : LATEST_VALKEY_RDB_VERSION);
}

/** Returns true if the payload's version and checksum are valid. */
export function verifyDump(payload: Buffer): boolean {
  return atOnce(verifyDumpInSlices(payload));
}

export function* verifyDumpInSlices(payload: Buffer): Work<boolean> {
  if (payload.length < FRAME_BYTES) return false;
  const version = versionOf(payload);
  if (isTooNew(version) && version !== LATE_ENTRIES_RDB_VERSION) return false;
  // Redis omits the checksum in the payloads that it writes to replicas and append-only files.
  return !hasChecksum(payload) || (yield* checksumHolds(payload));
}

/** Returns false if the payload has 0 in place of its checksum. */
export function hasChecksum(payload: Buffer): boolean {
  return payload.readBigUInt64LE(payload.length - 8) !== 0n;
}

export function* checksumHolds(payload: Buffer): Work<boolean> {
  const foot = payload.length - FRAME_BYTES;
  let crc: Crc = [0, 0];
  yield* inSlices(foot + 2, (from, to) => (crc = crc64(payload.subarray(from, to), crc)), CRC_BYTES);
  const [high, low] = crc;
  return payload.readUInt32LE(foot + 2) === low && payload.readUInt32LE(foot + 6) === high;
}

/** The version of the format in a payload. */
export function versionOf(payload: Buffer): number {
  return payload.readUInt16LE(payload.length - FRAME_BYTES);
}

/** The content of a verified payload's frame. */
export function payloadReaderOf(payload: Buffer, maxBytes = Number.POSITIVE_INFINITY): ByteReader {
  const r = new PayloadReader(payload, 0, payload.length - FRAME_BYTES);
  r.maxBytes = maxBytes;
  return r;
}

/** Counts what compressed strings become: that may be 88 times what the client has sent. */
class PayloadReader extends ByteReader {
  maxBytes = 0;
  private expanded = 0;

  countExpansion(bytes: number): void {
    this.expanded += bytes;
    if (this.expanded > this.maxBytes) throw valueTooLarge(this.maxBytes);
  }
}

/** Reads a length, or the number of an encoding in its place. */
function lengthOrEncoding(r: ByteReader): { n: bigint; encoded: boolean } {
  const b = r.u8();
  if (b >= 0xc0) return { n: BigInt(b & 63), encoded: true };
  if (b < 0x40) return { n: BigInt(b), encoded: false };
  if (b < 0x80) return { n: BigInt(((b & 63) << 8) | r.u8()), encoded: false };
  if (b > 0x81) throw new TruncatedError();
  let n = 0n;
  for (let i = b === 0x80 ? 4 : 8; i > 0; i--) n = (n << 8n) | BigInt(r.u8());
  return { n, encoded: false };
}

/** Reads a number of up to 64 bits. */
export function readNumber(r: ByteReader): bigint {
  const { n, encoded } = lengthOrEncoding(r);
  if (encoded) throw new TruncatedError();
  return n;
}

/** Reads how many values follow. Each takes at least one byte. */
export function readLength(r: ByteReader): number {
  const n = readNumber(r);
  if (n > r.end - r.pos) throw new TruncatedError();
  return Number(n);
}

export function readString(r: ByteReader): string {
  const { n, encoded } = lengthOrEncoding(r);
  if (!encoded) return r.rawStr(Number(n));
  switch (n) {
    case 0n:
      return String((r.u8() << 24) >> 24);
    case 1n:
      return String(((r.u8() | (r.u8() << 8)) << 16) >> 16);
    case 2n:
      return String(r.u32() | 0);
    case 3n: {
      const packed = readLength(r);
      return expandLzf(r, packed, Number(readNumber(r)));
    }
    default:
      throw new TruncatedError();
  }
}

/** Skips a string without creating one. */
export function skipString(r: ByteReader): void {
  const { n, encoded } = lengthOrEncoding(r);
  if (!encoded) r.skip(Number(n));
  else if (n < 3n) r.skip(1 << Number(n));
  else if (n === 3n) {
    const packed = Number(readNumber(r));
    readNumber(r);
    r.skip(packed);
  } else throw new TruncatedError();
}

/** LZF: runs of literal bytes, and references to earlier output. */
function expandLzf(r: ByteReader, packed: number, length: number): string {
  // a reference has three bytes and stands for at most 264
  if (length > MAX_STRING_BYTES || length > packed * 264) throw new TruncatedError();
  if (r instanceof PayloadReader) r.countExpansion(length);
  const out = Buffer.alloc(length);
  const end = r.pos + packed;
  let at = 0;
  while (r.pos < end) {
    const control = r.u8();
    if (control < 32) {
      const n = control + 1;
      if (at + n > length) throw new TruncatedError();
      for (let i = 0; i < n; i++) out[at++] = r.u8();
      continue;
    }
    let n = control >> 5;
    if (n === 7) n += r.u8();
    let from = at - ((control & 31) << 8) - r.u8() - 1;
    n += 2;
    if (from < 0 || at + n > length) throw new TruncatedError();
    for (let i = 0; i < n; i++) out[at++] = out[from++];
  }
  if (at !== length) throw new TruncatedError();
  return out.latin1Slice();
}
