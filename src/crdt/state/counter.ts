/**
 * The counter CRDT behind `INCR` and its relatives on strings (docs/internals/CAUSALITY.md, *Counters*). Increments are
 * stored apart from the string's base value, so that concurrent increments all count.
 *
 * - A *run* is a series of increments by one actor (writer). An actor begins a new run after a restart, after losing
 *   contact with a peer, and after each overwrite that it sees.
 * - A *step* is the `INCREMENT` entry that holds the current sum of a run.
 * - A *record* is a `RECORD` entry, in which an overwrite such as `SET` notes the sum that it saw of a run.
 *
 * The value is the base plus, for each run, the sum minus the recorded sum. An overwrite therefore cancels exactly the
 * increments that it saw. Each step also stores the result that its command returned. That result is the value as long
 * as no concurrent write exists, so floats stay exactly as the client saw them.
 *
 * A step holds its sum in `num` if the sum is a safe integer, and otherwise as decimal text in `data`. Its `aux` is
 * `basis:result` (see `basisOf`), or empty if the result equals the sum and the value had no other entries.
 */

import { hash32 } from '../../base/hash.ts';
import { parseLongDouble } from '../../base/longdouble.ts';
import { ACTOR_BYTES, actorName } from '../../causality/actors.ts';
import type { Context } from '../../causality/context.ts';
import { laterDot } from '../../causality/dot.ts';
import { addDecimals, subtractDecimals } from '../core/decimals.ts';
import type { Entry } from '../core/entry.ts';
import type { Addition } from '../core/event.ts';
import { ANCHOR, EDITS, INCREMENT, RECORD, REGISTER } from '../core/kinds.ts';
import type { KeyState } from './state.ts';

/** The number of finished runs of increments per actor for which an overwrite keeps its record of the run's sum. */
const KEPT_RUNS = 4;

/** The `aux` of an increment entry that no command wrote, and that has no result. `basisOf` never returns '-'. */
export const NO_RESULT = '-:';

/** Returns the field for a run of increments, made of the actor's name and the timestamp of the first increment. */
export function runField(actor: number, hlc: number): string {
  return INCREMENT + actorName(actor) + hlc.toString(36);
}

/** Returns the timestamp of a run's first increment, given the field of the run's `INCREMENT` or `RECORD` entry. */
export function runStart(field: string): number {
  return Number.parseInt(field.slice(1 + ACTOR_BYTES), 36);
}

/** Returns the sum that an `INCREMENT` entry holds, as decimal text. */
export function sumText(e: { data: string; num: number }): string {
  return e.data === '' ? String(e.num) : e.data;
}

export function sumPayload(text: string): { data: string; num: number } {
  const n = Number(text);
  return Number.isSafeInteger(n) && String(n) === text ? { data: '', num: n } : { data: text, num: 0 };
}

export function hasSteps(state: KeyState): boolean {
  for (const field of state.fields.keys()) if (field.charAt(0) === INCREMENT) return true;
  return false;
}

export function latestOfKind(state: KeyState, kind: string): Entry | null {
  let latest: Entry | null = null;
  for (const e of state.nonItemEntries())
    if (e.field.charAt(0) === kind && (latest === null || laterDot(e.actor, e.hlc, latest.actor, latest.hlc)))
      latest = e;
  return latest;
}

/**
 * Returns a fingerprint of the entries that make up a string's value, except those of the field `own`. An increment
 * stores this *basis* with its result, and the result stays valid while the basis is unchanged.
 */
export function basisOf(state: KeyState, own: string): string {
  const dots: string[] = [];
  for (const e of state.nonItemEntries()) {
    const kind = e.field.charAt(0);
    if ((REGISTER + INCREMENT + RECORD + ANCHOR).includes(kind) && e.field !== own) {
      dots.push(`${e.hlc}${actorName(e.actor)}${kind}`);
    }
  }
  const edits = state.itemsOfKind(EDITS);
  if (edits?.size) dots.push(`${edits.size}${edits.fieldAt(edits.size - 1)}`);
  if (dots.length === 0) return '';
  return hash32(dots.sort().join()).toString(36);
}

/**
 * Returns the counter's value as decimal text: the base plus the increments that no overwrite has cancelled. Returns
 * null if the base is not a number. The increments then stay in the state, but clients do not see them.
 */
export function counterValue(state: KeyState, base: string | null): string | null {
  const latest = latestOfKind(state, INCREMENT);
  if (latest === null) return base;
  const basis = basisOf(state, latest.field);
  if (latest.aux === '') {
    if (basis === '') return sumText(latest);
  } else {
    const colon = latest.aux.indexOf(':');
    if (latest.aux.slice(0, colon) === basis) return latest.aux.slice(colon + 1);
  }
  if (base !== null && parseLongDouble(base) === null) return null;
  let total = base ?? '0';
  // Floats are rounded after each addition, so all replicas add the runs in one order: that in which the runs began.
  const runs = [...state.fields].filter(([field]) => field.charAt(0) === INCREMENT);
  for (const [field, head] of runs.sort(([a], [b]) => runStart(a) - runStart(b) || (a < b ? -1 : 1))) {
    // A replica that missed an increment still holds an older sum of the same run, so use the latest sum.
    let e = head;
    for (let x = head.next; x !== null; x = x.next) if (x.hlc > e.hlc) e = x;
    const recorded = recordedSum(state, field.slice(1));
    total = addDecimals(total, recorded === null ? sumText(e) : subtractDecimals(sumText(e), recorded));
  }
  return total;
}

/** Returns the part of a run's sum that overwrites have cancelled, from the latest record, or null if there is none. */
export function recordedSum(state: KeyState, run: string): string | null {
  let best: Entry | null = null;
  for (let e = state.get(RECORD + run); e !== null; e = e.next) if (best === null || e.num > best.num) best = e;
  return best?.data ?? null;
}

/**
 * Returns the `RECORD` entries that an overwrite must add to cancel the increments that it sees. Each holds the latest
 * known sum of one run, taken from a live increment or from an earlier record.
 *
 * The runs that the writer began since its process started have ended, and its context covers them completely. Only an
 * undo needs their records, so just the latest `KEPT_RUNS` are kept. Otherwise a counter would grow with each reset.
 * The finished runs of other actors are limited too, because two concurrent overwrites would otherwise each restore the
 * records that the other drops.
 * @param chainStart The writer's timestamps up to this value come from an earlier process. A crash may have lost some
 *   of those writes.
 */
export function recordsForOverwrite(state: KeyState, actor: number, chainStart: number): Addition[] {
  const best = new Map<string, Addition>();
  for (const e of state.nonItemEntries()) {
    const kind = e.field.charAt(0);
    if (kind !== INCREMENT && kind !== RECORD) continue;
    const field = RECORD + e.field.slice(1);
    const at = kind === INCREMENT ? e.hlc : e.num;
    const known = best.get(field);
    if (known === undefined || known.num < at) {
      best.set(field, { field, data: kind === INCREMENT ? sumText(e) : e.data, num: at, aux: '' });
    }
  }
  const own = RECORD + actorName(actor);
  const ended = [...best.values()].filter(({ field }) => field.startsWith(own) && runStart(field) > chainStart);
  for (const { field } of ended.sort((a, b) => b.num - a.num).slice(KEPT_RUNS)) best.delete(field);
  if (best.size > KEPT_RUNS) dropEndedRuns(best, state.context);
  return [...best.values()];
}

/**
 * Deletes the records of finished runs of increments, except for the latest `KEPT_RUNS` in each interval of the
 * context.
 *
 * An actor adds to one run at a time, so a run is finished once a later run begins. If the context has no gap between
 * the two beginnings, it covers every increment of the earlier run. A gap could hide an increment that still needs the
 * record.
 */
function dropEndedRuns(records: Map<string, Addition>, { actors, froms, tos }: Context): void {
  for (let i = 0; i < actors.length; i++) {
    const prefix = RECORD + actorName(actors[i]);
    const runs: { record: Addition; start: number }[] = [];
    for (const record of records.values()) {
      const start = record.field.startsWith(prefix) ? runStart(record.field) : 0;
      if (froms[i] < start && start <= tos[i]) runs.push({ record, start });
    }
    if (runs.length <= KEPT_RUNS) continue;
    const oldestKept = runs.sort((a, b) => b.start - a.start)[KEPT_RUNS - 1].start;
    // An undo may have revived an old run. Such a run has recent increments, so its record is kept.
    for (const { record } of runs) if (record.num < oldestKept) records.delete(record.field);
  }
}
