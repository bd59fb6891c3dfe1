/** Grows the buffer that holds a client's input while a command is incomplete, or while the input must wait. */

import { MAX_COMMAND_BYTES } from '../../base/limits.ts';
import { recycleBuffer, takeBuffer } from '../../base/spare-buffers.ts';
import { tunable } from '../../base/tunable.ts';
import type { ClientInput } from '../../connection/client.ts';

const MIN_INPUT_BYTES = tunable('input-buffer-least-bytes', 4096, 8);
/**
 * The most memory that is allocated for a command on the basis of its declared length, in bytes. A longer command's
 * buffer grows as the bytes arrive, so that a RESP header alone can't reserve much memory.
 */
export const MAX_TRUSTED_BYTES = tunable('input-trusted-bytes', 1280 * 1024, 16);

/** @param isTrusted true if a new buffer may have the size that the incomplete command has declared */
export function appendInput(input: ClientInput, buf: Buffer, start: number, end: number, isTrusted: boolean): void {
  const n = end - start;
  const used = input.unreadBytes;
  if (input.buffer === null) {
    const declared = isTrusted ? MAX_TRUSTED_BYTES.cap(input.parser.bytesWanted()) : 0;
    input.buffer = takeBuffer(Math.max(declared, MIN_INPUT_BYTES.isExceededBy(n) ? n : MIN_INPUT_BYTES.value));
    input.start = input.end = 0;
  }
  if (input.end + n > input.buffer.length) {
    let target = input.buffer;
    // Moving the input to the front must free a good part of the buffer, or a long pipeline would be moved each time.
    if (used + n > target.length || input.start < target.length / 4)
      target = takeBuffer(nextInputBytes(target.length, used + n, input.parser.bytesWanted()));
    input.buffer.copy(target, 0, input.start, input.end);
    if (target !== input.buffer) recycleBuffer(input.buffer);
    input.buffer = target;
    input.start = 0;
    input.end = used;
  }
  buf.copy(input.buffer, input.end, start, end);
  input.end += n;
}

/**
 * Returns the size of the buffer that follows a full input buffer. It is the declared length of the incomplete command,
 * once a quarter of that has arrived. Otherwise the buffer doubles.
 */
function nextInputBytes(size: number, needed: number, declared: number): number {
  if (declared >= needed && declared <= 4 * needed) return declared;
  return Math.max(needed, Math.min(2 * size, MAX_COMMAND_BYTES));
}
