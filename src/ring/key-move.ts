/**
 * Describes which keys get another slot when one list of key groups replaces another, and divides a change of the list
 * into such moves.
 *
 * A new group needs a slot of its own, so the few ordinary keys that hash to that slot must leave it. They are moved
 * first and separately, and come back last when a group is removed. They are then unavailable only for a moment,
 * however long the keys of the group take.
 *
 * A change of the colocated set consists of *steps*, each of which moves a few of its keys (`colocation.ts`).
 */
import { KeyGroups } from './key-groups.ts';
import { firstPositionOfSlot, POSITIONS, type PositionRange } from './position.ts';
import { slotOf } from './slots.ts';

export class KeyMove {
  readonly from: KeyGroups;
  readonly to: KeyGroups;
  /** True if keys enter or leave the colocated set, and no group is concerned. */
  readonly isStep: boolean;

  constructor(from: KeyGroups, to: KeyGroups) {
    this.from = from;
    this.to = to;
    const hasSameGroups = from.groupsText === to.groupsText && from.reserved.join() === to.reserved.join();
    this.isStep = hasSameGroups && from.text !== to.text;
  }

  /** Returns true if the key, a latin1 string, gets another slot. */
  moves(key: string): boolean {
    return this.from.slotOf(key) !== this.to.slotOf(key);
  }

  /** True if no key enters or leaves a group or the set. Only ordinary keys then move, each to the slot beside its own. */
  get onlyMakesRoom(): boolean {
    return this.from.text === this.to.text;
  }

  /** The positions that keys may leave, in increasing order. */
  get sources(): PositionRange[] {
    const { from, to } = this;
    const anywhere: PositionRange = [0, POSITIONS];
    if (this.isStep) return [from.colocation.sourceOf(to.colocation, from.commonSlot) ?? anywhere];
    if (!from.colocation.equals(to.colocation)) return [anywhere];
    const isKept = (name: string, prefix: string) => from.named(name)?.prefixes.includes(prefix) === true;
    if (!to.list.every(({ name, prefixes }) => prefixes.every((prefix) => isKept(name, prefix)))) return [anywhere];
    const changed = (name: string) => from.named(name)?.prefixes.length !== to.named(name)?.prefixes.length;
    const names = [...from.list.map(({ name }) => name).filter(changed), ...from.reserved, ...to.reserved];
    const slots = [...new Set(names.flatMap((name) => [slotOf(name), slotOf(name) ^ 1]))].sort((a, b) => a - b);
    return slots.map((slot) => [firstPositionOfSlot(slot), firstPositionOfSlot(slot + 1)]);
  }
}

/** Returns the next move on the way from `list` to the list with the text `goal`, or null if none is left. */
export function nextMove(list: KeyGroups, goal: string): KeyMove | null {
  const wanted = new KeyGroups(goal);
  if (wanted.colocation.passage !== null) {
    const next = wanted.colocation.after(list.colocation);
    return next && new KeyMove(list, list.withColocation(next));
  }
  const owners = [...list.list.map(({ name }) => name), ...list.reserved];
  const added = wanted.list.map(({ name }) => name).filter((name) => !owners.includes(name));
  if (added.length > 0) return new KeyMove(list, new KeyGroups(list.text, [...list.reserved, ...added]));
  const removed = owners.filter((name) => wanted.named(name) === undefined);
  if (list.text !== wanted.text) return new KeyMove(list, new KeyGroups(goal, removed));
  return removed.length > 0 ? new KeyMove(list, wanted) : null;
}

/** Returns the text of the list with which the change to `goal` ends. */
export function listAtEnd(goal: string): string {
  const list = new KeyGroups(goal);
  return list.withColocation(list.colocation.atEnd).text;
}

/** Returns the goal of the change that has left the list between two steps, or null if the list is not. */
export function unfinishedGoal(list: KeyGroups): string | null {
  const { unfinishedChange } = list.colocation;
  return unfinishedChange && list.withColocation(unfinishedChange).text;
}
