/**
 * Long work as a generator that yields wherever others may have their turn. A caller that can't wait runs it at once.
 */
import { AHEAD_BYTES, AHEAD_ITEMS } from './limits.ts';

export type Work<T> = Generator<undefined, T, unknown>;

export function atOnce<T>(work: Work<T>): T {
  for (;;) {
    const step = work.next();
    if (step.done) return step.value;
  }
}

/** Runs it for this many things, from one to before another. */
export function* inSlices(count: number, run: (from: number, to: number) => void, most = AHEAD_ITEMS): Work<void> {
  for (let from = 0; from < count; from += most) {
    if (from > 0) yield;
    run(from, Math.min(count, from + most));
  }
}

/** Something that can be written to and emptied. */
interface Writer {
  readonly buf: Buffer;
  pos: number;
}

/**
 * What is written to `w` slice by slice, in parts: memory is touched as it is needed, for much of it at once takes
 * long.
 * @param part is told of each
 */
export function* writeInParts(w: Writer, work: Work<void>, part: (bytes: Buffer) => void): Work<void> {
  for (let isDone = false; !isDone; ) {
    isDone = work.next().done!;
    part(Buffer.from(w.buf.subarray(0, w.pos)));
    w.pos = 0;
    if (!isDone) yield;
  }
}

export function* concatInSlices(parts: readonly Buffer[]): Work<Buffer> {
  let length = 0;
  for (const part of parts) length += part.length;
  const all = Buffer.allocUnsafe(length);
  let at = 0;
  let rested = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
    if (at - rested < AHEAD_BYTES) continue;
    rested = at;
    yield;
  }
  return all;
}
