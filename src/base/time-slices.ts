/**
 * Helpers for long work that is written as a generator and yields wherever other work may run, so that it does not
 * block the event loop. A caller that can't wait runs the generator to its end with `atOnce`.
 */
import { AHEAD_BYTES, AHEAD_ITEMS } from './limits.ts';
import { sumOf } from './lists.ts';

export type Work<T> = Generator<undefined, T, unknown>;

export function atOnce<T>(work: Work<T>): T {
  for (;;) {
    const step = work.next();
    if (step.done) return step.value;
  }
}

/** Calls `run` for consecutive ranges [from, to) of `count` items, and yields between the ranges. */
export function* inSlices(
  count: number,
  run: (from: number, to: number) => void,
  most = AHEAD_ITEMS.value,
): Work<void> {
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
 * Runs work that writes to `w`, and collects the output in parts, because allocating much memory at once is slow.
 * @param part is called with each part
 */
export function* writeInParts(w: Writer, work: Work<void>, part: (bytes: Buffer) => void): Work<void> {
  for (let isDone = false; !isDone;) {
    isDone = work.next().done!;
    part(Buffer.from(w.buf.subarray(0, w.pos)));
    w.pos = 0;
    if (!isDone) yield;
  }
}

export function* concatInSlices(parts: readonly Buffer[]): Work<Buffer> {
  const all = Buffer.allocUnsafe(sumOf(parts, (part) => part.length));
  let at = 0;
  let rested = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
    if (!AHEAD_BYTES.isReachedBy(at - rested)) continue;
    rested = at;
    yield;
  }
  return all;
}
