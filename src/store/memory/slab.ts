/**
 * Memory for records outside of the JavaScript heap, most of them of a few hundred bytes. The garbage collector neither
 * copies nor visits it.
 *
 * An address is a number of 31 bits: the chunk, and the offset in it in units of 16 bytes. All records of a chunk have
 * the same room (a *class*), so that a freed place fits the next record. Empty chunks are freed. If many chunks are
 * half empty, `sparsestChunk` finds one whose records should be moved. It is then closed, and takes no new records
 * until it is empty or `reopen` is called.
 */
import { assert } from '../../base/assert.ts';
import { workBuffer } from '../../base/bytes.ts';

/** Where a record is in the slab. Addresses are positive, so lookups use other numbers as answers. */
export type RecordAddress = number;
/** The key has no record. */
export const NOT_PACKED = 0;
/** The key exists, and this change can only be made to its object. */
export const NEEDS_OBJECT = -1;

/** The size of a unit, and how many units a chunk can have. */
const UNIT_SHIFT = 4;
const UNIT_BYTES = 1 << UNIT_SHIFT;
const CHUNK_SHIFT = 16;
const CHUNK_UNITS = 1 << CHUNK_SHIFT;
const UNIT_MASK = CHUNK_UNITS - 1;
/** The number of 32-bit words in a unit. */
const WORD_SHIFT = UNIT_SHIFT - 2;
const CHUNK_BYTES = CHUNK_UNITS * UNIT_BYTES;
/** Addresses are positive, which limits the number of chunks. */
const MAX_CHUNKS = 1 << (31 - CHUNK_SHIFT);
/** This many chunks are kept back for records that grow when the memory is full. */
const SPARE_CHUNKS = 1024;
/** The first chunk of a class is small. Most nodes in tests, and databases with few keys, need no more. */
const FIRST_CHUNK_BYTES = 64 * 1024;

/** The largest record. */
export const MAX_RECORD_BYTES = CHUNK_BYTES;
/** Classes with larger records keep no empty chunk. */
const KEPT_ROOM = 2048;
/** Records are moved together when more than this share of a class's room is free. */
const SPARSE_SHARE = 0.3;
/** With fewer free bytes than this, nothing is moved. */
const SPARSE_BYTES = 4 * CHUNK_BYTES;

/**
 * The room of each class, and the class for a number of units. Except for the smallest, at most an eighth of a record
 * is unused.
 */
const ROOMS: number[] = [];
const CLASS_OF = new Uint8Array(MAX_RECORD_BYTES / UNIT_BYTES + 1);
for (let room = 64, units = 1; room <= MAX_RECORD_BYTES; room += stepAfter(room)) {
  for (; units * UNIT_BYTES <= room; units++) CLASS_OF[units] = ROOMS.length;
  ROOMS.push(room);
}

function stepAfter(room: number): number {
  return Math.max(UNIT_BYTES, 2 ** (Math.floor(Math.log2(room)) - 3));
}

/** The size of a chunk with at most this many bytes, as far as its records can use it. */
function chunkFor(k: number, most: number): number {
  return Math.max(1, Math.floor(most / ROOMS[k])) * ROOMS[k];
}

const NO_WORDS = new Int32Array(0);
const NO_BYTES = Buffer.alloc(0);

export class Slab {
  /** The memory of each chunk, as words and as bytes. */
  readonly words: Int32Array[] = [NO_WORDS];
  readonly bytes: Buffer[] = [NO_BYTES];
  /** The size of all chunks, and of the records in them. */
  chunkBytes = 0;
  recordBytes = 0;
  /**
   * By chunk: its class, the number of records, the first free place (each names the next), and the first unused one.
   */
  private readonly classes: number[] = [0];
  private readonly counts: number[] = [0];
  private readonly firstFree: number[] = [0];
  private readonly firstUntouched: number[] = [0];
  /** Chunks with room by class, and whether a chunk is among them. */
  private readonly openChunks: number[][] = ROOMS.map(() => []);
  private readonly isOpen: boolean[] = [false];
  /** Chunks that are being emptied. */
  private readonly closedChunks = new Set<number>();
  /** The number of chunks of each class. */
  private readonly chunks: number[] = ROOMS.map(() => 0);
  private readonly unusedChunks: number[] = [];

  /** The index of an address's first word in its chunk. */
  static word(address: RecordAddress): number {
    return (address & UNIT_MASK) << WORD_SHIFT;
  }

  /** The index of its first byte. */
  static byte(address: RecordAddress): number {
    return (address & UNIT_MASK) << UNIT_SHIFT;
  }

  static chunk(address: RecordAddress): number {
    return address >>> CHUNK_SHIFT;
  }

  /** There is no room for new records. Existing ones can still be moved. */
  get isFull(): boolean {
    return this.words.length - this.unusedChunks.length >= MAX_CHUNKS - SPARE_CHUNKS;
  }

  /** The room of the record at an address, in bytes. */
  room(address: RecordAddress): number {
    return ROOMS[this.classes[address >>> CHUNK_SHIFT]];
  }

  /** Takes room for a record of this length. The memory is not cleared. */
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

  /** Frees a record's room. */
  release(address: RecordAddress): void {
    const c = address >>> CHUNK_SHIFT;
    const k = this.classes[c];
    assert(this.counts[c] > 0, 'only a record that is in use is freed');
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

  /** Frees an empty chunk. The last chunk of a class of small records is kept for the next one. */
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

  /** The emptiest chunk of a class with much free room; 0 if nothing is worth moving. Closed chunks don't count. */
  sparsestChunk(): number {
    if (this.chunkBytes - this.recordBytes < SPARSE_BYTES) return 0;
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

  /** Closes a chunk for new records, so that it can be emptied. */
  close(c: number): void {
    this.closedChunks.add(c);
    if (!this.isOpen[c]) return;
    const open = this.openChunks[this.classes[c]];
    open.splice(open.indexOf(c), 1);
    this.isOpen[c] = false;
  }

  /** Opens closed chunks again that are not empty yet. */
  reopen(): void {
    for (const c of this.closedChunks) {
      const k = this.classes[c];
      if (this.firstFree[c] === 0 && this.firstUntouched[c] + ROOMS[k] > this.bytes[c].length) continue;
      this.isOpen[c] = true;
      this.openChunks[k].push(c);
    }
    this.closedChunks.clear();
  }

  /** The used addresses of a chunk, including freed ones. There are none after its last record is freed. */
  *addressesIn(c: number): IterableIterator<number> {
    const room = ROOMS[this.classes[c]];
    for (let at = 0; at < this.firstUntouched[c]; at += room) yield (c << CHUNK_SHIFT) | (at >> UNIT_SHIFT);
  }
}
