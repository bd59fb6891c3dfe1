/**
 * A queue of events from one thread to another, in shared memory: a ring buffer with one writer and one reader. It
 * allocates nothing for an event, and its fixed size is the backpressure between the main thread and an I/O thread.
 *
 * An event is a u32 with its kind and its connection, a u32 length, and that many bytes, padded to a multiple of 8. The
 * reader sees events only once they are published, so a whole tick costs one wake-up.
 */
import { setImmediate } from 'node:timers';
import { assert } from '../../base/assert.ts';
import { copyBytes, withWords } from '../../base/bytes.ts';
import { READ_BUFFER_BYTES } from '../../base/limits.ts';

/** The size of a ring, which is a power of two, and the most bytes of one event. */
export const RING_BYTES = 1024 * 1024;
export const MAX_EVENT_BYTES = READ_BUFFER_BYTES;
const HEADER_BYTES = 8;
const KIND_BITS = 8;
/** The kind of the event that fills the rest of the ring, because no event wraps around. */
const FILLER = 0;
/** The cells that count the bytes ever published and ever read, modulo 2^32. Each has a cache line of its own. */
const [PUBLISHED, READ, CELLS] = [0, 16, 32];

export const NO_BYTES: Buffer = Buffer.alloc(0);

export const newRingMemory = () => new SharedArrayBuffer(RING_BYTES + CELLS * Int32Array.BYTES_PER_ELEMENT);

const sizeOf = (length: number) => HEADER_BYTES + ((length + 7) & ~7);

class Ring {
  protected readonly bytes: Buffer;
  protected readonly words: Int32Array;
  protected readonly cells: Int32Array<SharedArrayBuffer>;
  /** The number of bytes that this end has ever written or read, modulo 2^32. */
  protected position = 0;

  constructor(memory: SharedArrayBuffer) {
    this.bytes = withWords(Buffer.from(memory, 0, RING_BYTES));
    this.words = new Int32Array(memory, 0, RING_BYTES >> 2);
    this.cells = new Int32Array(memory, RING_BYTES, CELLS);
  }
}

export class RingWriter extends Ring {
  /** The events for which the ring had no room, oldest first. The owner must wait for room before it adds many. */
  private overflow: { kind: number; id: number; bytes: Buffer }[] = [];
  /** How far the reader had got when this end last looked. */
  private read = 0;

  get isFull(): boolean {
    return this.overflow.length > 0;
  }

  add(kind: number, id: number, buf: Buffer, start: number, end: number): void {
    assert(end - start <= MAX_EVENT_BYTES, 'longer data is sent in pieces');
    if (this.isFull || !this.put(kind, id, buf, start, end))
      this.overflow.push({ kind, id, bytes: Buffer.copyBytesFrom(buf, start, end - start) });
  }

  private put(kind: number, id: number, buf: Buffer, start: number, end: number): boolean {
    const size = sizeOf(end - start);
    let at = this.position & (RING_BYTES - 1);
    const skipped = at + size > RING_BYTES ? RING_BYTES - at : 0;
    if (!this.hasRoom(skipped + size)) this.read = Atomics.load(this.cells, READ);
    if (!this.hasRoom(skipped + size)) return false;
    if (skipped > 0) {
      this.putHeader(at, FILLER, skipped - HEADER_BYTES);
      at = 0;
    }
    this.putHeader(at, kind | (id << KIND_BITS), end - start);
    copyBytes(this.bytes, at + HEADER_BYTES, buf, start, end);
    this.position = (this.position + skipped + size) | 0;
    return true;
  }

  private hasRoom(bytes: number): boolean {
    return ((this.position - this.read) | 0) + bytes <= RING_BYTES;
  }

  private putHeader(at: number, word: number, length: number): void {
    this.words[at >> 2] = word;
    this.words[(at >> 2) + 1] = length;
  }

  /** Shows the reader all events for which there is room, and wakes it. */
  publish(): void {
    if (this.isFull) {
      const waiting = this.overflow.findIndex(({ kind, id, bytes }) => !this.put(kind, id, bytes, 0, bytes.length));
      this.overflow = waiting < 0 ? [] : this.overflow.slice(waiting);
    }
    if (Atomics.exchange(this.cells, PUBLISHED, this.position) !== this.position) Atomics.notify(this.cells, PUBLISHED);
  }

  /** True if the reader has handled every event. */
  get isDrained(): boolean {
    this.read = Atomics.load(this.cells, READ);
    return this.read === this.position && !this.isFull;
  }

  /** Blocks this thread until the reader has moved on since this end last looked. Returns false after `ms` instead. */
  awaitReader(ms: number): boolean {
    return Atomics.wait(this.cells, READ, this.read, ms) !== 'timed-out';
  }
}

/** Handles an event, whose bytes are valid only until it returns. */
export type OnEvent = (kind: number, id: number, buf: Buffer, start: number, end: number) => void;

export class RingReader extends Ring {
  private readonly onEvent: OnEvent;
  isReading = false;
  private isStopped = false;

  constructor(memory: SharedArrayBuffer, onEvent: OnEvent) {
    super(memory);
    this.onEvent = onEvent;
    this.listen();
  }

  /** Waits for events without keeping the thread alive. Each turn of the event loop reads at most once. */
  private listen(): void {
    const { async, value } = Atomics.waitAsync(this.cells, PUBLISHED, this.position);
    if (async) void value.then(this.onPublished);
    else setImmediate(this.onPublished);
  }

  private readonly onPublished = (): void => {
    if (this.isStopped) return;
    this.readPublished();
    this.listen();
  };

  /** Handles the events that are published now. */
  readPublished(): void {
    assert(!this.isReading, 'the handler of an event reads no further events');
    const { words, cells } = this;
    const published = Atomics.load(cells, PUBLISHED);
    this.isReading = true;
    while (this.position !== published) {
      const at = this.position & (RING_BYTES - 1);
      const word = words[at >> 2];
      const start = at + HEADER_BYTES;
      const length = words[(at >> 2) + 1];
      if (word !== FILLER) this.onEvent(word & 0xff, word >>> KIND_BITS, this.bytes, start, start + length);
      this.position = (this.position + sizeOf(length)) | 0;
      // The writer of long data goes on meanwhile.
      if (length === MAX_EVENT_BYTES) this.giveBack();
    }
    this.isReading = false;
    this.giveBack();
  }

  private giveBack(): void {
    Atomics.store(this.cells, READ, this.position);
    Atomics.notify(this.cells, READ);
  }

  stop(): void {
    this.isStopped = true;
    Atomics.notify(this.cells, PUBLISHED);
  }
}
