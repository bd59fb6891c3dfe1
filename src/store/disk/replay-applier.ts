/**
 * Applies journal records to the keys in memory during crash recovery. `replay.ts` decides when, and loads the keys'
 * rows first. A record is skipped if its key's row already includes it, or if it builds on a damaged row.
 */
import { ByteReader, TruncatedError } from '../../base/bytes.ts';
import type { KeyEvent } from '../../crdt/core/event.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import { CompactRecord, type JournalRecord, OVERWRITE, readRecord } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { replayErasure } from '../write/erase.ts';
import { decodeCompact } from '../write/replica-check.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import type { Damage } from './damage.ts';
import { keyAt, type ReplayBlocks } from './replay-blocks.ts';
import { isInPackedRow, replayOntoUnmarked } from './unmarked-rows.ts';

/** Maps each key with a row to the offset in `ReplayBlocks` from which its records apply, or to `NO_POSITION`. */
export type RowPlaces = ReadonlyMap<string, number>;
export const NO_POSITION = -1;

export class ReplayApplier {
  /** The node's actor before this start. It differs from the current actor after a restore. */
  lastActor = 0;
  private readonly record = new CompactRecord();
  private readonly keys: WritableKeyspace;
  private readonly damage: Damage;
  private readonly blocks: ReplayBlocks;

  constructor(keys: WritableKeyspace, damage: Damage, blocks: ReplayBlocks) {
    this.keys = keys;
    this.damage = damage;
    this.blocks = blocks;
  }

  /** Applies the records at these places in order. `isDamaged` is true if their partition may have damaged rows. */
  applyAll(db: Database, places: Float64Array, rows: RowPlaces, isDamaged: boolean): void {
    const { keys, record } = this;
    const block = this.blocks.cursor();
    for (const place of places) {
      const at = block.seek(place);
      const { buf } = block;
      const first = rows.size === 0 ? 0 : (rows.get(keyAt(record, buf, at)) ?? 0);
      if (place < first || (isDamaged && !this.hasBase(db, buf, at))) continue;
      const lacksPosition = first === NO_POSITION;
      if (!record.read(buf, at, buf.length)) {
        this.applyOther(db, buf, at, lacksPosition);
        continue;
      }
      if (lacksPosition && isInPackedRow(keys, db, record, buf)) continue;
      if (record.start === (record.kind === OVERWRITE ? record.from : record.to)) this.forgetTombstone(db, buf, record);
      if (keys.apply(record, buf, at, null)) continue;
      const { key, event } = decodeCompact(record, buf);
      this.applyEvent(db, key, event, lacksPosition);
    }
  }

  /**
   * Returns true if a record can be applied. A record of a damaged key can't, unless it replaces or removes the whole
   * key. In that case the damaged key is discarded here.
   */
  private hasBase(db: Database, buf: Buffer, at: number): boolean {
    const { keys, damage } = this;
    const record = readRecord(new ByteReader(buf, at, buf.length)) as JournalRecord & { key: string };
    const place = { db, key: record.key, slot: this.keys.groups.slotOf(record.key) };
    if (keys.shard(db, place.slot).has(place.key) || !damage.mayHideKey(place)) return true;
    const isOverwrite = record.kind === 'overwrite' || (record.kind === 'event' && record.event.covers !== null);
    // In a cluster an overwrite keeps the concurrent versions, so it still depends on the damaged row.
    if (!(isOverwrite && keys.isSoleMember) && record.kind !== 'forget') return false;
    damage.replace(place, true);
    return true;
  }

  /** Returns true for this node's own actors. Only their records are in the journal in the order of their creation. */
  private isOwn(actor: number): boolean {
    return actor === this.keys.actor || actor === this.lastActor;
  }

  private applyEvent(db: Database, key: string, event: KeyEvent, lacksPosition: boolean): void {
    if (lacksPosition) replayOntoUnmarked(this.keys, db, key, event, this.isOwn(event.actor));
    else this.keys.remoteEvents.replay(db, key, event);
  }

  /**
   * Forgets the tombstone of the current record's key, because the record's writer had no context for the key either.
   * Otherwise the key's context would gain an interval each time the key is deleted and created again.
   */
  private forgetTombstone(db: Database, buf: Buffer, { actor, to }: { actor: number; to: number }): void {
    const { keyStart, keyEnd } = this.record;
    const shard = this.keys.shard(db, this.keys.groups.slotOfBytes(buf, keyStart, keyEnd));
    const o = shard.objects.size === 0 ? undefined : shard.objects.get(buf.latin1Slice(keyStart, keyEnd));
    if (o === undefined || o.type !== NONE || o.state !== null || to <= o.highestTimestamp()) return;
    // In a cluster the tombstone is kept unless it and the event are both this node's alone. The event may have come
    // from a peer, and other replicas still need to learn of the deletion.
    if (!this.keys.isSoleMember && (!this.isOwn(actor) || o.olderContext !== null || o.actor !== actor)) return;
    o.olderContext = null;
    o.actor = o.from = o.to = 0;
  }

  private applyOther(db: Database, buf: Buffer, at: number, lacksPosition: boolean): void {
    const { keys } = this;
    if (keys.apply(this.record, buf, at, null)) return;
    const record = readRecord(new ByteReader(buf, at, this.record.end));
    if (record === null || !('key' in record)) throw new TruncatedError();
    if (record.kind === 'event') {
      if (record.event.covers?.size === 0) this.forgetTombstone(db, buf, record.event);
      this.applyEvent(db, record.key, record.event, lacksPosition);
    } else if (record.kind === 'state')
      keys.remoteEvents.joinState(db, record.key, this.keys.groups.slotOf(record.key), record.state, false);
    else if (record.kind === 'erasure') replayErasure(keys, db, record.key, record.erasure);
    else if (record.kind === 'forget') {
      const o = keys.objectOf(db, record.key, this.keys.groups.slotOf(record.key));
      if (o !== null) keys.remoteEvents.forgetKey(db, o, true);
    }
  }
}
