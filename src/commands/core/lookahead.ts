/**
 * A run of a script or transaction that has met a key of another node or on disk, and goes on only to find more. It is
 * undone afterwards, and the next run asks for all of them at once. So a script with n such keys runs a few times, not
 * n times.
 *
 * It reads this node's copies, which may be old or missing, and gets made-up replies for its writes. So it may take a
 * wrong way: that costs time, and changes no key that the script had not changed before.
 */
import type { Command } from './table.ts';

/** It may add this many keys, or so many times those that earlier runs have added: a wrong way need not end. */
const LEAST_KEYS = 128;
const GROWTH = 4;
/** Scripts find names in what they read, as in the members of a set: it may add a key for so many bytes of that. */
const BYTES_PER_KEY = 8;
/** It ends when it has found no key for this many calls, or ms. */
const IDLE_CALLS = 1000;
const IDLE_MS = 50;

/** Writes from whose replies scripts make names of keys. */
const COUNTS = new Set(['incr', 'incrby', 'decr', 'decrby', 'hincrby']);
const POPS = new Set(['lpop', 'rpop', 'lmove', 'rpoplpush', 'spop', 'zpopmin', 'zpopmax']);

const ONE = Buffer.from(':1\r\n', 'latin1');
export const NIL = Buffer.from('$-1\r\n', 'latin1');

export function isStep({ name }: Command): boolean {
  return COUNTS.has(name) || POPS.has(name);
}

export class Lookahead {
  /** The steps that the script had taken before, each with its keys. It may take them again. */
  private readonly steps: ReadonlySet<string>;
  private keysLeft: number;
  private idleCalls = 0;
  private foundAt: number;

  /** @param added keys that earlier runs have added */
  constructor(steps: ReadonlySet<string>, added: number, now: number) {
    this.steps = steps;
    this.keysLeft = Math.max(LEAST_KEYS, GROWTH * added);
    this.foundAt = now;
  }

  /** The script makes a call, with so many keys that are new. */
  onCall(newKeys: number, now: number): void {
    this.keysLeft -= newKeys;
    this.idleCalls = newKeys > 0 ? 0 : this.idleCalls + 1;
    if (newKeys > 0) this.foundAt = now;
  }

  /** The script has read a list of so many bytes. */
  onRead(bytes: number): void {
    this.keysLeft += bytes / BYTES_PER_KEY;
  }

  isOver(now: number): boolean {
    return this.keysLeft <= 0 || this.idleCalls > IDLE_CALLS || now - this.foundAt > IDLE_MS;
  }

  /** The reply to a write that is left out; null if it runs. @param step its name with its keys, if it `isStep` */
  replyTo(command: Command, step: string | null): Buffer | null {
    if (step !== null && this.steps.has(step)) return null;
    return POPS.has(command.name) ? NIL : ONE;
  }
}
