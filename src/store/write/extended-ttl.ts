/**
 * A key that was kept alive stays. A node that has missed a later deadline removes the key, or the field of a hash, at
 * the old one, and says so in a note (`crdt/state/expiry-note`). A replica that has the later deadline still has the
 * contents. When the removal reaches it, it writes them again, in the same step.
 *
 * So setting a deadline costs nothing more, nobody waits for a node that is away, and a delete, which leaves no note,
 * wins: the contents get dots from before the expiry, which it covers. Two replicas may both write the contents again:
 * what they write merges into one.
 */
import { hash32 } from '../../base/hash.ts';
import { REVIVER_STAMPS } from '../../base/limits.ts';
import { parseLongDouble } from '../../base/longdouble.ts';
import { actorName } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { deadlineField, fieldOfDeadline } from '../../crdt/collections/field-expiry.ts';
import { headDeadline, headField, isLarge, makeHead } from '../../crdt/collections/head.ts';
import { groupItemAfterRewrite, groupsOf, isGroup } from '../../crdt/collections/stream-groups.ts';
import { addDecimals, subtractDecimals } from '../../crdt/core/decimals.ts';
import { Entry } from '../../crdt/core/entry.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import { auxOfAll, shownOf } from '../../crdt/core/item-counter.ts';
import {
  CHUNK,
  DEADLINE,
  FIELD_DEADLINE,
  HASH,
  INCREMENT,
  isItem,
  NONE,
  RAISED,
  RECORD,
  REGISTER,
  STREAM,
  STRING,
  ZSET,
} from '../../crdt/core/kinds.ts';
import { recordedSum, sumText } from '../../crdt/state/counter.ts';
import { DisplacedEntries } from '../../crdt/state/displaced.ts';
import {
  ExpiryNote,
  FIELDS_EXPIRED,
  firstWrite,
  isExpiryNote,
  KEY_EXPIRED,
  REVIVER,
} from '../../crdt/state/expiry-note.ts';
import { keyDeadline, laterDeadline } from '../../crdt/state/key-deadline.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { liveSiblings, shownSibling } from '../../crdt/strings/register.ts';
import { viewOf } from '../../crdt/view.ts';
import type { Database } from '../keyspace/database.ts';
import { expandToState } from '../memory/simple-forms.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { refOf } from './collections.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

function siblings(state: KeyState, field: string): Entry[] {
  const list: Entry[] = [];
  for (let e = state.get(field); e !== null; e = e.next) list.push(e);
  return list;
}

function copyOf(e: Entry): Entry {
  return new Entry(e.field, e.actor, e.hlc, e.data, e.num, e.aux);
}

/**
 * Did the node that set this deadline make the same expiry as the note before, and get nothing back? Then the deadline
 * belongs to a new key of the same name, and has kept nothing alive.
 */
function isCreatedAnew(copy: KeyState, dated: Entry, { deadline, seen }: ExpiryNote): boolean {
  if ([...copy.nonItemEntries()].some((e) => e.actor === REVIVER)) return false;
  return siblings(copy, KEY_EXPIRED).some(
    ({ actor, hlc, num }) => actor === dated.actor && hlc <= dated.hlc && num >= deadline && !seen.has(actor, hlc),
  );
}

/** A live copy of a key that is about to meet a note. */
export class ExtendedTtl {
  /** Collects what the copy loses. */
  readonly lost = new DisplacedEntries();
  /** The copy without its items. */
  private readonly withoutItems: KeyState;
  private readonly type: number;
  /** The key's own deadline, and the entry that has it. */
  private readonly deadline: number;
  private readonly deadlineEntry: Entry | null;
  /** The notes that apply: the key has expired at an earlier deadline than this copy's; fields have expired. */
  readonly key: ExpiryNote | null;
  private readonly fields: ExpiryNote | null;
  /** The stamp of the latest note. */
  private readonly notedAt: number;

  /** Null unless something may have to be put back. @param news entries that come from elsewhere */
  static of(copy: KeyState, news: Iterable<Entry>, now: number): ExtendedTtl | null {
    const notes = [...news].filter(
      (e) => isExpiryNote(e) && !copy.context.has(e.actor, e.hlc) && !copy.remembersRemoval(e),
    );
    if (notes.length === 0) return null;
    const kept = new ExtendedTtl(copy, notes, now);
    return kept.key === null && kept.fields === null ? null : kept;
  }

  private constructor(copy: KeyState, notes: readonly Entry[], now: number) {
    const { type, deadline } = viewOf(copy, now);
    this.type = type;
    this.notedAt = Math.max(...notes.map((e) => e.hlc));
    this.withoutItems = new KeyState(copy.context.clone());
    for (const e of copy.nonItemEntries()) this.withoutItems.insert(copyOf(e));
    if (type === STRING || type === NONE) {
      const register = shownSibling(copy, now);
      this.deadline = deadline;
      this.deadlineEntry = keyDeadline(copy, register) ?? register;
    } else {
      this.deadline = headDeadline(copy, type);
      this.deadlineEntry = siblings(copy, headField(type)).find((e) => e.num === this.deadline) ?? null;
    }
    const [key, fields] = [KEY_EXPIRED, FIELDS_EXPIRED].map((field) => {
      const note = new ExpiryNote(field, notes);
      return note.witness !== null && copy.context.has(note.witness.actor, note.witness.hlc) ? note : null;
    });
    const { deadlineEntry } = this;
    const isOver =
      type === NONE ||
      (this.deadline !== 0 && this.deadline <= Math.max(now, key?.deadline ?? 0)) ||
      (key !== null &&
        (deadlineEntry === null ||
          key.seen.has(deadlineEntry.actor, deadlineEntry.hlc) ||
          isCreatedAnew(copy, deadlineEntry, key)));
    this.key = isOver ? null : key;
    this.fields = isOver || type !== HASH ? null : fields;
  }

  /** Puts back what the copy has lost by the expiry. The key has been merged. */
  restore(keys: WritableKeyspace, db: Database, o: StoredKey): void {
    const { isRecording } = keys.undoLog;
    const { events } = keys.stats;
    keys.undoLog.isRecording = false;
    if (this.type === STRING) this.restoreString(keys, db, o);
    else this.restoreItems(keys, db, o);
    keys.undoLog.isRecording = isRecording;
    if (keys.stats.events === events) return;
    // this node's undecided writes are no longer its latest, so they can't be erased
    for (let c = o.changes; c !== null; c = c.earlier) c.isRewritten = true;
    keys.listener.onBackgroundWrite?.();
  }

  /**
   * The dot for what is put back: a stamp by chance, since another replica may be drawing one too. If there are few
   * between what it must follow and the note, it is an ordinary write of this node.
   */
  private drawDot(keys: WritableKeyspace, db: Database, o: StoredKey): { actor?: number; to: number } {
    const to = keys.clock.next();
    const values = siblings(this.withoutItems, REGISTER).map((e) => e.hlc);
    const after = Math.max(db.floor, o.context().highestOf(REVIVER), this.notedAt - REVIVER_STAMPS, ...values);
    const room = this.notedAt - after;
    if (room < REVIVER_STAMPS / 1024) return { to };
    return { actor: REVIVER, to: this.notedAt - ((hash32(actorName(keys.actor) + to) >>> 0) % room) };
  }

  private restoreString(keys: WritableKeyspace, db: Database, o: StoredKey): void {
    const { withoutItems, deadlineEntry } = this;
    const { seen, witness } = this.key!;
    const s = o.toState();
    const isLost = (e: Entry) => s.find(e.field, e.actor, e.hlc) === null;
    const expired = [...withoutItems.nonItemEntries()].filter((e) => {
      const { actor, hlc } = firstWrite(e);
      return [REGISTER, CHUNK, RAISED, INCREMENT].includes(e.field.charAt(0)) && seen.has(actor, hlc);
    });
    if (expired.length === 0) return;
    if (siblings(s, REGISTER).some((e) => !withoutItems.context.has(e.actor, e.hlc))) {
      // another replica has put the value back, under a name that this copy's deadline does not know
      if (o.type === STRING && !isLost(deadlineEntry!) && laterDeadline(o.deadline, this.deadline) !== o.deadline)
        keys.writer.setDeadline(db, o, this.deadline);
      return;
    }
    // The expiry has recorded the sums of runs, which no longer count. They go into the base, so runs may go on.
    let counted = '0';
    const records: Addition[] = [];
    const fields = [...s.fields.keys(), ...withoutItems.fields.keys()];
    for (const run of new Set(fields.filter((f) => f[0] === RECORD || f[0] === INCREMENT).map((f) => f.slice(1)))) {
      const own = withoutItems.get(INCREMENT + run);
      if (own === null && !siblings(s, RECORD + run).some((e) => e.num >= witness!.hlc)) continue;
      const sum = recordedSum(s, run) ?? (own !== null && s.get(own.field) === null ? sumText(own) : null);
      if (sum === null) continue;
      counted = addDecimals(counted, subtractDecimals(sum, recordedSum(withoutItems, run) ?? '0'));
      // a replica may get the base before the expiry
      const old = siblings(s, RECORD + run);
      records.push({
        field: RECORD + run,
        data: sum,
        num: old.length > 0 ? Math.max(...old.map((e) => e.num)) : own!.hlc,
        aux: '',
      });
    }
    const put = (make: { removes?: EntryRef[]; adds: Addition[] }) => {
      const { actor, to } = this.drawDot(keys, db, o);
      keys.writer.commit(db, o, { ...make, actor }, to);
    };
    const adds: Addition[] = [];
    for (const field of new Set(expired.map((e) => e.field)))
      if ((field[0] === CHUNK || field[0] === RAISED) && s.get(field) === null)
        adds.push({ ...shownOf(withoutItems.get(field)!), aux: '' });
    const removes: EntryRef[] = [];
    const register = shownSibling(withoutItems, keys.scope.now);
    const isCounted = register === null || parseLongDouble(register.data) !== null;
    const needsBase = register === null ? expired.some((e) => e.field[0] === INCREMENT) : isLost(register);
    if (needsBase || (isCounted && counted !== '0')) {
      const num = o.type === STRING && o.deadline !== 0 ? laterDeadline(o.deadline, this.deadline) : this.deadline;
      for (const e of liveSiblings(withoutItems, keys.scope.now).reverse())
        if (e !== register && isLost(e)) put({ adds: [{ ...e, num }] });
      const base = register?.data ?? '0';
      adds.push({
        field: REGISTER,
        data: isCounted && counted !== '0' ? addDecimals(base, counted) : base,
        num,
        aux: '',
      });
      adds.push(...records);
      removes.push(...records.flatMap(({ field }) => siblings(s, field).map(refOf)));
      removes.push(...siblings(s, DEADLINE).map(refOf), ...(register === null ? [] : [refOf(register)]));
    }
    if (adds.length > 0) put({ removes, adds });
  }

  private restoreItems(keys: WritableKeyspace, db: Database, o: StoredKey): void {
    const { withoutItems, type } = this;
    const s = expandToState(o);
    const lost = new KeyState();
    for (const e of this.lost.entries())
      if (isItem(e.field) && s.find(e.field, e.actor, e.hlc) === null) lost.insert(copyOf(e));
    const isNews = (e: Entry) => !withoutItems.context.has(e.actor, e.hlc);
    const adds: Addition[] = [];
    for (const head of lost.itemsOf(type)?.all() ?? []) {
      const { field } = head;
      const all = siblings(lost, field);
      if (!all.some((e) => this.key?.hasExpired(e) || this.hasOutlived(e, s, keys.scope.now))) continue;
      // a value remembers when it was written, so that the later one of two still wins, and increments count once
      const isValue = type === HASH || type === ZSET || all.some((e) => e.aux !== '');
      const { data, num } = shownOf(head);
      if (isValue || (s.get(field) === null && !isGroup(field)))
        adds.push({ field, data, num, aux: isValue ? auxOfAll(head) : '' });
    }
    const back = new Set(adds.map((addition) => addition.field));
    for (const head of lost
      .collections()
      .find((items) => items.kind === FIELD_DEADLINE)
      ?.all() ?? []) {
      const values = siblings(s, fieldOfDeadline(head.field));
      if (values.some(isNews) || s.get(head.field) !== null) continue;
      if (back.has(fieldOfDeadline(head.field)) || (values.length > 0 && this.key?.hasExpired(head)))
        adds.push({ field: head.field, data: '', num: shownOf(head).num, aux: '' });
    }
    const head = s.get(headField(type));
    const needsHead = head === null && s.itemsOf(type) !== null;
    if (
      adds.length === 0 &&
      !needsHead &&
      !(type === STREAM && [...lost.entries()].some((e) => this.key!.hasExpired(e)))
    )
      return;
    const { actor, to } = this.drawDot(keys, db, o);
    const removes: EntryRef[] = [];
    if (type === STREAM) {
      const [items, merged] = [lost.itemsOf(STREAM)!, s.itemsOf(STREAM)];
      for (const group of merged === null ? [] : groupsOf(merged).all())
        for (const e of group.fields().flatMap((field) => siblings(s, field))) lost.insert(copyOf(e));
      for (const group of groupsOf(items).all()) {
        const item = groupItemAfterRewrite(group, items, keys.actor, Context.of(actor ?? keys.actor, to - 1, to));
        adds.push({ ...item, aux: '' });
        removes.push(...siblings(s, item.field).map(refOf));
      }
    }
    for (const field of [KEY_EXPIRED, FIELDS_EXPIRED]) {
      if (s.get(field) === null) continue;
      const note = new ExpiryNote(field, s.nonItemEntries());
      note.forget([...lost.entries()].filter((e) => field === KEY_EXPIRED || back.has(e.field)));
      removes.push(...siblings(s, field).map(refOf));
      adds.push(note.entry);
    }
    if (head === null || laterDeadline(headDeadline(s, type), this.deadline) !== headDeadline(s, type))
      adds.push(makeHead(type, this.deadline, isLarge(withoutItems, type)));
    keys.writer.commit(db, o, { removes, adds, actor }, to);
  }

  /** Has a field expired at a deadline that this copy has replaced by a later one? */
  private hasOutlived(e: Entry, merged: KeyState, now: number): boolean {
    if (!this.fields?.hasExpired(e)) return false;
    return siblings(merged, deadlineField(e.field)).some(
      (x) => x.num > now && this.withoutItems.context.has(x.actor, x.hlc),
    );
  }
}
