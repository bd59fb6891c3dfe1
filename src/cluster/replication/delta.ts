/**
 * Computes and applies *deltas*: the part of a key that another replica lacks. For a small key the delta is the whole
 * state. For a large collection it is only the events that the replica has missed, if this node still remembers them.
 */
import { Context } from '../../causality/context.ts';
import { LARGE_BYTES, MissedEvents } from '../../crdt/core/recent-events.ts';
import { KeyState } from '../../crdt/state/state.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { PART_BYTES } from '../bus/fragments.ts';

export type Delta = KeyState | MissedEvents;

const NOTHING_SEEN = new Context();

/** Returns the approximate size of a key in bytes. */
function bytesOf(o: StoredKey): number {
  return o.state?.bytes ?? o.size();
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
  return o !== null && bytesOf(o) > PART_BYTES;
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
 * Applies the bulk of the missed events in slices, so that other work can run in between. When the promise resolves,
 * the key is in memory and the remaining events are few enough for the caller to apply at once.
 */
export async function applyAhead(
  { keys, keyCache, slicer }: Store,
  place: KeyPlace,
  missed: MissedEvents,
): Promise<void> {
  const { db, key, slot } = place;
  const step = (most: number) => {
    if (!keys.isResident(db, key, slot)) return false;
    return missed.bytesLeft > PART_BYTES && keys.remoteEvents.catchUp(db, key, slot, missed, most);
  };
  do {
    while (!keys.isResident(db, key, slot)) await keyCache.load([place]);
    await slicer.inSlices({ step });
  } while (!keys.isResident(db, key, slot));
}
