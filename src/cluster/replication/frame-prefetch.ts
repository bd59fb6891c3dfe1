/**
 * Prefetches the keys of a REPLICATE frame's next operations into the CPU cache, as `server/clients/prefetch` does for
 * a client's pipeline. Without it, a replica spends a quarter of its time on cache misses in its table of keys.
 */
import { ByteReader } from '../../base/bytes.ts';
import { secretHashOfBytes } from '../../store/memory/key-map.ts';
import type { PackedKeys } from '../../store/memory/packed-keys.ts';
import { hasKey, KeyedOperation, skipOperation } from './replicate-frame.ts';

/** The most operations whose keys are prefetched together. */
const OPERATIONS = 16;
const hashes = new Int32Array(OPERATIONS);
const keyed = new KeyedOperation();

/** Prefetches for the first operations in buf[start, end). Returns the offset of the first one that it has left out. */
export function prefetchOperations(packed: PackedKeys, buf: Buffer, start: number, end: number): number {
  if (!packed.isWorthPrefetching) return end;
  const r = new ByteReader(buf, start, end);
  let count = 0;
  while (count < OPERATIONS && !r.done) {
    const kind = r.u8();
    r.varint();
    if (!hasKey(kind)) {
      skipOperation(kind, r);
      continue;
    }
    const { keyStart, keyEnd } = keyed.read(kind, r);
    hashes[count++] = secretHashOfBytes(buf, keyStart, keyEnd);
  }
  packed.prefetch(hashes, count);
  return r.pos;
}
