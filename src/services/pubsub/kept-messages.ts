/**
 * Keeps the messages of the last seconds, for the peers and the subscribers that have missed them.
 *
 * Each message has an *origin*, which is the node of its publisher, and a number that rises there. An origin sends its
 * messages in *batches*, each of which names the last number before it. A node takes them in order, so one number for
 * each origin says what that node has. This class does no I/O and reads no clock.
 */
import type { Budget } from '../../base/budget.ts';
import { tunable } from '../../base/tunable.ts';
import { ByteQueue } from './byte-queue.ts';

/** A message is kept for this many ms, unless the memory is full. */
export const KEEP_MS = 20_000;
export const MAX_KEPT_BYTES = tunable('kept-message-bytes', 16 * 1024 * 1024, 2048);
/** The messages take at most this share of the memory for the state of connections. */
const SHARE = 1 / 4;
/** What a batch takes beside its frame, in bytes. */
const BATCH_BYTES = 150;

export interface Batch {
  readonly origin: string;
  /** The batch has all of its origin's messages above `previous`, up to `last`. */
  readonly previous: number;
  readonly last: number;
  /** When it was published, in monotonic ms. */
  readonly at: number;
  /** The position of the frame (`message-relay.ts`) in the queue of frames, and its length in bytes. */
  readonly position: number;
  readonly length: number;
  /** The numbers of the messages that this node has had before (`base/repeats`), or null. */
  readonly repeats: ReadonlySet<number> | null;
}

/** What this node has of one origin. */
export interface Stream {
  /** No further message up to this number will be taken. */
  latest: number;
  /** This node lacks a message with this number, and has all later ones. */
  lost: number;
  /**
   * The same, but only among the messages that a subscriber is owed. It leaves out those that a session has published
   * again because their origin was cut off, and the numbers between two processes of an origin.
   */
  owed: number;
}

export class KeptMessages {
  readonly streams = new Map<string, Stream>();
  /** The size of all batches since the start, in bytes. */
  addedBytes = 0;
  /** The batches in the order of their arrival. The first `dropped` of them are gone. */
  private batches: (Batch | null)[] = [];
  private dropped = 0;
  /** The number of batches that have been kept since the start. A batch's *serial* is the number of those before it. */
  endSerial = 0;
  private readonly frames = new ByteQueue();
  private bytes = 0;
  private readonly budget: Budget;

  constructor(budget: Budget) {
    this.budget = budget;
  }

  get maxBytes(): number {
    return Math.min(MAX_KEPT_BYTES.value, SHARE * this.budget.limitBytes());
  }

  /** Returns the stream of an origin. A new one begins behind the number `from`. */
  streamOf(origin: string, from: number): Stream {
    return this.streams.getOrInsertComputed(origin, () => ({ latest: from, lost: from, owed: 0 }));
  }

  /** Adds the next batch of its origin, whose frame is buf[start, end). */
  add(batch: Omit<Batch, 'position' | 'length'>, buf: Buffer, start: number, end: number): void {
    const { origin, previous, last, at, repeats } = batch;
    const { maxBytes } = this;
    const bytes = BATCH_BYTES + end - start;
    this.streams.get(origin)!.latest = last;
    this.addedBytes += bytes;
    if (bytes > maxBytes) {
      this.lose(origin, last, true);
      return;
    }
    while (MAX_KEPT_BYTES.countIf(this.bytes + bytes > maxBytes)) this.dropOldest(true);
    const position = this.frames.append(buf, start, end);
    this.batches.push({ origin, previous, last, at, position, length: end - start, repeats });
    this.endSerial++;
    this.count(bytes);
  }

  get firstSerial(): number {
    return this.endSerial - this.batches.length + this.dropped;
  }

  /** Returns the batch with this serial, or null if it has been dropped. */
  at(serial: number): Batch | null {
    return this.batches[serial - this.endSerial + this.batches.length] ?? null;
  }

  /** Returns a copy of a batch's frame, or of its bytes [start, end). The batch must still be kept. */
  frameOf({ position, length }: Batch, start = 0, end = length): Buffer {
    return this.frames.read(position + start, end - start);
  }

  /** Notes that this node lacks the message of an origin with this number. */
  lose(origin: string, number: number, isOwed: boolean): void {
    const stream = this.streams.get(origin);
    if (stream === undefined) return;
    stream.lost = Math.max(stream.lost, number);
    if (isOwed) stream.owed = Math.max(stream.owed, number);
  }

  /** Drops the batches that are too old. `isOwed` returns true if a batch counts for `Stream.owed`. */
  expire(now: number, isOwed: (batch: Batch) => boolean): void {
    for (
      let oldest = this.batches[this.dropped];
      oldest && now - oldest.at > KEEP_MS;
      oldest = this.batches[this.dropped]
    )
      this.dropOldest(isOwed(oldest));
  }

  private dropOldest(isOwed: boolean): void {
    const { origin, last, position, length } = this.batches[this.dropped]!;
    this.batches[this.dropped++] = null;
    if (2 * this.dropped > this.batches.length) [this.batches, this.dropped] = [this.batches.slice(this.dropped), 0];
    this.frames.dropUpTo(position + length);
    this.count(-BATCH_BYTES - length);
    this.lose(origin, last, isOwed);
  }

  private count(bytes: number): void {
    this.bytes += bytes;
    this.budget.add(bytes);
  }

  /** Returns the batches of an origin that have messages beyond a number, in their order. */
  beyond(origin: string, number: number): Batch[] {
    const found: Batch[] = [];
    let isWanted = this.streams.get(origin)!.latest > number;
    for (let i = this.batches.length - 1; i >= this.dropped && isWanted; i--) {
      const batch = this.batches[i]!;
      if (batch.origin !== origin) continue;
      if (batch.last > number) found.push(batch);
      isWanted = batch.previous > number;
    }
    return found.reverse();
  }
}
