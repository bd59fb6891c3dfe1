/**
 * A bounded buffer of a large collection's latest events (writes), for delta synchronization. While a collection is
 * being written to, two replicas rarely have the same state when they compare it. A replica that lacks only recent
 * events receives those events instead of the whole collection.
 *
 * The events are kept encoded in two buffers. When the newer buffer is full, it replaces the older buffer. The causal
 * contexts alone decide whether the buffered events suffice, so a missing event can cause a full transfer but can never
 * lose a write.
 */
import { ByteReader, ByteWriter, encode } from '../../base/bytes.ts';
import type { Context } from '../../causality/context.ts';
import { beginEvent, decodeEvent, EventCursor, encodeEvent, type KeyEvent } from './event.ts';

/** The size in bytes from which a collection keeps its recent events. A smaller collection is always sent whole. */
export const LARGE_BYTES = 16 * 1024;
/** Recent events may take at most this share of the collection's size, and at most `MAX_RECENT_BYTES`. */
const RECENT_SHARE = 1 / 8;
const MAX_RECENT_BYTES = 8 * 1024 * 1024;

/** The size of the length that follows each buffered event, so that the buffer can be read backwards. */
const LENGTH_BYTES = 4;
const NO_EVENTS = Buffer.alloc(0);
const scratch = ByteWriter.scratch(1024);

/** The location of an encoded event: buf[start, end). */
interface EventBytes {
  buf: Buffer;
  start: number;
  end: number;
}

/** Returns the location of the event whose trailing length ends at offset `at`. */
function eventBefore(buf: Buffer, at: number): EventBytes {
  const end = at - LENGTH_BYTES;
  return { buf, start: end - buf.readUInt32LE(end), end };
}

function dataBytes({ adds, bulk, removals }: KeyEvent): number {
  let bytes = (bulk?.eventBytes ?? 0) + (removals?.eventBytes ?? 0);
  for (const { data } of adds) bytes += data.length;
  return bytes;
}

export class RecentEvents {
  private older: ByteWriter | null = null;
  private newer: ByteWriter | null = null;

  /** The memory that the two buffers occupy, in bytes. */
  get bytes(): number {
    return (this.older?.buf.length ?? 0) + (this.newer?.buf.length ?? 0);
  }

  /**
   * Appends an event. If the event is too large to buffer, discards all buffered events instead.
   * @param size The size of the collection in bytes, which determines how much may be buffered.
   */
  add(event: KeyEvent, size: number): void {
    if (dataBytes(event) > size * RECENT_SHARE) {
      this.clear();
      return;
    }
    scratch.reset();
    encodeEvent(scratch, event);
    this.addBytes(scratch.buf, 0, scratch.pos, size);
  }

  /**
   * Discards all events. They are useless after an event was too large to buffer, since lagging replicas need it too.
   */
  private clear(): void {
    this.older = this.newer = null;
  }

  /** Appends an event like `add`, but takes it already encoded in buf[start, end). */
  addBytes(buf: Buffer, start: number, end: number, size: number): void {
    const most = Math.floor(Math.min(size * RECENT_SHARE, MAX_RECENT_BYTES) / 2);
    const bytes = end - start + LENGTH_BYTES;
    if (bytes > most) {
      this.clear();
      return;
    }
    if (this.newer === null || this.newer.pos + bytes > this.newer.buf.length) {
      this.older = this.newer;
      this.newer = new ByteWriter(most);
    }
    this.newer.copy(buf, start, end);
    this.newer.u32(end - start);
  }

  /**
   * Replaces the actor's rolled-back events with empty events, so that the buffer still matches the key's context.
   * @param drops True if the events' dots have left the context too. The events are then deleted.
   */
  erase(actor: number, timestamps: Set<number>, drops: boolean): void {
    const cursor = new EventCursor();
    for (const w of [this.newer, this.older]) {
      if (w === null) continue;
      const kept: Buffer[] = [];
      while (w.pos > 0 && timestamps.size > 0) {
        const { buf, start, end } = eventBefore(w.buf, w.pos);
        const { actor: by, to, from } = cursor.open(buf, start, end);
        w.pos = start;
        if (by !== actor || !timestamps.delete(to)) kept.push(Buffer.from(buf.subarray(start, end)));
        else if (!drops) kept.push(encode((empty) => beginEvent(empty, actor, to, from)));
      }
      for (const event of kept.reverse()) {
        w.copy(event, 0, event.length);
        w.u32(event.length);
      }
    }
  }

  /**
   * Returns the events that a replica with the context `seen` needs in order to cover the context `all`. Returns null
   * if some of those events are not in the buffer.
   */
  between(seen: Context, all: Context): MissedEvents | null {
    const cursor = new EventCursor();
    const reached = seen.clone();
    const found: EventBytes[] = [];
    let bytes = 0;
    for (const w of [this.newer, this.older]) {
      for (let end = w?.pos ?? 0; end > 0 && !reached.covers(all);) {
        const { buf, start, end: stop } = eventBefore(w!.buf, end);
        end = start;
        const { actor, to, from } = cursor.open(buf, start, stop);
        if (seen.has(actor, to)) continue;
        reached.add(actor, from, to);
        const covers = cursor.readCovers();
        if (covers !== null) reached.join(covers);
        found.push({ buf, start, end: stop });
        bytes += stop - start;
      }
    }
    if (!reached.covers(all)) return null;
    const w = new ByteWriter(bytes);
    for (const { buf, start, end } of found.reverse()) w.copy(buf, start, end);
    return new MissedEvents(all.hash(), w.buf.subarray(0, bytes));
  }
}

/** The events of a key that another replica lacks. Each event can be applied on its own. */
export class MissedEvents {
  /** The hash of the sender's context, which the receiver covers once it has applied all the events. */
  readonly hash: number;
  private readonly events: ByteReader;
  /** True if one of the events applied so far was new to the receiving replica. */
  hasNewerState = false;

  constructor(hash: number, events: Buffer) {
    this.hash = hash;
    this.events = new ByteReader(events);
  }

  /** Returns an empty list of events, for a replica that has already seen everything in the context `all`. */
  static nothing(all: Context): MissedEvents {
    return new MissedEvents(all.hash(), NO_EVENTS);
  }

  static decode(r: ByteReader): MissedEvents {
    const hash = r.u53();
    const length = r.u32();
    const start = r.skip(length);
    return new MissedEvents(hash, r.buf.subarray(start, r.pos));
  }

  encode(w: ByteWriter): void {
    const { buf } = this.events;
    w.ensure(buf.length + 16);
    w.u53(this.hash);
    w.u32(buf.length);
    w.copy(buf, 0, buf.length);
  }

  /** The size in bytes of the events that have not been read yet. */
  get bytesLeft(): number {
    return this.events.end - this.events.pos;
  }

  /** True if the events that have not been read yet remove more entries than they add. */
  get removesMoreThanItAdds(): boolean {
    const { buf, pos, end } = this.events;
    let removed = 0;
    for (const r = new ByteReader(buf, pos, end); !r.done;) {
      const { removes, removals, adds, bulk } = decodeEvent(r);
      removed += removes.length + (removals?.count ?? 0) - adds.length - (bulk?.count ?? 0);
    }
    return removed > 0;
  }

  /** Returns the event that `next` will return. */
  peek(): KeyEvent | null {
    const { buf, pos, end, done } = this.events;
    return done ? null : decodeEvent(new ByteReader(buf, pos, end));
  }

  /** Decodes and returns the next event, or returns null if none is left. */
  next(): KeyEvent | null {
    return this.events.done ? null : decodeEvent(this.events);
  }
}
