/**
 * The in-memory undo log. It records a command's changes for as long as they may have to be rolled back: when replicas
 * refuse the write, when no replica has accepted it, or when the command's handler fails halfway.
 *
 * Each write to a key is an *event*, which adds and removes CRDT *entries*. An undo record holds the timestamp of the
 * added entries, and the removed entries themselves. So its size depends on what the write replaced, not on the size of
 * the key. If replicas already have the write, the undo is a new, compensating event, and the entries that it restores
 * get a new timestamp. The undo records of a key form a linked list, because changes may be undone in any order and
 * each undo must take the other changes into account.
 *
 * This file only keeps the records. `store/write/undo` builds the compensating events. `store/write/erase` rolls back
 * writes that no replica has, and needs no such events.
 */
import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import type { Context } from '../../causality/context.ts';
import type { BulkItems } from '../../crdt/core/bulk-items.ts';
import { decodeEntry, decodePayload, type Entry } from '../../crdt/core/entry.ts';
import type { EntryRef } from '../../crdt/core/event.ts';
import { INCREMENT, REGISTER } from '../../crdt/core/kinds.ts';
import { runField } from '../../crdt/state/counter.ts';
import type { DisplacedEntries } from '../../crdt/state/displaced.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Journal } from '../journal/journal.ts';
import type { Outbox } from '../journal/outbox.ts';
import { arenaFor } from './undo-arena.ts';

const NOTHING: readonly never[] = [];
/** The fields that an overwrite of a string writes: only the register, which holds the string's value. */
export const REGISTER_ONLY: readonly string[] = [REGISTER];

/** An increment of one item of a collection, such as a hash field in `HINCRBY`. */
export interface ItemIncrement {
  field: string;
  by: string;
  /** True if the item did not exist before the increment. */
  isNew: boolean;
}

/** The entries that a write removed, in a form that builds the list only when an undo needs it. */
export type LazyEntries = Pick<DisplacedEntries, 'isEmpty' | 'entries'>;

/** A key with undo records: its `StoredKey` object, or the proxy of a packed key (`packed-undo`). */
export interface ChangedKey {
  readonly key: string;
  readonly slot: number;
  readonly db: number;
  /** The key's latest undo record. */
  changes: UndoRecord | null;
}

/**
 * The entries that an in-place edit of a packed collection (`store/in-place/in-place-edits`) removed and added. They are
 * kept as bytes and decoded only when needed.
 */
export class EditedBytes implements LazyEntries {
  private readonly buf: Buffer;
  private readonly start: number;
  private readonly end: number;
  private readonly bytes: number;

  constructor(removed: ByteWriter, added: ByteWriter) {
    const length = removed.pos + added.pos;
    const w = arenaFor(length);
    this.buf = w.buf;
    this.start = w.pos;
    this.end = w.pos + length;
    this.bytes = removed.pos;
    w.copy(removed.buf, 0, removed.pos);
    w.copy(added.buf, 0, added.pos);
  }

  get isEmpty(): boolean {
    return this.bytes === 0;
  }

  entries(): Entry[] {
    const list: Entry[] = [];
    for (const r = new ByteReader(this.buf, this.start, this.start + this.bytes); !r.done;) list.push(decodeEntry(r));
    return list;
  }

  fields(): string[] {
    const list: string[] = [];
    const r = new ByteReader(this.buf, this.start + this.bytes, this.end);
    for (; !r.done; decodePayload(r)) list.push(r.str());
    return list;
  }
}

/** An entry that a write to a packed string has removed. It is kept as bytes, and decoded only when needed. */
export class EncodedEntry implements LazyEntries {
  readonly isEmpty = false;
  private readonly buf: Buffer;
  private readonly start: number;

  constructor(buf: Buffer, start: number, end: number) {
    const w = arenaFor(end - start);
    this.buf = w.buf;
    this.start = w.pos;
    w.copy(buf, start, end);
  }

  entries(): [Entry] {
    return [decodeEntry(new ByteReader(this.buf, this.start))];
  }
}

/** Records what one write event of a command did to one key, so that the change can be undone. */
export class UndoRecord {
  o: ChangedKey;
  /** The timestamp of the write, which is also the timestamp of the entries that the write added. */
  readonly to: number;
  /** The write has added this node's timestamps in the interval (from, to] to the key's context. */
  readonly from: number;
  private writtenFields: readonly string[] = NOTHING;
  /** Further items that the write added in bulk. The `fields` getter lists their fields on first use. */
  bulk: BulkItems | undefined = undefined;
  /** The bytes of an in-place edit (`store/in-place/in-place-edits`). The `fields` getter decodes them on first use. */
  bytes: EditedBytes | undefined = undefined;
  private displacedEntries: readonly Entry[] | LazyEntries = NOTHING;
  /** True if the write replaced the key's whole content. */
  replacedAll = false;
  /** For an overwrite or delete, the causal context whose entries the write removed. Otherwise null. */
  covers: Context | null = null;
  /**
   * The part of `covers` that this node had not seen before the write, and that counts as seen only because of the
   * write. Null if there is no such part.
   */
  unseen: Context | null = null;
  /**
   * The key's context and remembered removals before the write. Null if the write has changed nothing of these, apart
   * from adding its own interval.
   */
  before: Pick<KeyState, 'context' | 'rememberedRemovals'> | null = null;
  /** For an increment, the amount added. */
  incrementBy: number | string = 0;
  /** For an increment, the first timestamp of its run (a series of increments by one actor). Otherwise 0. */
  run = 0;
  private replacedStep: Entry | EncodedEntry | number = 0;
  /** The increments that the write applied to items of a collection. */
  increments: readonly ItemIncrement[] = NOTHING;
  /** True if this increment's run contains other increments that are final and no longer have undo records. */
  runHasFinalSteps = false;
  /**
   * Identifies, by `nameOf`, the restored copies of entries that this write added. If a later write removes such an
   * entry and is undone, the entry returns under a new timestamp but still belongs to this write.
   */
  restoredAs: Set<string> | null = null;
  /** For some fields, the timestamp up to which this node's entries are old values that an undo has restored. */
  restoredUpTo: Map<string, number> | null = null;
  undone = false;
  /**
   * True if this change only records that the key is new, in preparation for the write that fills the key
   * (`EventWriter.prepareAddition`).
   */
  isPreparation = false;
  /** True if a state or event received from another node has shown that the other node has this change. */
  isKnownElsewhere = false;
  /** True if a flush has deleted the write, although the write is later than the flush's floor. */
  isFlushed = false;
  /** True if the undo of another change has modified this record's list of removed entries (`displaced`). */
  isRewritten = false;
  /** The previous change to the same key. `earlier` and `later` link a key's undo records in both directions. */
  earlier: UndoRecord | null = null;
  later: UndoRecord | null = null;
  /** The previous change made by the same command. A command's undo records are linked from newest to oldest. */
  next: UndoRecord | null = null;

  constructor(o: ChangedKey, from: number, to: number) {
    this.o = o;
    this.from = from;
    this.to = to;
  }

  /** Returns the fields that the write added entries to, decoding them on first use. */
  get fields(): readonly string[] {
    if (this.bulk !== undefined)
      this.writtenFields = [...this.writtenFields, ...Array.from(this.bulk.additions(), (addition) => addition.field)];
    this.bulk = undefined;
    if (this.bytes !== undefined) this.writtenFields = this.bytes.fields();
    this.bytes = undefined;
    return this.writtenFields;
  }

  set fields(written: readonly string[]) {
    this.writtenFields = written;
  }

  /** Returns the entries that the write removed, decoding them on first use. */
  get displaced(): readonly Entry[] {
    if ('isEmpty' in this.displacedEntries) this.displacedEntries = this.displacedEntries.entries();
    return this.displacedEntries;
  }

  set displaced(taken: readonly Entry[] | LazyEntries) {
    this.displacedEntries = taken;
  }

  /**
   * For an increment, the step that it replaced. A step is the entry that holds the sum of an actor's run of
   * increments. This is the entry itself, only its timestamp if the key has no other entries, or 0 for a new run.
   */
  get previousStep(): Entry | number {
    if (this.replacedStep instanceof EncodedEntry) [this.replacedStep] = this.replacedStep.entries();
    return this.replacedStep;
  }

  set previousStep(step: Entry | EncodedEntry | number) {
    this.replacedStep = step;
  }

  /** True if the write removed at least one entry. */
  get hasDisplaced(): boolean {
    return 'isEmpty' in this.displacedEntries ? !this.displacedEntries.isEmpty : this.displacedEntries.length > 0;
  }

  /** Records that the write has replaced the key's whole content, `displaced`, by entries in `fields`. */
  noteOverwrite(displaced: readonly Entry[] | LazyEntries, fields: readonly string[]): this {
    this.replacedAll = true;
    this.fields = fields;
    this.displaced = displaced;
    return this;
  }

  /** Records that the write is an increment of a string counter. */
  noteIncrement(incrementBy: number | string, run: number, previousStep: Entry | EncodedEntry | number): void {
    this.incrementBy = incrementBy;
    this.run = run;
    this.previousStep = previousStep;
  }

  /**
   * Returns true if this write added entry `e`, or the entry of which `e` is a restored copy.
   * @param me this node's actor
   */
  hasAdded(e: EntryRef, me: number): boolean {
    if (e.actor !== me) return false;
    if (e.hlc === this.to) return true;
    return this.restoredAs?.has(nameOf(e)) ?? false;
  }

  /** Records that `e` is a copy, restored under a new timestamp, of an entry that this write added. */
  noteRestored(e: EntryRef): void {
    this.restoredAs ??= new Set();
    this.restoredAs.add(nameOf(e));
  }

  /** Records that none of these entries of a field stems from a write that has followed this one. */
  noteRestoredUpTo(field: string, siblings: readonly Entry[], me: number): void {
    const latest = siblings.reduce((hlc, e) => (e.actor === me ? Math.max(hlc, e.hlc) : hlc), this.to);
    if (latest > this.to) (this.restoredUpTo ??= new Map()).set(field, latest);
  }

  /** Returns a predicate that is true for an entry that this write would have removed, had the entry still existed. */
  private removalTest(): (e: Entry) => boolean {
    if (this.replacedAll) return () => true;
    const fields = new Set(this.fields);
    // Writing a string's register removes other versions only if the write replaced one. Otherwise the versions stay as
    // siblings.
    if (!this.displaced.some((e) => e.field === REGISTER)) fields.delete(REGISTER);
    return (e) => fields.has(e.field) || (this.covers?.has(e.actor, e.hlc) ?? false);
  }

  /**
   * Empties this record's list of removed entries, and returns the entries that undoing this change must restore. An
   * entry that a later change would also have removed is not returned. It moves to the later change's record, in case
   * that change is undone too. An entry whose own write was undone is dropped, unless it is a counter's increment.
   * @param makerOf finds the earlier change that added an entry
   */
  release(me: number, makerOf = makerLookupOf(this.earlier, me)): Entry[] {
    let back = this.displaced.filter((e) => isIncrement(e) || !makerOf(e)?.undone);
    this.displaced = NOTHING;
    for (let c = this.later; c !== null; c = c.later) {
      // Undoing a later change must not restore the entries that this change added.
      if (c.hasDisplaced) c.displaced = c.displaced.filter((e) => isIncrement(e) || !this.hasAdded(e, me));
      if (c.undone || c.isPreparation || back.length === 0) continue;
      const takes = c.removalTest();
      const taken = back.filter(takes);
      if (taken.length === 0) continue;
      back = back.filter((e) => !takes(e));
      c.displaced = [...c.displaced, ...taken];
      c.isRewritten = true;
    }
    return back;
  }

  /**
   * Returns true if every increment in this change's run (a series of increments by one actor) has been undone. The
   * undo then removes the run instead of leaving it with a sum of 0.
   */
  isLastOfRun(): boolean {
    let hasBegun = false;
    let c: UndoRecord = this;
    while (c.later !== null) c = c.later;
    for (let x: UndoRecord | null = c; x !== null; x = x.earlier) {
      if (x.run !== this.run) continue;
      if (!x.undone || x.runHasFinalSteps) return false;
      if (x.to === x.run) hasBegun = true;
    }
    return hasBegun;
  }
}

/** Returns the undo record of the write that added an entry, or null if there is no such record. */
export type MakerOf = (e: EntryRef) => UndoRecord | null;

/**
 * Returns a function that finds the undo record of the write that added an entry. The function searches `last` and the
 * earlier records of the same key.
 * @param me this node's actor
 */
export function makerLookupOf(last: UndoRecord | null, me: number): MakerOf {
  const byTimestamp = new Map<number, UndoRecord>();
  const others: UndoRecord[] = [];
  let next = last;
  return (e) => {
    if (e.actor !== me) return null;
    for (; next !== null; next = next.earlier) {
      byTimestamp.set(next.to, next);
      if (next.restoredAs !== null) others.push(next);
    }
    return byTimestamp.get(e.hlc) ?? others.find((c) => c.hasAdded(e, me)) ?? null;
  };
}

function nameOf({ field, hlc }: EntryRef): string {
  return `${hlc}:${field}`;
}

function isIncrement(e: Entry): boolean {
  return e.field.charAt(0) === INCREMENT;
}

/** The parts of the keyspace to which a command's writes add something, beside the keys themselves. */
interface Outputs {
  readonly journal: Journal;
  readonly outbox: Outbox | null;
  readonly stats: { readonly expired: number; readonly expiredFields: number };
}

/** How far the journal, the outbox and the counts of expiries had got when the recording of a command began. */
export interface Savepoint {
  /** The number of the journal's last sealed batch, and the length of the open batch in bytes. */
  readonly sealed: number;
  readonly offset: number;
  /** The number of records in the outbox. */
  readonly unsent: number;
  readonly expired: number;
  readonly expiredFields: number;
}

export class UndoLog {
  /** True if the current command may have to be undone, so that its changes must be recorded. */
  isRecording = false;
  /** Called when a key's object has no undo records left. */
  onFree: (o: ChangedKey) => void = () => {};
  /** The undo record of the current command's latest change. */
  latest: UndoRecord | null = null;
  /** The point to which the current command returns if it fails. Null until the first command is recorded. */
  savepoint: Savepoint | null = null;
  private readonly outputs: Outputs;

  constructor(outputs: Outputs) {
    this.outputs = outputs;
  }

  begin(): void {
    const { journal, outbox, stats } = this.outputs;
    const { expired, expiredFields } = stats;
    this.savepoint = {
      sealed: journal.sealed,
      offset: journal.w.pos,
      unsent: outbox?.count ?? 0,
      expired,
      expiredFields,
    };
    this.isRecording = true;
  }

  /** Attaches increments of collection items to the undo record that was added last. */
  noteIncrements(increments: readonly ItemIncrement[]): void {
    if (this.isRecording && this.latest !== null) this.latest.increments = increments;
  }

  /** Stops recording the current command, and returns its undo records as a linked list, newest first. */
  endCommand(): UndoRecord | null {
    const { latest } = this;
    this.isRecording = false;
    this.latest = null;
    return latest;
  }

  /**
   * Resumes recording a command after `endCommand`. The records in `earlier`, which `endCommand` returned, are linked
   * behind any records that were added since.
   */
  resume(earlier: UndoRecord | null, savepoint: Savepoint | null): void {
    this.savepoint = savepoint;
    this.isRecording = true;
    let oldest = this.latest;
    while (oldest?.next) oldest = oldest.next;
    if (oldest === null) this.latest = earlier;
    else oldest.next = earlier;
  }

  /** Adds an undo record for the current command's event (from, to] on key `o`, and returns the record. */
  noteEvent(o: ChangedKey, from: number, to: number): UndoRecord {
    const c = new UndoRecord(o, from, to);
    c.next = this.latest;
    this.latest = c;
    c.earlier = o.changes;
    if (o.changes !== null) o.changes.later = c;
    o.changes = c;
    return c;
  }

  /** Sets `isKnownElsewhere` on each undo record of a key for which `has` reports that another node has the change. */
  noteKnownElsewhere(o: ChangedKey, has: (c: UndoRecord) => boolean): void {
    for (let c = o.changes; c !== null; c = c.earlier) c.isKnownElsewhere ||= has(c);
  }

  /**
   * Records that a counter's run contains an increment that will never be undone, so that undoing the run's other
   * increments does not remove the run.
   * @param last the key's newest undo record
   * @param run the first timestamp of the run
   */
  continueRun(last: UndoRecord | null, run: number): void {
    let c = last;
    while (c !== null && c.run !== run) c = c.earlier;
    if (c !== null) c.runHasFinalSteps = true;
  }

  /**
   * Marks all of a command's changes as undone in advance, so that undoing one of them does not restore entries that
   * another of them added.
   */
  markForUndo(changes: UndoRecord | null): void {
    for (let c = changes; c !== null; c = c.next) c.undone = true;
  }

  /**
   * Discards a key's undo records, after a write that cannot be undone has replaced the whole key. Entries that earlier
   * writes removed must then never be restored.
   */
  forgetOverwritten(o: ChangedKey): void {
    cutChain(o.changes);
    o.changes = null;
  }

  /**
   * Drops from a key's undo records the entries that `isLost` reports as permanently removed, so that no undo restores
   * them.
   */
  dropDisplaced(o: ChangedKey, me: number, isLost: (e: EntryRef, by: UndoRecord) => boolean): void {
    for (let c = o.changes; c !== null; c = c.earlier) {
      const by = c;
      if (c.hasDisplaced) c.displaced = c.displaced.filter((e) => !isLost(e, by));
      const { previousStep } = c;
      const step =
        typeof previousStep === 'number' ? { field: runField(me, c.run), actor: me, hlc: previousStep } : previousStep;
      if (previousStep !== 0 && isLost(step, c)) c.previousStep = 0;
    }
  }

  /** Discards a command's undo records once they are no longer needed. */
  forget(changes: UndoRecord | null): void {
    for (let c = changes; c !== null; c = c.next) this.forgetOne(c);
  }

  forgetOne(c: UndoRecord): void {
    const { earlier, later, o } = c;
    if (c.replacedAll && !c.undone) cutChain(earlier);
    else if (earlier !== null) earlier.later = later;
    const rest = c.earlier;
    if (later !== null) later.earlier = rest;
    else if (o.changes === c) o.changes = rest;
    c.earlier = c.later = null;
    if (c.run !== 0 && (!c.undone || c.runHasFinalSteps)) this.continueRun(o.changes, c.run);
    if (o.changes === null) this.onFree(o);
  }
}

/**
 * Unlinks `last` and all earlier undo records of the same key, because an overwrite has left nothing of their changes.
 */
function cutChain(last: UndoRecord | null): void {
  let c = last;
  if (c !== null && c.later !== null) c.later.earlier = null;
  while (c !== null) {
    const { earlier } = c;
    c.displaced = NOTHING;
    c.earlier = c.later = null;
    c = earlier;
  }
}
