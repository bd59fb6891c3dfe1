/**
 * Handles a write that was executed twice, once on each side of a network partition. The two executions (*runs*) are
 * *twins*, and one of them is undone.
 *
 * Before the undo, a client may have read the undone version and overwritten it without seeing its twin. The twin must
 * not survive as a sibling, so the undo leaves a `TWIN` entry with the dots of both versions. If a write that had not
 * seen the undo replaces the undone version, the twin is removed too, whether the write or the undo arrives first.
 *
 * The server itself creates no `TWIN` entries. It applies this rule to any that it finds in stored or received data.
 */

import { namedDot } from '../core/dot-names.ts';
import type { EntryRef } from '../core/event.ts';
import { REGISTER, TWIN } from '../core/kinds.ts';

/**
 * The entry that the undo of a duplicated write leaves. `field` names the undone version, and `aux` the kept version.
 */
export interface Twin extends EntryRef {
  aux: string;
}

export function isTwin({ field }: { field: string }): boolean {
  return field.charAt(0) === TWIN;
}

const register = (name: string): EntryRef => ({ field: REGISTER, ...namedDot(name) });

/**
 * Returns the entries to remove because the undone version of a duplicated write was overwritten: the version that was
 * kept in its place, and the `TWIN` entry that links the two.
 * @param isReplaced Returns true if a write that had not seen the undo has replaced the undone version.
 */
export function replacedTwins(twins: readonly Twin[], isReplaced: (run: EntryRef, undo: Twin) => boolean): EntryRef[] {
  const found: EntryRef[] = [];
  const gone = new Set<string>();
  let left = twins;
  for (let before = -1; before !== found.length;) {
    before = found.length;
    left = left.filter((t) => {
      const run = t.field.slice(1);
      if (!gone.has(run) && !isReplaced(register(run), t)) return true;
      // If the write ran three times, the kept version may itself have been undone in favour of a third version.
      gone.add(t.aux);
      found.push(t, register(t.aux));
      return false;
    });
  }
  return found;
}
