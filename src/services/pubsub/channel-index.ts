/**
 * An index of the kept messages by channel, so that a replay reads only the messages of its own subscriber. A node builds
 * it when the first subscriber resumes, and all that follow share it (`replay.ts`). It covers a range of batches in the
 * order of their arrival. An *entry* stands for one message, and the entries are numbered in that order too.
 */
import type { Budget } from '../../base/budget.ts';
import { ByteReader } from '../../base/bytes.ts';
import { globMatch } from '../../base/glob.ts';
import { MessageReader, openBatch, type Relayed } from './batch-reader.ts';
import type { KeptMessages } from './kept-messages.ts';

/** The index takes no further batch once it has this many times the memory that the kept messages may have. */
const MEMORY_FACTOR = 2;
/** The memory of an entry, of a batch, and of a channel, session or pattern beside its text, in bytes. */
const ENTRY_BYTES = 56;
const BATCH_BYTES = 24;
const NAME_BYTES = 80;
const NONE = -1;
/** The fields of an entry: its batch, its range in the batch's frame, its session, and its channel's previous entry. */
const [SERIAL, START, END, SESSION, PREVIOUS, FIELDS] = [0, 1, 2, 3, 4, 5];

/** A piece of work that yields the number of steps that it has taken, so that its caller can pause it. */
export type Steps<T = void> = Generator<number, T>;

export class ChannelIndex {
  /** The index covers the batches with the serials [start, end). */
  readonly start: number;
  end: number;
  private readonly entries: number[] = [];
  private readonly sessions = [''];
  /** The channels in the order of their first entries, and the latest entry of each. */
  private readonly channels: string[] = [];
  private readonly latest = new Map<string, number>();
  /** For each origin, the serial and the last number of each of its batches. */
  private readonly origins = new Map<string, { serials: number[]; lasts: number[] }>();
  /** For each pattern that was asked for, the channels that match it among the first `examined`. */
  private readonly patterns = new Map<string, { examined: number; channels: string[] }>();
  private bytes = 0;
  private readonly kept: KeptMessages;
  private readonly budget: Budget;

  constructor(kept: KeptMessages, budget: Budget, start: number) {
    this.kept = kept;
    this.budget = budget;
    this.start = this.end = start;
  }

  get isFull(): boolean {
    return this.bytes > MEMORY_FACTOR * this.kept.maxBytes;
  }

  private count(bytes: number): void {
    this.bytes += bytes;
    this.budget.add(bytes);
  }

  release(): void {
    this.count(-this.bytes);
  }

  /** Adds the batches that have arrived since the last call, until the index is full. */
  *extend(): Steps {
    const { kept } = this;
    for (const end = kept.endSerial; this.end < end && !this.isFull;) {
      const serial = Math.max(this.end, kept.firstSerial);
      this.end = Math.min(serial + 1, kept.endSerial);
      if (serial < this.end) yield this.add(serial);
    }
  }

  /** Returns the number of the batch's messages. */
  private add(serial: number): number {
    const { entries, sessions, latest } = this;
    const batch = this.kept.at(serial)!;
    const { serials, lasts } = this.origins.getOrInsertComputed(batch.origin, () => ({ serials: [], lasts: [] }));
    serials.push(serial);
    lasts.push(batch.last);
    const { messages } = openBatch(this.kept.frameOf(batch));
    const before = entries.length;
    for (let start = messages.pos; messages.next(); start = messages.pos) {
      const { channel, name } = messages;
      if (name !== null && name.session !== sessions.at(-1)) this.addName(sessions, name.session);
      if (batch.repeats?.has(messages.number)) continue;
      const previous = latest.get(channel) ?? NONE;
      if (previous === NONE) this.addName(this.channels, channel);
      latest.set(channel, entries.length);
      entries.push(serial - this.start, start, messages.pos, sessions.length - 1, previous);
    }
    const added = (entries.length - before) / FIELDS;
    this.count(BATCH_BYTES + added * ENTRY_BYTES);
    return added;
  }

  private addName(names: string[], name: string): void {
    names.push(name);
    this.count(NAME_BYTES + name.length);
  }

  /** Returns the serial of the first batch that has a message beyond the number of its origin. */
  firstBeyond(numberOf: (origin: string) => number): number {
    let first = this.end;
    for (const [origin, { serials, lasts }] of this.origins) {
      const number = numberOf(origin);
      let [low, high] = [0, lasts.length];
      while (low < high) {
        const middle = (low + high) >> 1;
        if (lasts[middle] > number) high = middle;
        else low = middle + 1;
      }
      first = Math.min(first, serials[low] ?? first);
    }
    return first;
  }

  /** Returns the last number that the index has of each origin. */
  lastNumbers(): [string, number][] {
    return Array.from(this.origins, ([origin, { lasts }]) => [origin, lasts.at(-1)!]);
  }

  /** Returns the entries of these channels and patterns in the batches from a serial on, in their order. */
  *find(channels: Iterable<string>, patterns: Iterable<string>, from: number): Steps<Uint32Array> {
    const { entries, latest } = this;
    const wanted = new Set(channels);
    for (const pattern of patterns) for (const channel of yield* this.matching(pattern)) wanted.add(channel);
    const found: number[] = [];
    for (const channel of wanted) {
      const before = found.length;
      let entry = latest.get(channel) ?? NONE;
      for (; entry !== NONE && this.start + entries[entry + SERIAL] >= from; entry = entries[entry + PREVIOUS])
        found.push(entry);
      yield 1 + found.length - before;
    }
    return Uint32Array.from(found).sort();
  }

  private *matching(pattern: string): Steps<readonly string[]> {
    const known = this.patterns.get(pattern) ?? { examined: 0, channels: [] };
    const before = known.channels.length;
    for (; known.examined < this.channels.length; known.examined++) {
      if (globMatch(pattern, this.channels[known.examined])) known.channels.push(this.channels[known.examined]);
      yield 1;
    }
    if (this.isFull) this.patterns.delete(pattern);
    else {
      const isNew = this.patterns.size < this.patterns.set(pattern, known).size;
      this.count(BATCH_BYTES * (known.channels.length - before) + (isNew ? NAME_BYTES + pattern.length : 0));
    }
    return known.channels;
  }

  /** Returns the message of an entry and the time of its publishing, or null if its batch has been dropped. */
  read(entry: number): { message: Relayed; at: number } | null {
    const { entries, kept } = this;
    const batch = kept.at(this.start + entries[entry + SERIAL]);
    if (batch === null) return null;
    const bytes = kept.frameOf(batch, entries[entry + START], entries[entry + END]);
    const reader = new MessageReader(new ByteReader(bytes), batch.previous, this.sessions[entries[entry + SESSION]]);
    reader.next();
    return { message: reader.message(batch.origin), at: batch.at };
  }
}
