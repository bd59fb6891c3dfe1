/** Lets tests and checkers compare the CRDT states of keys. */
import { ByteWriter } from '../../base/bytes.ts';
import { encodeState } from '../../crdt/state/encoding.ts';
import type { KeyState } from '../../crdt/state/state.ts';

const scratch = new ByteWriter(8192);

/** Returns a state's canonical encoding as a latin1 string. Two states are equal exactly if these strings are equal. */
export function fingerprint(s: KeyState): string {
  scratch.reset();
  encodeState(scratch, s, false);
  const encoded = scratch.latin1();
  scratch.clear();
  return encoded;
}
