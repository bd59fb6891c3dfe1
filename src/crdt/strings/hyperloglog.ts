/**
 * HyperLogLogs in Redis's own format, so that clients can read, write and dump them as strings. A header is followed
 * either by 16,384 six-bit registers (*dense*) or, for small sets, by their run-length encoding (*sparse*).
 *
 * A register only ever rises: it records the longest run of zero bits in the hashes of its elements. The union of two
 * HyperLogLogs is therefore the maximum of each register. If concurrent versions of a string are HyperLogLogs, clients
 * see their union (`crdt/view`).
 */

import { compareBytes, copyBytes, copyOf } from '../../base/bytes.ts';
import { hashHigh, hashLow, murmur64 } from './murmur.ts';

export const REGISTERS = 16384;
const HEADER_BYTES = 16;
const DENSE_BYTES = HEADER_BYTES + (REGISTERS * 6) / 8;
const DENSE = 0;
const SPARSE = 1;
/** The highest register value that the sparse encoding can represent. */
const MAX_SPARSE = 32;
/** The default of `hll-sparse-max-bytes`: the size in bytes beyond which a sparse HyperLogLog becomes dense. */
const SPARSE_BYTES = 3000;

// The header holds "HYLL", the encoding byte, three unused bytes, and the cached count. The highest bit of the cached
// count is set when the count is stale.
const FORM = 4;
const COUNT = 8;
const STALE_AT = 15;
const STALE = 0x80;

// ---------------------------------------------------------------------- hashing

const SEED = 0xadc83b19 | 0;

/**
 * Returns the register value for the element that was hashed last: the number of trailing zeros in the hash without its
 * 14 index bits, plus one. The maximum is 51.
 */
function runLength(): number {
  const rest = (hashLow >>> 14) | (hashHigh << 18);
  if (rest !== 0) return 32 - Math.clz32(rest & -rest);
  const above = hashHigh >>> 14;
  return above !== 0 ? 64 - Math.clz32(above & -above) : 51;
}

// ---------------------------------------------------------------------- dense and sparse encodings

/** The maximum size of a valid HyperLogLog. The sparse encoding needs at most two bytes per register. */
export const MAX_HLL_BYTES = HEADER_BYTES + 2 * REGISTERS;

/** A run of consecutive registers with the same value in the sparse encoding. */
interface Run {
  /** The number of registers in the run. */
  length: number;
  value: number;
  bytes: number;
}

function runAt(buf: Uint8Array, at: number): Run {
  const b = buf[at];
  if (b & 0x80) return { length: (b & 3) + 1, value: ((b >> 2) & 31) + 1, bytes: 1 };
  if (b & 0x40) return { length: (((b & 63) << 8) | buf[at + 1]) + 1, value: 0, bytes: 2 };
  return { length: (b & 63) + 1, value: 0, bytes: 1 };
}

/** Appends the sparse encoding of `length` registers with the same value to `to`, and returns `to`. */
function addRun(to: number[], value: number, length: number): number[] {
  if (length === 0) return to;
  if (value > 0) to.push(0x80 | ((value - 1) << 2) | (length - 1));
  else if (length > 64) to.push(0x40 | ((length - 1) >> 8), (length - 1) & 255);
  else to.push(length - 1);
  return to;
}

/** Returns a copy of `bytes` in which `runs` replaces the `length` bytes at offset `at`. */
function spliceRuns(bytes: Buffer, at: number, length: number, runs: readonly number[]): Buffer {
  // A corrupt value may end in the middle of a run.
  const end = Math.min(at + length, bytes.length);
  const next = Buffer.allocUnsafe(at + runs.length + bytes.length - end);
  let to = copyBytes(next, 0, bytes, 0, at);
  for (const byte of runs) next[to++] = byte;
  copyBytes(next, to, bytes, end, bytes.length);
  return next;
}

const EMPTY = spliceRuns(Buffer.alloc(HEADER_BYTES), HEADER_BYTES, 0, addRun([], 0, REGISTERS));
EMPTY.write('HYLL');
EMPTY[FORM] = SPARSE;

/** Returns the byte at index `i` of a string. */
export type ByteAt = (i: number) => number;

/** Returns true if the string is a HyperLogLog in the dense encoding. */
export function isDense(byteAt: ByteAt, length: number): boolean {
  if (length !== DENSE_BYTES) return false;
  for (let i = 0; i < FORM; i++) if (byteAt(i) !== EMPTY[i]) return false;
  return byteAt(FORM) === DENSE;
}

/** Returns true if adding the element buf[start, end) would not change a dense HyperLogLog, which is the usual case. */
export function hasCounted(byteAt: ByteAt, buf: Uint8Array, start: number, end: number): boolean {
  murmur64(buf, start, end, 0, SEED);
  const bit = (hashLow & (REGISTERS - 1)) * 6;
  const at = HEADER_BYTES + (bit >> 3);
  const next = at + 1 < DENSE_BYTES ? byteAt(at + 1) : 0;
  return (((byteAt(at) | (next << 8)) >> (bit & 7)) & 63) >= runLength();
}

/** Thrown if the runs of a sparse HyperLogLog do not add up to the number of registers. */
export class DamagedHllError extends Error {}

export class HyperLogLog {
  bytes: Buffer;
  /** The index and the new value of each register that this object has raised. A single node seldom needs them. */
  private readonly raises: [index: number, value: number][] = [];
  private readonly sparseBytes: number;

  /** @param sparseBytes The size in bytes beyond which the sparse encoding is converted to the dense encoding. */
  constructor(bytes: Buffer | null = null, sparseBytes = SPARSE_BYTES) {
    this.sparseBytes = sparseBytes;
    this.bytes = bytes ?? copyOf(EMPTY, 0, EMPTY.length);
  }

  static isHyperLogLog(bytes: Buffer): boolean {
    if (bytes.length < HEADER_BYTES || compareBytes(bytes, 0, FORM, EMPTY, 0, FORM) !== 0) return false;
    return bytes[FORM] === SPARSE || (bytes[FORM] === DENSE && bytes.length === DENSE_BYTES);
  }

  get isDense(): boolean {
    return this.bytes[FORM] === DENSE;
  }

  /** The new values of the registers that this object has raised, by register index. */
  get raised(): ReadonlyMap<number, number> {
    return new Map(this.raises);
  }

  /** Adds the element buf[start, end). Returns true if a register has changed. */
  add(buf: Uint8Array, start: number, end: number): boolean {
    murmur64(buf, start, end, 0, SEED);
    return this.raise(hashLow & (REGISTERS - 1), runLength());
  }

  /** Raises a register to `value`. Returns true if the register was lower before. */
  raise(index: number, value: number): boolean {
    const changed = this.isDense ? this.raiseDense(index, value) : this.raiseSparse(index, value);
    if (!changed) return false;
    this.invalidateCount();
    this.raises.push([index, value]);
    return true;
  }

  /** Marks the count that is cached in the header as stale. */
  invalidateCount(): void {
    this.bytes[STALE_AT] |= STALE;
  }

  private dense(index: number): number {
    const at = HEADER_BYTES + ((index * 6) >> 3);
    const shift = (index * 6) & 7;
    return ((this.bytes[at] | (this.bytes[at + 1] << 8)) >> shift) & 63;
  }

  private raiseDense(index: number, value: number): boolean {
    if (this.dense(index) >= value) return false;
    const { bytes } = this;
    const at = HEADER_BYTES + ((index * 6) >> 3);
    const shift = (index * 6) & 7;
    const pair = ((bytes[at] | (bytes[at + 1] << 8)) & ~(63 << shift)) | (value << shift);
    bytes[at] = pair;
    if (at + 1 < bytes.length) bytes[at + 1] = pair >> 8;
    return true;
  }

  private raiseSparse(index: number, value: number): boolean {
    const { bytes } = this;
    let before = HEADER_BYTES;
    let at = HEADER_BYTES;
    let first = 0;
    let run = runAt(bytes, at);
    while (at < bytes.length && first + run.length <= index) {
      before = at;
      at += run.bytes;
      first += run.length;
      run = runAt(bytes, at);
    }
    if (at >= bytes.length) throw new DamagedHllError();
    if (run.value >= value) return false;
    const parts = addRun([], run.value, index - first);
    if (value <= MAX_SPARSE) addRun(parts, value, 1);
    addRun(parts, run.value, first + run.length - 1 - index);
    const longer = parts.length - run.bytes;
    if (value > MAX_SPARSE || (longer > 0 && bytes.length + longer > this.sparseBytes)) {
      this.makeDense();
      return this.raiseDense(index, value);
    }
    this.bytes = spliceRuns(bytes, at, run.bytes, parts);
    this.joinRuns(before);
    return true;
  }

  /** Merges adjacent runs of the same value. It scans as many runs as Redis does, to produce identical bytes. */
  private joinRuns(from: number): void {
    let at = from;
    for (let looked = 0; looked < 5 && at < this.bytes.length; looked++) {
      const { bytes } = this;
      const run = runAt(bytes, at);
      const next = at + run.bytes < bytes.length ? runAt(bytes, at + run.bytes) : null;
      if (run.value === 0 || next?.value !== run.value || run.length + next.length > 4) {
        at += run.bytes;
        continue;
      }
      this.bytes = spliceRuns(bytes, at, 2, addRun([], run.value, run.length + next.length));
    }
  }

  makeDense(): void {
    if (this.isDense) return;
    const registers = this.registers();
    const dense = Buffer.alloc(DENSE_BYTES);
    this.bytes.copy(dense, 0, 0, HEADER_BYTES);
    dense[FORM] = DENSE;
    this.bytes = dense;
    for (let i = 0; i < REGISTERS; i++) if (registers[i] > 0) this.raiseDense(i, registers[i]);
  }

  /** Calls `visit` for each run of the sparse encoding. Throws `DamagedHllError` if the encoding is corrupt. */
  eachRun(visit: (run: Run) => void): void {
    let registers = 0;
    for (let at = HEADER_BYTES; at < this.bytes.length;) {
      const run = runAt(this.bytes, at);
      at += run.bytes;
      registers += run.length;
      if (registers > REGISTERS) break;
      visit(run);
    }
    if (registers !== REGISTERS) throw new DamagedHllError();
  }

  /** Returns all registers, one byte each. If `into` is given, they are merged into it by taking the maximum. */
  registers(into = new Uint8Array(REGISTERS)): Uint8Array {
    if (this.isDense) for (let i = 0; i < REGISTERS; i++) into[i] = Math.max(into[i], this.dense(i));
    else {
      let i = 0;
      this.eachRun(({ length, value }) => {
        for (const end = i + length; i < end; i++) if (value > into[i]) into[i] = value;
      });
    }
    return into;
  }

  /** Returns the estimated number of distinct elements. Uses the count cached in the header unless it is stale. */
  count(): number {
    return this.isStale ? countOf(this.registers()) : Number(this.bytes.readBigUInt64LE(COUNT));
  }

  /** True if the count that is cached in the header is stale. */
  get isStale(): boolean {
    return (this.bytes[STALE_AT] & STALE) !== 0;
  }

  setCount(n: number): void {
    this.bytes.writeBigUInt64LE(BigInt(n), COUNT);
  }
}

// ---------------------------------------------------------------------- counting

/**
 * Estimates the number of distinct elements from the registers. Like Redis, it uses the method of Otmar Ertl, "New
 * cardinality estimation algorithms for HyperLogLog sketches" (arXiv:1702.01284).
 */
export function countOf(registers: Uint8Array): number {
  const m = REGISTERS;
  const longest = 50;
  const histogram = new Array<number>(64).fill(0);
  for (const r of registers) histogram[r]++;
  let z = m * tau((m - histogram[longest + 1]) / m);
  for (let j = longest; j >= 1; j--) z = (z + histogram[j]) * 0.5;
  z += m * sigma(histogram[0] / m);
  return Math.round(((0.5 / Math.LN2) * m * m) / z);
}

function sigma(x: number): number {
  if (x === 1) return Number.POSITIVE_INFINITY;
  let z = x;
  let power = x;
  for (let y = 1, before = Number.NaN; z !== before; y += y) {
    power *= power;
    before = z;
    z += power * y;
  }
  return z;
}

function tau(x: number): number {
  if (x === 0 || x === 1) return 0;
  let z = 1 - x;
  let root = x;
  for (let y = 0.5, before = Number.NaN; z !== before; y *= 0.5) {
    root = Math.sqrt(root);
    before = z;
    z -= (1 - root) ** 2 * y;
  }
  return z / 3;
}

// ---------------------------------------------------------------------- merging concurrent versions

/**
 * Returns the union of the concurrent versions of a HyperLogLog. If the latest version is not a HyperLogLog, or if a
 * version is corrupt, returns the latest version unchanged.
 * @param versions The values of the string's siblings, the latest first.
 * @param raised The registers that were raised after these values were written, as index and new value.
 */
export function unionOf(versions: readonly string[], raised: ReadonlyMap<number, number>): string {
  const [latest, ...others] = versions.map((text) => Buffer.from(text, 'latin1'));
  if (latest !== undefined && !HyperLogLog.isHyperLogLog(latest)) return versions[0];
  const union = new HyperLogLog(latest ?? null);
  try {
    for (const bytes of others) {
      if (!HyperLogLog.isHyperLogLog(bytes)) continue;
      const other = new HyperLogLog(bytes);
      if (other.isDense) union.makeDense();
      other.registers().forEach((value, i) => {
        if (value > 0) union.raise(i, value);
      });
    }
    if (raised.size > 0) union.makeDense();
    for (const [i, value] of raised) union.raise(i, value);
  } catch (error) {
    if (error instanceof DamagedHllError) return versions[0];
    throw error;
  }
  return union.bytes.latin1Slice();
}
