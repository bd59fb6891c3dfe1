/**
 * Deadlines of keys without a single register: counters, chunked strings and collections.
 *
 * A later one replaces earlier ones it has seen. Of concurrent ones the later deadline wins, and "never" is the latest.
 * A deadline that was set on a register names it, and does not apply to another register that it has not seen.
 */
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import type { Dot } from '../../causality/dot.ts';
import type { Entry } from '../core/entry.ts';
import { DEADLINE } from '../core/kinds.ts';
import type { KeyState } from './state.ts';

/** Names the register on which a deadline was set; '' for none. */
export function registerName(register: Dot | null): string {
  return register === null ? '' : actorName(register.actor) + register.hlc.toString(36);
}

/** The dot that has this name. */
export function namedDot(name: string): Dot {
  return { actor: actorNumber(name.slice(0, ACTOR_BYTES)), hlc: Number.parseInt(name.slice(ACTOR_BYTES), 36) };
}

/** The later of two deadlines; 0, for never, is the latest. */
export function laterDeadline(a: number, b: number): number {
  return a === 0 || b === 0 ? 0 : Math.max(a, b);
}

/** The deadline of the key that applies to this register, or null. */
export function keyDeadline(state: KeyState, register: Entry | null): Entry | null {
  let best: Entry | null = null;
  const name = registerName(register);
  for (let e = state.get(DEADLINE); e !== null; e = e.next) {
    if (register !== null && e.aux !== name) continue;
    if (best === null || best.num === 0) best = best ?? e;
    else if (e.num === 0 || e.num > best.num) best = e;
  }
  return best;
}
