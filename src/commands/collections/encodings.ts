/**
 * Computes the encoding that Redis would use for a value. Gramme does not use these encodings, but programs can observe
 * them: `OBJECT ENCODING` names them, and a scan returns a compact collection in a single step.
 *
 * A collection remembers that it has outgrown its first encoding. Whether a list or a set counts as a listpack depends
 * on its current contents.
 */

import { parseInt64 } from '../../base/integer.ts';
import type { Config } from '../../config/config.ts';
import { COLLECTIONS } from '../../crdt/collections/index.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Items } from '../../crdt/core/items.ts';
import { LIST, SET, STRING } from '../../crdt/core/kinds.ts';
import { RAW, type StoredKey, TEXT } from '../../store/memory/stored-key.ts';
import { hasOutgrown } from '../../store/write/collections.ts';

/** The byte limits for a `list-max-listpack-size` of -1 to -5. A positive setting uses the second limit. */
const LISTPACK_BYTES = [4096, 8192, 16384, 32768, 65536];
/** The bytes that a listpack needs for a short element, besides the element's text. */
const ELEMENT_BYTES = 2;
/** Redis uses `embstr` if a key and its value have at most this many bytes together, and so fit into a cache line. */
const EMBEDDED_BYTES = 41;

export function isListpackSet(items: Items, config: Config): boolean {
  const longest = config.num('set-max-listpack-value');
  let fits = items.size <= config.num('set-max-listpack-entries');
  if (fits) items.walk(0, 1, ({ field }) => (fits = nameIn(field).length <= longest));
  return fits;
}

function isListpackList(items: Items, config: Config): boolean {
  const limit = config.num('list-max-listpack-size');
  if (limit >= 0 && items.size > Math.max(limit, 1)) return false;
  let room = LISTPACK_BYTES[limit < 0 ? Math.min(-limit, LISTPACK_BYTES.length) - 1 : 1] - items.size * ELEMENT_BYTES;
  if (room >= 0) items.walk(0, 1, ({ data }) => (room -= data.length) >= 0);
  return room >= 0;
}

function encodingOfString(o: StoredKey): string {
  if (o.flags & RAW) return 'raw';
  if (!(o.flags & TEXT) && o.size() <= 20 && parseInt64(o.text()) !== null) return 'int';
  return o.key.length + o.size() <= EMBEDDED_BYTES ? 'embstr' : 'raw';
}

export function encodingOf(o: StoredKey, config: Config): string {
  if (o.type === STRING) return encodingOfString(o);
  const [compact, large] = COLLECTIONS[o.type].encodings;
  if (o.type === LIST) return isListpackList(o.state!.itemsOf(LIST)!, config) ? compact : large;
  if (!hasOutgrown(o)) return o.fieldDeadlines ? 'listpackex' : compact;
  return o.type === SET && isListpackSet(o.state!.itemsOf(SET)!, config) ? 'listpack' : large;
}
