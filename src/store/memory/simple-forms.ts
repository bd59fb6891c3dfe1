/**
 * Converts a `StoredKey` between its two representations (see `stored-key`). The full form has a `KeyState` with all
 * CRDT entries. A *simple form* holds a plain string, a plain counter or a tombstone in a few fields, and takes far
 * less memory. A conversion never changes the key's value or causal context.
 */
import type { Context } from '../../causality/context.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import { INCREMENT, NONE, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { runField } from '../../crdt/state/counter.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { viewOf } from '../../crdt/view.ts';
import { COUNTER, RAW, type StoredKey, TEXT } from './stored-key.ts';

/**
 * Recomputes the type, value and expiry time that an object caches from its full state, and then converts the object to
 * a simple form if possible.
 * @param keepsBytes true if the caller knows that the string in `o.bytes` has not changed
 */
export function refreshView(o: StoredKey, now: number, keepsBytes = false): void {
  const s = o.state;
  if (s === null) return;
  const view = viewOf(s, now, keepsBytes ? o : null);
  // The encoding flags of a deleted or replaced value must not make a new collection count as large.
  if (view.type !== o.type && view.type > STRING) o.flags &= ~(RAW | TEXT);
  o.type = view.type;
  o.deadline = view.deadline;
  o.value = view.value;
  o.bytes = view.bytes;
  o.length = view.length;
  simplify(o, s);
}

/**
 * Converts an object to a simple form if its state `s` is a tombstone, a single string value or a single counter run.
 * The type, value and expiry time that the object caches must be up to date.
 */
export function simplify(o: StoredKey, s: KeyState): void {
  if (s.count > 1 || s.rememberedRemovals !== null || s.rowChanges !== null) return;
  const c = s.context;
  if (s.count === 0) {
    if (c.size > 0) setSimple(o, c, c.size - 1);
    else setUnknown(o);
    o.flags &= ~COUNTER;
    return;
  }
  const e: Entry | undefined = s.fields.values().next().value;
  if (e === undefined) return;
  const kind = e.field.charAt(0);
  let i = c.actors.length - 1;
  while (i >= 0 && (c.actors[i] !== e.actor || c.tos[i] !== e.hlc)) i--;
  if (i < 0) return;
  if (kind === REGISTER) {
    o.value = e.data;
    o.deadline = e.num;
    o.flags &= ~COUNTER;
  } else if (kind === INCREMENT && e.data === '' && e.aux === '' && e.field === runField(e.actor, c.froms[i] + 1)) {
    o.value = e.num;
    o.deadline = 0;
    o.flags |= COUNTER;
  } else return;
  setSimple(o, c, i);
}

/** Makes an object a tombstone. The object takes over `context`, which must not be empty. */
export function setTombstone(o: StoredKey, context: Context): void {
  o.type = NONE;
  o.value = null;
  o.deadline = 0;
  o.flags &= ~COUNTER;
  setSimple(o, context, context.size - 1);
}

function setSimple(o: StoredKey, c: Context, i: number): void {
  o.actor = c.actors[i];
  o.from = c.froms[i];
  o.to = c.tos[i];
  if (c.actors.length === 1) o.olderContext = null;
  else {
    o.olderContext = c;
    c.actors.splice(i, 1);
    c.froms.splice(i, 1);
    c.tos.splice(i, 1);
  }
  o.state = null;
  o.bytes = null;
}

/**
 * Clears an object's state and causal context, so that not even a tombstone remains. The next checkpoint deletes the
 * row of such an object.
 */
export function setUnknown(o: StoredKey): void {
  o.actor = o.from = o.to = 0;
  o.olderContext = null;
  o.state = null;
  o.bytes = null;
}

/** Converts an object to its full form if it is in a simple form, and returns its `KeyState`. */
export function expandToState(o: StoredKey): KeyState {
  if (o.state === null) {
    o.state = o.toState();
    o.olderContext = null;
    o.flags &= ~COUNTER;
  }
  return o.state;
}
