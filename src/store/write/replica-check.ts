/**
 * The replica's side of a replicated write. Writes from other nodes arrive as journal records. This file applies each
 * record, copies it into the local journal, and detects whether this replica had diverged from the coordinator.
 *
 * A write's *basis* is the context that the key had at the coordinator before the write. A compact record implies its
 * basis; with other records the sender includes the basis or its hash. A write is *clean* if this replica had exactly
 * that context. Otherwise the coordinator gets this replica's previous state, and can tell whether the replica was
 * behind or has newer state. A conditional write is rejected if this replica has seen a write that is not in its basis.
 */

import { ByteReader, bytesOfText, TruncatedError } from '../../base/bytes.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { intervalHash } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import type { KeyEvent } from '../../crdt/core/event.ts';
import { leavesNeededBy } from '../../crdt/state/needed-leaves.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { CompactRecord, eventOf, OVERWRITE, overwriteEvent, readRecord, stepEvent } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

export interface RecordKey {
  db: Database;
  key: string;
  slot: number;
}

/**
 * Returns the database, key and slot of the journal record whose length prefix is at `start`. Throws TruncatedError if
 * the record is malformed.
 */
export function keyOfRecord(keys: WritableKeyspace, buf: Buffer, start: number): RecordKey {
  const r = new ByteReader(buf, start + 5, buf.length);
  const db = keys.databases[r.u8()];
  if (db === undefined) throw new TruncatedError();
  const key = r.str();
  return { db, key, slot: keys.groups.slotOf(key) };
}

/**
 * Returns the leaves (pages of items) that must be loaded to apply the record at `start` to a key that is only partly
 * in memory. Returns undefined if the record needs the whole key.
 */
export function leavesOfRecord(o: StoredKey, buf: Buffer, start: number): readonly Leaf[] | undefined {
  const record = readRecord(new ByteReader(buf, start, start + 4 + buf.readUInt32LE(start)));
  return (record?.kind === 'event' && leavesNeededBy(o.state!, record.event)) || undefined;
}

/**
 * The largest state, in bytes, that a diverged replica includes in its acknowledgement. For a larger state it sends
 * only the context. Plain strings have the higher limit below, because two copies of a string differ entirely, while
 * two copies of a collection usually differ by a few items.
 */
const MAX_TOLD_BYTES = tunable('ack-state-bytes', 4 * 1024, 16);
const MAX_TOLD_VALUE_BYTES = tunable('ack-value-bytes', 64 * 1024, 2);

/** What a diverged replica sends to the coordinator: its state of the key, or only the context if that is large. */
export type ReplicaDifference = KeyState | Context;

export function differenceOf(o: StoredKey | null): ReplicaDifference {
  if (o === null) return new KeyState();
  const isLarge =
    o.state === null ? MAX_TOLD_VALUE_BYTES.isExceededBy(o.size()) : MAX_TOLD_BYTES.isExceededBy(o.state.bytes);
  return isLarge || o.state?.absent ? o.context() : o.copyState();
}

/**
 * The result of applying a replicated write. It is null if this replica had the same context as the coordinator.
 * Otherwise `before` is this replica's state before the write, or null if the replica rejected the write.
 */
export type DivergedWrite = { key: RecordKey; before: ReplicaDifference | null } | null;

/** The context that a key had at the coordinator before a write, or only the hash of that context. */
export type Basis = Context | number;
export const SAID_BY_RECORD = -1;

/**
 * Applies the replicated record buf[start, end) and copies it into the journal, unless it is rejected. The key must be
 * in memory.
 * @param before The key's context at the coordinator before the write, or its hash, or `SAID_BY_RECORD`.
 * @param conditional If true, the write is rejected if this replica has seen a write that is not in `before`. The
 *   coordinator's reply would then be based on stale data, and no client may see a write that will be undone.
 */
export function applyRecord(
  keys: WritableKeyspace,
  buf: Buffer,
  start: number,
  end: number,
  before: Basis,
  conditional: boolean,
): DivergedWrite {
  const isCompact = compactRecord.read(buf, start, end);
  let diverged: DivergedWrite = null;
  if (!keys.apply(compactRecord, buf, start, typeof before === 'number' ? before : before.hash()))
    diverged = isCompact
      ? replayCompact(keys, buf, before, conditional)
      : replayGeneral(keys, new ByteReader(buf, start, end), before, conditional);
  if (diverged?.before !== null) keys.journal.w.copy(buf, start, end);
  return diverged;
}

/** Returns the context that a write was based on: the one that a compact record implies, or else `before`. */
export function basisOf(buf: Buffer, start: number, before: Basis): Basis {
  if (!compactRecord.read(buf, start, start + 4 + buf.readUInt32LE(start))) return before;
  return impliedBasis(compactRecord, true);
}

/**
 * Returns true if a conditional write is stale, because this replica has seen a write to the key that is not in
 * `basis`. Always false if `basis` is only a hash.
 * @param exactly If true, the write is also stale if this replica lacks a write that is in `basis`.
 */
export function isStale(keys: WritableKeyspace, { db, key, slot }: RecordKey, basis: Basis, exactly: boolean): boolean {
  if (typeof basis === 'number' || breaks.takesStale) return false;
  const name = bytesOfText(key);
  if (keys.contextHashOf(db, name, 0, name.length, slot, false) === basis.hash()) return false;
  return exactly || !basis.covers(keys.objectOf(db, key, slot)?.context() ?? NOTHING_SEEN);
}

/**
 * Returns true if this replica already has the write in the record at `start`, for example because it has merged the
 * state of another replica that accepted the write.
 */
export function hasArrived(keys: WritableKeyspace, { db, key, slot }: RecordKey, buf: Buffer, start: number): boolean {
  const record = readRecord(new ByteReader(buf, start, start + 4 + buf.readUInt32LE(start)));
  if (record?.kind !== 'event' && record?.kind !== 'overwrite' && record?.kind !== 'step') return false;
  const { actor, to } = eventOf(record);
  return keys.objectOf(db, key, slot)?.context().has(actor, to) ?? false;
}

/** A parser that is reused for all records to avoid allocation. Each record is applied before the next is read. */
const compactRecord = new CompactRecord();

function replayCompact(keys: WritableKeyspace, buf: Buffer, before: Basis, conditional: boolean): DivergedWrite {
  const db = keys.databases[compactRecord.db];
  if (db === undefined) throw new TruncatedError();
  // A record that was relayed from another site comes with an explicit basis, because the local coordinator's context
  // may differ from the one that the record implies.
  const basis = before === SAID_BY_RECORD ? impliedBasis(compactRecord, conditional) : before;
  const { key, event } = decodeCompact(compactRecord, buf);
  return replayEvent(keys, db, key, event, basis, conditional);
}

/** Returns the key of a compact record (a plain SET or an increment), and its write as an event of the general path. */
export function decodeCompact(record: CompactRecord, buf: Buffer): { key: string; event: KeyEvent } {
  const { actor, to, from, start, deadline, sum } = record;
  const key = buf.latin1Slice(record.keyStart, record.keyEnd);
  if (record.kind !== OVERWRITE) return { key, event: stepEvent({ actor, to, from, runStart: start, sum }) };
  const value = buf.latin1Slice(record.valueStart, record.end);
  return { key, event: overwriteEvent({ actor, to, from, start, deadline, value }) };
}

function replayGeneral(keys: WritableKeyspace, r: ByteReader, before: Basis, conditional: boolean): DivergedWrite {
  const record = readRecord(r);
  if (record === null || record.kind !== 'event') throw new TruncatedError();
  const db = keys.databases[record.db];
  if (db === undefined) throw new TruncatedError();
  return replayEvent(keys, db, record.key, record.event, before, conditional);
}

/**
 * Returns the context that a compact record was based on: the actor's interval (from, to], which may be empty. Only a
 * conditional write gets a `Context`; for other writes its hash is enough.
 */
function impliedBasis({ kind, actor, start, from: to }: CompactRecord, conditional: boolean): Basis {
  const from = kind === OVERWRITE ? start : start - 1;
  if (conditional) return from < to ? Context.of(actor, from, to) : NOTHING_SEEN;
  return from < to ? intervalHash(actor, from, to) : 0;
}

const NOTHING_SEEN = new Context();

/** Applies an event by the general path, and reports whether this replica's context differed from `basis`. */
function replayEvent(
  keys: WritableKeyspace,
  db: Database,
  key: string,
  event: KeyEvent,
  basis: Basis,
  conditional: boolean,
): DivergedWrite {
  const slot = keys.groups.slotOf(key);
  const o = keys.objectOf(db, key, slot);
  let diverged: DivergedWrite = null;
  const expected = typeof basis === 'number' ? basis : basis.hash();
  const seen = (o?.contextHash() ?? 0) === expected ? null : (o?.context() ?? NOTHING_SEEN);
  // A write may have arrived by a repair already, together with later writes. Reporting that would cause another
  // repair, which would overtake the next writes in turn.
  if (seen !== null && !seen.has(event.actor, event.to)) {
    const place = { db, key, slot };
    if (conditional && typeof basis !== 'number' && !breaks.takesStale && !basis.covers(seen))
      return { key: place, before: null };
    diverged = { key: place, before: differenceOf(o) };
  }
  keys.remoteEvents.replay(db, key, event);
  if (diverged !== null) keys.remoteChanges.noteMerge(slot);
  return diverged;
}
