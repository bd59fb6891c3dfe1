/**
 * Speculative execution that discovers the keys of a script or transaction. When a run meets a key that is on disk or
 * on another node, the run continues only to find more such keys. The run is then undone, and the next run requests all
 * these keys at once. So a script with n such keys runs a few times, not n times.
 *
 * The speculative run reads this node's copies, which may be stale or missing, and gets made-up replies for its writes.
 * The script may therefore take a wrong branch. That costs time, but changes no key that the script had not changed
 * before.
 */
import type { Command } from './table.ts';

/**
 * A lookahead may add LEAST_KEYS keys, or GROWTH times as many as earlier runs have added if that is more. The limit is
 * needed because a script on a wrong branch may never end.
 */
const LEAST_KEYS = 128;
const GROWTH = 4;
/**
 * The key limit grows by one for this many bytes that the script reads, because scripts find key names in replies, such
 * as the members of a set.
 */
const BYTES_PER_KEY = 8;
/** A lookahead ends when it has found no new key for IDLE_CALLS calls or for IDLE_MS ms. */
const IDLE_CALLS = 1000;
const IDLE_MS = 50;

/** The writes whose replies scripts often use to build key names. This file calls such a write a step. */
const COUNTS = new Set(['incr', 'incrby', 'decr', 'decrby', 'hincrby', 'xadd']);
const POPS = new Set(['lpop', 'rpop', 'lmove', 'rpoplpush', 'spop', 'zpopmin', 'zpopmax']);

const ONE = Buffer.from(':1\r\n', 'latin1');
export const NIL = Buffer.from('$-1\r\n', 'latin1');

export function isStep({ name }: Command): boolean {
  return COUNTS.has(name) || POPS.has(name);
}

export class Lookahead {
  /** The steps that the script ran before the lookahead began, each with its keys. Only these steps may really run. */
  private readonly steps: ReadonlySet<string>;
  private keysLeft: number;
  private idleCalls = 0;
  private foundAt: number;

  /** @param added the number of keys that earlier runs have added */
  constructor(steps: ReadonlySet<string>, added: number, now: number) {
    this.steps = steps;
    this.keysLeft = Math.max(LEAST_KEYS, GROWTH * added);
    this.foundAt = now;
  }

  /** Records that the script has called a command with `newKeys` keys that were not known before. */
  onCall(newKeys: number, now: number): void {
    this.keysLeft -= newKeys;
    this.idleCalls = newKeys > 0 ? 0 : this.idleCalls + 1;
    if (newKeys > 0) this.foundAt = now;
  }

  /** Raises the key limit after the script has read a reply of this many bytes, which may list key names. */
  onRead(bytes: number): void {
    this.keysLeft += bytes / BYTES_PER_KEY;
  }

  isOver(now: number): boolean {
    return this.keysLeft <= 0 || this.idleCalls > IDLE_CALLS || now - this.foundAt > IDLE_MS;
  }

  /**
   * Returns the made-up reply for a write that is skipped, or null if the write should really run.
   * @param step the command's name and keys if `isStep(command)` is true, otherwise null
   */
  replyTo(command: Command, step: string | null): Buffer | null {
    if (step !== null && this.steps.has(step)) return null;
    return POPS.has(command.name) ? NIL : ONE;
  }
}
