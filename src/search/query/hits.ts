/** Orders the hits of `FT.SEARCH` in the same way on every node, and selects the content that the reply shows. */
import type { Work } from '../../base/time-slices.ts';
import { inOrderOfArrival } from '../../crdt/collections/hash.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Items } from '../../crdt/core/items.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { parsePath } from '../../json/path.ts';
import type { Meter } from '../core/meter.ts';
import { firstOf, type Order } from '../core/top.ts';
import { formatComputed, type Value } from '../core/values.ts';
import { lowerCase } from '../core/words.ts';
import { type Doc, type Term, Values } from '../index/doc.ts';
import { compareTerms } from '../index/postings.ts';
import { type Field, KEY_PROPERTY, type Schema, type Source } from '../index/schema.ts';
import type { Request } from './request.ts';
import { VectorQuery } from './vector-conditions.ts';

const ROOT: Source = { identifier: '$', name: '$', path: parsePath('$') };

/** An estimate of what a hit takes on the heap beside its texts, in bytes. */
export const HIT_BYTES = 128;

export interface Hit {
  readonly key: string;
  /** The distance of `KNN`, or 0 without it. */
  readonly distance: number;
  /** The score, or 0 if the command has no use for scores. */
  readonly score: number;
  readonly sortKey: Term | null;
  /** For `FT.SEARCH`, the names and values of the reply in turn. For `FT.AGGREGATE`, the row. */
  content: Value[];
}

/** Which hits each node contributes. */
export interface Selection {
  readonly most: number;
  readonly order: Order<Hit>;
  sortKeyOf?(doc: Doc, meter: Meter): Term | null;
}

/** Orders hits by the distance of `KNN`, and then by their keys. */
export const nearestFirst: Order<Hit> = (a, b) => a.distance - b.distance || compareTerms(a.key, b.key);

/** Returns the order of the reply. A hit without the field of `SORTBY` comes last in both directions. */
function replyOrder({ sortBy, knn, isDescending }: Request): Order<Hit> {
  const sign = isDescending ? -1 : 1;
  if (sortBy === null && knn === null) return (a, b) => b.score - a.score || compareTerms(a.key, b.key);
  return (a, b) => {
    if (a.sortKey === b.sortKey) return sign * nearestFirst(a, b);
    return a.sortKey === null ? 1 : b.sortKey === null ? -1 : sign * compareTerms(a.sortKey, b.sortKey);
  };
}

export function selectionOf(request: Request): Selection {
  const { knn, offset, count, sortBy } = request;
  const most = count === 0 ? 0 : (knn?.count ?? offset + count);
  const order = knn === null ? replyOrder(request) : nearestFirst;
  // A hit has the distance of `KNN` anyway.
  if (sortBy === null || sortBy === knn?.query) return { most, order };
  if (sortBy instanceof VectorQuery) return { most, order, sortKeyOf: (doc, meter) => sortBy.distanceOf(doc, meter) };
  return { most, order, sortKeyOf: (doc) => doc.sortKey(sortBy) };
}

/** Returns the hits of the reply, from the sorted lists that the nodes have contributed. */
export function* pageOf(request: Request, lists: readonly Hit[][]): Work<Hit[]> {
  const { most, order } = selectionOf(request);
  const { knn, sortBy, offset, count } = request;
  let hits = lists.length === 1 ? lists[0] : yield* firstOf(lists, most, order);
  if (knn !== null && sortBy !== null) hits = yield* firstOf([hits], offset + count, replyOrder(request));
  return hits.slice(offset, offset + count);
}

/** Yields the names and values of a whole key: the fields of a hash, or `$` with the text of a JSON document. */
export function* wholeKey(
  items: Items,
  keyType: number,
  dialect: number,
  maxBytes: number,
): Generator<[string, string]> {
  if (keyType !== HASH) yield [ROOT.name, new Values(items, keyType).text(ROOT, dialect, maxBytes)!];
  else for (const { field, data } of inOrderOfArrival(items)) yield [nameIn(field), data];
}

/** True if the index keeps the field in lower case for sorting. */
export const isNormalized = ({ type, flags }: Field) =>
  type !== 'NUMERIC' && flags.has('SORTABLE') && !flags.has('UNF') && !flags.has('CASESENSITIVE');

/**
 * Yields the names and values that the reply shows of a key, each name once. As in Redis, the distances come first, and
 * then the field of `SORTBY`.
 */
export function* contentOf(
  { distances, returned, sortBy, dialect }: Request,
  { keyType }: Schema,
  doc: Doc,
  items: Items,
  meter: Meter,
  maxBytes: number,
): Generator<[string, string]> {
  const all = new Values(items, keyType);
  const stored = (source: Source) => all.text(source, dialect, maxBytes);
  const byName = new Map(distances.map((distance) => [distance.name!, distance]));
  const distanceNamed = (name: string) => {
    const distance = byName.get(name)?.distanceOf(doc, meter) ?? null;
    return distance === null ? null : formatComputed(distance);
  };
  const named = (source: Source) =>
    stored(source) ?? (source.identifier === KEY_PROPERTY ? doc.key : distanceNamed(source.identifier));
  const asked = new Map(returned?.map((source) => [source.name, source]));
  const sortField = sortBy instanceof VectorQuery ? null : sortBy;

  /** Returns the value under the name of the field of `SORTBY`. */
  const sortedText = (field: Field) => {
    // As in Redis, `RETURN` can give that name to another field only if the sorted form is not the stored one.
    if (returned !== null) return named(isNormalized(field) ? asked.get(field.name)! : field);
    // A hash shows all its fields, also one that has the name of an alias.
    const own = stored({ identifier: field.name, name: field.name, path: null });
    const text = own ?? stored(field);
    return own === null && text !== null && isNormalized(field) ? lowerCase(text) : text;
  };
  const first = new Set(sortField === null ? byName.keys() : [...byName.keys(), sortField.name]);
  for (const name of first) {
    if (returned !== null && !asked.has(name)) continue;
    const text = byName.has(name) ? distanceNamed(name) : sortedText(sortField!);
    if (text !== null) yield [name, text];
  }
  if (returned === null) {
    for (const pair of wholeKey(items, keyType, dialect, maxBytes)) if (!first.has(pair[0])) yield pair;
    return;
  }
  for (const source of returned) {
    const text = first.has(source.name) ? null : named(source);
    if (text !== null) yield [source.name, text];
  }
}
