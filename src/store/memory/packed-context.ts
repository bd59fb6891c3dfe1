/**
 * Stores the causal context of a packed string (a key held as bytes, see `packed-records`) when the context has several
 * intervals. An interval is a range of one actor's write timestamps, so this happens when several nodes have written
 * the key, or one node before and after a restart. A string with packed entries (`packed-entries`) always stores its
 * context this way.
 *
 * The context follows the value in the record. It consists of its length, its hash, and the bytes of `Context.encode`.
 * An overwrite's event names the writes that it replaces in exactly this encoding. So this node can copy the bytes into
 * its own events, and compare them with other nodes' events, without building a `Context`.
 */
import { ByteReader, type ByteWriter, putU53, u53At } from '../../base/bytes.ts';
import { addHash, subtractHash } from '../../base/hash.ts';
import { tunable } from '../../base/tunable.ts';
import { ACTOR_BYTES, actorName, intervalHash } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { HLC_BYTES } from '../../crdt/core/entry.ts';
import { putU16, u16At } from './packed-collection.ts';

const HASH_AT = 2;
export const ENCODING_AT = 9;
/**
 * The limit on the intervals in a packed string's context, whose count must fit one byte. A string beyond the limit is
 * not packed.
 */
export const MAX_STRING_INTERVALS = tunable('packed-string-intervals', 64, 2);
const MAX_VARINT_BYTES = 8;
export const MAX_CONTEXT_BYTES =
  ENCODING_AT + 1 + MAX_STRING_INTERVALS.usual * (ACTOR_BYTES + HLC_BYTES + MAX_VARINT_BYTES);

export function packContext(w: ByteWriter, context: Context): void {
  const at = w.pos;
  w.ensure(HASH_AT);
  w.pos += HASH_AT;
  w.u53(context.hash());
  context.encode(w);
  putU16(w.buf, at, w.pos - at);
}

/** Packs a context that consists of one interval, like `packContext`. */
export function packInterval(w: ByteWriter, actor: number, from: number, to: number): void {
  const at = w.pos;
  w.ensure(HASH_AT);
  w.pos += HASH_AT;
  w.u53(intervalHash(actor, from, to));
  w.varint(1);
  w.rawStr(actorName(actor));
  w.u53(from);
  w.varint(to - from);
  putU16(w.buf, at, w.pos - at);
}

/** Returns the length in bytes of the packed context at offset `at`. */
export function packedContextBytes(buf: Buffer, at: number): number {
  return u16At(buf, at);
}

export function packedContextHash(buf: Buffer, at: number): number {
  return u53At(buf, at + HASH_AT);
}

export function unpackContext(buf: Buffer, at: number): Context {
  return Context.decode(new ByteReader(buf, at + ENCODING_AT, at + packedContextBytes(buf, at)));
}

/** Returns true if the eight bytes at offset `at` are the name of `actor`. */
export function isActorAt(buf: Buffer, at: number, actor: number): boolean {
  const name = actorName(actor);
  for (let i = 0; i < ACTOR_BYTES; i++) if (buf[at + i] !== name.charCodeAt(i)) return false;
  return true;
}

/**
 * A reusable cursor that finds one actor's latest interval (from, to] in a packed context, and can write a copy of the
 * context with that interval extended.
 */
export class LatestInterval {
  from = 0;
  to = 0;
  private actor = 0;
  /** The start and end offsets of the varint that holds the interval's length. */
  private lengthAt = 0;
  private lengthEnd = 0;

  /**
   * Finds the latest interval of `actor` in the packed context at offset `at`, and sets `from` and `to`. Returns false,
   * and sets both to 0, if the context has no interval of that actor.
   */
  find(buf: Buffer, at: number, actor: number): boolean {
    const end = at + packedContextBytes(buf, at);
    this.actor = actor;
    this.from = this.to = 0;
    for (let p = at + ENCODING_AT + 1; p < end;) {
      const start = p;
      const lengthAt = (p += ACTOR_BYTES + HLC_BYTES);
      let length = buf[p] & 127;
      for (let scale = 128; buf[p++] > 127; scale *= 128) length += (buf[p] & 127) * scale;
      if (!isActorAt(buf, start, actor)) continue;
      // An actor's intervals are stored in ascending order, so the last match is the latest.
      this.from = u53At(buf, start + ACTOR_BYTES);
      this.to = this.from + length;
      this.lengthAt = lengthAt;
      this.lengthEnd = p;
    }
    return this.to > 0;
  }

  /** Copies the packed context at offset `at` to `w`, and adds the timestamps (from, to] of the actor of `find`. */
  writeWith(w: ByteWriter, buf: Buffer, at: number, from: number, to: number): void {
    if (this.to > 0 && this.to === from) {
      this.writeExtended(w, buf, at, to);
      return;
    }
    const context = unpackContext(buf, at);
    context.add(this.actor, from, to);
    packContext(w, context);
  }

  /**
   * Copies the packed context at offset `at` to `w`, and extends the interval that `find` found so that it ends at
   * `to`. The copy's length and hash are updated.
   */
  writeExtended(w: ByteWriter, buf: Buffer, at: number, to: number): void {
    const { actor, from } = this;
    const start = w.pos;
    w.copy(buf, at, this.lengthAt);
    w.varint(to - from);
    w.copy(buf, this.lengthEnd, at + packedContextBytes(buf, at));
    const others = subtractHash(packedContextHash(buf, at), intervalHash(actor, from, this.to));
    putU16(w.buf, start, w.pos - start);
    putU53(w.buf, start + HASH_AT, addHash(others, intervalHash(actor, from, to)));
  }
}
