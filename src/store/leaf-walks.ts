/**
 * Lets background work read a collection that may be larger than memory, by loading only the leaves that it reaches.
 */

import type { Scheduler } from '../background/scheduler.ts';
import type { Entry } from '../crdt/core/entry.ts';
import { KeyState } from '../crdt/state/state.ts';
import { headOf, isOversized, OVERSIZED, withoutLeaves } from './disk/batch-loads.ts';
import type { KeyCache } from './disk/key-cache.ts';
import { LEAVES_ON_DEMAND, MISS } from './keyspace/command-scope.ts';
import type { KeyPlace } from './keyspace/database.ts';
import type { WritableKeyspace } from './write/writable-keyspace.ts';

/** The part of `Store` that a walk uses. */
interface StoreView {
  readonly keys: WritableKeyspace;
  readonly keyCache: KeyCache;
  readonly scheduler: Scheduler;
}

/** A page ends at this many entries, or at this many bytes. */
const PAGE_ENTRIES = 512;
const PAGE_BYTES = 256 * 1024;

/**
 * Calls `use` with a key's state. If `use` reaches a leaf that is on disk, the leaf is loaded and `use` runs again, so
 * it must change nothing before it has all its leaves.
 */
export async function withLeaves<T>(
  { keys, keyCache }: Omit<StoreView, 'scheduler'>,
  place: KeyPlace,
  use: (state: KeyState) => T,
): Promise<T> {
  const { scope } = keys;
  for (const needed = [withoutLeaves(place)]; ; await keyCache.load(needed)) {
    if (keys.currentSlot(place.key, place.slot) !== place.slot) throw new Error('the key has moved to another slot');
    if (!keys.isKnown(place.db, place.key, place.slot) || keys.partialKeys.lacks(needed[0])) continue;
    const o = headOf(keys, place);
    const { leafUse } = scope;
    scope.leafUse = LEAVES_ON_DEMAND;
    try {
      return use(o?.state ?? o?.toState() ?? new KeyState());
    } catch (error) {
      if (error !== MISS) throw error;
      if (scope.missing!.leaves === undefined && isOversized(keys, place)) throw new Error(OVERSIZED);
      needed.push(scope.missing!);
    } finally {
      scope.leafUse = leafUse;
    }
  }
}

/** Some entries of a key. `next` is the field at which the next page begins, and is empty on the last page. */
interface Page {
  entries: Entry[];
  next: string;
}

export function pageOf(state: KeyState, from: string, to: string): Page {
  const page: Page = { entries: from === '' ? [...state.nonItemEntries()] : [], next: '' };
  let [bytes, isFull] = [0, false];
  const visit = (head: Entry) => {
    if (to !== '' && head.field >= to) return false;
    for (let e: Entry | null = head; e !== null; e = e.next) page.entries.push(e);
    page.next = `${head.field}\0`;
    bytes += head.field.length + head.data.length;
    isFull = page.entries.length >= PAGE_ENTRIES || bytes >= PAGE_BYTES;
    return !isFull;
  };
  try {
    for (const items of state.collections().toSorted((a, b) => (a.kind < b.kind ? -1 : 1)))
      if (!isFull) items.leaves.walk(items.rank(from), 1, visit);
  } catch (error) {
    if (error !== MISS || page.next === '') throw error;
    return page;
  }
  return isFull ? page : { ...page, next: '' };
}

/**
 * Yields the items with fields from `from` on, and before `to` unless that is empty. If `from` is empty, the first page
 * has the key's other entries too. Every entry that exists throughout is yielded once.
 * @param check is called with the state before each page is read
 */
export async function* pagesOf(
  store: StoreView,
  place: KeyPlace,
  from: string,
  to: string,
  check?: (state: KeyState) => void,
): AsyncGenerator<Page> {
  const task = store.scheduler.tasks.transfers;
  do {
    if (task.mustYield()) await task.turn();
    const page = await withLeaves(store, place, (state) => {
      check?.(state);
      return pageOf(state, from, to);
    });
    yield page;
    from = page.next;
  } while (from !== '');
}
