/**
 * Reads and writes JSON documents in Redis's dump format. A document is a module value (`modules`) with one string,
 * which holds the JSON text or, since Redis 8.8, CBOR.
 */
import { type ByteReader, type ByteWriter, TruncatedError } from '../base/bytes.ts';
import { ReplyError } from '../base/errors.ts';
import { AHEAD_BYTES } from '../base/limits.ts';
import type { Work } from '../base/time-slices.ts';
import { DOCUMENT } from '../crdt/core/kinds.ts';
import { scan, TOO_DEEP } from '../json/scanner.ts';
import { textOfCbor } from './cbor.ts';
import { readString, writeLength } from './encoding.ts';
import { atElement, ELEMENT, writeModuleType } from './modules.ts';

const CBOR_VERSION = 4;

/** @param pieces of its text */
export function* writeDocument(w: ByteWriter, pieces: readonly string[]): Work<void> {
  writeModuleType(w, DOCUMENT);
  w.u8(ELEMENT.string);
  writeLength(
    w,
    pieces.reduce((sum, piece) => sum + piece.length, 0),
  );
  let bytes = 0;
  for (const piece of pieces) {
    w.rawStr(piece);
    bytes += piece.length;
    if (!AHEAD_BYTES.isReachedBy(bytes)) continue;
    bytes = 0;
    yield;
  }
  w.u8(ELEMENT.end);
}

/**
 * Reads a document and returns its canonical text.
 * @param r is positioned after the type
 * @param maxBytes the most bytes to which CBOR may expand
 */
export function* readDocument(r: ByteReader, version: number, maxBytes = Number.POSITIVE_INFINITY): Work<string> {
  const given = readString(atElement(r, ELEMENT.string));
  atElement(r, ELEMENT.end);
  const text = version === CBOR_VERSION ? yield* textOfCbor(given, maxBytes) : given;
  try {
    return (yield* scan(text)).text;
  } catch (error) {
    throw error instanceof ReplyError && error !== TOO_DEEP ? new TruncatedError() : error;
  }
}
