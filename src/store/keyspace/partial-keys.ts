/**
 * Tracks *partial* keys: large collections that are in memory while some of their B-tree leaves are only on disk
 * (`crdt/btree/absent-leaves`). This lets a collection be larger than the available memory.
 *
 * A partial key has an object with the correct type, expiry time, causal context, sizes and checksum. By default a
 * lookup of the key throws MISS, so that the remaining leaves are loaded. Only code that opts in through
 * `CommandScope.leafUse` ever sees a partial key. `store/disk/leaf-cache` loads and unloads the leaves.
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
  /**
   * The partial keys. The set may still contain keys that have left memory or been loaded completely, until `list`
   * removes them.
   */
  private readonly all = new Set<StoredKey>();
  /** For each slot, the number of its keys in `all`. */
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

  /** Returns true if the slot may contain a partial key, and false if it certainly does not. */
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

  /** Returns the key's object if some of its leaves are only on disk, and null otherwise. */
  at({ db, key, slot }: KeyPlace): StoredKey | null {
    const o = this.all.size === 0 ? undefined : this.keys.shard(db, slot).objects.get(key);
    return o?.state?.absent ? o : null;
  }

  /**
   * Returns true if the key is partial and must be read from disk before a command can use the leaves that `place`
   * requests.
   */
  lacks(place: KeyPlace): boolean {
    const absent = this.at(place)?.state?.absent;
    if (!absent) return false;
    return place.leaves === undefined || absent.isDamaged || place.leaves.some((leaf) => leaf.absentFrom === absent);
  }

  /**
   * Checks that the running code can use a partial key that a lookup has found. Throws MISS to load the whole key if
   * not.
   */
  admit(o: StoredKey): void {
    const { leafUse, now } = this.keys.scope;
    if (leafUse === LEAVES_AT_HAND) return;
    const isDue = o.deadline !== 0 && o.deadline <= now;
    if (leafUse === WHOLE_KEYS || o.state!.absent!.isDamaged || (isDue && !this.mayExpireUnread(o))) this.miss(o, null);
  }

  /** Returns true for an expired partial key that a read can take as missing, because only a write would remove it. */
  isHiddenFromReads(place: KeyPlace): boolean {
    const o = this.keys.isSoleMember || this.keys.isLogged(place.slot) ? null : this.at(place);
    return o !== null && o.deadline !== 0 && o.deadline <= this.keys.scope.now && !o.state!.mayHaveFieldDeadlines;
  }

  /**
   * Returns true if an expired partial key can be removed without loading its remaining leaves. The removed items must
   * be known if the node has peers, if the removal or an earlier write may be undone, or if a keyspace notification
   * must name the expired fields.
   */
  mayExpireUnread(o: StoredKey): boolean {
    if (this.keys.listener.wantsFields && o.state!.mayHaveFieldDeadlines) return false;
    return this.keys.isSoleMember && o.changes === null && !this.keys.undoLog.isRecording;
  }

  /**
   * Throws MISS unless every leaf that a write event needs is in memory. Call this before applying the event to a
   * partial key, so that the event is never applied halfway.
   */
  requireLeaves(o: StoredKey, event: KeyEvent): void {
    const leaves = leavesNeededBy(o.state!, event);
    // Code that cannot be restarted does not wait for leaves of the secondary index, such as the order by score. It
    // drops that index instead (`Items.discardOrder`).
    const mayStop = this.keys.scope.leafUse !== LEAVES_AT_HAND;
    if (leaves === null || leaves.some((leaf) => leaf.absentFrom !== null && (mayStop || !leaf.isOfOrder)))
      this.miss(o, leaves);
  }

  private miss(o: StoredKey, leaves: readonly Leaf[] | null): never {
    const { scope } = this.keys;
    if (scope.leafUse === LEAVES_AT_HAND)
      throw new Error('code that cannot be restarted needs a leaf of a collection that was not loaded from disk');
    const place = this.placeOf(o);
    return scope.miss(leaves !== null && scope.leafUse === LEAVES_ON_DEMAND ? { ...place, leaves } : place);
  }
}
