/**
 * Redis lists as a sequence CRDT. Each element is one item, whose field (sort key) is a position identifier in the
 * style of Logoot, here called a *place*.
 *
 * A place is a path of one or more *steps*. A step consists of a number, the actor (node incarnation) that created it,
 * and the element's index within its write. The actor is stored by name, because actor numbers differ between nodes.
 *
 * A push on the right uses the write's timestamp as the number, or the last element's number plus one if that is
 * higher. A push on the left uses the negative equivalent. So pushes from two sides of a network partition merge in
 * time order, and the elements of one push stay together.
 *
 * An insertion between two elements takes a number between theirs. If no number is free, the new place is the preceding
 * place plus another step. When a path becomes too long (`isTooDeep`), the list is renumbered.
 */
import { ByteWriter, putText } from '../../base/bytes.ts';
import { actorName } from '../../causality/actors.ts';
import { BulkItems } from '../core/bulk-items.ts';
import { encodePayload, type RecordView } from '../core/entry.ts';
import { LIST_ITEMS } from '../core/kinds.ts';
import { firstNumberAt, NUMBER_BYTES, numberAt, TWO_32, TWO_53 } from '../core/list-position.ts';

const kind = LIST_ITEMS;
const INDEX_BYTES = 3;
const STEP_BYTES = NUMBER_BYTES + 8 + INDEX_BYTES;
/** The maximum number of steps in an element's position identifier before the list must be renumbered. */
const MAX_STEPS = 8;
/** The distance from a neighbour's number at which an element is inserted, if possible, to leave room for more. */
const STEP_GAP = 2 ** 20;

// Positions are built in this buffer, because flat strings compare much faster than concatenated strings.
const scratch = ByteWriter.scratch(256);

/** Returns the position identifier `path`, extended by one step of number, actor and index. */
function appendStep(path: string, n: number, actor: number, index: number): string {
  scratch.reset();
  scratch.rawStr(path);
  putStep(scratch, n, actor, index);
  return scratch.latin1();
}

/** Encodes one step of a position so that its bytes sort by the signed number `n`, then by actor, then by index. */
export function putStep(w: ByteWriter, n: number, actor: number, index: number): void {
  const v = n < 0 ? n + TWO_53 : n;
  const high = (n < 0 ? 0 : 0x800000) | (v / TWO_32);
  w.ensure(STEP_BYTES);
  const { buf } = w;
  let at = putUint24(buf, putUint24(buf, w.pos, high), v >>> 8);
  buf[at++] = v;
  w.pos = putUint24(buf, putText(buf, at, actorName(actor)), index);
}

/** Writes a 24-bit big-endian number. Returns the offset after it. */
function putUint24(buf: Buffer, at: number, n: number): number {
  buf[at] = n >>> 16;
  buf[at + 1] = n >>> 8;
  buf[at + 2] = n;
  return at + 3;
}

/**
 * Returns the number for the positions of elements that are pushed on the left or right end of a list.
 * @param end the outermost element at that end; null if the list is empty
 * @param timestamp the timestamp of the push
 */
export function numberAtEnd(end: RecordView | null, left: boolean, timestamp: number): number {
  const sign = left ? -1 : 1;
  return sign * Math.max(timestamp, end === null ? 0 : sign * firstNumberAt(end.buffer, end.fieldAt) + 1);
}

/** Returns a position identifier that consists of a single step. */
export function placeOf(n: number, actor: number, index: number): string {
  return appendStep(kind, n, actor, index);
}

/** Returns the position identifiers for `count` elements that are pushed at one end, in list order. */
export function placesAtEnd(
  end: RecordView | null,
  left: boolean,
  count: number,
  actor: number,
  timestamp: number,
): string[] {
  const n = numberAtEnd(end, left, timestamp);
  const places = new Array<string>(count);
  for (let i = 0; i < count; i++) places[i] = placeOf(n, actor, i);
  return places;
}

/** The number of elements that can share one position number, since the index within a step has 24 bits. */
const MAX_ELEMENTS_PER_EVENT = 2 ** 24;

/** Encodes the elements of a new list as items with ascending positions, for a single bulk write. */
export class ListWriter {
  readonly w = new ByteWriter();
  private count = 0;
  private place = '';
  private readonly actor: number;
  private readonly timestamp: number;

  /** @param timestamp the timestamp of the write, or any other timestamp that is unique for this actor */
  constructor(actor: number, timestamp: number) {
    this.actor = actor;
    this.timestamp = timestamp;
  }

  add(element: string): void {
    const { w } = this;
    const index = this.count % MAX_ELEMENTS_PER_EVENT;
    if (index === 0)
      [this.place] = placesAtEnd(null, false, 1, this.actor, this.timestamp + this.count / MAX_ELEMENTS_PER_EVENT);
    w.str(this.place);
    putUint24(w.buf, w.pos - INDEX_BYTES, index);
    encodePayload(w, element, 0, '');
    this.count++;
  }

  toBulk(): BulkItems {
    return new BulkItems([this.w.buf.subarray(0, this.w.pos)], this.count);
  }
}

/** Returns a position identifier that sorts between those of two neighbouring elements. */
export function placeBetween(before: string, after: string, actor: number): string {
  let at = kind.length;
  while (before.length > at && before.slice(at, at + STEP_BYTES) === after.slice(at, at + STEP_BYTES)) at += STEP_BYTES;
  const path = before.slice(0, at);
  const high = numberAt(after, at);
  if (before.length === at) return appendStep(path, high - STEP_GAP, actor, 0);
  const low = numberAt(before, at);
  if (high - low > 1) return appendStep(path, low + Math.min(STEP_GAP, Math.floor((high - low) / 2)), actor, 0);
  // No number is free at this level, so go one step deeper, past the next step of `before` if it has one.
  const rest = before.length > at + STEP_BYTES ? numberAt(before, at + STEP_BYTES) + STEP_GAP : 0;
  return appendStep(before.slice(0, at + STEP_BYTES), rest, actor, 0);
}

export function isTooDeep(place: string): boolean {
  return place.length > kind.length + MAX_STEPS * STEP_BYTES;
}
