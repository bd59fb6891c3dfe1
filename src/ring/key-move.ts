/**
 * Describes which keys get another slot when one list of key groups replaces another, and divides a change of the list
 * into such moves.
 *
 * A new group needs a slot of its own, so the few ordinary keys that hash to that slot must leave it. They are moved
 * first and separately, and come back last when a group is removed. They are then unavailable only for a moment,
 * however long the keys of the group take.
 */
import { KeyGroups } from './key-groups.ts';
import { slotOf } from './slots.ts';

export class KeyMove {
  readonly from: KeyGroups;
  readonly to: KeyGroups;

  constructor(from: KeyGroups, to: KeyGroups) {
    this.from = from;
    this.to = to;
  }

  /** Returns true if the key, a latin1 string, gets another slot. */
  moves(key: string): boolean {
    return this.from.slotOf(key) !== this.to.slotOf(key);
  }

  /** True if no key enters or leaves a group. Only ordinary keys then move, each to the slot beside its own. */
  get onlyMakesRoom(): boolean {
    return this.from.text === this.to.text;
  }

  /** The slots that keys may leave, in increasing order, or null if keys may leave any slot. */
  get sourceSlots(): number[] | null {
    const { from, to } = this;
    const isKept = (name: string, prefix: string) => from.named(name)?.prefixes.includes(prefix) === true;
    if (!to.list.every(({ name, prefixes }) => prefixes.every((prefix) => isKept(name, prefix)))) return null;
    const changed = (name: string) => from.named(name)?.prefixes.length !== to.named(name)?.prefixes.length;
    const names = [...from.list.map(({ name }) => name).filter(changed), ...from.reserved, ...to.reserved];
    return [...new Set(names.flatMap((name) => [slotOf(name), slotOf(name) ^ 1]))].sort((a, b) => a - b);
  }
}

/** Returns the next move on the way from `list` to the list with the text `goal`, or null if none is left. */
export function nextMove(list: KeyGroups, goal: string): KeyMove | null {
  const wanted = new KeyGroups(goal);
  const owners = [...list.list.map(({ name }) => name), ...list.reserved];
  const added = wanted.list.map(({ name }) => name).filter((name) => !owners.includes(name));
  if (added.length > 0) return new KeyMove(list, new KeyGroups(list.text, [...list.reserved, ...added]));
  const removed = owners.filter((name) => wanted.named(name) === undefined);
  if (list.text !== wanted.text) return new KeyMove(list, new KeyGroups(goal, removed));
  return removed.length > 0 ? new KeyMove(list, wanted) : null;
}
