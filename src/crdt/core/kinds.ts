/**
 * The kinds of entries, and the type of a key that holds them.
 *
 * The first character of a field is its kind, and the rest depends on the kind. `crdt/state/state` treats all kinds
 * alike. A capital letter is the kind of a collection's items, which are kept in the order of their fields
 * (`crdt/core/items`). A new collection needs a line in `ITEM_KINDS`, one in `crdt/collections/index`, and files of its
 * own.
 */
import { assert } from '../../base/assert.ts';
import type { Context } from '../../causality/context.ts';
import type { Entry } from './entry.ts';
import type { Item, Items, Order, ShownItem } from './items.ts';

/** The types of keys. 0 stands for no value: a missing key, or a tombstone. */
export const NONE = 0;
export const STRING = 1;
export const LIST = 2;
export const SET = 3;
export const ZSET = 4;
export const HASH = 5;
export const STREAM = 6;
export const DOCUMENT = 7;
export const BLOOM = 8;

/** The words of `TYPE`, by type. */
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
 * The whole value of a string, with its own deadline (payload: data = bytes, num = deadline in ms or 0). Siblings share
 * the field.
 */
export const REGISTER = 's';
/** A part of a string that was written in parts (field: 'c' + chunk number, payload: data = bytes). */
export const CHUNK = 'c';
/**
 * The new value of a HyperLogLog's register that was raised since the string was written (field: 'p' + its number,
 * payload: num).
 */
export const RAISED = 'p';
/** Edits of a string (field: 'B' + stamp and actor, payload: data). They are items: see `crdt/strings/edit-log`. */
export const EDITS = 'B';
/** What folded edits depend on (field: 'm' + the dot of the edit that wrote it). */
export const ANCHOR = 'm';
/**
 * A chunk with the edits up to a stamp (field: 'f' + chunk number, payload: data = bytes, num = that stamp, aux = the
 * string's length, ':' and the field of an anchor).
 */
export const FOLDED = 'f';
/** One actor's run of increments (field: 'i' + run, payload: see `crdt/state/counter`). */
export const INCREMENT = 'i';
/**
 * The sum of a run that an overwrite saw (field: 'r' + run, payload: data = sum, num = the stamp at which it was seen).
 */
export const RECORD = 'r';
/**
 * A version from a run that did not count (field: 't' + its dot, payload: aux = the other run's dot, see
 * `crdt/state/duplicate-writes`).
 */
export const TWIN = 't';
/**
 * A deadline of the key (payload: num = deadline in ms or 0 for never, data = `FOUND` or '', aux = the dot of the
 * register or the field of the head that it is for). See `crdt/state/key-deadline`.
 */
export const DEADLINE = 'd';
/** The data of a deadline that its command has not asked for. */
export const FOUND = 'f';
/** What is left of an expiry, and means nothing for the value. 0.4.0 wrote notes of this kind. */
export const EXPIRED = 'e';
/** Listeners have been told that the key has expired, and it waits to be removed (payload: num = its deadline). */
export const ANNOUNCED = `${EXPIRED}a`;

/**
 * The facts about a collection beside its items (field: 'h' + their kind, payload: num = deadline in ms or 0 for never,
 * aux = `LARGE` or ''). See `crdt/collections/head`.
 */
export const HEAD = 'h';

/**
 * The deadline of a hash's field (field: like the item's, with this kind; payload: num = deadline in ms, data = `FOUND` or ''). They are kept
 * in order like items, and are no type of their own: see `crdt/collections/field-expiry`.
 */
export const FIELD_DEADLINE = 'X';

/**
 * Items of a hash or a sorted set that have only records of increments (`crdt/core/item-counter`). They keep their
 * fields, and do not exist for clients. So they are kept apart, under this kind.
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

/** The same by type. */
export const ITEM_KINDS: Readonly<Record<number, string>> = {
  [LIST]: LIST_ITEMS,
  [SET]: SET_ITEMS,
  [ZSET]: ZSET_ITEMS,
  [HASH]: HASH_ITEMS,
  [STREAM]: STREAM_ITEMS,
  [DOCUMENT]: DOCUMENT_ITEMS,
  [BLOOM]: BLOOM_ITEMS,
};

/** In Redis a module has this type. 0.4.0 does not know it. */
export const isModuleType = (type: number) => type > STREAM;

/** The letter of the keyspace notifications of a collection. */
export const eventClassOf = (type: number) => (isModuleType(type) ? 'd' : ITEM_KINDS[type].toLowerCase());

export const COLLECTION_TYPES: readonly number[] = Object.keys(ITEM_KINDS).map(Number);

/** What other files must know of a type of collection. */
export interface Collection {
  /** Its `OBJECT ENCODING` while it is small, and afterwards. */
  encodings: readonly [small: string, large: string];
  /** An item's name for clients; null for an item that clients don't see. */
  name: (field: string, data: string) => string | null;
  /** Tells whether these items are enough for the key to have this type, if it has content of another type too. */
  hasVisibleItems?: (items: Items) => boolean;
  /** The field of its first item, if it does not exist without that. */
  root?: string;
  /**
   * Returns an item's content in a copy if it depends on other items, or on the key's context, which `seen` replaces
   * there. Null for other items.
   */
  copiedContent?: (item: Item, items: Items, seen: Context) => string | null;
}

/** By type. `crdt/collections/index` fills it. Import it from there, so that it is never read before that. */
export const COLLECTIONS: Record<number, Collection> = {};

/** Builds the other order in which items of a kind are kept, by that kind. It is filled with `COLLECTIONS`. */
export const ORDERS = new Map<string, () => Order>();

/** What the siblings of an item show, for kinds with a rule of their own; null for the usual. Filled like `ORDERS`. */
export const SIBLING_RULES = new Map<string, (head: Entry) => ShownItem | null>();

/** The types whose increments of items are written as steps (`item-counter`). */
export const COUNTING_TYPES: readonly number[] = [HASH, ZSET, DOCUMENT];

/** Character codes of the kinds of items, by type. */
export const KIND_CODES: number[] = [];
for (const type of COLLECTION_TYPES) KIND_CODES[type] = ITEM_KINDS[type].charCodeAt(0);

const TYPES = new Map(COLLECTION_TYPES.map((type) => [ITEM_KINDS[type], type]));

/** The other order in which items of a kind are kept; null if there is none. */
export function newOrderOf(kind: string): Order | null {
  assert(ORDERS.size > 0, 'crdt/collections/index has been loaded');
  return ORDERS.get(kind)?.() ?? null;
}

/** Is this the field of a collection's item? */
export function isItem(field: string): boolean {
  return field.charCodeAt(0) < 97;
}

/** The type that a live entry of this kind gives its key; NONE if it gives none. */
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
