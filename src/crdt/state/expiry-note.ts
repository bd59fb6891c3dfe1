/**
 * What an expiry has taken. A node that removes a key or a field while it may have missed a later deadline leaves this
 * note in the same event. It tells the removal from a delete: a replica that has the later deadline puts back what the
 * note names, and nothing else (`store/write/extended-ttl`).
 *
 * A note stays while the key expires again or is created anew. A delete or an overwrite removes it like any entry,
 * and covers whatever is put back for it.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { hash32 } from '../../base/hash.ts';
import { EXPIRED_NAMES } from '../../base/limits.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import type { Dot } from '../../causality/dot.ts';
import type { Entry } from '../core/entry.ts';
import type { Addition } from '../core/event.ts';
import { EXPIRED, INCREMENT, isItem, RECORD } from '../core/kinds.ts';
import { runStart } from './counter.ts';
import type { KeyState } from './state.ts';

/** The fields of the two notes: the key has expired, or fields of a hash have. */
export const KEY_EXPIRED = `${EXPIRED}k`;
export const FIELDS_EXPIRED = `${EXPIRED}f`;

/**
 * The actor of what is put back, whichever node does it. Its stamps lie before the expiry, so a delete can cover them
 * before it has heard of them.
 */
export const REVIVER = actorNumber('\0revived');

export function isExpiryNote({ field }: { field: string }): boolean {
  return field.charAt(0) === EXPIRED;
}

export function hasExpiryNotes({ fields }: KeyState): boolean {
  return fields.has(KEY_EXPIRED) || fields.has(FIELDS_EXPIRED);
}

export class ExpiryNote {
  /** The latest deadline of the key that has passed, and the key's context at that time. */
  deadline = 0;
  readonly seen = new Context();
  /** A write that the key still had. A replica that has not seen it holds something that was deleted before. */
  witness: Dot | null = null;
  /** Up to which stamp items were taken, by the hashes of their fields; null if there were too many: it names all. */
  private expiredUpTo: Map<number, number> | null = new Map();
  private readonly field: string;

  /** Reads and combines the notes with this field among the entries. */
  constructor(field: string, entries: Iterable<Addition>) {
    this.field = field;
    for (const e of entries) {
      if (e.field !== field) continue;
      const r = ByteReader.latin1(e.data);
      this.deadline = Math.max(this.deadline, e.num);
      this.seen.join(Context.decode(r));
      this.show({ actor: actorNumber(r.rawStr(ACTOR_BYTES)), hlc: r.u53() });
      if (r.u8() === 0) this.expiredUpTo = null;
      while (!r.done) this.name(r.varint(), r.u53());
    }
  }

  /** The note for a key that expires at this deadline. */
  static ofKey(state: KeyState, deadline: number): ExpiryNote {
    const note = ExpiryNote.continueFrom(KEY_EXPIRED, state);
    note.deadline = Math.max(note.deadline, deadline);
    if (state.count > EXPIRED_NAMES) note.expiredUpTo = null;
    const until = state.context.highest();
    if (note.expiredUpTo !== null)
      for (const e of state.entries()) if (isItem(e.field)) note.name(hash32(e.field), until);
    return note;
  }

  /** The note for these fields of a hash, which are due. */
  static ofFields(state: KeyState, fields: Iterable<{ field: string }>): ExpiryNote {
    const note = ExpiryNote.continueFrom(FIELDS_EXPIRED, state);
    const until = state.context.highest();
    for (const { field } of fields) {
      if (note.expiredUpTo === null) break;
      note.name(hash32(field), until);
    }
    return note;
  }

  /** Goes on from the state's earlier notes. */
  private static continueFrom(field: string, state: KeyState): ExpiryNote {
    const note = new ExpiryNote(field, state.nonItemEntries());
    note.seen.join(state.context);
    if (note.witness !== null) return note;
    // any would do, and the oldest is the one that most replicas have seen
    let left = EXPIRED_NAMES;
    for (const e of state.entries()) {
      if (e.field.charAt(0) !== RECORD && !isExpiryNote(e)) note.show(firstWrite(e));
      if (--left < 0 && note.witness !== null) break;
    }
    return note;
  }

  private show(dot: Dot): void {
    if (this.witness === null || dot.hlc < this.witness.hlc) this.witness = dot;
  }

  private name(hash: number, until: number): void {
    if (this.expiredUpTo === null || (this.expiredUpTo.get(hash) ?? 0) > until) return;
    if (this.expiredUpTo.set(hash, until).size > EXPIRED_NAMES) this.expiredUpTo = null;
  }

  /** Has this item expired? It may have been removed otherwise. */
  hasExpired({ field, actor, hlc }: Entry): boolean {
    return this.expiredUpTo === null ? this.seen.has(actor, hlc) : hlc <= (this.expiredUpTo.get(hash32(field)) ?? 0);
  }

  /** These items are back. No other replica may put them back once more, since they may be deleted by then. */
  forget(items: readonly Addition[]): void {
    if (this.field === KEY_EXPIRED) this.expiredUpTo ??= new Map();
    for (const { field } of items) this.expiredUpTo?.delete(hash32(field));
  }

  get entry(): Addition {
    const w = new ByteWriter(256);
    this.seen.encode(w);
    w.rawStr(actorName(this.witness!.actor));
    w.u53(this.witness!.hlc);
    w.u8(this.expiredUpTo === null ? 0 : 1);
    for (const [hash, until] of this.expiredUpTo ?? []) {
      w.varint(hash);
      w.u53(until);
    }
    return { field: this.field, data: w.latin1(), num: this.deadline, aux: '' };
  }
}

/** An entry's dot; for a run of increments, that of its first step. */
export function firstWrite({ field, actor, hlc }: Entry): Dot {
  return { actor, hlc: field.charAt(0) === INCREMENT ? runStart(field) : hlc };
}

/** The notes of a state, for an event that covers it. @param fresh takes the place of those with its field */
export function carriedNotes(state: KeyState, fresh: Addition | null = null): Addition[] {
  const fields = [KEY_EXPIRED, FIELDS_EXPIRED].filter((field) => field === fresh?.field || state.get(field) !== null);
  return fields.map((field) => (field === fresh?.field ? fresh : new ExpiryNote(field, state.nonItemEntries()).entry));
}
