/**
 * The only CRDT entry of a plain string or counter. A packed record does not store this entry, because the entry
 * follows from the record's header and value (`packed-records`).
 */
import { ByteReader, textOf } from '../../base/bytes.ts';
import { Entry } from '../../crdt/core/entry.ts';
import { REGISTER } from '../../crdt/core/kinds.ts';
import { runField } from '../../crdt/state/counter.ts';
import type { RecordAddress } from './slab.ts';
import { COUNTER } from './stored-key.ts';
import { arenaFor } from './undo-arena.ts';
import type { LazyEntries } from './undo-log.ts';

/** The part of `PackedRecords` that reads a plain string. */
type Records = Record<NumericField, (address: RecordAddress) => number> & { bytes(address: RecordAddress): Buffer };
type NumericField = 'flags' | 'actor' | 'from' | 'to' | 'deadline' | 'valueStart' | 'valueEnd' | 'valueBytes';

/** The size in bytes of the three numbers that precede the copied value. */
const NUMBERS_BYTES = 24;

function entryOf(isCounter: boolean, actor: number, from: number, to: number, deadline: number, text: string): Entry {
  return isCounter
    ? new Entry(runField(actor, from + 1), actor, to, '', Number(text))
    : new Entry(REGISTER, actor, to, text, deadline);
}

/** Returns the entry of a string record without HAS_ENTRIES. */
export function plainEntryAt(packed: Records, at: RecordAddress): Entry {
  const text = textOf(packed.bytes(at), packed.valueStart(at), packed.valueEnd(at));
  const isCounter = (packed.flags(at) & COUNTER) !== 0;
  return entryOf(isCounter, packed.actor(at), packed.from(at), packed.to(at), packed.deadline(at), text);
}

/** A copy of a plain string or counter. The undo log keeps one when the value is replaced, and seldom decodes it. */
export class ReplacedValue implements LazyEntries {
  readonly isEmpty = false;
  private readonly isCounter: boolean;
  private readonly actor: number;
  private readonly buf: Buffer;
  private readonly start: number;
  private readonly end: number;

  constructor(packed: Records, address: RecordAddress) {
    const at = packed.valueStart(address);
    const length = packed.valueBytes(address);
    const w = arenaFor(NUMBERS_BYTES + length);
    this.isCounter = (packed.flags(address) & COUNTER) !== 0;
    this.actor = packed.actor(address);
    this.buf = w.buf;
    this.start = w.pos;
    w.f64(packed.from(address));
    w.f64(packed.to(address));
    w.f64(packed.deadline(address));
    w.copy(packed.bytes(address), at, at + length);
    this.end = w.pos;
  }

  entries(): Entry[] {
    const r = new ByteReader(this.buf, this.start, this.end);
    return [entryOf(this.isCounter, this.actor, r.f64(), r.f64(), r.f64(), r.rawStr(r.end - r.pos))];
  }
}
