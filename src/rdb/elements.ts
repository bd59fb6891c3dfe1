/**
 * Streams the elements of a list, set, sorted set or hash from Redis's dump format, one at a time. It serves values
 * that are too large for `values`, which builds a whole key in memory. Invalid input throws TruncatedError.
 */
import { type ByteReader, TruncatedError } from '../base/bytes.ts';
import { HASH, LIST, SET, ZSET } from '../crdt/core/kinds.ts';
import { type Contents, hasFieldDeadlines, openCollection, timedFields } from './values.ts';

export interface Element {
  /** An element of a list, a member, or a field. */
  name: string;
  /** The value, if the element is a hash field. */
  value?: string;
  score?: number;
  /** The expiry time of a hash field, in ms since 1970; 0 for none. */
  deadline?: number;
}

export interface Elements {
  type: number;
  all: Iterable<Element>;
}

/**
 * @param r is positioned after the value's type byte
 * @param kind the meaning of that byte (`kindOf`)
 */
export function readElements(r: ByteReader, kind: number): Elements {
  if (hasFieldDeadlines(kind)) return { type: HASH, all: timedFields(r, kind) };
  const contents = openCollection(r, kind);
  if (contents.type === HASH && contents.count % 2 === 1) throw new TruncatedError();
  return { type: contents.type, all: elementsOf(contents) };
}

function* elementsOf({ type, count, next }: Contents): Generator<Element> {
  for (let left = type === HASH ? count / 2 : count; left > 0; left--) {
    if (type === LIST) for (const name of next()) yield { name };
    else if (type === ZSET) {
      const [name, score] = next();
      yield { name, score };
    } else yield type === SET ? { name: next() } : { name: next(), value: next() };
  }
}
