/**
 * The register: a string's whole value. Concurrent writes leave siblings, each with its own deadline.
 *
 * `GET` returns the latest by (hlc, actor) that has not expired. `DGET` returns all, the latest first.
 */
import { laterDot } from '../../causality/dot.ts';
import type { Entry } from '../core/entry.ts';
import { DEADLINE, REGISTER } from '../core/kinds.ts';
import { laterDeadline, registerName, stringDeadline } from '../state/key-deadline.ts';
import type { KeyState } from '../state/state.ts';

/**
 * When a sibling expires, 0 for never. A deadline of the key prolongs the sibling that it names and the earlier ones.
 */
export function siblingDeadline(state: KeyState, e: Entry): number {
  let end = e.num;
  if (!state.fields.has(DEADLINE)) return end;
  for (let named = state.get(REGISTER); named !== null; named = named.next)
    if (named.hlc >= e.hlc && isNamed(state, named)) end = laterDeadline(end, stringDeadline(state, named));
  return end;
}

function isNamed(state: KeyState, register: Entry): boolean {
  return state.siblings(DEADLINE).some(({ aux }) => aux === registerName(register));
}

export function isSiblingLive(state: KeyState, e: Entry, now: number): boolean {
  const end = siblingDeadline(state, e);
  return end === 0 || end > now;
}

/** The sibling that `GET` returns. If all have expired, it is the one that lived longest. */
export function shownSibling(state: KeyState, now: number): Entry | null {
  let best: Entry | null = null;
  for (let e = state.get(REGISTER); e !== null; e = e.next) {
    if (best === null) best = e;
    else if (isSiblingLive(state, e, now) !== isSiblingLive(state, best, now))
      best = isSiblingLive(state, e, now) ? e : best;
    else if (!isSiblingLive(state, e, now) && siblingDeadline(state, e) !== siblingDeadline(state, best))
      best = siblingDeadline(state, e) > siblingDeadline(state, best) ? e : best;
    else if (laterDot(e.actor, e.hlc, best.actor, best.hlc)) best = e;
  }
  return best;
}

/** The siblings that have not expired, the latest first. */
export function liveSiblings(state: KeyState, now: number): Entry[] {
  const list: Entry[] = [];
  for (let e = state.get(REGISTER); e !== null; e = e.next) if (isSiblingLive(state, e, now)) list.push(e);
  return list.sort((a, b) => (laterDot(a.actor, a.hlc, b.actor, b.hlc) ? -1 : 1));
}
