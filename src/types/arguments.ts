/** Items that a command's arguments name. Their fields are made from the arguments' bytes, without a string between. */
import { ByteWriter } from '../base/bytes.ts';
import { KIND_CODES } from './kinds.ts';
import { putNamed } from './named.ts';

/** The part of `resp/argv` that collections use. This folder can't import that one. */
export interface Arguments {
  readonly buf: Buffer;
  readonly offsets: Int32Array;
  str(i: number): string;
}

const scratch = new ByteWriter(256);

/** The field of the item that argument `i` names, in a collection of this type. */
export function fieldNamedBy(type: number, { buf, offsets }: Arguments, i: number): string {
  scratch.reset();
  putNamed(scratch, KIND_CODES[type], buf, offsets[2 * i], offsets[2 * i + 1]);
  return scratch.latin1();
}
