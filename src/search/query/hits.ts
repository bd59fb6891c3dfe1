/** Orders the hits of a search query in the same way on every node, and selects the content that the reply shows. */
import { formatDouble } from '../../base/double.ts';
import type { Work } from '../../base/time-slices.ts';
import { inOrderOfArrival } from '../../crdt/collections/hash.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Items } from '../../crdt/core/items.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { parsePath } from '../../json/path.ts';
import { isString, unquote } from '../../json/text.ts';
import { vectorDistance } from '../core/distances.ts';
import { type Doc, type Term, Values } from '../index/doc.ts';
import { compareTerms } from '../index/postings.ts';
import type { Schema, Source } from '../index/schema.ts';
import type { Meter } from './conditions.ts';
import type { Request } from './request.ts';

const DISTANCE_DIGITS = 12;
const ROOT: Source = { identifier: '$', name: '$', path: parsePath('$') };

export interface Hit {
  readonly key: string;
  /** 0 without `KNN`. */
  readonly distance: number;
  readonly sortKey: Term | null;
  /** Names and values in turn; null if they were not asked for. */
  content: string[] | null;
}

export type Order = (a: Hit, b: Hit) => number;

/** Null if the doc does not match. */
export function hitOf({ condition, knn, sortBy }: Request, doc: Doc, meter: Meter): Hit | null {
  if (doc.failure !== null || !condition.test(doc, meter)) return null;
  let distance = 0;
  if (knn !== null) {
    const vectors = doc.vectors(knn.field);
    if (vectors === undefined) return null;
    meter.spend(vectors.length);
    distance = vectorDistance(knn.field.space!, knn.vector, vectors);
  }
  return { key: doc.key, distance, sortKey: sortBy && doc.sortKey(sortBy), content: null };
}

const nearestFirst: Order = (a, b) => a.distance - b.distance || compareTerms(a.key, b.key);

/** A hit without the field comes last in both directions. */
function replyOrder({ sortBy, isDescending }: Request): Order {
  const sign = isDescending ? -1 : 1;
  if (sortBy === null) return (a, b) => sign * nearestFirst(a, b);
  return (a, b) => {
    if (a.sortKey === b.sortKey) return sign * nearestFirst(a, b);
    return a.sortKey === null ? 1 : b.sortKey === null ? -1 : sign * compareTerms(a.sortKey, b.sortKey);
  };
}

/** Returns how many hits each node must contribute, and the order by which it selects them. */
export function selectionOf(request: Request): { most: number; order: Order } {
  const { knn, offset, count } = request;
  const most = count === 0 ? 0 : (knn?.count ?? offset + count);
  return { most, order: knn === null ? replyOrder(request) : nearestFirst };
}

/** The hits of the reply, from what all nodes have given. */
export function pageOf(request: Request, hits: Hit[]): Hit[] {
  const { most, order } = selectionOf(request);
  const selected = hits.sort(order).slice(0, most);
  if (request.knn !== null) selected.sort(replyOrder(request));
  return selected.slice(request.offset, request.offset + request.count);
}

/** Keeps the best hits up to a fixed number, in a heap with the worst of them on top. */
export class TopHits {
  private readonly heap: Hit[] = [];
  private readonly most: number;
  private readonly order: Order;

  constructor(most: number, order: Order) {
    this.most = most;
    this.order = order;
  }

  offer(hit: Hit): void {
    const { heap, order } = this;
    if (heap.length < this.most) {
      let at = heap.length;
      for (; at > 0 && order(heap[(at - 1) >> 1], hit) < 0; at = (at - 1) >> 1) heap[at] = heap[(at - 1) >> 1];
      heap[at] = hit;
    } else if (heap.length > 0 && order(hit, heap[0]) < 0) this.replaceTop(hit, heap.length);
  }

  /** Nothing may be offered afterwards. */
  *sorted(): Work<Hit[]> {
    const { heap } = this;
    for (let size = heap.length - 1; size > 0; size--) {
      const [last] = heap;
      this.replaceTop(heap[size], size);
      heap[size] = last;
      yield;
    }
    return heap;
  }

  private replaceTop(hit: Hit, size: number): void {
    const { heap, order } = this;
    let at = 0;
    for (let child = 1; child < size; at = child, child = 2 * at + 1) {
      if (child + 1 < size && order(heap[child], heap[child + 1]) < 0) child++;
      if (order(hit, heap[child]) >= 0) break;
      heap[at] = heap[child];
    }
    heap[at] = hit;
  }
}

/** The names and values that the reply shows of a key. */
export function* contentOf(
  request: Request,
  { keyType }: Schema,
  hit: Hit,
  items: Items,
  maxBytes: number,
): Generator<[string, string]> {
  const { knn, returned, sortBy, dialect } = request;
  const isDistance = ({ identifier }: Source) => identifier === knn?.name;
  for (const { name } of returned?.filter(isDistance) ?? (knn === null ? [] : [knn]))
    yield [name, formatDouble(Number(hit.distance.toPrecision(DISTANCE_DIGITS)))];
  if (returned === null && keyType === HASH) {
    for (const { field, data } of inOrderOfArrival(items)) if (nameIn(field) !== knn?.name) yield [nameIn(field), data];
    return;
  }
  const all = new Values(items);
  for (const source of returned ?? (sortBy === null ? [ROOT] : [sortBy, ROOT])) {
    if (isDistance(source) || (keyType !== HASH && source.path === null)) continue;
    const values = all.at(source, dialect >= 3 ? maxBytes : 0);
    if (values.length === 0) continue;
    if (keyType === HASH) yield [source.name, values[0]];
    else if (dialect >= 3) yield [source.name, `[${values.join()}]`];
    else yield [source.name, isString(values[0]) ? unquote(values[0]) : values[0]];
  }
}
