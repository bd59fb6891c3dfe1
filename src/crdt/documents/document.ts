/**
 * A read-only view of a JSON document's current value. A document is stored as the JSON text that was first written,
 * plus an overlay of *items* for later writes (see `layout.ts`). This view applies the overlay on demand, so no parsed
 * tree is kept in memory.
 *
 * An *ordinal* is a member's index in its container's original text. *Twins* are containers that were created
 * concurrently at one location, and that are read as a single container (see `twins.ts`).
 */
import { AHEAD_ITEMS } from '../../base/limits.ts';
import { bisect } from '../../base/lists.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import { isNumber } from '../../json/numbers.ts';
import type { Tree } from '../../json/select.ts';
import { isContainer, isObject } from '../../json/text.ts';
import type { Entry } from '../core/entry.ts';
import { hasOnlyPlainEntries, shownOf, withTextBase } from '../core/item-counter.ts';
import type { Items } from '../core/items.ts';
import { numberAt } from '../core/list-position.ts';
import {
  DELETION_MARKER,
  INSERTED,
  isStub,
  lengthOf,
  MEMBER,
  PART,
  PLACE_GAP,
  PREFIX_BYTES,
  prefixOf,
  ROOT,
  SUFFIX_AT,
  u32,
  u32At,
} from './layout.ts';
import { Texts } from './texts.ts';
import {
  type Additions,
  allAdditions,
  joinedAdditions,
  joinedMember,
  joinedOrdinals,
  joinSiblings,
  writtenSuffixes,
} from './twins.ts';
import { Part, Value } from './value.ts';

/** The fixed cost of printing one value, as the number of bytes that could be copied in the same time. */
const VALUE_BYTES = 256;
const PRINTED_SLICE_BYTES = 256 * 1024;

export const isInserted = (field: string) => field[PREFIX_BYTES] === INSERTED;

/** Returns how many of an array's original elements, including removed ones, precede an inserted element. */
const ordinalsBefore = (field: string) => Math.floor(numberAt(field, SUFFIX_AT) / PLACE_GAP);

export interface Elements {
  readonly length: number;
  at(i: number): Value;
}

/** Receives a document's JSON text in pieces. `cost` measures the work in the current time slice, in bytes. */
export interface Printer {
  write(piece: string): void;
  cost: number;
}

export class Document implements Tree<Value> {
  readonly items: Items;
  readonly texts: Texts;
  readonly root: Value;
  private knownBytes = 0;

  constructor(items: Items) {
    this.items = items;
    this.texts = new Texts(items);
    const head = items.leaves.at(0)!;
    const { data } = shownOf(head);
    this.root = Value.ofItem(ROOT, data, null, '', 0);
    if (head.next !== null) joinSiblings(this.root, data, head);
  }

  get bytes(): number {
    if (this.knownBytes === 0) for (const leaf of this.items.leaves.leaves()) this.knownBytes += leaf.size;
    return this.knownBytes;
  }

  get looks(): number {
    return this.texts.looks;
  }

  /** Returns the rank range [from, to) of the items that belong to any container within the text of `x`. */
  ranksWithin(x: Value | Part): [from: number, to: number] {
    const [id, length] = x instanceof Part ? [x.container.id, x.text.length] : [x.id, lengthOf(x.text)];
    return this.texts.ranks(prefixOf(id, x.offset), prefixOf(id, x.offset + length));
  }

  /** Returns true if `x.text` is the complete, current JSON of `x`, so that it can be used without any overlay. */
  isUntouched(x: Value | Part): boolean {
    if ((x instanceof Part ? x.container : x).twins.length > 0) return false;
    if (x instanceof Part && x.count === 1) return this.isUntouched(x.at(x.first));
    if (x instanceof Value && (!isContainer(x.text) || isStub(x.text))) return !isStub(x.text);
    if (this.items.size === 1 || (x instanceof Value && x.part?.isBare)) return true;
    const [from, to] = this.ranksWithin(x);
    return from === to;
  }

  /** Returns the member of the container's original text that an item with this field overrides; null if none. */
  beneath(container: Value, field: string): Value | null {
    if (isInserted(field)) return null;
    if (isObject(container.text)) return this.texts.named(container, field.slice(SUFFIX_AT));
    const ordinal = u32At(field, SUFFIX_AT);
    return this.texts.partWith(container, ordinal)?.at(ordinal) ?? null;
  }

  /**
   * Returns the number that the container's original text has at this field; null if there is no number. Increments add
   * to this base until an item replaces it.
   */
  baseOf(container: Value | null, field: string): string | null {
    const text = container === null ? '' : (this.beneath(container, field)?.text ?? '');
    return isNumber(text) ? text : null;
  }

  /** Returns the value of a container's item, with the item's siblings merged; null if the item marks a deletion. */
  private shown(container: Value, head: Entry): Value | null {
    const { field } = head;
    const base = hasOnlyPlainEntries(head) ? null : this.baseOf(container, field);
    const { data, num } = shownOf(base === null ? head : withTextBase(field, base, head));
    if (data === DELETION_MARKER) return null;
    const name = isObject(container.text) ? field.slice(SUFFIX_AT) : '';
    const position = name !== '' ? num : isInserted(field) ? ordinalsBefore(field) - 0.5 : u32At(field, SUFFIX_AT);
    const value = Value.ofItem(field, data, container, name, position);
    if (head.next !== null) joinSiblings(value, data, head);
    return value;
  }

  /**
   * Returns the member with this name or encoded ordinal, ignoring concurrently created containers (twins); null if
   * there is no such member.
   */
  ownMember(container: Value, suffix: string): Value | null {
    const head = this.entry(container, suffix);
    return head === null ? this.beneath(container, container.prefix + MEMBER + suffix) : this.shown(container, head);
  }

  private entry(container: Value, suffix: string): Entry | null {
    return this.items.size === 1 || container.part?.isBare
      ? null
      : this.items.entry(container.prefix + MEMBER + suffix);
  }

  member(object: Value, name: string): Value | null {
    if (object.twins.length > 0) return joinedMember(this, object, name);
    const head = this.entry(object, name);
    return head === null ? this.texts.named(object, name) : this.shown(object, head);
  }

  private additions(array: Value): Additions {
    if (array.twins.length > 0) return joinedAdditions(this, array);
    const [from, to] = this.texts.ranks(array.prefix + INSERTED, array.prefix + MEMBER);
    return { count: to - from, rankOf: (k) => from + k };
  }

  elements(array: Value): Elements {
    const { items, texts } = this;
    const hasTwins = array.twins.length > 0;
    const left = hasTwins ? joinedOrdinals(this, array) : texts.ordinalsLeft(array);
    const inText = left.countBelow(Number.POSITIVE_INFINITY);
    const { count, rankOf } = this.additions(array);
    const indexOfInserted = (k: number) => k + left.countBelow(ordinalsBefore(items.fieldAt(rankOf(k))!));
    const at = (i: number) => {
      // Find k, the number of inserted elements before index i, by binary search.
      const k = bisect(Math.max(0, i - inText), Math.min(i, count), (j) => indexOfInserted(j) < i);
      if (k < count && indexOfInserted(k) === i) return this.shown(array, items.leaves.at(rankOf(k))!)!;
      const ordinal = left.at(i - k);
      if (hasTwins) return joinedMember(this, array, u32(ordinal))!;
      const head = this.entry(array, u32(ordinal));
      return head === null ? texts.partWith(array, ordinal)!.at(ordinal) : this.shown(array, head)!;
    };
    return { length: inText + count, at };
  }

  /**
   * Collects the later writes to a container. `values` are the members that have their own items, sorted by position.
   * `hidden` are the ordinals of the original members that were replaced or deleted.
   */
  private *written(container: Value): Work<{ values: Value[]; hidden: Uint32Array }> {
    const [from, to] = this.texts.ranks(container.prefix, container.prefix + PART);
    this.texts.looks += to - from;
    const values: Value[] = [];
    const hidden: number[] = [];
    for (let rank = from; rank < to; rank++) {
      const head = this.items.leaves.at(rank)!;
      const value = this.shown(container, head);
      const beneath = this.beneath(container, head.field);
      if (value !== null) values.push(value);
      if (beneath !== null) hidden.push(beneath.position);
      if ((rank - from + 1) % AHEAD_ITEMS.value === 0) yield;
    }
    return { values: values.sort((a, b) => a.position - b.position), hidden: Uint32Array.from(hidden).sort() };
  }

  /** Collects the same result as `written`, including the writes to concurrently created containers (twins). */
  private *writtenWithTwins(container: Value): Work<{ values: Value[]; hidden: Uint32Array }> {
    const values: Value[] = [];
    const hidden: number[] = [];
    for (const rank of allAdditions(this, container))
      if (values.push(this.shown(container, this.items.leaves.at(rank)!)!) % AHEAD_ITEMS.value === 0) yield;
    for (const [i, suffix] of writtenSuffixes(this, container).entries()) {
      const value = joinedMember(this, container, suffix);
      const beneath = this.beneath(container, container.prefix + MEMBER + suffix);
      if (value !== null) values.push(value);
      if (beneath !== null) hidden.push(beneath.position);
      if ((i + 1) % AHEAD_ITEMS.value === 0) yield;
    }
    return { values: values.sort((a, b) => a.position - b.position), hidden: Uint32Array.from(hidden).sort() };
  }

  /**
   * Returns a member of its parent's original text with its twins (concurrently created containers) attached. A nested
   * container can have twins whenever its parent has.
   */
  private withTwins(member: Value): Value {
    const parent = member.parent!;
    if (parent.twins.length === 0 || !isContainer(member.text)) return member;
    return joinedMember(this, parent, member.field.slice(SUFFIX_AT))!;
  }

  /**
   * Yields a container's current members in order, like `children`, but yields a run of unmodified members as one
   * `Part`. Yields undefined where the caller may pause for other commands.
   */
  *pieces(container: Value): Generator<Value | Part | undefined> {
    const { values, hidden } = yield* container.twins.length > 0
      ? this.writtenWithTwins(container)
      : this.written(container);
    let v = 0;
    let h = 0;
    const hasValueBefore = (position: number) => v < values.length && values[v].position < position;
    for (const part of this.texts.parts(container)) {
      while (hasValueBefore(part.first)) yield values[v++];
      if (part.count === 0) continue;
      if (!hasValueBefore(part.end - 1) && !(hidden[h] < part.end) && this.isUntouched(part)) yield part;
      else
        for (let ordinal = part.first; ordinal < part.end; ordinal++) {
          while (hasValueBefore(ordinal)) yield values[v++];
          if (hidden[h] === ordinal) h++;
          else yield this.withTwins(part.at(ordinal));
        }
    }
    while (v < values.length) yield values[v++];
  }

  *children(container: Value): Generator<Value | undefined> {
    for (const piece of this.isUntouched(container) ? [new Part(container, null)] : this.pieces(container))
      if (piece instanceof Part) {
        piece.isBare = true;
        for (let ordinal = piece.first; ordinal < piece.end; ordinal++) yield piece.at(ordinal);
      } else yield piece;
  }

  /** Returns all current members of a container as an array, without pausing for other commands. */
  list(container: Value): Value[] {
    return [...this.children(container)].filter((child) => child !== undefined);
  }

  lengthOf(container: Value): number {
    if (!isObject(container.text)) return this.elements(container).length;
    let length = 0;
    for (const piece of this.pieces(container))
      if (piece !== undefined) length += piece instanceof Part ? piece.count : 1;
    return length;
  }

  *printTo(printer: Printer, x: Value | Part): Work<void> {
    if (printer.cost > PRINTED_SLICE_BYTES) {
      printer.cost = 0;
      yield;
    }
    printer.cost += VALUE_BYTES + x.text.length;
    if (x instanceof Part || this.isUntouched(x)) {
      printer.write(x.text);
      return;
    }
    printer.write(x.text[0]);
    let comma = '';
    for (const piece of this.pieces(x)) {
      if (piece === undefined) {
        yield;
        continue;
      }
      printer.write(piece instanceof Part || piece.name === '' ? comma : `${comma}${piece.name}:`);
      yield* this.printTo(printer, piece);
      comma = ',';
    }
    printer.write(isObject(x.text) ? '}' : ']');
  }

  print(value: Value): string {
    if (this.isUntouched(value)) return value.text;
    const pieces: string[] = [];
    atOnce(this.printTo({ write: (piece) => pieces.push(piece), cost: 0 }, value));
    return pieces.join('');
  }

  /** Visits, top-down, each value that is stored in an item of its own, and each container that has items inside. */
  eachWritten(visit: (value: Value) => void, from = this.root): void {
    const isUntouched = this.isUntouched(from);
    if (from.part === null || !isUntouched) visit(from);
    if (!isUntouched) for (const piece of this.pieces(from)) if (piece instanceof Value) this.eachWritten(visit, piece);
  }
}
