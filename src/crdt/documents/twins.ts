/**
 * Merges JSON containers (objects or arrays) that different nodes created concurrently at the same empty location.
 *
 * On a single Redis, the first `JSON.SET ... NX` would win, and both clients' later writes would go into its value.
 * Here, each side of a network partition has written into a container of its own. One container supplies the visible
 * text, and the others are its *twins*: their items (the later writes, see `layout.ts`) are applied to the visible text
 * too. Containers at the same path inside twins are also twins.
 *
 * Twins are found at read time, among the live entries. So merging replicas needs no extra write, and the items of a
 * deleted container never appear in a new one.
 */
import { bisect } from '../../base/lists.ts';
import { isNumber } from '../../json/numbers.ts';
import { isContainer, isObject } from '../../json/text.ts';
import type { Entry } from '../core/entry.ts';
import { hasOnlyPlainEntries, listOf, shownOf, withTextBase } from '../core/item-counter.ts';
import type { Items } from '../core/items.ts';
import { copyEntry } from '../state/state.ts';
import {
  ALL_ORDINALS,
  DELETION_MARKER,
  INSERTED,
  isJoinable,
  isStub,
  isWeak,
  MEMBER,
  PART,
  PREFIX_BYTES,
  SUFFIX_AT,
} from './layout.ts';
import { Spans } from './outline.ts';
import type { Texts } from './texts.ts';
import { Value } from './value.ts';

/** What this file needs of a `Document`. */
interface DocumentView {
  readonly items: Items;
  readonly texts: Texts;
  beneath(container: Value, field: string): Value | null;
}

const mayJoin = (data: string) => isWeak(data) || isJoinable(data);

/** Sets `value.twins` to the distinct other containers in `candidates` that have its type (object or array). */
function setTwins(value: Value, candidates: readonly Value[]): void {
  const byPrefix = new Map(candidates.filter(({ text }) => text[0] === value.text[0]).map((x) => [x.prefix, x]));
  byPrefix.delete(value.prefix);
  value.twins = [...byPrefix.values()].sort((a, b) => (a.prefix < b.prefix ? -1 : 1));
}

function containersOf(entries: readonly Entry[]): Value[] {
  return entries.filter(({ data }) => mayJoin(data)).map(({ field, data }) => Value.ofItem(field, data, null, '', 0));
}

/**
 * Sets `value.twins` to the concurrently created containers among the siblings of the value's item. At least one
 * sibling must have a joinable id, so containers written by 0.5.0 are not merged with each other.
 * @param data the item's visible data, after its siblings are resolved
 */
export function joinSiblings(value: Value, data: string, head: Entry): void {
  const entries = listOf(head);
  if (mayJoin(data) && entries.some((e) => isJoinable(e.data))) setTwins(value, containersOf(entries));
}

/**
 * Returns a container and those of its twins whose members can be matched with its own. Object members match by name.
 * Array elements match by their original index, but only if both arrays were written with the same text and are not
 * split into parts.
 */
export function alignedWith(container: Value): Value[] {
  const { text, twins } = container;
  return [container, ...twins.filter((twin) => isObject(text) || (twin.text === text && !isStub(text)))];
}

/**
 * Returns one member of a container, merged with the same member in the container's twins; null if there is none.
 * @param suffix the member's name, or an array element's original index as encoded by `u32`
 */
export function joinedMember(document: DocumentView, container: Value, suffix: string): Value | null {
  const places = alignedWith(container).map((source) => {
    const field = source.prefix + MEMBER + suffix;
    return { field, head: document.items.entry(field), inText: document.beneath(source, field) };
  });
  const [own] = places;
  const entries = places.flatMap(({ head }) => listOf(head));
  let value = own.inText;
  // A weak container (one created only because nothing existed) loses against the member in the visible text.
  if (entries.length > 0 && (own.head !== null || value === null || !entries.every(({ data }) => isWeak(data)))) {
    let head = entries.map(copyEntry).reduce((next, e) => Object.assign(e, { next }));
    // Increments add to the first of these original numbers. A second, different number is added as a sibling so that
    // an increment does not reuse the result that it computed from another twin's number.
    const numbers = new Set(places.map(({ inText }) => inText?.text ?? '').filter(isNumber));
    if (!hasOnlyPlainEntries(head)) for (const n of [...numbers].reverse()) head = withTextBase(own.field, n, head);
    const { data, num } = shownOf(head);
    if (data === DELETION_MARKER) return null;
    // A member's index in a twin's text is meaningless in the visible text, so prefer its index in the visible text.
    const position = num >= ALL_ORDINALS ? num : (own.inText?.position ?? Math.floor(num) + 0.5);
    value = Value.ofItem(own.field, data, container, isObject(container.text) ? suffix : '', position);
    if (!mayJoin(data)) return value;
  }
  if (value === null || !isContainer(value.text)) return value;
  const unwritten = places.flatMap(({ head, inText }) => (head === null && inText !== null ? inText : []));
  setTwins(value, [...containersOf(entries), ...unwritten]);
  return value;
}

/** Returns the sorted names or encoded indexes of the members that were set or deleted in a container or its twins. */
export function writtenSuffixes({ texts, items }: DocumentView, container: Value): string[] {
  const suffixes = new Set<string>();
  for (const { prefix } of alignedWith(container)) {
    const [from, to] = texts.ranks(prefix + MEMBER, prefix + PART);
    texts.looks += to - from;
    for (let rank = from; rank < to; rank++) suffixes.add(items.fieldAt(rank)!.slice(SUFFIX_AT));
  }
  return [...suffixes].sort();
}

/** Returns the indexes of an array's original elements that still exist, taking writes to its twins into account. */
export function joinedOrdinals(document: DocumentView, array: Value): Spans {
  if (alignedWith(array).length === 1) return document.texts.ordinalsLeft(array);
  const spans = new Spans();
  for (const part of document.texts.parts(array)) spans.set(part.first, part.end, true);
  for (const suffix of writtenSuffixes(document, array)) {
    const { position } = document.beneath(array, array.prefix + MEMBER + suffix)!;
    if (joinedMember(document, array, suffix) === null) spans.set(position, position + 1, false);
  }
  return spans;
}

/** The elements that were inserted into an array after it was written, in array order. */
export interface Additions {
  readonly count: number;
  /** Returns the rank, among all of the document's items, of the k-th inserted element. */
  rankOf(k: number): number;
}

/** Returns the elements inserted into an array and its twins. Each lookup is a binary search in each array. */
export function joinedAdditions({ texts, items }: DocumentView, array: Value): Additions {
  const ranges = [array, ...array.twins].map(({ prefix }) => {
    const [from, to] = texts.ranks(prefix + INSERTED, prefix + MEMBER);
    return { prefix, from, to };
  });
  /**
   * Counts the inserted elements, over all ranges, that precede the item at `rank` in range `i`. If two elements have
   * the same position, the element of the earlier range comes first.
   */
  const countBefore = (rank: number, i: number) => {
    const place = items.fieldAt(rank)!.slice(PREFIX_BYTES);
    const ends = ranges.map(({ prefix }, j) => (j === i ? rank : items.rank(prefix + place + (j < i ? '\0' : ''))));
    return ends.reduce((sum, end, j) => sum + end - ranges[j].from, 0);
  };
  const count = ranges.reduce((sum, { from, to }) => sum + to - from, 0);
  const rankOf = (k: number) => {
    for (const [i, { from, to }] of ranges.entries()) {
      // Narrow the search: an item's merged index exceeds its index in this range by at most the other ranges' size.
      const high = Math.min(to, from + k + 1);
      const rank = bisect(Math.max(from, to - (count - k)), high, (at) => countBefore(at, i) < k);
      if (rank < high && countBefore(rank, i) === k) return rank;
    }
    throw new RangeError(`an array with ${count} added elements has none at index ${k}`);
  };
  return { count, rankOf };
}

/** Returns the item ranks of all elements that were inserted into an array and its twins, in array order. */
export function allAdditions({ texts, items }: DocumentView, array: Value): number[] {
  const additions: { rank: number; place: string }[] = [];
  for (const { prefix } of [array, ...array.twins]) {
    const [from, to] = texts.ranks(prefix + INSERTED, prefix + MEMBER);
    texts.looks += to - from;
    for (let rank = from; rank < to; rank++) additions.push({ rank, place: items.fieldAt(rank)!.slice(SUFFIX_AT) });
  }
  return additions.sort((a, b) => (a.place < b.place ? -1 : Number(a.place > b.place))).map(({ rank }) => rank);
}
