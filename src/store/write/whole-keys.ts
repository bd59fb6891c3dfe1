/** Writes for the commands that treat a key of any type as a whole: those that set its expiry time, or copy it. */
import { REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { askedDeadline, valueName } from '../../crdt/state/key-deadline.ts';
import { endsOf, isSiblingLive, liveSiblings, shownSibling } from '../../crdt/strings/register.ts';
import type { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import type { InPlaceEdits } from '../in-place/in-place-edits.ts';
import type { Database } from '../keyspace/database.ts';
import { COLLECTION } from '../memory/packed-records.ts';
import { expandToState } from '../memory/simple-forms.ts';
import type { RecordAddress } from '../memory/slab.ts';
import { COUNTER, RAW, type StoredKey } from '../memory/stored-key.ts';
import { copyCollection, refOf, setCollectionDeadline } from './collections.ts';
import type { EventWriter } from './event-writer.ts';
import type { StringWriter } from './strings.ts';

type Keys = EditableKeyspace & {
  readonly writer: EventWriter;
  readonly strings: StringWriter;
  readonly edits: InPlaceEdits;
};

export class WholeKeys {
  private readonly keys: Keys;

  constructor(keys: Keys) {
    this.keys = keys;
  }

  /**
   * Sets the deadline of a packed key, like `setDeadline`. Returns false, with nothing changed, if the key must be
   * unpacked first.
   */
  setRecordDeadline(db: Database, address: RecordAddress, deadline: number): boolean {
    const { keys } = this;
    const { packed, edits } = keys;
    if ((packed.flags(address) & COLLECTION) === 0) return keys.strings.setRecordDeadline(db, address, deadline);
    if (!keys.isEditable(address) || (deadline === 0 && keys.writesChanges)) return false;
    edits.setKey(packed.bytes(address), packed.keyStart(address), packed.keyEnd(address));
    edits.begin(
      db,
      packed.slot(address),
      address,
      packed.type(address),
      keys.clock.next(),
      packed.hasOutgrown(address),
      deadline,
    );
    return edits.done();
  }

  /** Sets the expiry time of a live key, in wall-clock ms. A `deadline` of 0 removes the expiry time. */
  setDeadline(db: Database, o: StoredKey, deadline: number): void {
    const { keys } = this;
    if (o.type !== STRING) {
      setCollectionDeadline(keys, db, o, deadline);
      return;
    }
    // A single node writes the value again with the new deadline, so that the key needs no full `KeyState`.
    if (keys.isSoleMember && o.state === null && (o.flags & COUNTER) === 0) {
      const raw = o.flags & RAW;
      keys.strings.set(db, o, o.key, o.slot, o.text(), deadline);
      o.flags |= raw;
      return;
    }
    const s = expandToState(o);
    const register = shownSibling(s, keys.scope.now);
    // Remove the siblings that have expired, so that the new deadline does not revive them.
    const expired = s.siblings(REGISTER).filter((e) => e !== register && !isSiblingLive(s, e, keys.scope.now));
    keys.writer.overruleEarlyDeadlines(db, o);
    const removes = [...expired, ...keys.writer.replaceableDeadlines(o)].map(refOf);
    keys.writer.commit(db, o, { removes, adds: [askedDeadline(deadline, valueName(s, register))] });
  }

  /**
   * Copies `source`, including its siblings, to `key` in `targetDb`, and replaces whatever that key held.
   * @param mayWait If true, a large collection is copied in slices, and this method throws MISS until most of it is
   *   copied.
   */
  copyTo(source: StoredKey, targetDb: Database, key: string, slot: number, mayWait = false): void {
    const { keys } = this;
    const old = keys.objectOf(targetDb, key, slot);
    if (source.type !== STRING) {
      copyCollection(keys, source, targetDb, old ?? keys.createObject(targetDb, key, slot), mayWait);
      return;
    }
    const siblings = source.state === null ? [] : liveSiblings(source.state, keys.scope.now);
    // A HyperLogLog shows the union of its siblings, so the combined value is copied and not each sibling.
    if (siblings.length < 2 || source.text().startsWith('HYLL')) {
      const copied = keys.strings.set(targetDb, old, key, slot, source.text(), source.deadline);
      copied.flags |= source.flags & RAW;
      return;
    }
    const list = endsOf(source.state!, siblings)
      .map((num, i) => ({ data: siblings[i].data, num }))
      .reverse();
    const o = keys.strings.set(targetDb, old, key, slot, list[0].data, list[0].num);
    for (const { data, num } of list.slice(1))
      keys.writer.commit(targetDb, o, { adds: [{ field: REGISTER, data, num, aux: '' }] });
  }
}
