/**
 * Reads keys for indexing and for the replies of searches. It loads keys from disk if necessary, and never shows a
 * write that may still be rolled back. Such a read does not count as an access for LRU or LFU.
 */
import { PIECE_KEYS, type Task } from '../../background/task.ts';
import { ReplyError } from '../../base/errors.ts';
import type { UncommittedWrites } from '../../cluster/replication/uncommitted.ts';
import { itemsShown } from '../../crdt/collections/field-expiry.ts';
import { type Database, type KeyPlace, NO_LEAVES } from '../../store/keyspace/database.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { COUNTED_EXPIRES } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import type { LiveKey } from './doc.ts';

/** Most consecutive rounds in which none of the keys can be read. */
const MAX_VAIN_ROUNDS = 16;
export const RESTLESS = new ReplyError('TRYAGAIN the keys of the index change faster than they can be read');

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
    let places = names.map((key) => this.store.placeOf(reading.db, key));
    for (let vain = 0; places.length > 0; ) {
      const left = await this.readOnce(places, reading);
      vain = left.length < places.length ? 0 : vain + 1;
      if (vain > MAX_VAIN_ROUNDS) throw RESTLESS;
      places = left;
      const cold = places.slice(0, PIECE_KEYS).flatMap((place) => this.lacking(place, reading.keyType) ?? []);
      const { groups } = this.store.keys;
      if (cold.length > 0) await this.store.keyCache.load(cold);
      if (this.store.keys.groups !== groups) places = left.map(({ db, key }) => this.store.placeOf(db, key));
    }
  }

  /** Reads the keys once. Returns the keys to retry: those that are on disk, or whose writes were rolled back. */
  private async readOnce<T>(places: KeyPlace[], { keyType, pace, look, use }: Reading<T>): Promise<KeyPlace[]> {
    const { undoCounts } = this.store.keys;
    const left: KeyPlace[] = [];
    const open: { place: KeyPlace; found: T | null; undone: number; decided: Promise<void> }[] = [];
    for (const place of places) {
      if (this.lacking(place, keyType) !== null) {
        left.push(place);
        continue;
      }
      const { slot } = place;
      const live = this.liveKey(place, keyType);
      const found = live && look(live);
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

  /** What must be loaded first. A large key of another type stays on disk. */
  private lacking(place: KeyPlace, keyType: number): KeyPlace | null {
    const { keys } = this.store;
    if (!keys.isKnown(place.db, place.key, place.slot)) return { ...place, leaves: NO_LEAVES };
    return keys.partialKeys.at(place)?.type === keyType ? place : null;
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
