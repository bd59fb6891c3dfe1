/** What a state shows to Redis's commands: its type, its value if that is one string, and its deadline. */

import { firstDue, lastDue } from './collections/field-expiry.ts';
import { headDeadline, shownType } from './collections/head.ts';
import type { Entry } from './core/entry.ts';
import { DEADLINE, HASH, NONE, RAISED, REGISTER, STRING } from './core/kinds.ts';
import { counterValue } from './state/counter.ts';
import { keyDeadline } from './state/key-deadline.ts';
import type { KeyState } from './state/state.ts';
import { hasChunks, overlayChunks, shownChunks } from './strings/chunks.ts';
import { unionOf } from './strings/hyperloglog.ts';
import { isSiblingLive, liveSiblings, shownSibling, siblingDeadline } from './strings/register.ts';

export interface View {
  type: number;
  /** A string's value; null for other types, and for chunked strings, whose bytes are in `bytes`. */
  value: string | null;
  bytes: Buffer | null;
  /** Wall-clock ms at which the key is hidden, by its own deadline or those of its fields; 0 for never. */
  deadline: number;
}

export function viewOf(state: KeyState, now: number): View {
  const type = shownType(state);
  if (type !== STRING) {
    const deadline =
      type === NONE ? 0 : earlierDeadline(headDeadline(state, type), type === HASH ? lastDue(state, now) : 0);
    return { type, value: null, bytes: null, deadline };
  }
  const register = shownSibling(state, now);
  const deadline = keyDeadline(state, register)?.num ?? register?.num ?? 0;
  const data = shownData(state, register, now);
  const base = counterValue(state, data) ?? data ?? '';
  if (!hasChunks(state)) return { type, value: base, bytes: null, deadline };
  return { type, value: null, bytes: overlayChunks(base, shownChunks(state)), deadline };
}

/** The earlier of two deadlines; 0 means none. */
function earlierDeadline(a: number, b: number): number {
  return a === 0 || b === 0 ? a + b : Math.min(a, b);
}

/** The latest version's value, or the union of HyperLogLogs. */
function shownData(state: KeyState, register: Entry | null, now: number): string | null {
  const raised = raisedIn(state);
  const data = register?.data ?? null;
  if (register === null ? raised.size === 0 : !register.data.startsWith('HYLL') || !isSiblingLive(state, register, now))
    return data;
  if (raised.size === 0 && state.get(REGISTER)!.next === null) return data;
  return unionOf(
    liveSiblings(state, now).map((e) => e.data),
    raised,
  );
}

const NONE_RAISED: ReadonlyMap<number, number> = new Map();

/** The registers of a HyperLogLog that were raised since it was written. */
function raisedIn(state: KeyState): ReadonlyMap<number, number> {
  let raised: Map<number, number> | null = null;
  for (const [field, head] of state.fields) {
    if (field.charAt(0) !== RAISED) continue;
    raised ??= new Map();
    let most = 0;
    for (let e: Entry | null = head; e !== null; e = e.next) most = Math.max(most, e.num);
    raised.set(Number(field.slice(1)), most);
  }
  return raised ?? NONE_RAISED;
}

/** The earliest ms at which any part of the state falls due, 0 for never. It goes into the index of deadlines. */
export function earliestDeadline(state: KeyState): number {
  const type = shownType(state);
  let earliest = type === NONE || type === STRING ? 0 : headDeadline(state, type);
  for (const e of state.nonItemEntries()) {
    const kind = e.field.charAt(0);
    if (kind === REGISTER || kind === DEADLINE)
      earliest = earlierDeadline(earliest, kind === REGISTER ? siblingDeadline(state, e) : e.num);
  }
  const deadlines = type === HASH ? state.deadlines : null;
  return deadlines === null ? earliest : earlierDeadline(earliest, firstDue(deadlines));
}
