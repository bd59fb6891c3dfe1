/**
 * The register: a string's whole value. Concurrent writes leave siblings, each with its own deadline.
 *
 * `GET` returns the latest by (hlc, actor) that has not expired. `DGET` returns all, the latest first.
 */
import { laterDot } from '../../causality/dot.ts';
import { keyDeadline, laterDeadline } from '../core/key-deadline.ts';
import { DEADLINE, REGISTER } from '../core/kinds.ts';
import type { Entry, KeyState } from '../core/state.ts';

/**
 * When a sibling expires, 0 for never. A deadline of the key prolongs the sibling that it names and the earlier ones.
 */
export function endOf(state: KeyState, e: Entry): number {
  let end = e.num;
  if (!state.fields.has(DEADLINE)) return end;
  for (let named = state.get(REGISTER); named !== null; named = named.next)
    if (named.hlc >= e.hlc) end = laterDeadline(end, keyDeadline(state, named)?.num ?? end);
  return end;
}

export function alive(state: KeyState, e: Entry, now: number): boolean {
  const end = endOf(state, e);
  return end === 0 || end > now;
}

/** The sibling that `GET` returns. If all have expired, it is the one that lived longest. */
export function shownSibling(state: KeyState, now: number): Entry | null {
  let best: Entry | null = null;
  for (let e = state.get(REGISTER); e !== null; e = e.next) {
    if (best === null) best = e;
    else if (alive(state, e, now) !== alive(state, best, now)) best = alive(state, e, now) ? e : best;
    else if (!alive(state, e, now) && endOf(state, e) !== endOf(state, best))
      best = endOf(state, e) > endOf(state, best) ? e : best;
    else if (laterDot(e.actor, e.hlc, best.actor, best.hlc)) best = e;
  }
  return best;
}

/** The siblings that have not expired, the latest first. */
export function liveSiblings(state: KeyState, now: number): Entry[] {
  const list: Entry[] = [];
  for (let e = state.get(REGISTER); e !== null; e = e.next) if (alive(state, e, now)) list.push(e);
  return list.sort((a, b) => (laterDot(a.actor, a.hlc, b.actor, b.hlc) ? -1 : 1));
}
