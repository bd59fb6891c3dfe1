/**
 * A slab allocator for the records of packed keys, most of which take a few hundred bytes. Its memory is outside the
 * JavaScript heap, so the garbage collector neither copies nor scans the records.
 *
 * Memory is allocated in *chunks* of up to 1 MiB. A record's address has 31 bits: the chunk's number, and the offset in
 * the chunk in units of 16 bytes. All records in a chunk belong to one *size class* and have the same capacity
 * (*room*), so a freed slot fits the next record. Empty chunks are freed.
 *
 * To defragment, `sparsestChunk` picks a chunk whose records should be moved. The caller *closes* that chunk, which
 * then accepts no new records until it is empty or `reopen` is called.
 */
import { assert } from '../../base/assert.ts';
import { workBuffer } from '../../base/bytes.ts';
import { tunable } from '../../base/tunable.ts';

/** The address of a record in the slab. Addresses are positive, so lookups use 0 and -1 as special results. */
export type RecordAddress = number;
/** The result of a lookup for a key that has no packed record. */
export const NOT_PACKED = 0;
/** The result of a lookup for a key that cannot be changed as packed bytes. The caller must use the key's object. */
export const NEEDS_OBJECT = -1;

/** Records are aligned to units of 2^UNIT_SHIFT bytes, and a chunk has at most 2^CHUNK_SHIFT units. */
const UNIT_SHIFT = 4;
const UNIT_BYTES = 1 << UNIT_SHIFT;
const CHUNK_SHIFT = 16;
const CHUNK_UNITS = 1 << CHUNK_SHIFT;
const UNIT_MASK = CHUNK_UNITS - 1;
/** The shift that converts a number of units into a number of 32-bit words. */
const WORD_SHIFT = UNIT_SHIFT - 2;
const CHUNK_BYTES = CHUNK_UNITS * UNIT_BYTES;
/** The maximum number of chunks, which follows from an address being a positive 32-bit integer. */
const MAX_CHUNKS = 1 << (31 - CHUNK_SHIFT);
/** The number of chunks held in reserve, so that existing records can still grow when the slab counts as full. */
const SPARE_CHUNKS = 1024;
/** The size of the first chunk of each size class. It is small, because nodes with few keys need no more. */
const FIRST_CHUNK_BYTES = 64 * 1024;

/** The maximum size of a record in bytes. */
export const MAX_RECORD_BYTES = CHUNK_BYTES;
/** A size class with records of at most this many bytes keeps its last chunk when that chunk becomes empty. */
const KEPT_ROOM = 2048;
/** A size class is defragmented when the free space in its chunks exceeds this fraction by at least one chunk. */
const SPARSE_SHARE = 0.3;
/** The slab is not defragmented while its chunks have fewer than this many free bytes in total. */
const SPARSE_BYTES = tunable('slab-sparse-bytes', 4 * CHUNK_BYTES, 1024);

/**
 * The record capacity of each size class, in bytes. The classes are spaced so that at most an eighth of a record is
 * wasted, except in the smallest classes.
 */
const ROOMS: number[] = [];
/** Maps a record's size in 16-byte units to the smallest size class that fits. */
const CLASS_OF = new Uint8Array(MAX_RECORD_BYTES / UNIT_BYTES + 1);
for (let room = 64, units = 1; room <= MAX_RECORD_BYTES; room += stepAfter(room)) {
  for (; units * UNIT_BYTES <= room; units++) CLASS_OF[units] = ROOMS.length;
  ROOMS.push(room);
}

function stepAfter(room: number): number {
  return Math.max(UNIT_BYTES, 2 ** (Math.floor(Math.log2(room)) - 3));
}

/**
 * Returns the size in bytes of a chunk for size class `k`: as many whole records as fit into `most` bytes, and at least
 * one.
 */
function chunkFor(k: number, most: number): number {
  return Math.max(1, Math.floor(most / ROOMS[k])) * ROOMS[k];
}

const NO_WORDS = new Int32Array(0);
const NO_BYTES = Buffer.alloc(0);

export class Slab {
  /** The memory of each chunk, viewed as 32-bit words and as bytes. Chunk 0 is unused, so that no address is 0. */
  readonly words: Int32Array[] = [NO_WORDS];
  readonly bytes: Buffer[] = [NO_BYTES];
  /** The total size in bytes of all chunks, and of the records allocated in them. */
  chunkBytes = 0;
  recordBytes = 0;
  /** For each chunk, its size class. */
  private readonly classes: number[] = [0];
  /** For each chunk, the number of allocated records. */
  private readonly counts: number[] = [0];
  /** For each chunk, the head of its free list, or 0. The first word of a freed record holds the next address. */
  private readonly firstFree: number[] = [0];
  /** For each chunk, the byte offset from which its memory has never been allocated. */
  private readonly firstUntouched: number[] = [0];
  /** For each size class, the chunks that can accept a new record. */
  private readonly openChunks: number[][] = ROOMS.map(() => []);
  /** For each chunk, true if the chunk is in `openChunks`. */
  private readonly isOpen: boolean[] = [false];
  /** The chunks that accept no new records because defragmentation is emptying them. */
  private readonly closedChunks = new Set<number>();
  /** The number of chunks in each size class. */
  private readonly chunks: number[] = ROOMS.map(() => 0);
  private readonly unusedChunks: number[] = [];

  /** Returns the index of a record's first 32-bit word within its chunk. */
  static word(address: RecordAddress): number {
    return (address & UNIT_MASK) << WORD_SHIFT;
  }

  /** Returns the offset of a record's first byte within its chunk. */
  static byte(address: RecordAddress): number {
    return (address & UNIT_MASK) << UNIT_SHIFT;
  }

  static chunk(address: RecordAddress): number {
    return address >>> CHUNK_SHIFT;
  }

  /** True if no new keys may be packed. Spare chunks remain, so existing records can still grow or move. */
  get isFull(): boolean {
    return this.words.length - this.unusedChunks.length >= MAX_CHUNKS - SPARE_CHUNKS;
  }

  /** Returns the capacity in bytes of the record at an address. */
  room(address: RecordAddress): number {
    return ROOMS[this.classes[address >>> CHUNK_SHIFT]];
  }

  /** Allocates a record of at least `bytes` bytes, and returns its address. The memory is not cleared. */
  allocate(bytes: number): number {
    const k = CLASS_OF[(bytes + UNIT_BYTES - 1) >> UNIT_SHIFT];
    const open = this.openChunks[k];
    const c = open.length > 0 ? open[open.length - 1] : this.newChunk(k);
    const room = ROOMS[k];
    let address = this.firstFree[c];
    if (address !== 0) this.firstFree[c] = this.words[c][Slab.word(address)];
    else {
      const at = this.firstUntouched[c];
      address = (c << CHUNK_SHIFT) | (at >> UNIT_SHIFT);
      this.firstUntouched[c] = at + room;
    }
    this.counts[c]++;
    this.recordBytes += room;
    if (this.firstFree[c] === 0 && this.firstUntouched[c] + room > this.bytes[c].length) {
      open.pop();
      this.isOpen[c] = false;
    }
    return address;
  }

  private newChunk(k: number): number {
    const c = this.unusedChunks.pop() ?? this.words.length;
    const size = chunkFor(k, this.chunks[k]++ === 0 ? FIRST_CHUNK_BYTES : CHUNK_BYTES);
    const memory = workBuffer(size);
    this.bytes[c] = memory;
    this.words[c] = new Int32Array(memory.buffer, memory.byteOffset, size >> 2);
    this.chunkBytes += size;
    this.classes[c] = k;
    this.counts[c] = 0;
    this.firstFree[c] = 0;
    this.firstUntouched[c] = 0;
    this.openChunks[k].push(c);
    this.isOpen[c] = true;
    return c;
  }

  /** Frees a record, and also its chunk if that becomes empty. */
  release(address: RecordAddress): void {
    const c = address >>> CHUNK_SHIFT;
    const k = this.classes[c];
    assert(this.counts[c] > 0, 'a slab record is only freed while its chunk has allocated records');
    this.recordBytes -= ROOMS[k];
    if (--this.counts[c] === 0) {
      this.freeChunk(c, k);
      return;
    }
    this.words[c][Slab.word(address)] = this.firstFree[c];
    this.firstFree[c] = address;
    if (this.isOpen[c] || this.closedChunks.has(c)) return;
    this.isOpen[c] = true;
    this.openChunks[k].push(c);
  }

  /**
   * Frees the empty chunk `c` of size class `k`. If the class has small records and no other chunk, the chunk is kept
   * for reuse.
   */
  private freeChunk(c: number, k: number): void {
    this.firstFree[c] = 0;
    this.firstUntouched[c] = 0;
    this.closedChunks.delete(c);
    if (!this.isOpen[c]) {
      this.isOpen[c] = true;
      this.openChunks[k].push(c);
    }
    if (this.chunks[k] === 1 && ROOMS[k] <= KEPT_ROOM) return;
    this.openChunks[k].splice(this.openChunks[k].indexOf(c), 1);
    this.isOpen[c] = false;
    this.chunks[k]--;
    this.chunkBytes -= this.bytes[c].length;
    this.bytes[c] = NO_BYTES;
    this.words[c] = NO_WORDS;
    this.unusedChunks.push(c);
  }

  /**
   * Returns the emptiest chunk among the size classes that have much free space, or 0 if no chunk is worth
   * defragmenting. Closed chunks are ignored.
   */
  sparsestChunk(): number {
    if (!SPARSE_BYTES.isReachedBy(this.chunkBytes - this.recordBytes)) return 0;
    const used = new Float64Array(ROOMS.length);
    const size = new Float64Array(ROOMS.length);
    for (let c = 1; c < this.words.length; c++) {
      if (this.closedChunks.has(c)) continue;
      const k = this.classes[c];
      used[k] += this.counts[c] * ROOMS[k];
      size[k] += this.bytes[c].length;
    }
    let best = 0;
    let bestShare = 1;
    for (let c = 1; c < this.words.length; c++) {
      const k = this.classes[c];
      if (this.bytes[c].length < chunkFor(k, CHUNK_BYTES) || this.closedChunks.has(c)) continue;
      if (size[k] - used[k] < SPARSE_SHARE * size[k] + CHUNK_BYTES) continue;
      const share = (this.counts[c] * ROOMS[k]) / CHUNK_BYTES;
      if (share >= bestShare) continue;
      best = c;
      bestShare = share;
    }
    return best;
  }

  /** Stops allocating records in a chunk, so that the chunk can be emptied. */
  close(c: number): void {
    this.closedChunks.add(c);
    if (!this.isOpen[c]) return;
    const open = this.openChunks[this.classes[c]];
    open.splice(open.indexOf(c), 1);
    this.isOpen[c] = false;
  }

  /** Allows allocation again in all chunks that were closed for defragmentation but did not become empty. */
  reopen(): void {
    for (const c of this.closedChunks) {
      const k = this.classes[c];
      if (this.firstFree[c] === 0 && this.firstUntouched[c] + ROOMS[k] > this.bytes[c].length) continue;
      this.isOpen[c] = true;
      this.openChunks[k].push(c);
    }
    this.closedChunks.clear();
  }

  /**
   * Yields every address that has been allocated in a chunk, including freed addresses. The iteration ends early when
   * the chunk's last record is freed.
   */
  *addressesIn(c: number): IterableIterator<number> {
    const room = ROOMS[this.classes[c]];
    for (let at = 0; at < this.firstUntouched[c]; at += room) yield (c << CHUNK_SHIFT) | (at >> UNIT_SHIFT);
  }
}
