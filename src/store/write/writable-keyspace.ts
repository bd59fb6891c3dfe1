/**
 * A `Keyspace` together with the objects that write to it. `Store` builds this class. Code that only finds, loads or
 * evicts keys is given the plain `Keyspace` type, so that it can't write by accident. Each writer names the other writers
 * that it calls.
 */

import { CollectionEditor } from '../in-place/collection-editor.ts';
import { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import { InPlaceEdits } from '../in-place/in-place-edits.ts';
import { InPlaceEvents } from '../in-place/in-place-events.ts';
import { PackedCounters } from '../in-place/packed-counters.ts';
import { PackedDeletes } from '../in-place/packed-deletes.ts';
import { PackedStringEdits } from '../in-place/packed-string-edits.ts';
import { SharedStrings } from '../in-place/shared-strings.ts';
import { type CompactRecord, KEY_EVENT, OVERWRITE, STEP } from '../journal/records.ts';
import type { KeyspaceOptions } from '../keyspace/keyspace.ts';
import { EventWriter } from './event-writer.ts';
import { WholeDatabases } from './flush-and-swap.ts';
import { RemoteEvents } from './remote-events.ts';
import { SiblingWriter } from './siblings.ts';
import { StringEdits } from './string-edits.ts';
import { StringWriter } from './strings.ts';
import { Undo } from './undo.ts';
import { WholeKeys } from './whole-keys.ts';

export class WritableKeyspace extends EditableKeyspace {
  readonly writer: EventWriter = new EventWriter(this);
  readonly strings: StringWriter = new StringWriter(this);
  readonly siblings: SiblingWriter = new SiblingWriter(this);
  readonly stringEdits: StringEdits = new StringEdits(this);
  readonly packedStringEdits: PackedStringEdits = new PackedStringEdits(this);
  readonly packedDeletes: PackedDeletes = new PackedDeletes(this);
  readonly sharedStrings: SharedStrings = new SharedStrings(this);
  readonly counters: PackedCounters = new PackedCounters(this);
  private readonly editor: CollectionEditor = new CollectionEditor(this);
  readonly edits: InPlaceEdits = new InPlaceEdits(this, this.editor);
  readonly inPlaceEvents: InPlaceEvents = new InPlaceEvents(this, this.editor);
  readonly wholeKeys: WholeKeys = new WholeKeys(this);
  readonly undo: Undo = new Undo(this);
  readonly wholeDatabases: WholeDatabases = new WholeDatabases(this);
  readonly remoteEvents: RemoteEvents = new RemoteEvents(this);

  constructor(options: KeyspaceOptions) {
    super(options);
    this.listener.onExpiredKeyFound = (db, o) => this.writer.expire(db, o);
    this.listener.onChangesFinal = (o) => this.writer.forgetDeleted(o);
  }

  /**
   * Applies the record of a write by the first fast path that fits. Replicas, a group's followers and the replay of the
   * journal all begin here. Returns false, with nothing changed, if the caller must decode the record's event for the
   * general path. Throws MISS if the key must be loaded from disk first.
   * @param record What `CompactRecord.read` has parsed of the record that begins at offset `start` of `buf`.
   * @param before The hash of the context that the write was based on, or `SAID_BY_RECORD`, or null to skip that check.
   */
  apply(record: CompactRecord, buf: Buffer, start: number, before: number | null): boolean {
    const { kind } = record;
    const db = this.databases[record.db];
    if (db === undefined) return false;
    if (kind === OVERWRITE || kind === STEP) {
      const slot = this.groups.slotOfBytes(buf, record.keyStart, record.keyEnd);
      return kind === STEP
        ? this.remoteEvents.replayStep(db, record, buf, slot, before)
        : this.remoteEvents.replayOverwrite(db, record, buf, slot);
    }
    if (kind !== KEY_EVENT) return false;
    return (
      this.counters.apply(db, record, buf, before) ||
      this.sharedStrings.apply(db, record, buf, before) ||
      this.inPlaceEvents.apply(buf, start, record.end, before) ||
      this.packedStringEdits.apply(db, record, buf, before) ||
      this.packedDeletes.apply(db, record, buf, before)
    );
  }
}
