/**
 * Two runs of one write. If a write has run on both sides of a cut, one run is undone. But a client may have read that
 * run's result meanwhile, and replace it without knowing the other. So the undo leaves the names of both. If a write
 * has replaced the one run and did not know of the undo, the other run is removed too, in whatever order the two
 * arrive.
 */
import { ACTOR_BYTES, actorNumber } from '../../causality/actors.ts';
import type { Dot } from '../../causality/dot.ts';
import type { Addition, EntryRef } from '../core/event.ts';
import { REGISTER, TWIN } from '../core/kinds.ts';
import { registerName } from './key-deadline.ts';

export function twinEntry(undone: Dot, counts: Dot): Addition {
  return { field: TWIN + registerName(undone), data: '', num: 0, aux: registerName(counts) };
}

/** What an undo has left. */
export interface Twin extends EntryRef {
  aux: string;
}

export function isTwin({ field }: { field: string }): boolean {
  return field.charAt(0) === TWIN;
}

function register(name: string): EntryRef {
  return {
    field: REGISTER,
    actor: actorNumber(name.slice(0, ACTOR_BYTES)),
    hlc: Number.parseInt(name.slice(ACTOR_BYTES), 36),
  };
}

/**
 * The runs to remove because their twins were replaced, and the names that are no longer needed.
 * @param isReplaced tells whether a write that did not know of this undo has replaced what it undid
 */
export function replacedTwins(twins: readonly Twin[], isReplaced: (run: EntryRef, undo: Twin) => boolean): EntryRef[] {
  const found: EntryRef[] = [];
  const gone = new Set<string>();
  let left = twins;
  for (let before = -1; before !== found.length; ) {
    before = found.length;
    left = left.filter((t) => {
      const run = t.field.slice(1);
      if (!gone.has(run) && !isReplaced(register(run), t)) return true;
      // the same run may also be named as the twin of a third
      gone.add(t.aux);
      found.push(t, register(t.aux));
      return false;
    });
  }
  return found;
}
