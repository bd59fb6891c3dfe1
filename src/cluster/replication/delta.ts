/**
 * What another replica lacks of a key, on its way there: all of a small key; of a large collection the events that it
 * has not seen, as long as they are remembered.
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

/** Approximate bytes of a key. */
function bytesOf(o: StoredKey): number {
  return o.state?.bytes ?? o.size();
}

/** Is it so large that the other replica is first asked what it has seen? */
export function isLarge(o: StoredKey | null): boolean {
  return o !== null && bytesOf(o) >= (o.state === null ? PART_BYTES : LARGE_BYTES);
}

/** Does sending all of it take long? Then it is sent once, by `StateTransfer`. */
export function isLong(o: StoredKey | null): boolean {
  return o !== null && bytesOf(o) > PART_BYTES;
}

/** What a replica lacks that has seen this context; null if everything has to be sent. */
export function deltaSince(o: StoredKey | null, seen: Context | null): MissedEvents | null {
  if (seen === null) return null;
  if (o !== null && o.state !== null) return o.state.eventsMissedBy(seen);
  return seen.covers(o?.context() ?? NOTHING_SEEN) ? emptyDelta(o) : null;
}

/** For a replica that lacks nothing. */
export function emptyDelta(o: StoredKey | null): MissedEvents {
  return MissedEvents.nothing(o?.context() ?? NOTHING_SEEN);
}

export function wholeDelta(o: StoredKey | null): KeyState {
  return o?.copyState() ?? new KeyState();
}

/**
 * Applies most of what a key has missed in slices, while other work goes on. The rest takes no time; the key is in
 * memory then.
 */
export async function applyAhead({ keys, keyCache }: Store, place: KeyPlace, missed: MissedEvents): Promise<void> {
  const { db, key, slot } = place;
  const step = (most: number) => {
    if (!keys.isResident(db, key, slot)) return false;
    return missed.bytesLeft > PART_BYTES && keys.remoteEvents.catchUp(db, key, slot, missed, most);
  };
  do {
    while (!keys.isResident(db, key, slot)) await keyCache.load([place]);
    await keyCache.inSlices({ step });
  } while (!keys.isResident(db, key, slot));
}
