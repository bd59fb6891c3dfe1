/**
 * Applies `FLUSHDB` and `FLUSHALL` to CRDT states and events. A flush sets a timestamp for its database, the *flush
 * floor*, and deletes every entry (stored part of a value) whose timestamp is at or below the floor. The rule applies
 * to entries and not to whole keys, so that replicas converge in whatever order a flush and nearby writes arrive.
 *
 * A key's causal context need not cover anything below the floor, so contexts are trimmed to begin there.
 */

import type { EntryRef, KeyEvent } from './core/event.ts';
import { firstTimestampOf } from './core/item-counter.ts';
import { INCREMENT, isItem, RECORD } from './core/kinds.ts';
import { runStart } from './state/counter.ts';
import type { KeyState } from './state/state.ts';

export function isVoid({ field, aux = '' }: { field: string; aux?: string }, hlc: number, floor: number): boolean {
  if (hlc <= floor) return true;
  const kind = field.charAt(0);
  // A counter entry holds the sum of a run (series) of increments. If the run began before the flush, the sum includes
  // flushed increments, so the whole entry is deleted.
  if (isItem(field)) return firstTimestampOf(field, hlc, aux) <= floor;
  return (kind === INCREMENT || kind === RECORD) && runStart(field) <= floor;
}

/** Removes from a key's state everything that the flush with the timestamp `floor` has deleted. */
export function dropBelowFloor(s: KeyState, floor: number): void {
  if (floor > 0 && (s.context.forgetUpTo(floor) || s.rememberedRemovals !== null))
    s.dropEntries((e) => isVoid(e, e.hlc, floor));
}

function removesOf({ removes, removals }: KeyEvent, floor: number): EntryRef[] {
  const all = [...removes];
  if (removals?.isAbove(floor) === false) for (let i = 0; i < removals.count; i++) all.push(removals.ref(i));
  return all.filter((g) => g.hlc > floor);
}

/** Returns the event without the parts that the flush with the timestamp `floor` has deleted. */
export function eventAboveFloor(event: KeyEvent, floor: number): KeyEvent {
  if (floor === 0) return event;
  let { covers } = event;
  if (covers !== null && !covers.isAbove(floor)) {
    covers = covers.clone();
    covers.forgetUpTo(floor);
  }
  return {
    ...event,
    bulk: event.to > floor ? event.bulk : undefined,
    from: Math.max(event.from, floor),
    covers,
    coversGone: event.coversGone.filter((g) => g.hlc > floor),
    removes: removesOf(event, floor),
    removals: event.removals?.isAbove(floor) ? event.removals : undefined,
    adds: event.adds.filter((a) => !isVoid(a, event.to, floor)),
  };
}
