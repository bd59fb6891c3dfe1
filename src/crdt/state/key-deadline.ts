/**
 * Decides which expiry time (*deadline*) a key has after concurrent writes (docs/internals/CAUSALITY.md, *Deadlines*).
 *
 * A deadline is *asked* if a command set it explicitly, as `EXPIRE`, `PERSIST` and `SET` do. It is *found* if a command
 * only carried it along: the "never" of a newly created key, a TTL that a write keeps, or the TTL that a delete leaves
 * for a concurrent write that survives the delete.
 *
 * The asked deadline that lies furthest in the future wins. If none was asked, the furthest found deadline wins.
 * "Never" counts as the furthest. A deadline that had already passed when the key was created again does not apply.
 *
 * Each version (register) of a string carries its own deadline, which counts as asked unless a `DEADLINE` entry names
 * that version. A collection's metadata entry carries a deadline too (`crdt/collections/head`).
 */

import { ACTOR_BYTES } from '../../causality/actors.ts';
import { msOfHlc } from '../../causality/clock.ts';
import { type Dot, laterDot } from '../../causality/dot.ts';
import { namedDot, registerName } from '../core/dot-names.ts';
import type { Entry } from '../core/entry.ts';
import type { Addition } from '../core/event.ts';
import { ANCHOR, DEADLINE, FOUND, INCREMENT, RECORD, REGISTER } from '../core/kinds.ts';
import { latestOfKind, runStart } from './counter.ts';
import type { KeyState } from './state.ts';

/**
 * Returns the name by which an expiry time refers to a string's value: that of its visible version, or else of its
 * latest increment, or else of its latest anchor.
 */
export function valueName(state: KeyState, register: Entry | null): string {
  return registerName(register ?? latestOfKind(state, INCREMENT) ?? latestOfKind(state, ANCHOR));
}

/** Returns the write that a string's expiry time refers to, if the state has not seen that write. Otherwise null. */
export function awaitedValue({ context }: KeyState, { field, aux }: Entry): Dot | null {
  const isNamed = field === DEADLINE && aux.length > ACTOR_BYTES;
  const dot = isNamed ? namedDot(aux) : null;
  return dot === null || context.has(dot.actor, dot.hlc) ? null : dot;
}

/**
 * Returns the entry for an expiry time that a command has set explicitly.
 * @param of What the expiry time applies to: the `valueName` of a string, or a collection's `HEAD` field.
 */
export function askedDeadline(deadline: number, of: string): Addition {
  return { field: DEADLINE, data: '', num: deadline, aux: of };
}

export function foundDeadline(deadline: number, of = ''): Addition {
  return { field: DEADLINE, data: FOUND, num: deadline, aux: of };
}

/** Returns the later of two expiry times. 0 means never, which is later than any time. */
export function laterDeadline(a: number, b: number): number {
  return a === 0 || b === 0 ? 0 : Math.max(a, b);
}

/**
 * A candidate for a key's expiry time: the time in ms (`num`, 0 for never), the timestamp of the write that carries it
 * (`hlc`), and whether a command set it explicitly (`isAsked`).
 */
export interface Claim {
  readonly num: number;
  readonly hlc: number;
  readonly isAsked: boolean;
}

export function claimOf({ num, hlc, data }: Entry): Claim {
  return { num, hlc, isAsked: data !== FOUND };
}

/**
 * Returns the expiry time that wins among the candidates, or 0 for never.
 * @param madeAt The timestamp of the write that created the key, if that write is not among the candidates.
 */
export function settleDeadline(claims: readonly Claim[], madeAt = 0): number {
  let made = madeAt;
  for (const { num, hlc, isAsked } of claims) if (num === 0 && !isAsked) made = Math.max(made, hlc);
  // Ignore expiry times that had passed when the key was created. Timestamps can run ahead of real time, so an expiry
  // time that was set explicitly after the creation always applies.
  const applying = claims.filter((c) => c.num === 0 || c.num > msOfHlc(made) || (c.isAsked && c.hlc > made));
  const asked = applying.filter((c) => c.isAsked);
  const latest = (asked.length > 0 ? asked : applying).map((c) => c.num);
  return latest.length === 0 ? 0 : latest.reduce(laterDeadline);
}

/**
 * Returns a string's expiry time, or 0 for never.
 * @param register The version of the string that clients see, or null if the string has only increments or edits.
 */
export function stringDeadline(state: KeyState, register: Entry | null): number {
  const all = state.siblings(DEADLINE);
  if (all.length === 0) return register?.num ?? 0;
  if (register === null) return settleDeadline(all.map(claimOf), firstStepOfNewKey(state));
  const naming = (e: Entry) => all.filter(({ aux }) => aux === registerName(e)).map(claimOf);
  const own = naming(register);
  if (own.length === 0) return register.num;
  if (own.some((c) => c.isAsked)) return settleDeadline(own.filter((c) => c.isAsked));
  // This version's writer did not set a TTL explicitly, so TTLs that other writers have set explicitly apply.
  const claims = all.map(claimOf);
  let set: Entry | null = null;
  for (const e of state.siblings(REGISTER))
    if (naming(e).length === 0 && (set === null || laterDot(e.actor, e.hlc, set.actor, set.hlc))) set = e;
  if (set !== null) claims.push({ num: set.num, hlc: set.hlc, isAsked: true });
  return settleDeadline(claims);
}

/**
 * Returns the timestamp at which an increment last created the key, or 0 if none did. Such an increment writes no
 * expiry time. It is recognized by having seen no other entry (`aux` is empty), and by no overwrite having recorded it.
 */
function firstStepOfNewKey(state: KeyState): number {
  let made = 0;
  for (const { field, aux } of state.nonItemEntries())
    if (field.charAt(0) === INCREMENT && aux === '' && state.get(RECORD + field.slice(1)) === null)
      made = Math.max(made, runStart(field));
  return made;
}
