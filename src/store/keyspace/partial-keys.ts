/**
 * Keys that are in memory without some leaves of their collections (`crdt/btree/absent-leaves`).
 *
 * Such a key has an object, whose type, deadline, context, sizes and checksum are right. But it is not *resident*: a
 * lookup throws MISS, and the rest of it is read. Only code that says so gets it as it is (`CommandScope.leafUse`).
 * `store/disk/leaf-cache` reads leaves and lets them go.
 */
import type { AbsentLeaves } from '../../crdt/btree/absent-leaves.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import type { KeyEvent } from '../../crdt/core/event.ts';
import { leavesNeededBy } from '../../crdt/state/needed-leaves.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { LEAVES_AT_HAND, LEAVES_ON_DEMAND, WHOLE_KEYS } from './command-scope.ts';
import type { KeyPlace } from './database.ts';
import type { Keyspace } from './keyspace.ts';

export class PartialKeys {
  /** It may still have keys that have left memory or have become whole; `list` has none of these. */
  private readonly all = new Set<StoredKey>();
  /** How many of them each slot has. */
  private readonly bySlot = new Uint32Array(SLOTS);
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  get isEmpty(): boolean {
    return this.all.size === 0;
  }

  add(o: StoredKey, absent: AbsentLeaves): void {
    absent.miss = (leaves) => this.miss(o, leaves);
    if (!this.all.has(o)) this.bySlot[o.slot]++;
    this.all.add(o);
  }

  delete(o: StoredKey): void {
    if (this.all.delete(o)) this.bySlot[o.slot]--;
  }

  /** May a key of this slot be partial? */
  mayBeIn(slot: number): boolean {
    return this.bySlot[slot] > 0;
  }

  list(): StoredKey[] {
    for (const o of this.all) if (this.at(this.placeOf(o)) !== o) this.delete(o);
    return [...this.all];
  }

  placeOf({ db, key, slot }: StoredKey): KeyPlace {
    return { db: this.keys.databases[db], key, slot };
  }

  /** The object of a key, if that is partial. */
  at({ db, key, slot }: KeyPlace): StoredKey | null {
    const o = this.all.size === 0 ? undefined : this.keys.shard(db, slot).objects.get(key);
    return o?.state?.absent ? o : null;
  }

  /** Is the key partial, and something on disk that this place asks for? */
  lacks(place: KeyPlace): boolean {
    const absent = this.at(place)?.state?.absent;
    if (!absent) return false;
    return place.leaves === undefined || absent.isDamaged || place.leaves.some((leaf) => leaf.absentFrom === absent);
  }

  /** A lookup has found a partial key. Throws MISS unless the running code can use that. */
  admit(o: StoredKey): void {
    const { leafUse, now } = this.keys.scope;
    if (leafUse === LEAVES_AT_HAND) return;
    const isDue = o.deadline !== 0 && o.deadline <= now;
    if (leafUse === WHOLE_KEYS || o.state!.absent!.isDamaged || (isDue && !this.mayExpireUnread(o))) this.miss(o, null);
  }

  /** With other nodes, with writes that may be undone, or to name fields, an expiry must know what it removes. */
  mayExpireUnread(o: StoredKey): boolean {
    if (this.keys.listener.wantsFields && o.state!.mayHaveFieldDeadlines) return false;
    return this.keys.isSoleMember && o.changes === null;
  }

  /** Called before an event changes a partial key. Throws MISS unless all of the event can be applied. */
  requireLeaves(o: StoredKey, event: KeyEvent): void {
    const leaves = leavesNeededBy(o.state!, event);
    // what can't stop does without the other order (`Items.dropOrder`)
    const mayStop = this.keys.scope.leafUse !== LEAVES_AT_HAND;
    if (leaves === null || leaves.some((leaf) => leaf.absentFrom !== null && (mayStop || !leaf.isOfOrder)))
      this.miss(o, leaves);
  }

  private miss(o: StoredKey, leaves: readonly Leaf[] | null): never {
    const { scope } = this.keys;
    if (scope.leafUse === LEAVES_AT_HAND) throw new Error('a leaf is needed that was not read beforehand');
    const place = this.placeOf(o);
    return scope.miss(leaves !== null && scope.leafUse === LEAVES_ON_DEMAND ? { ...place, leaves } : place);
  }
}
