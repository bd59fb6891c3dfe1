/**
 * What this node has left alone, of keys on which it ran a command that another node may have run too.
 *
 * Two runs may remove different things: `LPOP` takes another element on each side of a cut. What only the run that
 * does not count has removed must come back. Once the sides have merged, no state tells who removed an entry. So this
 * node keeps a copy of the key, from which only its own commands remove. In doubt it names nothing: an entry that comes
 * back is a new write, and would undo somebody's removal.
 */
import type { ByteReader, ByteWriter } from '../base/bytes.ts';
import { LEFT_ALONE_BYTES, LEFT_ALONE_KEYS, LEFT_ALONE_MS } from '../base/limits.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../causality/actors.ts';
import type { Peer } from '../cluster/peers.ts';
import { ASK_LEFT_ALONE, type Rpc } from '../cluster/rpc.ts';
import type { KeyPlace, Keyspace } from '../store/keyspace.ts';
import { type ComesBack, MAX_KEPT_BYTES, type UndoRecord } from '../store/undo-log.ts';
import { decodeRefs, encodeRefs } from '../types/event.ts';
import { NONE } from '../types/kinds.ts';
import type { EntryRef, KeyState } from '../types/state.ts';

const ASK_MS = 2000;

interface Copy {
  readonly place: KeyPlace;
  readonly state: KeyState;
  readonly type: number;
  readonly bytes: number;
  /** It is good until this time, in wall-clock ms. */
  readonly until: number;
  /** It has followed this node's events up to this stamp. */
  followed: number;
}

const nameOf = (db: number, key: string) => `${db}:${key}`;

export class LeftAlone {
  private readonly rpc: Rpc;
  private readonly keys: Keyspace;
  /** The oldest comes first. */
  private readonly copies = new Map<string, Copy>();
  private bytes = 0;

  constructor(rpc: Rpc, keys: Keyspace) {
    this.rpc = rpc;
    this.keys = keys;
    rpc.on(ASK_LEFT_ALONE, (_, r, w) => this.answer(r, w));
  }

  /** A command that another node may have run before has run here on this key. */
  note(place: KeyPlace): void {
    const { keys } = this;
    const name = nameOf(place.db.index, place.key);
    this.drop(name);
    const o = keys.shard(place.db, place.slot).peek(place.key);
    if (o === undefined || o.type === NONE) return;
    const bytes = o.reckon();
    if (bytes > LEFT_ALONE_BYTES) return;
    const until = Math.min(keys.now + LEFT_ALONE_MS, o.dueAfter(0) || Number.POSITIVE_INFINITY);
    this.copies.set(name, { place, state: o.copyState(), type: o.type, bytes, until, followed: keys.clock.current() });
    this.bytes += bytes;
    this.trim();
  }

  /** A command of this node has made these changes. */
  follow(changes: UndoRecord): void {
    if (this.copies.size === 0) return;
    for (let c: UndoRecord | null = changes; c !== null; c = c.next) {
      const name = nameOf(c.o.db, c.o.key);
      const copy = this.copies.get(name);
      if (copy === undefined) continue;
      copy.followed = Math.max(copy.followed, c.to);
      // an increment replaces an entry without noting it
      if (c.whole || c.run !== 0 || c.displacedBytes > LEFT_ALONE_BYTES) this.drop(name);
      else
        for (const e of c.displaced)
          if (copy.state.find(e.field, e.actor, e.hlc) !== null) copy.state.removeOne(e.field, e.actor, e.hlc);
    }
    this.trim();
  }

  private trim(): void {
    for (const [name, { until }] of this.copies) {
      if (this.copies.size <= LEFT_ALONE_KEYS && this.bytes <= LEFT_ALONE_BYTES && until > this.keys.now) return;
      this.drop(name);
    }
  }

  private drop(name: string): void {
    this.bytes -= this.copies.get(name)?.bytes ?? 0;
    this.copies.delete(name);
  }

  /** Asks a node which of the entries that these changes have removed from a key it has left alone. */
  async ask(peer: Peer, { db, key }: KeyPlace, changes: UndoRecord | null): Promise<ComesBack> {
    const removed: EntryRef[] = [];
    for (let c = changes; c !== null; c = c.next)
      if (c.o.key === key && c.o.db === db.index && c.displacedBytes <= MAX_KEPT_BYTES) removed.push(...c.displaced);
    if (removed.length === 0) return () => false;
    const fill = (w: ByteWriter) => {
      w.u8(db.index);
      w.str(key);
      w.rawStr(actorName(this.keys.actor));
      encodeRefs(w, removed);
    };
    // earlier releases don't know the question
    const left = await this.rpc.call(peer, ASK_LEFT_ALONE, fill, ASK_MS).then(decodeRefs, () => []);
    return (e) => left.some((x) => x.hlc === e.hlc && x.actor === e.actor && x.field === e.field);
  }

  private answer(r: ByteReader, w: ByteWriter): void {
    const copy = this.copies.get(nameOf(r.u8(), r.str()));
    const asker = actorNumber(r.rawStr(ACTOR_BYTES));
    const asked = decodeRefs(r);
    const now = copy === undefined ? null : this.present(copy, asker);
    const isLeft = ({ field, actor, hlc }: EntryRef) => {
      // a newer value of its field stays
      for (let e = now!.get(field); e !== null; e = e.next)
        if (e.actor !== asker && !copy!.state.context.has(e.actor, e.hlc)) return false;
      return copy!.state.find(field, actor, hlc) !== null;
    };
    encodeRefs(w, now === null ? [] : asked.filter(isLeft));
  }

  /** The key's present state; null if anything may have removed entries, except the asker and what the copy followed. */
  private present({ place, state, type, until, followed }: Copy, asker: number): KeyState | null {
    const { keys } = this;
    const o = keys.shard(place.db, place.slot).peek(place.key);
    if (o === undefined || until <= keys.now || (o.type !== type && o.type !== NONE)) return null;
    const now = o.toState();
    const isKnown = (actor: number) =>
      actor === asker || now.context.max(actor) <= (actor === keys.actor ? followed : state.context.max(actor));
    return now.context.actors.every(isKnown) ? now : null;
  }
}
