/**
 * Builds the field (the key within a collection) of the item that a command argument names, such as a set member. The
 * field is built directly from the argument's bytes, to avoid allocating a string.
 */
import { ByteWriter } from '../../base/bytes.ts';
import { putNamedField } from '../core/hashed-fields.ts';
import { KIND_CODES } from '../core/kinds.ts';

/** The subset of `resp/argv` that collections use. It is declared here because `crdt` may not import from `resp`. */
export interface Arguments {
  readonly buf: Buffer;
  readonly offsets: Int32Array;
  readonly argc: number;
  str(i: number): string;
}

/**
 * Sentinels that replace the index of the argument that holds an item's data. `NO_DATA` means that the item has no
 * data, like a set member. `REMOVED_ITEM` means that the item is being removed.
 */
export const NO_DATA = -1;
export const REMOVED_ITEM = -2;

const scratch = ByteWriter.scratch(256);

/**
 * Returns the encoded field of the item that argument `i` names in a collection of this type. The result is a shared
 * buffer that is valid until the next call.
 */
export function bytesNamedBy(type: number, { buf, offsets }: Arguments, i: number): ByteWriter {
  scratch.clear();
  putNamedField(scratch, KIND_CODES[type], buf, offsets[2 * i], offsets[2 * i + 1]);
  return scratch;
}

/** Returns the encoded field of the item that argument `i` names, as a string. */
export function fieldNamedBy(type: number, argv: Arguments, i: number): string {
  return bytesNamedBy(type, argv, i).latin1();
}
