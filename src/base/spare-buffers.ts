/**
 * The process's pool of buffers for large values on their way through a node: input, replies, and messages between
 * nodes. A new buffer of a megabyte costs a page fault for each of its pages. V8 also counts it as external memory, and
 * makes a full garbage collection for every few dozen of them.
 *
 * Returning a buffer is optional, because the garbage collector frees the others. So only an owner who knows that
 * nothing refers to a buffer any more returns it. The simulator spoils returned buffers (`pool.ts`).
 */
import { spoilBytes } from './pool.ts';
import { tunable } from './tunable.ts';

/** The most bytes that the pool keeps. */
export const SPARE_BYTES = tunable('spare-buffer-bytes', 32 * 1024 * 1024, 64);

/** The most bytes by which a size is rounded up. */
const MOST_UNUSED_BYTES = 256 * 1024;
/** Every tick takes buffers of up to this size, so they outlast a pause in the load of `SMALL_IDLE_TRIMS` trims. */
const SMALL_BYTES = 256 * 1024;
export const SMALL_IDLE_TRIMS = 30;

/** The free buffers of one size, and how often `trimSpareBuffers` has run since that size was last asked for. */
const bySize = new Map<number, { readonly buffers: Buffer[]; idleTrims: number }>();
/** All buffers that the pool has made. A buffer keeps its entry, because changing a weak map at each use is slow. */
const made = new WeakMap<Buffer, { isLent: boolean }>();
let spareBytes = 0;
export const bytesInPool = () => spareBytes;

/** Rounds up to one of at least four sizes between two powers of two, so that at most a fifth of a buffer is unused. */
function sizeFor(bytes: number): number {
  const quarter = 1 << Math.max(0, 29 - Math.clz32(Math.min(bytes, 4 * MOST_UNUSED_BYTES)));
  return Math.ceil(bytes / quarter) * quarter;
}

/** Returns an uninitialised buffer of at least this many bytes, which covers its whole `ArrayBuffer`. */
export function takeBuffer(bytes: number): Buffer {
  const size = sizeFor(bytes);
  const spare = bySize.get(size);
  if (spare !== undefined) spare.idleTrims = 0;
  const kept = spare?.buffers.pop();
  if (kept === undefined) {
    const buf = Buffer.allocUnsafeSlow(size);
    made.set(buf, { isLent: true });
    return buf;
  }
  spareBytes -= size;
  made.get(kept)!.isLent = true;
  return kept;
}

/** Returns a buffer to the pool, unless the pool is full or the buffer has not come from it. */
export function recycleBuffer(buf: Buffer): void {
  const pooled = made.get(buf);
  if (!pooled?.isLent) return;
  pooled.isLent = false;
  spoilBytes(buf);
  if (SPARE_BYTES.isExceededBy(spareBytes + buf.length)) return;
  spareBytes += buf.length;
  const spare = bySize.get(buf.length);
  if (spare === undefined) bySize.set(buf.length, { buffers: [buf], idleTrims: 0 });
  else spare.buffers.push(buf);
}

/** Frees the buffers of each size that nobody has asked for since the previous call, or for longer if it is small. */
export function trimSpareBuffers(): void {
  for (const [size, spare] of bySize) {
    if (spare.idleTrims++ < (size > SMALL_BYTES ? 1 : SMALL_IDLE_TRIMS)) continue;
    spareBytes -= size * spare.buffers.length;
    bySize.delete(size);
  }
}
