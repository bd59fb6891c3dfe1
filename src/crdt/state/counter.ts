/**
 * Increments: a sum for each (actor, run) beside the base value, so that concurrent increments all count.
 *
 * A run begins with the actor's chain for the key, and again after every overwrite that the actor sees. An overwrite
 * records the sum of each run that it saw. The value is the base plus, for all runs, sum - recorded sum. So increments
 * that an overwrite saw no longer count. Each increment also stores the exact result that it returned. That is the
 * value as long as nothing concurrent is live, and keeps floats as they were printed.
 *
 * The payload of an INCREMENT entry: num = the run's sum if that is a safe integer, otherwise data = the sum in
 * decimal. aux = '' if the result equals the sum and nothing else was live, otherwise `basis:result`.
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

/** An overwrite keeps the records of this many of an actor's runs that have ended. */
const KEPT_RUNS = 4;

/** The `aux` of a step that no command has made. No set of entries has this basis. */
export const NO_RESULT = '-:';

/** The field of a run: the actor, and the stamp of the run's first event. */
export function runField(actor: number, hlc: number): string {
  return INCREMENT + actorName(actor) + hlc.toString(36);
}

/** The stamp of a run's first event, from the run's field or that of its record. */
export function runStart(field: string): number {
  return Number.parseInt(field.slice(1 + ACTOR_BYTES), 36);
}

/** A run's sum in decimal. */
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

/** Names the set of live value entries without `own`. Equal sets have equal names. */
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

/** The sum of base and runs in decimal. Null if the base is no number: the increments are then kept and not shown. */
export function counterValue(state: KeyState, base: string | null): string | null {
  let latest: Entry | null = null;
  for (const e of state.nonItemEntries()) {
    if (e.field.charAt(0) !== INCREMENT) continue;
    if (latest === null || laterDot(e.actor, e.hlc, latest.actor, latest.hlc)) latest = e;
  }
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
  for (const [field, head] of state.fields) {
    if (field.charAt(0) !== INCREMENT) continue;
    // a replica that has missed a step still has the sum from before it
    let e = head;
    for (let x = head.next; x !== null; x = x.next) if (x.hlc > e.hlc) e = x;
    const recorded = recordedSum(state, field.slice(1));
    total = addDecimals(total, recorded === null ? sumText(e) : subtractDecimals(sumText(e), recorded));
  }
  return total;
}

/** The sum of a run that overwrites saw: the latest record counts. */
export function recordedSum(state: KeyState, run: string): string | null {
  let best: Entry | null = null;
  for (let e = state.get(RECORD + run); e !== null; e = e.next) if (best === null || e.num > best.num) best = e;
  return best?.data ?? null;
}

/**
 * The records that an overwrite of this state must add: the latest sum of each run that it sees, live or recorded
 * earlier.
 *
 * The writer knows that its own runs since its start have ended, and that its context covers all of them. Their records
 * only matter to an undo, so only the latest stay. Otherwise a counter would grow with each reset. The same goes for
 * the ended runs of others: two writers that reset together would each bring back the records that the other drops.
 * @param chainStart the writer's stamps up to this one come from an earlier process, and a crash may have lost some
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
 * An actor adds to one run at a time. So a run has ended when a later one begins, and a context without a gap between
 * the two beginnings covers all of its steps. Behind a gap there may be a step that still needs the record.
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
    // an undo may have brought an old run back, which then has later steps
    for (const { record } of runs) if (record.num < oldestKept) records.delete(record.field);
  }
}
