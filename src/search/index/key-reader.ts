/**
 * Reads keys for indexing and for the replies of searches. It loads keys from disk if necessary, and never shows a
 * write that may still be rolled back. Such a read does not count as an access for LRU or LFU.
 */

import { PIECE_KEYS, type Task } from '../../background/task.ts';
import { keyTooLarge, RetryableError } from '../../base/errors.ts';
import type { UncommittedWrites } from '../../cluster/replication/uncommitted.ts';
import { itemsShown } from '../../crdt/collections/field-expiry.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { PAGE_BYTES } from '../../store/disk/pages.ts';
import { LEAVES_ON_DEMAND, MISS, WHOLE_KEYS } from '../../store/keyspace/command-scope.ts';
import { type Database, type KeyPlace, NO_LEAVES } from '../../store/keyspace/database.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { COUNTED_EXPIRES } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { exceedsShare, GROWING_SHARE } from '../../store/write/key-size-limit.ts';
import type { LiveKey } from './doc.ts';

/** Most consecutive rounds in which none of the keys can be read. */
const MAX_VAIN_ROUNDS = 16;
export const RESTLESS = new RetryableError('TRYAGAIN the keys of the index change faster than they can be read');

export type Pace = Pick<Task, 'mustYield' | 'turn'>;

export interface Reading<T> {
  readonly db: Database;
  readonly keyType: number;
  readonly pace: Pace;
  /** Takes what is needed of a live key of that type. */
  look(live: LiveKey): T;
  /** Gets that when it is final; null if there is no such key. */
  use(place: KeyPlace, found: T | null): void;
}

export class KeyReader {
  /** Null on a node without peers. */
  private readonly uncommitted: UncommittedWrites | null;
  private readonly store: Store;

  constructor(store: Store, uncommitted: UncommittedWrites | null) {
    this.uncommitted = uncommitted;
    this.store = store;
  }

  async read<T>(names: readonly string[], reading: Reading<T>): Promise<void> {
    const { keys, keyCache } = this.store;
    const placeOf = (key: string): KeyPlace => ({ ...this.store.placeOf(reading.db, key), leaves: NO_LEAVES });
    let places = names.map(placeOf);
    const leavesOfFirst = () => places[0]?.leaves?.length ?? 0;
    for (let vain = 0; places.length > 0;) {
      const [count, leaves] = [places.length, leavesOfFirst()];
      places = await this.readOnce(places, reading);
      vain = places.length < count || leavesOfFirst() > leaves ? 0 : vain + 1;
      if (vain > MAX_VAIN_ROUNDS) throw RESTLESS;
      const cold = places.slice(0, PIECE_KEYS).filter((place) => !keys.isAtHand(place));
      const firstBytes = keyCache.bytesOf(cold.slice(0, 1));
      if (firstBytes > keyCache.loadLimit) throw keyTooLarge(keyCache.loadLimit);
      const { groups } = keys;
      if (cold.length > 0) await keyCache.load(cold, firstBytes + PAGE_BYTES.value);
      if (keys.groups !== groups) places = places.map(({ key }) => placeOf(key));
    }
  }

  /**
   * Reads the keys once. Returns the keys to retry: those whose writes were rolled back, and those that are on disk,
   * with the leaves that they need.
   */
  private async readOnce<T>(places: KeyPlace[], reading: Reading<T>): Promise<KeyPlace[]> {
    const { pace, use } = reading;
    const { undoCounts } = this.store.keys;
    const left: KeyPlace[] = [];
    const open: { place: KeyPlace; found: T | null; undone: number; decided: Promise<void> }[] = [];
    for (const place of places) {
      const found = this.lookAt(place, reading);
      if (found === undefined) {
        left.push(place);
        continue;
      }
      const { slot } = place;
      if (!this.uncommitted?.isOpen(slot)) use(place, found);
      else open.push({ place, found, undone: undoCounts[slot], decided: this.uncommitted.whenDecided(slot) });
      // Yielding earlier would be unsafe, because a key that was just loaded may leave memory meanwhile.
      if (pace.mustYield()) await pace.turn();
    }
    for (const { place, found, undone, decided } of open) {
      await decided;
      if (undoCounts[place.slot] === undone) use(place, found);
      else left.push(place);
      if (pace.mustYield()) await pace.turn();
    }
    return left;
  }

  /**
   * Returns what `look` reads from the key, or null if no such key of that type exists. Returns undefined if a part of
   * the key must be loaded first, and notes that part in `place`. A large key of another type is never loaded, and a
   * collection that is too large for memory is loaded a few leaves at a time.
   */
  private lookAt<T>(place: KeyPlace, { keyType, look }: Reading<T>): T | null | undefined {
    const { keys } = this.store;
    if (!keys.isKnown(place.db, place.key, place.slot)) return undefined;
    const partial = keys.partialKeys.at(place);
    if (partial?.type === keyType && (keyType === DOCUMENT || !exceedsShare(keys, partial, GROWING_SHARE)))
      return (place.leaves = undefined);
    keys.scope.leafUse = LEAVES_ON_DEMAND;
    try {
      const live = this.liveKey(place, keyType);
      return live && look(live);
    } catch (error) {
      if (error !== MISS) throw error;
      const { leaves } = keys.scope.missing!;
      place.leaves = leaves && [...new Set([...(place.leaves ?? []), ...leaves])];
      return undefined;
    } finally {
      keys.scope.leafUse = WHOLE_KEYS;
    }
  }

  private liveKey({ db, key, slot }: KeyPlace, keyType: number): LiveKey | null {
    const { keys } = this.store;
    const { packed } = keys;
    const { now } = keys.scope;
    const shard = keys.shard(db, slot);
    const address = shard.recordOf(key);
    if (address !== NOT_PACKED) {
      if (packed.type(address) !== keyType || !keys.isLiveRecord(address)) return null;
      const due = packed.flags(address) & COUNTED_EXPIRES ? packed.deadline(address) : 0;
      return { key, slot, due, items: packed.items(address) };
    }
    const o = shard.objects.get(key);
    if (o === undefined || !keys.isLive(o) || o.type !== keyType) return null;
    const items = itemsShown(o.state!, keyType, now);
    return items && { key, slot, due: o.dueAfter(now), items };
  }
}
