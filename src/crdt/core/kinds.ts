/**
 * The kinds of entries, and the type of a key that holds them.
 *
 * The first character of a field is its kind, and the rest depends on the kind. `crdt/core/state` treats all kinds
 * alike. A capital letter is the kind of a collection's items, which are kept in the order of their fields
 * (`crdt/core/items`). A new collection needs a line in `COLLECTIONS` and files of its own.
 */
import type { Context } from '../../causality/context.ts';
import { FieldExpiryIndex } from '../collections/field-expiry-index.ts';
import { idIn, idText, isEntry, STREAM_ITEMS, topId } from '../collections/stream.ts';
import { copiedItem } from '../collections/stream-groups.ts';
import { ByScore, ZSET_ITEMS } from '../collections/zset.ts';
import { nameIn } from './hashed-fields.ts';
import type { Item, Items, Order } from './items.ts';

/** The types of keys. 0 stands for no value: a missing key, or a tombstone. */
export const NONE = 0;
export const STRING = 1;
export const LIST = 2;
export const SET = 3;
export const ZSET = 4;
export const HASH = 5;
export const STREAM = 6;

/** The words of `TYPE`, by type. */
export const TYPE_NAMES = ['none', 'string', 'list', 'set', 'zset', 'hash', 'stream'] as const;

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
/** One actor's run of increments (field: 'i' + run, payload: see `crdt/core/counter`). */
export const INCREMENT = 'i';
/**
 * The sum of a run that an overwrite saw (field: 'r' + run, payload: data = sum, num = the stamp at which it was seen).
 */
export const RECORD = 'r';
/**
 * A version from a run that did not count (field: 't' + its dot, payload: aux = the other run's dot, see
 * `crdt/core/duplicate-writes`).
 */
export const TWIN = 't';
/**
 * The deadline of a key without a single register (payload: num = deadline in ms or 0 for never, aux = the register's
 * dot).
 */
export const DEADLINE = 'd';
/** What an expiry has removed while a later deadline may have been set elsewhere (see `crdt/core/expiry-note`). */
export const EXPIRED = 'e';

/**
 * The facts about a collection beside its items (field: 'h' + their kind, payload: num = deadline in ms or 0 for never,
 * aux = `LARGE` or ''). See `crdt/collections/head`.
 */
export const HEAD = 'h';

/**
 * The deadline of a hash's field (field: like the item's, with this kind; payload: num = deadline in ms). They are kept
 * in order like items, and are no type of their own: see `crdt/collections/field-expiry`.
 */
export const TIMED = 'X';

/** What other files must know of a type of collection. */
export interface Collection {
  /** The kind of its items. It is also the letter of its class of keyspace notifications. */
  kind: string;
  /** Its `OBJECT ENCODING` while it is small, and afterwards. */
  encodings: readonly [small: string, large: string];
  /** An item's name for clients; null for an item that clients don't see. */
  name: (field: string, data: string) => string | null;
  /** Tells whether these items are enough for the key to have this type, if it has content of another type too. */
  isFull?: (items: Items) => boolean;
  /** Builds another order in which its items are kept. */
  order?: () => Order;
  /**
   * Returns an item's content in a copy if it contains the key's context, which `seen` replaces there. Null for other
   * items.
   */
  copied?: (item: Item, items: Items, seen: Context) => string | null;
}

export const COLLECTIONS: Readonly<Record<number, Collection>> = {
  [LIST]: { kind: 'L', encodings: ['quicklist', 'quicklist'], name: (_, data) => data },
  [SET]: { kind: 'S', encodings: ['intset', 'hashtable'], name: (field) => nameIn(field) },
  [ZSET]: {
    kind: ZSET_ITEMS,
    encodings: ['listpack', 'skiplist'],
    name: (field) => nameIn(field),
    order: () => new ByScore(),
  },
  [HASH]: { kind: 'H', encodings: ['listpack', 'hashtable'], name: (field) => nameIn(field) },
  [STREAM]: {
    kind: STREAM_ITEMS,
    encodings: ['stream', 'stream'],
    name: (field) => (isEntry(field) ? idText(idIn(field)) : null),
    isFull: (items) => topId(items) !== null,
    copied: copiedItem,
  },
};

/** Character codes of the kinds of items, by type. */
export const KIND_CODES: number[] = [];
for (const [type, { kind }] of Object.entries(COLLECTIONS)) KIND_CODES[Number(type)] = kind.charCodeAt(0);

const TYPES = new Map(Object.entries(COLLECTIONS).map(([type, { kind }]) => [kind, Number(type)]));

/** The other order in which items of a kind are kept; null if there is none. */
export function orderOf(kind: string): Order | null {
  return kind === TIMED ? new FieldExpiryIndex() : (COLLECTIONS[TYPES.get(kind) ?? NONE]?.order?.() ?? null);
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
    case INCREMENT:
      return STRING;
    default:
      return TYPES.get(field.charAt(0)) ?? NONE;
  }
}
