/**
 * Fields of items with names: the fields of hashes, and the members of sets.
 *
 * They are in the order of a hash of their names, which never changes and is the same on every node. So a cursor of
 * `HSCAN` and its relatives is a position in that order. It stays valid on any node, whatever is added or removed
 * meanwhile.
 */
import { ByteWriter } from '../../base/bytes.ts';
import { hash32, hash32OfBytes } from '../../base/hash.ts';

/** A kind, and four bytes of hash. */
export const PREFIX_BYTES = 5;

// fields are built in one piece, as comparing concatenated strings takes ten times as long
const scratch = new ByteWriter(256);

/** The field of the item with this name. */
export function namedField(kind: string, name: string): string {
  return fieldOf(kind, hash32(name), name);
}

/** Where items with this hash begin. */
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

/** Writes the field of the item with the name buf[start, end). @param kind the code of its character */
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

/** The name in a field. */
export function nameIn(field: string): string {
  return field.slice(PREFIX_BYTES);
}

/** The hash in a field. */
export function hashIn(field: string): number {
  let hash = 0;
  for (let i = 1; i < PREFIX_BYTES; i++) hash = hash * 256 + field.charCodeAt(i);
  return hash;
}
