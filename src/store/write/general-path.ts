/** The part of `EventWriter` that its own helpers call. They know only this, so that no circle of imports forms. */
import type { Context } from '../../causality/context.ts';
import type { BulkItems, BulkRemovals } from '../../crdt/core/bulk-items.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import type { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import type { Database } from '../keyspace/database.ts';
import type { StoredKey } from '../memory/stored-key.ts';

/** What an event removes and adds, and how it is recorded. */
export interface EventParts {
  covers?: Context | null;
  gone?: EntryRef[];
  removes?: EntryRef[];
  removals?: BulkRemovals;
  adds?: Addition[];
  bulk?: BulkItems;
  /** True if the key's cached type, value and deadline need no refresh. */
  shows?: boolean;
  /**
   * True if the event is an integer increment and the key has seen only this node's current series of increments, so that
   * a compact journal record is enough.
   */
  isStep?: boolean;
  /** True if the journal gets the resulting state in place of the event (`removal-room.ts`). */
  recordsState?: boolean;
}

export interface GeneralPath {
  commit(db: Database, o: StoredKey, make: EventParts, to?: number, shown?: string | null): void;
  overwrite(db: Database, o: StoredKey, adds: Addition[], to?: number, bulk?: BulkItems): void;
  expire(db: Database, o: StoredKey): void;
  noteReplaced(db: Database, o: StoredKey | null): void;
  prepareAddition(db: Database, o: StoredKey): void;
}

export type KeysWithEvents = EditableKeyspace & { readonly writer: GeneralPath };
