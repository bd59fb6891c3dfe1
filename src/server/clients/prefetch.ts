/**
 * Prefetches the keys of a client's next pipelined commands into the CPU cache.
 *
 * In a large keyspace a lookup causes two cache misses, which take as long as the rest of a GET. The CPU can overlap
 * many misses if the addresses are touched in one short loop. Prefetching only reads memory, so mistaking an argument
 * for a key wastes a little time and does no harm.
 */

import { tunable } from '../../base/tunable.ts';
import { Argv } from '../../resp/argv.ts';
import { RequestParser } from '../../resp/parser.ts';
import { secretHashOfBytes } from '../../store/memory/key-map.ts';
import type { PackedKeys } from '../../store/memory/packed-keys.ts';

/** The most commands that are prefetched together. `MAX_BYTES` limits how much input is parsed to find them. */
const COMMANDS = tunable('cpu-prefetch-commands', 16, 2);
const MAX_BYTES = tunable('cpu-prefetch-bytes', 8192, 32);

export class Prefetch {
  private readonly packed: PackedKeys;
  private readonly parser = new RequestParser();
  private readonly argv = new Argv();
  private readonly hashes = new Int32Array(COMMANDS.usual);

  constructor(packed: PackedKeys) {
    this.packed = packed;
  }

  /**
   * Prefetches the keys of the first commands in buf[start, end). Returns the input position at which the caller should
   * call this method again.
   */
  scanAhead(buf: Buffer, start: number, end: number): number {
    const { argv, parser, hashes, packed } = this;
    if (!packed.isWorthPrefetching) return end;
    const stop = start + MAX_BYTES.cap(end - start);
    let count = 0;
    let at = start;
    parser.reset();
    while (!COMMANDS.isReachedBy(count) && at < stop) {
      at = parser.next(argv, buf, at, stop);
      if (at < 0) at = stop;
      else if (argv.argc > 1) {
        hashes[count++] = secretHashOfBytes(argv.buf, argv.offsets[2], argv.offsets[3]);
        // A pipeline that uses the same key again and again gains nothing from prefetching.
        if (count === 3 && hashes[0] === hashes[1] && hashes[1] === hashes[2]) return stop;
      }
    }
    packed.prefetch(hashes, count);
    return at;
  }
}
