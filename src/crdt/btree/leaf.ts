/**
 * A leaf of the B+ tree in `crdt/btree/btree`. The leaf is a slotted page: it stores its records as bytes, outside the
 * JavaScript heap. One object per record would take five times the memory, and the garbage collector would have to
 * trace all of them repeatedly.
 *
 * Records are stored in insertion order from the start of the buffer. An array of their offsets grows from the end of
 * the buffer, and is sorted by the records' *fields* (their keys in the tree). An insertion or removal therefore moves
 * only two bytes for each later record, and an updated record usually stays in place.
 *
 * A record consists of the field's length, the field, the length of the *rest* (the record's value), and the rest.
 * `readRecord` *positions* the leaf on one record, the *current* record, by setting the offsets of these parts.
 */
import {
  type ByteReader,
  type ByteWriter,
  compareBytes,
  copyBytes,
  moveBytes,
  TruncatedError,
  textOf,
  workBuffer,
} from '../../base/bytes.ts';
import {
  allocate,
  allocateBriefly,
  allocateToChange,
  LEAF_BYTES,
  LEAST_BYTES,
  NO_BYTES,
  SMALL_BYTES,
  withSpare,
} from './leaf-buffers.ts';

/** The largest buffer, in bytes, that uses 2-byte record offsets. Larger buffers use 4-byte offsets. */
const MAX_NARROW = 65_536;

export function lengthBytes(n: number): number {
  return n < 0x80 ? 1 : n < 0x4000 ? 2 : n < 0x200000 ? 3 : n < 0x10000000 ? 4 : 5;
}

/** Decodes the varint length at `at`. Hot callers handle one-byte lengths inline and call this for longer ones. */
export function longLength(b: Buffer, at: number): number {
  let n = b[at] & 127;
  for (let scale = 128; b[at] > 127; scale *= 128) n += (b[++at] & 127) * scale;
  return n;
}

export function putLength(b: Buffer, at: number, n: number): number {
  for (; n > 127; n = Math.floor(n / 128)) b[at++] = (n % 128) | 128;
  b[at++] = n;
  return at;
}

const HEAD_BYTES = 4;
const MAX_GUESSES = 5;

/**
 * Returns the first 31 bits of the field at `at`. These bits decide most comparisons, which avoids a loop over bytes
 * and its branch mispredictions.
 */
function fieldPrefixAt(b: Buffer, at: number): number {
  return (b[at] << 23) | (b[at + 1] << 15) | (b[at + 2] << 7) | (b[at + 3] >>> 1);
}

/** An immutable copy of a leaf, which a checkpoint writes to the leaf's row on disk. */
export interface LeafSnapshot {
  readonly leaf: Leaf;
  readonly row: number;
  readonly version: number;
  readonly isOrder: boolean;
}

/** The part of `AbsentLeaves` that a leaf uses while its bytes are on disk only. */
interface Absences {
  count: number;
  savedBytes: number;
  miss(leaves: readonly Leaf[] | null): never;
}

export class Leaf {
  count = 0;
  /**
   * The number of the disk row that stores this leaf, or 0 if it has none yet. `version` is the version that was last
   * written to that row.
   */
  row = 0;
  version = 0;
  /** True if the leaf has changed since a checkpoint last took a snapshot of it. */
  isDirty = true;
  /** True if the leaf belongs to a secondary index, such as a sorted set's order by score, not to the item tree. */
  isOfOrder = false;
  /** The collection's tracker of unloaded leaves while this leaf's bytes are on disk only; otherwise null. */
  absentFrom: Absences | null = null;
  absentFirst = '';
  /** The lower bound that the leaf's node holds. It usually equals the first field, and then both share one string. */
  bound = '';
  /** True if the leaf was read since the last eviction pass of `store/disk/leaf-cache`. */
  isUsed = true;
  private bytes: Buffer = NO_BYTES;
  /** The offset at which the record area ends. `deadBytes` counts the bytes in that area that no record uses. */
  private usedBytes = 0;
  private deadBytes = 0;
  /** True if another leaf may share this buffer, which must then be copied before a change (copy-on-write). */
  private isShared = false;
  // These offsets locate the parts of the record that was read last. `recordAt` points to the length of its field.
  recordAt = 0;
  fieldAt = 0;
  fieldEnd = 0;
  restAt = 0;
  restEnd = 0;

  /** Creates an empty leaf with a full-sized buffer, for a caller that expects to fill it soon. */
  static withRoom(): Leaf {
    const leaf = new Leaf();
    leaf.bytes = workBuffer(LEAF_BYTES);
    return leaf;
  }

  /** Creates an empty leaf with exactly enough room for `count` records that total `bytes` bytes. */
  static ofSize(bytes: number, count: number, allocator = allocate): Leaf {
    const leaf = new Leaf();
    const narrow = bytes + 2 * count;
    leaf.bytes = allocator(narrow > MAX_NARROW ? bytes + 4 * count : narrow);
    return leaf;
  }

  /** Preallocates a buffer of at least `bytes` bytes, if the leaf has none yet and `bytes` is below `LEAF_BYTES`. */
  reserve(bytes: number): void {
    if (this.bytes.length === 0 && bytes < LEAF_BYTES) this.bytes = allocate(Math.max(LEAST_BYTES, bytes));
  }

  /**
   * Reserves space for a new last record of `bytes` bytes. Returns the offset at which the caller must write the
   * record, or -1 if the leaf is full.
   */
  openRecord(bytes: number): number {
    if (this.bytes.length === 0) this.bytes = Buffer.allocUnsafeSlow(Math.max(LEAF_BYTES, bytes + 4));
    else if (this.usedBytes + bytes + (this.count + 1) * this.offsetBytes > this.bytes.length) return -1;
    const start = this.usedBytes;
    this.setStart(this.count++, start);
    this.usedBytes += bytes;
    return start;
  }

  /** Shrinks the buffer to fit if more than half of it is unused. Called when no more records will be added. */
  trim(): void {
    if (this.size < this.bytes.length >> 1) this.rebuild(this.size);
  }

  get buffer(): Buffer {
    return this.bytes;
  }

  /** The width of one record offset in bytes. */
  private get offsetBytes(): number {
    return this.bytes.length > MAX_NARROW ? 4 : 2;
  }

  /** The number of bytes that the live records and their offsets occupy. */
  get size(): number {
    return this.usedBytes - this.deadBytes + this.count * this.offsetBytes;
  }

  private startOf(i: number): number {
    const b = this.bytes;
    if (b.length <= MAX_NARROW) {
      const at = b.length - 2 * i - 2;
      // Every access to a record passes here, so this is where a leaf whose bytes are on disk only is detected.
      if (at < 0) this.absentFrom?.miss([this]);
      return b[at] | (b[at + 1] << 8);
    }
    return b.readUInt32LE(b.length - 4 * i - 4);
  }

  private setStart(i: number, start: number): void {
    const b = this.bytes;
    if (b.length <= MAX_NARROW) {
      const at = b.length - 2 * i - 2;
      b[at] = start;
      b[at + 1] = start >>> 8;
    } else b.writeUInt32LE(start, b.length - 4 * i - 4);
  }

  /** Positions the leaf on record `i`: sets `recordAt`, `fieldAt`, `fieldEnd`, `restAt` and `restEnd`. */
  readRecord(i: number): void {
    this.isUsed = true;
    this.parse(this.startOf(i));
  }

  private parse(start: number): void {
    const b = this.bytes;
    this.recordAt = start;
    let n = b[start];
    let at = start + 1;
    if (n > 127) {
      n = longLength(b, start);
      at = start + lengthBytes(n);
    }
    this.fieldAt = at;
    at += n;
    this.fieldEnd = at;
    n = b[at];
    if (n > 127) {
      n = longLength(b, at);
      at += lengthBytes(n);
    } else at++;
    this.restAt = at;
    this.restEnd = at + n;
  }

  field(i: number): string {
    this.readRecord(i);
    return textOf(this.bytes, this.fieldAt, this.fieldEnd);
  }

  /** Returns the first record's field, even if the leaf is on disk only. Does not mark the leaf as recently used. */
  firstField(): string {
    if (this.absentFrom !== null) return this.absentFirst;
    this.parse(this.startOf(0));
    const first = textOf(this.bytes, this.fieldAt, this.fieldEnd);
    return first === this.bound ? this.bound : first;
  }

  /** Compares the field of record `i` with buf[start, end). The result is negative if the record sorts first. */
  compare(i: number, buf: Buffer, start: number, end: number): number {
    const b = this.bytes;
    let at = this.startOf(i);
    let n = b[at];
    if (n > 127) {
      n = longLength(b, at);
      at += lengthBytes(n);
    } else at++;
    return compareBytes(b, at, at + n, buf, start, end);
  }

  /**
   * Searches for the field buf[start, end). Returns `~index` if the field exists, and otherwise its insertion index.
   *
   * Each probe is likely to be a cache miss, so the first few probes use interpolation search before binary search
   * takes over. Interpolation works because hashes are evenly distributed, as are most scores within a leaf.
   * @param low a lower bound for the 31-bit prefixes of this leaf's fields; 0 if unknown
   * @param high an upper bound for the same prefixes; 0 if unknown
   */
  find(buf: Buffer, start: number, end: number, low: number, high: number): number {
    const b = this.bytes;
    const head = end - start < HEAD_BYTES ? -1 : fieldPrefixAt(buf, start);
    let hi = this.count;
    let lo = 0;
    this.isUsed = true;
    for (let guesses = MAX_GUESSES; lo < hi; guesses--) {
      const isGuessed = guesses > 0 && low < head && head < high;
      const mid = isGuessed ? lo + ((((head - low) / (high - low)) * (hi - lo)) | 0) : (lo + hi) >>> 1;
      const at = this.startOf(mid);
      const other = head < 0 || b[at] < HEAD_BYTES || b[at] > 127 ? head : fieldPrefixAt(b, at + 1);
      const d = other === head ? this.compare(mid, buf, start, end) : other - head;
      if (d === 0) return ~mid;
      if (d < 0) {
        lo = mid + 1;
        low = other;
      } else {
        hi = mid;
        high = other;
      }
    }
    return lo;
  }

  /** Returns true if the leaf must be split before it can take another record of `bytes` bytes. */
  isFullFor(bytes: number): boolean {
    return this.count > 0 && this.size + bytes + this.offsetBytes > LEAF_BYTES;
  }

  get isTooLarge(): boolean {
    return this.count > 1 && this.size > LEAF_BYTES;
  }

  insert(i: number, record: ByteWriter): void {
    this.makeRoom(record.pos, 1);
    const b = this.bytes;
    if (i < this.count) {
      const { offsetBytes } = this;
      const from = b.length - offsetBytes * this.count;
      moveBytes(b, from - offsetBytes, from, b.length - offsetBytes * i);
    }
    this.count++;
    this.append(i, record);
  }

  /** Replaces record `i` with an encoded record that has the same field. */
  replace(i: number, record: ByteWriter): void {
    const start = this.startOf(i);
    this.parse(start);
    const before = this.restEnd - start;
    const bytes = record.pos;
    if (bytes <= before) {
      this.beforeChange();
      copyBytes(this.bytes, start, record.buf, 0, bytes);
      this.deadBytes += before - bytes;
      return;
    }
    this.deadBytes += before;
    this.makeRoom(bytes, 0, i);
    this.append(i, record);
  }

  private append(i: number, record: ByteWriter): void {
    this.setStart(i, this.usedBytes);
    this.usedBytes = copyBytes(this.bytes, this.usedBytes, record.buf, 0, record.pos);
  }

  remove(i: number): void {
    const start = this.startOf(i);
    this.parse(start);
    this.beforeChange();
    this.deadBytes += this.restEnd - start;
    const b = this.bytes;
    const { offsetBytes } = this;
    const from = b.length - offsetBytes * this.count;
    if (i < this.count - 1) moveBytes(b, from + offsetBytes, from, b.length - offsetBytes * (i + 1));
    this.count--;
  }

  /** Removes the records at the given indexes, which must be in ascending order. */
  removeAll(places: readonly number[]): void {
    this.beforeChange();
    let next = 0;
    let to = places[0];
    for (let i = to; i < this.count; i++) {
      const start = this.startOf(i);
      if (i !== places[next]) {
        this.setStart(to++, start);
        continue;
      }
      next++;
      this.parse(start);
      this.deadBytes += this.restEnd - start;
    }
    this.count = to;
    this.shrink();
  }

  /** Releases the buffer if the leaf is empty, and shrinks a large buffer that is less than a quarter full. */
  shrink(): void {
    const { length } = this.bytes;
    if (this.count === 0) {
      this.usedBytes = this.deadBytes = 0;
      this.bytes = NO_BYTES;
    } else if (length > SMALL_BYTES && this.size < length >> 2) this.rebuild(this.size);
  }

  /** Marks the leaf dirty, and copies its buffer if that is shared. Must be called before the buffer is modified. */
  private beforeChange(): void {
    this.isDirty = true;
    if (!this.isShared) return;
    this.isShared = false;
    const copy = allocate(this.bytes.length);
    this.bytes.copy(copy);
    this.bytes = copy;
  }

  /**
   * Prepares the buffer for writing `bytes` more bytes of records and `more` more offsets, and grows it if needed.
   * @param without the index of a record that is about to be replaced and need not be copied; -1 for none
   */
  private makeRoom(bytes: number, more: number, without = -1): void {
    const { offsetBytes } = this;
    if (this.usedBytes + bytes + (this.count + more) * offsetBytes <= this.bytes.length) {
      this.beforeChange();
      return;
    }
    const need = this.size + bytes + more * offsetBytes;
    let room = LEAST_BYTES;
    if (need <= SMALL_BYTES) while (room < need) room *= 2;
    else {
      room = withSpare(need);
      // A buffer this large uses 4-byte offsets, but `need` may have been computed with 2-byte offsets.
      if (room > MAX_NARROW) room += 2 * (this.count + more);
    }
    const { length } = this.bytes;
    const isRightSize = room <= length && length < 2 * room && length <= LEAF_BYTES;
    if (isRightSize && !this.isShared) this.compact(without);
    else this.rebuild(room, without);
  }

  /**
   * Closes the gaps between the records, omitting the bytes of record `without`. It keeps the buffer, because a leaf of
   * a score index needs this every few writes, and a new buffer would cost more than the copying.
   */
  private compact(without: number): void {
    const { bytes, count } = this;
    const offsets = count * this.offsetBytes;
    compacted.count = compacted.usedBytes = 0;
    this.copyTo(compacted, 0, count, without);
    this.usedBytes = copyBytes(bytes, 0, compacted.bytes, 0, compacted.usedBytes);
    copyBytes(bytes, bytes.length - offsets, compacted.bytes, LEAF_BYTES - offsets, LEAF_BYTES);
    this.deadBytes = 0;
    this.isDirty = true;
  }

  /** Compacts the records into a new buffer of `room` bytes, omitting the bytes of record `without`. */
  private rebuild(room: number, without = -1): void {
    const next = new Leaf();
    next.bytes = allocateToChange(room);
    if (this.deadBytes === 0 && next.offsetBytes === this.offsetBytes) {
      const { bytes, count, offsetBytes } = this;
      next.usedBytes = copyBytes(next.bytes, 0, bytes, 0, this.usedBytes);
      copyBytes(next.bytes, room - count * offsetBytes, bytes, bytes.length - count * offsetBytes, bytes.length);
    } else this.copyTo(next, 0, this.count, without);
    this.bytes = next.bytes;
    this.usedBytes = next.usedBytes;
    this.deadBytes = 0;
    this.isShared = false;
    this.isDirty = true;
  }

  /** Copies records [from, to) to the end of another leaf, which has room for them. */
  private copyTo(other: Leaf, from: number, to: number, without = -1): void {
    for (let i = from; i < to; i++) {
      if (i !== without) {
        const start = this.startOf(i);
        this.parse(start);
        const end = copyBytes(other.bytes, other.usedBytes, this.bytes, start, this.restEnd);
        other.setStart(other.count, other.usedBytes);
        other.usedBytes = end;
      }
      other.count++;
    }
  }

  /** Moves the later records, about half of the bytes, to a new leaf and returns that leaf. */
  split(): Leaf {
    const half = this.size >> 1;
    let cut = 0;
    let bytes = 0;
    do {
      const start = this.startOf(cut++);
      this.parse(start);
      bytes += this.restEnd - start + this.offsetBytes;
    } while (bytes < half && cut < this.count - 1);
    const right = new Leaf();
    const all = this.size;
    // Allow two extra bytes per record, in case the new leaf needs 4-byte offsets.
    right.bytes = allocateToChange(withSpare(all - bytes + 2 * (this.count - cut)));
    this.copyTo(right, cut, this.count);
    this.count = cut;
    this.deadBytes += right.usedBytes;
    this.rebuild(withSpare(bytes + 2 * cut));
    return right;
  }

  /** Replaces this leaf's content with that of `other` without copying. `other` must not be used afterwards. */
  takeOverFrom(other: Leaf): void {
    this.bytes = other.bytes;
    this.count = other.count;
    this.usedBytes = other.usedBytes;
    this.deadBytes = other.deadBytes;
    this.isShared = other.isShared;
    this.isDirty = true;
  }

  // ------------------------------------------------------------------ rows

  /** Returns another leaf with the same content. The bytes are copied before the first change of either. */
  share(): Leaf {
    this.absentFrom?.miss(null);
    const leaf = new Leaf();
    this.isShared = true;
    leaf.takeOverFrom(this);
    return leaf;
  }

  /** Returns true if the two leaves share their content through `share`, and neither has changed since. */
  isCopyOf(other: Leaf): boolean {
    return this.bytes === other.bytes && this.count === other.count;
  }

  /**
   * Compares the fields of the records that this leaf and `other` have read last.
   * @param from the number of leading bytes to ignore in both fields
   */
  compareTo(other: Leaf, from = 0): number {
    return compareBytes(
      this.bytes,
      this.fieldAt + from,
      this.fieldEnd,
      other.bytes,
      other.fieldAt + from,
      other.fieldEnd,
    );
  }

  /** Compares the field of the record that was read last with buf[start, end). */
  compareWith(buf: Buffer, start: number, end: number): number {
    return compareBytes(this.bytes, this.fieldAt, this.fieldEnd, buf, start, end);
  }

  /** Returns true if the records that this leaf and `other` have read last have equal bytes after their fields. */
  hasSameRest(other: Leaf): boolean {
    return compareBytes(this.bytes, this.restAt, this.restEnd, other.bytes, other.restAt, other.restEnd) === 0;
  }

  /** Evicts the leaf's bytes from memory. The leaf's disk row must be up to date. */
  unload(absent: Absences, first = this.firstField()): void {
    this.absentFirst = first;
    this.absentFrom = absent;
    this.bytes = NO_BYTES;
    this.usedBytes = this.deadBytes = 0;
    this.isDirty = this.isShared = false;
    absent.count++;
  }

  /** Restores the bytes of an evicted leaf from `read`, a leaf that was decoded from its disk row. */
  restoreFrom(read: Leaf): void {
    this.takeOverFrom(read);
    this.isDirty = false;
    this.isUsed = true;
    this.endAbsence();
  }

  /** Stops counting this leaf as on disk only. Called when the leaf is loaded, and when its tree is discarded. */
  endAbsence(): void {
    if (this.absentFrom !== null) this.absentFrom.count--;
    this.absentFrom = null;
    this.absentFirst = '';
  }

  /** Returns a copy-on-write snapshot for a checkpoint to write to disk, and marks the leaf clean. */
  snapshotForCheckpoint(): LeafSnapshot {
    this.isDirty = false;
    return { leaf: this.share(), row: this.row, version: this.version, isOrder: this.isOfOrder };
  }

  /** Serializes the leaf: the number of records, followed by the records in sorted order. */
  encode(w: ByteWriter): void {
    w.varint(this.count);
    this.encodeRecords(w);
  }

  /** Serializes the records in sorted order, without a leading count. */
  encodeRecords(w: ByteWriter): void {
    for (let i = 0; i < this.count; i++) {
      const start = this.startOf(i);
      this.parse(start);
      w.copy(this.bytes, start, this.restEnd);
    }
  }

  /**
   * Decodes a leaf that `encode` has written. The encoded leaf must extend to the end of the reader.
   * @param isBrief true if the leaf will be discarded soon, so that it can use pooled memory
   */
  static decode(r: ByteReader, isBrief = false): Leaf {
    const count = r.varint();
    const bytes = r.end - r.pos;
    // Every record takes at least two bytes, for its two lengths.
    if (count * 2 > bytes) throw new TruncatedError();
    const leaf = Leaf.ofSize(bytes, count, isBrief ? allocateBriefly : allocate);
    copyBytes(leaf.bytes, 0, r.buf, r.pos, r.end);
    for (; leaf.count < count; leaf.count++) {
      if (leaf.usedBytes >= bytes) throw new TruncatedError();
      leaf.setStart(leaf.count, leaf.usedBytes);
      leaf.parse(leaf.usedBytes);
      if (leaf.restEnd > bytes) throw new TruncatedError();
      leaf.usedBytes = leaf.restEnd;
    }
    if (leaf.usedBytes !== bytes) throw new TruncatedError();
    return leaf;
  }
}

/** The scratch leaf through which `Leaf.compact` copies the records. */
const compacted = Leaf.withRoom();
