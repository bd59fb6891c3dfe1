/**
 * An arena for the bytes that undo records keep: the names of keys, and what writes have replaced. Nearly all writes
 * commit, so these bytes are only copied, and are decoded only by a rollback.
 *
 * The bytes are appended to a shared chunk, because allocating a buffer takes longer than filling it. A chunk is never
 * overwritten. The garbage collector frees it when the last of its writes has committed.
 */
import { ByteWriter } from '../../base/bytes.ts';

const CHUNK_BYTES = 64 * 1024;
/** More bytes than this get a buffer of their own, so that little of a chunk is wasted. */
const MAX_SHARED_BYTES = CHUNK_BYTES / 8;

let chunk = new ByteWriter(CHUNK_BYTES);

/** Returns a writer with room for `bytes` bytes. The caller notes its `buf` and `pos`, and then appends the bytes. */
export function arenaFor(bytes: number): ByteWriter {
  if (bytes > MAX_SHARED_BYTES) return new ByteWriter(bytes);
  if (chunk.pos + bytes > CHUNK_BYTES) chunk = new ByteWriter(CHUNK_BYTES);
  return chunk;
}
