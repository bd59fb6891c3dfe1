/** Items that a command's arguments name. Their fields are made from the arguments' bytes, without a string between. */
import { ByteWriter } from '../../base/bytes.ts';
import { putNamedField } from '../core/hashed-fields.ts';
import { KIND_CODES } from '../core/kinds.ts';

/** The part of `resp/argv` that collections use. This folder can't import that one. */
export interface Arguments {
  readonly buf: Buffer;
  readonly offsets: Int32Array;
  readonly argc: number;
  str(i: number): string;
}

/** These stand in place of the argument with an item's data: it has none, or it is removed. */
export const NO_DATA = -1;
export const REMOVED_ITEM = -2;

const scratch = new ByteWriter(256);

/** The field of the item that argument `i` names, in a collection of this type. It is valid until the next call. */
export function bytesNamedBy(type: number, { buf, offsets }: Arguments, i: number): ByteWriter {
  scratch.clear();
  putNamedField(scratch, KIND_CODES[type], buf, offsets[2 * i], offsets[2 * i + 1]);
  return scratch;
}

/** The same as a string. */
export function fieldNamedBy(type: number, argv: Arguments, i: number): string {
  return bytesNamedBy(type, argv, i).latin1();
}
