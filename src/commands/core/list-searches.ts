/**
 * Finds the elements that `LREM` removes. A script that removes a backlog one element at a time would scan the list for
 * each of them, which takes quadratic time. So a run that has scanned a list often gets an index of its values.
 *
 * An index lives only as long as the run, and is dropped if another command changes its list.
 */
import { compareBytes } from '../../base/bytes.ts';
import { pushAt } from '../../base/lists.ts';
import type { Items } from '../../crdt/core/items.ts';

/** A list with fewer elements than this is always scanned. */
export const INDEXED_ELEMENTS = 256;
/** Building an index takes about as long as this many scans of the whole list. */
const SCANS_PER_INDEX = 16;
/** The memory of one element in an index beside its text, in bytes. */
const ELEMENT_BYTES = 200;
/** The share of the key budget that all indexes of a run may take. */
const INDEX_SHARE = 1 / 4;

interface Search {
  /** The hash of the key's context, which every write changes. */
  version: number;
  /** The number of elements that were compared since the last change by another command. */
  compared: number;
  /** The fields of the elements with each value, in the order of the list. */
  index: Map<string, string[]> | null;
}

/**
 * Returns the fields of the first `count` elements that equal `value`: of the last ones if `count` is negative, and of
 * all if it is 0.
 */
export function scanList(items: Items, value: Buffer, count: number, search?: Search): string[] {
  const fields: string[] = [];
  const step = count < 0 ? -1 : 1;
  const first = count < 0 ? items.size - 1 : 0;
  let rank = first;
  items.walkData(first, step, (buf, start, end) => {
    if (compareBytes(buf, start, end, value, 0, value.length) === 0) fields.push(items.fieldAt(rank)!);
    rank += step;
    return count === 0 || fields.length < step * count;
  });
  if (search !== undefined) search.compared += step * (rank - first);
  return fields;
}

/** The searches in long lists of one run of a script. */
export class ListSearches {
  private readonly searches = new Map<Items, Search>();
  /** The memory that further indexes may take, in bytes. */
  private roomBytes: number;

  /** @param keyBytes the key budget */
  constructor(keyBytes: number) {
    this.roomBytes = INDEX_SHARE * keyBytes;
  }

  /**
   * Finds elements like `scanList`, and passes their fields to `remove`.
   * @param versionOf returns the present version of the list's key
   */
  remove(
    items: Items,
    value: Buffer,
    count: number,
    versionOf: () => number,
    remove: (fields: string[]) => void,
  ): void {
    const search = this.searchOf(items, versionOf());
    // The search is forgotten if the removal throws.
    this.searches.delete(items);
    if (search.index === null) remove(scanList(items, value, count, search));
    else {
      const fields = search.index.get(value.latin1Slice()) ?? [];
      remove(count < 0 ? fields.splice(count).reverse() : fields.splice(0, count || fields.length));
    }
    search.version = versionOf();
    this.searches.set(items, search);
  }

  private searchOf(items: Items, version: number): Search {
    const search = this.searches.get(items);
    if (search?.version !== version) return { version, compared: 0, index: null };
    if (search.index !== null || search.compared < SCANS_PER_INDEX * items.size || items.isPartial) return search;
    const bytes = items.leafBytes + ELEMENT_BYTES * items.size;
    if (bytes > this.roomBytes) return search;
    this.roomBytes -= bytes;
    const index = new Map<string, string[]>();
    items.walk(0, 1, ({ data, field }) => void pushAt(index, data, field));
    search.index = index;
    return search;
  }
}
