/**
 * Replays journal records onto rows written by 0.3.0 and older. Such a row stores no journal position, so its causal
 * context must show which records it already includes.
 *
 * The context alone is not always enough, because a single node drops deleted and overwritten writes from its contexts
 * (docs/internals/STORAGE.md).
 */
import type { KeyEvent } from '../../crdt/core/event.ts';
import type { CompactRecord } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { COLLECTION, HAS_CONTEXT } from '../memory/packed-records.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import { DIRTY } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';

/** Returns true if the record's key is a packed string whose context already includes the record. */
export function isInPackedRow({ packed }: WritableKeyspace, db: Database, record: CompactRecord, buf: Buffer): boolean {
  const address = packed.find(db.index, buf, record.keyStart, record.keyEnd);
  if (
    address === NOT_PACKED ||
    packed.flags(address) & (COLLECTION | HAS_CONTEXT) ||
    packed.actor(address) !== record.actor
  )
    return false;
  return record.to > packed.from(address) && record.to <= packed.to(address);
}

/**
 * Applies an event to a key whose row has no journal position, unless the row is known to be newer.
 * @param isOwn true if this node made the event. Only such events are in the journal in the order of their creation
 */
export function replayOntoUnmarked(
  keys: WritableKeyspace,
  db: Database,
  key: string,
  event: KeyEvent,
  isOwn: boolean,
): void {
  const o = keys.objectOf(db, key, keys.groups.slotOf(key));
  const isChanged = o !== null && (o.flags & DIRTY) !== 0;
  // The row knows only later writes of this actor, so the key was deleted and created again after this event.
  if (o !== null && !isChanged && isOwn && event.to <= o.timestampBeforeFirstOf(event.actor)) return;
  // If the replay has changed the key, earlier records may have restored entries that this event removes. The event's
  // removals are then applied even if the row has seen the event.
  keys.remoteEvents.replay(db, key, event, isChanged);
}
