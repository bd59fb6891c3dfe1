/**
 * Which deadline of a key holds (docs/CAUSALITY.md, *Deadlines*).
 *
 * A command has *asked* for a deadline, or has only *found* it: the "never" of a key that it has made, what it keeps,
 * and what a removal leaves for a write that outlives it. The latest asked one holds; failing that, the latest found
 * one. "Never" is the latest. One that had passed when the key was made anew does not apply.
 *
 * A register has a deadline of its own, which counts as asked, unless an entry of the kind DEADLINE names the register.
 * A collection's head has one too (`crdt/collections/head`).
 */
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import { msOfHlc } from '../../causality/clock.ts';
import { type Dot, laterDot } from '../../causality/dot.ts';
import type { Entry } from '../core/entry.ts';
import type { Addition } from '../core/event.ts';
import { DEADLINE, FOUND, INCREMENT, RECORD, REGISTER } from '../core/kinds.ts';
import { runStart } from './counter.ts';
import type { KeyState } from './state.ts';

/** Names the register on which a deadline was set; '' for none. */
export function registerName(register: Dot | null): string {
  return register === null ? '' : actorName(register.actor) + register.hlc.toString(36);
}

/** The dot that has this name. */
export function namedDot(name: string): Dot {
  return { actor: actorNumber(name.slice(0, ACTOR_BYTES)), hlc: Number.parseInt(name.slice(ACTOR_BYTES), 36) };
}

/** @param of the name of a register, or the field of a head */
export function askedDeadline(deadline: number, of: string): Addition {
  return { field: DEADLINE, data: '', num: deadline, aux: of };
}

export function foundDeadline(deadline: number, of = ''): Addition {
  return { field: DEADLINE, data: FOUND, num: deadline, aux: of };
}

/** The later of two deadlines; 0, for never, is the latest. */
export function laterDeadline(a: number, b: number): number {
  return a === 0 || b === 0 ? 0 : Math.max(a, b);
}

/** A deadline, and the stamp of the write that has it. */
export interface Claim {
  readonly num: number;
  readonly hlc: number;
  readonly isAsked: boolean;
}

export function claimOf({ num, hlc, data }: Entry): Claim {
  return { num, hlc, isAsked: data !== FOUND };
}

/** The one that holds. @param madeAt the stamp of a write that has made the key, if none of them tells of it */
export function settleDeadline(claims: readonly Claim[], madeAt = 0): number {
  let made = madeAt;
  for (const { num, hlc, isAsked } of claims) if (num === 0 && !isAsked) made = Math.max(made, hlc);
  // stamps may be ahead of the time, so one that was asked for after the making always applies
  const applying = claims.filter((c) => c.num === 0 || c.num > msOfHlc(made) || (c.isAsked && c.hlc > made));
  const asked = applying.filter((c) => c.isAsked);
  const latest = (asked.length > 0 ? asked : applying).map((c) => c.num);
  return latest.length === 0 ? 0 : latest.reduce(laterDeadline);
}

/** The deadline of a string that shows this register, or none. */
export function stringDeadline(state: KeyState, register: Entry | null): number {
  const all = state.siblings(DEADLINE);
  if (all.length === 0) return register?.num ?? 0;
  if (register === null) return settleDeadline(all.map(claimOf), firstStepOfNewKey(state));
  const naming = (e: Entry) => all.filter(({ aux }) => aux === registerName(e)).map(claimOf);
  const own = naming(register);
  if (own.length === 0) return register.num;
  if (own.some((c) => c.isAsked)) return settleDeadline(own.filter((c) => c.isAsked));
  // its writer has only found a deadline, so what others have asked for applies
  const claims = all.map(claimOf);
  let set: Entry | null = null;
  for (const e of state.siblings(REGISTER))
    if (naming(e).length === 0 && (set === null || laterDot(e.actor, e.hlc, set.actor, set.hlc))) set = e;
  if (set !== null) claims.push({ num: set.num, hlc: set.hlc, isAsked: true });
  return settleDeadline(claims);
}

/** An increment of an unknown key writes no deadline. It is known by having seen nothing, and by nobody's record. */
function firstStepOfNewKey(state: KeyState): number {
  let made = 0;
  for (const { field, aux } of state.nonItemEntries())
    if (field.charAt(0) === INCREMENT && aux === '' && state.get(RECORD + field.slice(1)) === null)
      made = Math.max(made, runStart(field));
  return made;
}
