/**
 * Writes and removes single versions of a string, for DSET and DDEL. These are Dynamo's `put` with a context: a write
 * replaces only the versions that its client has read, and concurrent versions remain as *siblings*.
 */

import { KEY_IS_FULL, TOO_MANY_SIBLINGS, WRONG_TYPE } from '../../base/errors.ts';
import type { Context } from '../../causality/context.ts';
import type { TokenContents } from '../../causality/token.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import { DEADLINE, NONE, RECORD, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { liveSiblings } from '../../crdt/strings/register.ts';
import type { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import type { Database } from '../keyspace/database.ts';
import type { EventWriter } from './event-writer.ts';
import { GROWING_SHARE } from './key-size-limit.ts';
import type { StringEdits } from './string-edits.ts';

type Keys = EditableKeyspace & { readonly writer: EventWriter; readonly stringEdits: StringEdits };

export class SiblingWriter {
  private readonly keys: Keys;

  constructor(keys: Keys) {
    this.keys = keys;
  }

  /**
   * Writes a new version of a string, for DSET. It replaces exactly the versions that the client has seen (`seen`), and
   * all other versions remain as siblings.
   */
  putSibling(
    db: Database,
    key: string,
    slot: number,
    value: string,
    deadline: number,
    seen: TokenContents | null,
  ): void {
    const { keys } = this;
    const found = keys.objectOf(db, key, slot);
    if (found !== null && keys.isLive(found) && found.type !== STRING) throw WRONG_TYPE;
    keys.writer.clearHidden(db, found);
    // The TTL that a deletion has left must not apply to increments of the new value, if this write is rolled back.
    const hasOldTtl = found?.type === NONE && found.state?.siblings(DEADLINE).some(({ num }) => num !== 0);
    if (hasOldTtl) keys.writer.prepareAddition(db, found);
    if (found !== null && !seen?.context.covers(found.context())) keys.stringEdits.makePlain(db, found);
    const before = found?.toState();
    const covered = coverage(seen);
    if (before !== undefined) {
      const kept = liveSiblings(before, keys.scope.now).filter((e) => !covered.covers?.has(e.actor, e.hlc));
      if (kept.length >= keys.maxSiblings) throw TOO_MANY_SIBLINGS;
      const keptBytes = kept.reduce((sum, { data }) => sum + data.length, 0);
      if (kept.length > 1 && keptBytes > keys.wholeKeyBytes * GROWING_SHARE) throw KEY_IS_FULL;
    }
    const to = keys.clock.next();
    const o = found ?? keys.ensureObject(db, key, slot);
    const adds: Addition[] = [{ field: REGISTER, data: value, num: deadline, aux: '' }];
    keys.writer.commit(db, o, { ...covered, adds: [...adds, ...seenRecords(seen)] }, to);
  }

  /** Removes exactly the versions of the key that the client has seen (`seen`). Concurrent versions remain. */
  removeSeen(db: Database, key: string, slot: number, seen: TokenContents): void {
    const { keys } = this;
    const o = keys.objectOf(db, key, slot) ?? keys.ensureObject(db, key, slot);
    keys.writer.clearHidden(db, o);
    if (!seen.context.covers(o.context())) keys.stringEdits.makePlain(db, o);
    keys.writer.commit(db, o, { ...coverage(seen), adds: seenRecords(seen) }, keys.clock.next());
  }
}

/** Returns the fields of an event that make it remove everything that the client's token has seen. */
function coverage(seen: TokenContents | null): { covers: Context | null; gone: EntryRef[] } {
  if (seen === null || seen.context.size === 0) return { covers: null, gone: [] };
  return { covers: seen.context.clone(), gone: seen.gone };
}

/**
 * Returns entries that record the counter sums that the client has seen. An overwrite adds them, so that it cancels
 * only those increments and later ones still count.
 */
function seenRecords(seen: TokenContents | null): Addition[] {
  const adds: Addition[] = [];
  if (seen !== null)
    for (const [run, { hlc, sum }] of seen.sums) adds.push({ field: RECORD + run, data: sum, num: hlc, aux: '' });
  return adds;
}
