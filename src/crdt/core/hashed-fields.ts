/**
 * Builds the internal sort keys (*fields*) of collection items that have names, such as hash fields and set members. A
 * field consists of the item's kind, a hash of its name, and the name.
 *
 * Items are therefore sorted by a hash that never changes and is the same on every node. A cursor of `HSCAN` and its
 * relatives is a position in that order, so it stays valid on any node, whatever is added or removed meanwhile.
 */
import { ByteWriter } from '../../base/bytes.ts';
import { hash32, hash32OfBytes } from '../../base/hash.ts';

/** The length of the prefix before the name: one byte for the kind, and four bytes for the hash. */
export const PREFIX_BYTES = 5;

// Fields are built in a buffer to get flat strings, because comparing concatenated strings takes ten times as long.
const scratch = ByteWriter.scratch(256);

/** Returns the field (the internal sort key) of the item with this name. */
export function namedField(kind: string, name: string): string {
  return fieldOf(kind, hash32(name), name);
}

/** Returns the lowest possible field of an item whose name has this hash, as a starting point for a scan. */
export function firstFieldOfHash(kind: string, hash: number): string {
  return fieldOf(kind, hash, '');
}

function fieldOf(kind: string, hash: number, name: string): string {
  scratch.reset();
  scratch.rawStr(kind);
  scratch.u8(hash >>> 24);
  scratch.u8(hash >>> 16);
  scratch.u8(hash >>> 8);
  scratch.u8(hash);
  scratch.rawStr(name);
  return scratch.latin1();
}

/**
 * Writes the field of the item whose name is buf[start, end).
 * @param kind The character code of the item's kind.
 */
export function putNamedField(w: ByteWriter, kind: number, buf: Uint8Array, start: number, end: number): void {
  const hash = hash32OfBytes(buf, start, end);
  w.ensure(PREFIX_BYTES);
  const b = w.buf;
  b[w.pos++] = kind;
  b[w.pos++] = hash >>> 24;
  b[w.pos++] = hash >>> 16;
  b[w.pos++] = hash >>> 8;
  b[w.pos++] = hash;
  w.copy(buf, start, end);
}

/** Returns the item's name, which is the field without its prefix. */
export function nameIn(field: string): string {
  return field.slice(PREFIX_BYTES);
}

/** Returns the hash of the item's name, which is stored in the field's prefix. */
export function hashIn(field: string): number {
  let hash = 0;
  for (let i = 1; i < PREFIX_BYTES; i++) hash = hash * 256 + field.charCodeAt(i);
  return hash;
}
