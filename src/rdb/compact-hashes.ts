/**
 * Reads the compact hashes of Redis 8.10. Hashes with the same field names share a *template*, which is the list of
 * those names, and store only their values. A `DUMP` payload has the names before the values. A snapshot has each
 * template once, and its hashes refer to the template by an id. Invalid input throws TruncatedError.
 */
import { type ByteReader, TruncatedError } from '../base/bytes.ts';
import { readLength, readNumber, readString } from './encoding.ts';
import { readListpack } from './listpack.ts';

/** The types of compact hashes. Their values are in one listpack or in single strings. */
export const COMPACT = { packed: 29, packedWithId: 30, plain: 31, plainWithId: 32 } as const;

/** How a payload stores the names of a template. */
export const PACKED_NAMES = 0n;
const PLAIN_NAMES = 1n;

export const isCompactHash = (kind: number): boolean => kind >= COMPACT.packed && kind <= COMPACT.plainWithId;

/** Returns the names of the template with this id, and throws if there is none. */
export type TemplateLookup = (id: bigint) => readonly string[];

export interface CompactHash {
  names: readonly string[];
  /** Returns the value of the next name. It must be called once for each name. */
  nextValue(): string;
}

function noTemplates(): never {
  throw new TruncatedError();
}

/** Reads a count, and that many names. */
export function readNames(r: ByteReader): string[] {
  return Array.from({ length: readLength(r) }, () => readString(r));
}

function readOwnTemplate(r: ByteReader): string[] {
  const form = readNumber(r);
  if (form !== PACKED_NAMES && form !== PLAIN_NAMES) throw new TruncatedError();
  const names = form === PACKED_NAMES ? readListpack(readString(r)) : readNames(r);
  if (names.length === 0) throw new TruncatedError();
  return names;
}

/** @param r is positioned after the value's type byte */
export function readCompactHash(r: ByteReader, kind: number, templateOf: TemplateLookup = noTemplates): CompactHash {
  if (kind === COMPACT.plain || kind === COMPACT.plainWithId) {
    const names = kind === COMPACT.plain ? readOwnTemplate(r) : templateOf(readNumber(r));
    return { names, nextValue: () => readString(r) };
  }
  const own = kind === COMPACT.packed ? readOwnTemplate(r) : null;
  // The first element is the id of the template. In a payload that id has no meaning.
  const elements = readListpack(readString(r));
  if (own === null && !/^\d{1,19}$/.test(elements[0] ?? '')) throw new TruncatedError();
  const names = own ?? templateOf(BigInt(elements[0]));
  if (elements.length !== names.length + 1) throw new TruncatedError();
  let at = 1;
  return { names, nextValue: () => elements[at++] };
}
