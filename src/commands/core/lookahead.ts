/**
 * Speculative execution that discovers the keys of a script or transaction. When a run meets a key that is on disk or
 * on another node, the run continues only to find more such keys. The run is then undone, and the next run requests all
 * these keys at once. So a script with n such keys runs a few times, not n times.
 *
 * The speculative run reads this node's copies, which may be stale or missing, and gets made-up replies for its writes.
 * The script may therefore take a wrong branch. That costs time, but changes no key that the script had not changed
 * before.
 */
import type { ScriptBytes } from '../../ports/script-vm.ts';
import type { Command } from './table.ts';

/**
 * A lookahead may add LEAST_KEYS keys, or GROWTH times as many as earlier runs have added if that is more. The limit is
 * needed because a script on a wrong branch may never end.
 */
const LEAST_KEYS = 128;
const GROWTH = 4;
/**
 * The key limit grows with what the script reads, because scripts find key names in replies. It grows by one for
 * BYTES_PER_KEY bytes, or by KEYS_PER_ITEM for each item of a list if that is more: the short id of a job stands for
 * several keys.
 */
const BYTES_PER_KEY = 8;
const KEYS_PER_ITEM = 8;
/**
 * A lookahead ends when it has found no new key for IDLE_CALLS calls or for IDLE_MS ms. It goes on for as long as the
 * run took to reach its latest new key if that is more, because another run would have to repeat that work.
 */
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

/** Returns the number of keys to which a reply may lead the script. */
export function keysListedIn({ buf, start, end }: ScriptBytes): number {
  const items = /^[*~%](\d+)/.exec(buf.latin1Slice(start, Math.min(end, start + 16)))?.[1] ?? 0;
  return Math.max((end - start) / BYTES_PER_KEY, KEYS_PER_ITEM * Number(items));
}

/** The work that a run has done. */
interface Work {
  calls: number;
  ms: number;
}

export class Lookahead {
  /** The steps that the script ran before the lookahead began, each with its keys. Only these steps may really run. */
  private readonly steps: ReadonlySet<string>;
  private keysLeft: number;
  private idleCalls = 0;
  private foundAt: number;
  /** The work of the run up to its latest new key. */
  private readonly work: Work;

  /**
   * @param added the number of keys that earlier runs have added
   * @param work what the run has done before the lookahead
   */
  constructor(steps: ReadonlySet<string>, added: number, work: Work, now: number) {
    this.steps = steps;
    this.work = work;
    this.keysLeft = Math.max(LEAST_KEYS, GROWTH * added);
    this.foundAt = now;
  }

  /** Records that the script has called a command with `newKeys` keys that were not known before. */
  onCall(newKeys: number, now: number): void {
    this.keysLeft -= newKeys;
    this.idleCalls++;
    if (newKeys === 0) return;
    this.work.calls += this.idleCalls;
    this.work.ms += now - this.foundAt;
    this.idleCalls = 0;
    this.foundAt = now;
  }

  /** Raises the key limit after the script has read a reply that may lead to this many keys. */
  allowKeys(count: number): void {
    this.keysLeft += count;
  }

  isOver(now: number): boolean {
    const { calls, ms } = this.work;
    if (this.keysLeft <= 0 || this.idleCalls > Math.max(IDLE_CALLS, calls)) return true;
    return now - this.foundAt > Math.max(IDLE_MS, ms);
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
