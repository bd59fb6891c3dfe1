/**
 * Lists the Redis types of keys, and the kinds of entries that make up a key's CRDT state.
 *
 * An entry has a field and a payload (`data`, `num` and `aux`). The first character of the field is the entry's *kind*,
 * which determines what the rest of the field and the payload mean. `crdt/state/state` merges all kinds by the same
 * rules. A capital letter denotes *items*, which are kept sorted by field in a B-tree (`crdt/core/items`).
 *
 * A new collection type needs a line in `ITEM_KINDS`, a line in `crdt/collections/index`, and files of its own.
 */
import { assert } from '../../base/assert.ts';
import type { Context } from '../../causality/context.ts';
import type { Entry } from './entry.ts';
import type { Item, Items, Order, ShownItem } from './items.ts';

/** The types of keys. `NONE` means that the key has no value: it is missing, or it is a tombstone. */
export const NONE = 0;
export const STRING = 1;
export const LIST = 2;
export const SET = 3;
export const ZSET = 4;
export const HASH = 5;
export const STREAM = 6;
export const DOCUMENT = 7;
export const BLOOM = 8;

/** The reply of the `TYPE` command for each type. */
export const TYPE_NAMES = [
  'none',
  'string',
  'list',
  'set',
  'zset',
  'hash',
  'stream',
  'ReJSON-RL',
  'MBbloom--',
] as const;

/**
 * The kind of entry that holds a string's whole value. `data` is the value, and `num` is its expiry time in ms, or 0
 * for never. Concurrent versions are siblings in this one field.
 */
export const REGISTER = 's';
/**
 * The kind of entry that holds one chunk of a long string. The field is 'c' + chunk number, and `data` is the bytes.
 */
export const CHUNK = 'c';
/**
 * The kind of entry that holds a HyperLogLog register that was raised after the whole string was written. The field is
 * 'p' + register index, and `num` is the new value.
 */
export const RAISED = 'p';
/**
 * The kind of item that holds one write's partial updates of a string, such as `APPEND` (`crdt/strings/edit-log`). The
 * field is 'B' + timestamp + actor, and `data` is the encoded edits.
 */
export const EDITS = 'B';
/**
 * The kind of an *anchor*: an empty entry that a string's first edit writes. `FOLDED` chunks are valid only while their
 * anchor exists. The field is 'm' + the dot of that edit.
 */
export const ANCHOR = 'm';
/**
 * The kind of entry that holds a chunk of a string into which the edits up to some timestamp have been compacted. The
 * field is 'f' + chunk number, `data` is the bytes, and `num` is that timestamp. `aux` is the string's length, ':' and
 * the field of an `ANCHOR`.
 */
export const FOLDED = 'f';
/**
 * The kind of entry that holds the sum of a run (series) of increments by one actor. The field is 'i' + the run's name.
 * `crdt/state/counter` describes the payload.
 */
export const INCREMENT = 'i';
/**
 * The kind of entry in which an overwrite records how much of a run of increments it saw and cancelled. The field is
 * 'r' + the run's name, `data` is the sum, and `num` is the timestamp of the last increment in that sum.
 */
export const RECORD = 'r';
/**
 * The kind of entry that links two executions of the same write after one was undone (`crdt/state/duplicate-writes`).
 * The field is 't' + the dot of the undone execution, and `aux` is the dot of the execution that was kept.
 */
export const TWIN = 't';
/**
 * The kind of entry that holds an expiry time of the key (`crdt/state/key-deadline`). `num` is the time in ms, or 0 for
 * never, and `data` is `FOUND` or ''. `aux` names what the time applies to: the dot of a string's value
 * (`valueName`), or a collection's `HEAD` field.
 */
export const DEADLINE = 'd';
/** The `data` of an expiry time that a command only carried along, and did not set explicitly. */
export const FOUND = 'f';
/**
 * The kind of entry that holds bookkeeping about a key's expiry, and has no effect on the value. Data from version
 * 0.4.0 may contain entries of this kind other than `ANNOUNCED`.
 */
export const EXPIRED = 'e';
/**
 * The field of the entry which records that the `expired` notification has been sent for a key that still awaits
 * removal. `num` is the key's expiry time.
 */
export const ANNOUNCED = `${EXPIRED}a`;

/**
 * The kind of a collection's metadata entry, its *head* (`crdt/collections/head`). The field is 'h' + the kind of the
 * items, `num` is the expiry time in ms or 0 for never, and `aux` is `LARGE` or ''.
 */
export const HEAD = 'h';

/**
 * The kind of entry that holds the expiry time of a hash field (`crdt/collections/field-expiry`). Its field is that of
 * the hash's item with this kind as the first character. `num` is the time in ms, and `data` is `FOUND` or ''. These
 * entries are kept sorted like items, but do not give the key a type.
 */
export const FIELD_DEADLINE = 'X';

/**
 * The kind under which a state keeps removed items of which only records of cancelled increments remain
 * (`crdt/core/item-counter`). Clients must not see such items, so they are stored apart from the live items. Their
 * fields keep the original kind.
 */
export const ITEM_RECORDS = 'R';

/** The kinds of the items of collections. */
export const LIST_ITEMS = 'L';
export const SET_ITEMS = 'S';
export const ZSET_ITEMS = 'Z';
export const HASH_ITEMS = 'H';
export const STREAM_ITEMS = 'T';
export const DOCUMENT_ITEMS = 'J';
export const BLOOM_ITEMS = 'F';

/** The kind of the items of each collection type. */
export const ITEM_KINDS: Readonly<Record<number, string>> = {
  [LIST]: LIST_ITEMS,
  [SET]: SET_ITEMS,
  [ZSET]: ZSET_ITEMS,
  [HASH]: HASH_ITEMS,
  [STREAM]: STREAM_ITEMS,
  [DOCUMENT]: DOCUMENT_ITEMS,
  [BLOOM]: BLOOM_ITEMS,
};

/** Returns true for the types that Redis implements in modules (JSON and Bloom filters). */
export const isModuleType = (type: number) => type > STREAM;

/** Returns the `notify-keyspace-events` class letter of a collection type. */
export const eventClassOf = (type: number) => (isModuleType(type) ? 'd' : ITEM_KINDS[type].toLowerCase());

export const COLLECTION_TYPES: readonly number[] = Object.keys(ITEM_KINDS).map(Number);

/** The properties of a collection type that type-independent code needs. */
export interface Collection {
  /** The replies of `OBJECT ENCODING` for a small and for a large collection of this type. */
  encodings: readonly [small: string, large: string];
  /** Returns an item's name as clients know it, or null for an internal item that clients do not see. */
  name: (field: string, data: string) => string | null;
  /** Returns true if the items suffice to give the key this type when the key also has content of another type. */
  hasVisibleItems?: (items: Items) => boolean;
  /** The field of a required first item, if the type has one. Without that item the collection does not exist. */
  root?: string;
  /**
   * Returns the `data` that an item must have in a copy of the collection, or null to copy the item unchanged. The data
   * differs if it depends on other items or on the key's causal context. In the copy, `seen` replaces that context.
   */
  copiedContent?: (item: Item, items: Items, seen: Context) => string | null;
  /**
   * Returns a test for the items of a missing collection. The test is true if the items prove that an entry has
   * survived a deletion, and has not overtaken a creation (`store/write/orphans`).
   */
  leftoversIn?: (items: Items, context: Context) => (e: Entry) => boolean;
}

/**
 * The properties of each collection type. `crdt/collections/index` fills this table, so import the table from that
 * module to be sure that it has been filled.
 */
export const COLLECTIONS: Record<number, Collection> = {};

/** Factories for the secondary order of items (such as by score), by kind. `crdt/collections/index` fills this map. */
export const ORDERS = new Map<string, () => Order>();

/**
 * Custom rules for merging an item's siblings, by kind. A rule returns null to fall back to the default merge.
 * `crdt/collections/index` fills this map.
 */
export const SIBLING_RULES = new Map<string, (head: Entry) => ShownItem | null>();

/** The types whose items are counter CRDTs, with a separate sum for each writer's increments (`item-counter`). */
export const COUNTING_TYPES: readonly number[] = [HASH, ZSET, DOCUMENT];

/** The character code of each collection type's item kind, indexed by type. */
export const KIND_CODES: number[] = [];
for (const type of COLLECTION_TYPES) KIND_CODES[type] = ITEM_KINDS[type].charCodeAt(0);

const TYPES = new Map(COLLECTION_TYPES.map((type) => [ITEM_KINDS[type], type]));

/** Creates an empty secondary order (such as by score) for items of this kind, or returns null if the kind has none. */
export function newOrderOf(kind: string): Order | null {
  assert(ORDERS.size > 0, 'crdt/collections/index must be imported before a secondary order is created');
  return ORDERS.get(kind)?.() ?? null;
}

/** Returns true if the field belongs to an item, which is the case if its kind is a capital letter. */
export function isItem(field: string): boolean {
  return field.charCodeAt(0) < 97;
}

/** Returns the type that a live entry with this field gives its key, or `NONE` if the entry implies no type. */
export function typeOfField(field: string): number {
  switch (field.charAt(0)) {
    case REGISTER:
    case CHUNK:
    case RAISED:
    case EDITS:
    case ANCHOR:
    case INCREMENT:
      return STRING;
    default:
      return TYPES.get(field.charAt(0)) ?? NONE;
  }
}
