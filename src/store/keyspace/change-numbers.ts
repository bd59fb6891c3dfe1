/**
 * Numbers the changes of keys, so that a coordinator can tell whether a key has changed since it gave out a *mark*. A
 * mark is the number that was current at that moment. Split reads rely on this (`server/routing/split-reads`).
 *
 * The table has one entry for each hash of a key's name, in whichever database. Keys that share an entry seem to change
 * together, which may cost a read another round but never hides a change.
 */
import { hash32, hash32OfBytes } from '../../base/hash.ts';
import { tunable } from '../../base/tunable.ts';

const ENTRIES = tunable('change-number-entries', 2 ** 18, 1);

export class ChangeNumbers {
  /** A random number that tells this table's marks from those of other tables, nodes and processes. It is never 0. */
  readonly tag: number;
  /** The epoch of the routes under which the table was made. */
  readonly epoch: number;
  private present = 1;
  private readonly changedAt = new Float64Array(ENTRIES.value);

  constructor(tag: number, epoch: number) {
    this.tag = tag;
    this.epoch = epoch;
  }

  note(key: string): void {
    this.changedAt[hash32(key) % ENTRIES.value] = this.present;
  }

  /** Notes a change of the key buf[start, end). */
  noteBytes(buf: Uint8Array, start: number, end: number): void {
    this.changedAt[hash32OfBytes(buf, start, end) % ENTRIES.value] = this.present;
  }

  /** Returns a new mark. All later changes get a higher number. */
  mark(): number {
    return this.present++;
  }

  /** Returns true if the key buf[start, end) may have changed since this table gave out the mark. */
  hasChanged(buf: Uint8Array, start: number, end: number, mark: number): boolean {
    return this.changedAt[hash32OfBytes(buf, start, end) % ENTRIES.value] > mark;
  }
}
