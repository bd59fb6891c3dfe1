/**
 * Encodes the rows that a checkpoint writes (`checkpointer`), and collects them in batches for the engine.
 *
 * A large collection is *spread*: besides its key's row, it has *entry rows* for its items (`spread-rows`). The encoder
 * remembers what the open transaction has taken from such keys, so that a failed transaction can put it back.
 */

import { ByteWriter } from '../../base/bytes.ts';
import { CHECKPOINT_WRITE_BYTES, INLINE_STATE_BYTES } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { isTombstone } from '../../crdt/collections/head.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { RowBatch } from '../../ports/engine.ts';
import { positionOf } from '../../ring/position.ts';
import type { Journal } from '../journal/journal.ts';
import { refreshView } from '../memory/simple-forms.ts';
import { ROW_EXISTS, ROW_EXPIRES, ROW_LIVE, type StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import type { Damage, DamagedRow } from './damage.ts';
import { encodeObject, rowDeadline } from './rows.ts';
import { distrustRows, SpreadRows } from './spread-rows.ts';

/** The most entry rows in one write to the engine. */
const ENTRY_ROWS = tunable('checkpoint-entry-rows', 2048, 1);
/** The `ROW_` flags of a key that has no row after the checkpoint. */
export const NO_ROW = 0;

export class RowEncoder {
  private readonly writer = new ByteWriter();
  /**
   * The entry rows that the open transaction has yet to write. `takenRows` holds all its entry rows, which must be put
   * back if the transaction fails.
   */
  private pendingEntries: { object: StoredKey; rows: SpreadRows }[] = [];
  private takenRows: SpreadRows[] = [];
  /**
   * The keys, as `db:key`, that have become too small to be spread, and whose entry rows no committed transaction has
   * deleted yet. Such a key may be packed meanwhile, and so can't remember that itself. `clearedKeys` holds those whose
   * entry rows the open transaction deletes.
   */
  private readonly formerlySpread = new Set<string>();
  private clearedKeys: string[] = [];
  /** The damaged rows that the open transaction deletes. */
  private replacedRows: DamagedRow[] = [];
  private readonly keys: WritableKeyspace;
  private readonly journal: Pick<Journal, 'position'>;
  private readonly damage: Damage;

  constructor(keys: WritableKeyspace, journal: Pick<Journal, 'position'>, damage: Damage) {
    this.keys = keys;
    this.journal = journal;
    this.damage = damage;
  }

  /** Begins a batch. All batches share one buffer, so the previous batch must have been written. */
  newBatch(): RowBatch {
    this.writer.reset();
    return { bytes: this.writer.buf, puts: [], deletes: [], entryPuts: [], entryDeletes: [], entryClears: [] };
  }

  /** Returns true if the open batch has enough bytes for one write to the engine. */
  isBatchFull(): boolean {
    return CHECKPOINT_WRITE_BYTES.isReachedBy(this.writer.pos);
  }

  /** Gives a batch the bytes that its rows refer to. No row may be added afterwards. */
  seal(batch: RowBatch): void {
    batch.bytes = this.writer.buf.subarray(0, this.writer.pos) as Buffer;
  }

  /** Adds the key's row, or the deletion of that row, to the batch. Returns the `ROW_` flags that the key then has. */
  encodeRow(object: StoredKey, batch: RowBatch): number {
    const writer = this.writer;
    const pos = positionOf(object.slot, object.key);
    const rowName = [object.db, pos, writer.pos, object.key.length];
    writer.rawStr(object.key);
    const { state } = object;
    if (state?.absent?.count === 0) state.setAbsent(null);
    const isPartial = state !== null && state.absent !== null;
    for (const row of this.damage.rowsReplacedBy(object)) {
      this.replacedRows.push(row);
      // Deleting the row of a partial key would also delete the leaves that are on disk only.
      if (!isPartial) batch.deletes.push(rowName);
      if (row.key !== object.key || row.pos !== pos) batch.deletes.push([row.db, row.pos, writer.pos, row.key.length]);
      writer.rawStr(row.key);
      if (state !== null) distrustRows(state);
    }
    const wasSpread = state !== null && state.rowChanges !== null;
    const isSpread = isPartial || (state !== null && state.count > 1 && INLINE_STATE_BYTES.isExceededBy(state.bytes));
    if (wasSpread && !isSpread) {
      this.formerlySpread.add(`${object.db}:${object.key}`);
      state.rowChanges = null;
      refreshView(object, this.keys.scope.now);
    }
    if (this.formerlySpread.size > 0 && this.formerlySpread.has(`${object.db}:${object.key}`)) {
      this.clearedKeys.push(`${object.db}:${object.key}`);
      if (!isSpread) batch.entryClears.push(rowName);
    }
    if (this.needsNoRow(object)) {
      if (object.flags & ROW_EXISTS) {
        batch.deletes.push(rowName);
        this.keys.shard(this.keys.databases[object.db], object.slot).filter?.onRowDeleted();
      }
      return NO_ROW;
    }
    // A key that was deleted without being read does not know whether it was spread.
    if (!wasSpread && !isSpread && object.type === NONE && object.flags & ROW_LIVE) batch.entryClears.push(rowName);
    let entryRows: SpreadRows | null = null;
    if (isSpread) {
      // Entry rows may be left from an earlier spread form of the key, or from an interrupted checkpoint.
      if (!wasSpread || state.rowChanges!.cleared) batch.entryClears.push(rowName);
      entryRows = new SpreadRows(state);
      this.pendingEntries.push({ object, rows: entryRows });
      this.takenRows.push(entryRows);
    }
    const start = writer.pos;
    encodeObject(writer, object, isSpread, entryRows?.leafRows);
    const length = writer.pos - start;
    const { position } = this.journal;
    batch.puts.push([
      ...rowName,
      rowDeadline(object),
      start,
      length,
      isSpread ? 1 : 0,
      position.batch,
      position.offset,
    ]);
    if (object.type === NONE) return ROW_EXISTS;
    return ROW_EXISTS | ROW_LIVE | (object.deadline !== 0 ? ROW_EXPIRES : 0);
  }

  /** Returns true for a key that this node has forgotten, and for a tombstone that no other node could need. */
  private needsNoRow(object: StoredKey): boolean {
    const isForgotten = object.state === null && object.to === 0 && object.olderContext === null;
    if (isForgotten) return true;
    return this.keys.isSoleMember && object.type === NONE && (object.state === null || isTombstone(object.state));
  }

  get hasPendingEntries(): boolean {
    return this.pendingEntries.length > 0;
  }

  /** Writes, in slices, the entry rows of the keys that were encoded since the last call. */
  async writeEntries(write: (batch: RowBatch) => Promise<void>): Promise<void> {
    const { writer } = this;
    for (const { object, rows } of this.pendingEntries.splice(0)) {
      const key = [object.db, positionOf(object.slot, object.key), 0, object.key.length];
      for (let at = 0; at < rows.count;) {
        const batch = this.newBatch();
        writer.rawStr(object.key);
        const end = at + ENTRY_ROWS.cap(rows.count - at);
        do rows.encode(at, writer, key, batch);
        while (++at < end && !CHECKPOINT_WRITE_BYTES.isReachedBy(writer.pos));
        await write(batch);
      }
    }
  }

  onCommit(): void {
    this.takenRows = [];
    for (const name of this.clearedKeys.splice(0)) this.formerlySpread.delete(name);
    this.damage.forgetRows(this.replacedRows.splice(0));
  }

  onRollback(): void {
    this.pendingEntries = [];
    for (const rows of this.takenRows.splice(0)) rows.putBack();
    this.clearedKeys = [];
    this.replacedRows = [];
  }

  /** Empties the buffer after a checkpoint, which may have made it large. */
  clear(): void {
    this.writer.clear();
  }
}
