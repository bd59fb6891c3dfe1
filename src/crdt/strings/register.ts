/**
 * The multi-value register that holds a string's whole value. Concurrent writes leave several versions (siblings), each
 * with its own expiry time.
 *
 * `GET` returns the latest unexpired sibling, ordered by timestamp and then by actor. `DGET` returns all unexpired
 * siblings, the latest first.
 */
import { laterDot } from '../../causality/dot.ts';
import { registerName } from '../core/dot-names.ts';
import type { Entry } from '../core/entry.ts';
import { DEADLINE, REGISTER } from '../core/kinds.ts';
import { laterDeadline, stringDeadline } from '../state/key-deadline.ts';
import type { KeyState } from '../state/state.ts';

/**
 * Returns when a sibling expires, in ms since 1970, or 0 for never. A separate `DEADLINE` entry, such as `EXPIRE`
 * writes, can extend the life of the sibling that it names and of all older siblings.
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

/** Returns the sibling that `GET` shows: the latest unexpired one or, if all have expired, the last to expire. */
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

/** Returns the siblings that have not expired, the latest first. */
export function liveSiblings(state: KeyState, now: number): Entry[] {
  const list: Entry[] = [];
  for (let e = state.get(REGISTER); e !== null; e = e.next) if (isSiblingLive(state, e, now)) list.push(e);
  return list.sort((a, b) => (laterDot(a.actor, a.hlc, b.actor, b.hlc) ? -1 : 1));
}

/**
 * Returns the time at which each of these siblings, the latest first, ends for clients. It may be before the sibling's
 * own expiry time, because the TTL of the whole key ends the sibling that is shown and all older ones.
 */
export function endsOf(state: KeyState, siblings: readonly Entry[]): number[] {
  let keyEnd = 0;
  return siblings.map((e) => {
    const [own, shown] = [siblingDeadline(state, e), stringDeadline(state, e)];
    if (isNamed(state, e) && shown !== own) keyEnd ||= shown;
    return keyEnd !== 0 && (own === 0 || keyEnd < own) ? keyEnd : own;
  });
}
