/**
 * Makes the files that a power cut may leave. A disk stores unsynced blocks in any order, so each block that differs
 * from its state at the last fsync may be in either state, or in neither.
 */
import * as fs from 'node:fs';
import { join } from 'node:path';

const BLOCK_BYTES = 4096;

/** The files of a directory, by name. */
export type Files = Map<string, Buffer>;

export const FATES = ['stored', 'missing', 'zeroed', 'torn', 'garbled'] as const;
/** What has become of an unsynced block. A `missing` block holds what it held before, such as earlier frames. */
export type Fate = (typeof FATES)[number];

export function readFiles(directory: string): Files {
  const names = fs.readdirSync(directory).filter((name) => name !== 'reserve');
  return new Map(names.map((name) => [name, fs.readFileSync(join(directory, name))]));
}

export function writeFiles(directory: string, files: Files): string {
  for (const [name, bytes] of files) fs.writeFileSync(join(directory, name), bytes);
  return directory;
}

/**
 * Returns a file after a power cut. Only bytes that were written since the fsync can suffer.
 * @param fateOf is given the number of each unsynced block, counted from 0
 */
export function afterCut(synced: Buffer | undefined, written: Buffer, fateOf: (n: number) => Fate): Buffer {
  const old = Buffer.alloc(written.length);
  synced?.copy(old);
  const left = Buffer.from(written);
  for (let block = 0, n = 0; block < written.length; block += BLOCK_BYTES) {
    const to = Math.min(block + BLOCK_BYTES, written.length);
    if (old.subarray(block, to).equals(written.subarray(block, to))) continue;
    let from = block;
    while (old[from] === written[from]) from++;
    const fate = fateOf(n++);
    const middle = (from + to) >> 1;
    if (fate === 'missing') old.copy(left, from, from, to);
    if (fate === 'zeroed') left.fill(0, from, to);
    if (fate === 'torn') old.copy(left, middle, middle, to);
    if (fate === 'garbled') left.fill(`garbage ${n}`, from, to);
  }
  return left;
}

/** Loses the first unsynced block, and stores all later ones. */
export const firstIsMissing = (n: number): Fate => (n === 0 ? 'missing' : 'stored');
