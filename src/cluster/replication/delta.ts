/**
 * Computes and applies *deltas*: the part of a key that another replica lacks. For a small key the delta is the whole
 * state. For a large collection it is only the events that the replica has missed, if this node still remembers them.
 */
import { Context } from '../../causality/context.ts';
import { LARGE_BYTES, MissedEvents } from '../../crdt/core/recent-events.ts';
import { leavesNeededBy } from '../../crdt/state/needed-leaves.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { isOversized, OVERSIZED, withoutLeaves } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { PART_BYTES } from '../bus/fragments.ts';

export type Delta = KeyState | MissedEvents;

const NOTHING_SEEN = new Context();

/** Returns the approximate size of a key in bytes. */
export function bytesOf(o: StoredKey | null): number {
  return o === null ? 0 : (o.state?.bytes ?? o.size());
}

/**
 * Returns true if the key is large enough to first request the other replica's context, so that a delta can be sent.
 */
export function isLarge(o: StoredKey | null): boolean {
  return o !== null && bytesOf(o) >= (o.state === null ? PART_BYTES : LARGE_BYTES);
}

/**
 * Returns true if sending the whole key takes long. Such a key goes through `StateTransfer`, which sends it only once.
 */
export function isLong(o: StoredKey | null): boolean {
  return bytesOf(o) > PART_BYTES;
}

/** Returns the events that a replica with the context `seen` lacks, or null if the whole state must be sent. */
export function deltaSince(o: StoredKey | null, seen: Context | null): MissedEvents | null {
  if (seen === null) return null;
  if (o !== null && o.state !== null) return o.state.eventsMissedBy(seen);
  return seen.covers(o?.context() ?? NOTHING_SEEN) ? emptyDelta(o) : null;
}

/** Returns the delta for a replica that lacks nothing. */
export function emptyDelta(o: StoredKey | null): MissedEvents {
  return MissedEvents.nothing(o?.context() ?? NOTHING_SEEN);
}

export function wholeDelta(o: StoredKey | null): KeyState {
  return o?.copyState() ?? new KeyState();
}

/**
 * Loads a key so that another replica's state can be merged into it. Rejects for an oversized collection, unless the
 * state replaces all of it, as after a DEL.
 */
export async function loadForMerge(
  { keys, keyCache }: Store,
  { db, key, slot }: KeyPlace,
  theirs: Context,
): Promise<void> {
  const place = { db, key, slot };
  while (!keys.isResident(db, key, slot)) {
    const partial = keys.partialKeys.at(place);
    if (isOversized(keys, place) && !theirs.covers(partial!.context())) throw new Error(OVERSIZED);
    await keyCache.load([partial === null ? withoutLeaves(place) : place]);
  }
}

/**
 * Applies the bulk of the missed events in slices, so that other work can run in between. When the promise resolves,
 * the key's head is in memory, and the caller can apply the remaining events at once. None remain if some of the key's
 * leaves are on disk, because the leaves that an event needs are loaded just before it is applied.
 */
export async function applyAhead(
  { keys, keyCache, slicer }: Store,
  { db, key, slot }: KeyPlace,
  missed: MissedEvents,
): Promise<void> {
  const place = { db, key, slot };
  /** Returns what must be loaded before the next event is applied, or null if nothing must. */
  const lacking = (): KeyPlace | null => {
    if (!keys.isKnown(db, key, slot)) return withoutLeaves(place);
    const partial = keys.partialKeys.at(place);
    if (partial === null || missed.bytesLeft === 0) return null;
    const needed = { ...place, leaves: leavesNeededBy(partial.state!, missed.peek()!) ?? undefined };
    return keys.isAtHand(needed) ? null : needed;
  };
  const isDone = () => missed.bytesLeft <= (keys.isResident(db, key, slot) ? PART_BYTES : 0);
  const step = (most: number) => {
    for (let n = 0; n < most; n++) {
      if (isDone() || lacking() !== null) return false;
      keys.scope.withLeavesAtHand(() => keys.remoteEvents.catchUp(db, key, slot, missed, 1));
    }
    return true;
  };
  for (let needed = lacking(); needed !== null || !isDone(); needed = lacking())
    await (needed === null ? slicer.inSlices({ step }) : keyCache.load([needed]));
}
