/**
 * Registers the behaviour of each collection type (encodings, sibling rules, secondary indexes) in the tables of
 * `crdt/core/kinds`. This lets `crdt/core` use that behaviour without importing the collection types.
 */

import { nameIn } from '../core/hashed-fields.ts';
import {
  BLOOM,
  BLOOM_ITEMS,
  COLLECTIONS,
  DOCUMENT,
  FIELD_DEADLINE,
  HASH,
  LIST,
  ORDERS,
  SET,
  SIBLING_RULES,
  STREAM,
  ZSET,
  ZSET_ITEMS,
} from '../core/kinds.ts';
import { ROOT } from '../documents/layout.ts';
import { copiedValue, shownBesideWeak } from '../documents/leftovers.ts';
import { hasLayers, shownInFilter } from './bloom.ts';
import { FieldExpiryIndex } from './field-expiry-index.ts';
import { idIn, idText, isEntry, topId } from './stream.ts';
import { leftoversIn } from './stream-groups.ts';
import { copiedItem } from './stream-index.ts';
import { ScoreOrder } from './zset.ts';

COLLECTIONS[LIST] = { encodings: ['listpack', 'quicklist'], name: (_, data) => data };
COLLECTIONS[SET] = { encodings: ['intset', 'hashtable'], name: (field) => nameIn(field) };
COLLECTIONS[ZSET] = { encodings: ['listpack', 'skiplist'], name: (field) => nameIn(field) };
COLLECTIONS[HASH] = { encodings: ['listpack', 'hashtable'], name: (field) => nameIn(field) };
COLLECTIONS[DOCUMENT] = {
  encodings: ['raw', 'raw'],
  name: (field) => (field === ROOT ? '$' : null),
  root: ROOT,
  copiedContent: copiedValue,
};
SIBLING_RULES.set(ROOT, shownBesideWeak);
COLLECTIONS[STREAM] = {
  encodings: ['stream', 'stream'],
  name: (field) => (isEntry(field) ? idText(idIn(field)) : null),
  hasVisibleItems: (items) => topId(items) !== null,
  copiedContent: copiedItem,
  leftoversIn,
};
COLLECTIONS[BLOOM] = { encodings: ['raw', 'raw'], name: () => null, hasVisibleItems: hasLayers };
SIBLING_RULES.set(BLOOM_ITEMS, shownInFilter);

ORDERS.set(ZSET_ITEMS, () => new ScoreOrder());
ORDERS.set(FIELD_DEADLINE, () => new FieldExpiryIndex());

export { COLLECTIONS };
