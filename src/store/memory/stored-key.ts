/**
 * `StoredKey` represents one key in memory as a JavaScript object. The alternative is a packed record of bytes
 * (`packed-records`), which uses the flags defined here too.
 *
 * To save memory, nearly every object has one of three *simple forms*, which need no `KeyState`:
 * - a register (a string value) without siblings;
 * - a counter with one run (a series of increments by one actor) that spans the interval (from, to];
 * - a causal context without a value, for a tombstone or a missing key.
 *
 * In a simple form, the value's dot is (actor, to), and the causal context is `olderContext` joined with the actor's
 * interval of timestamps (from, to]. Any other key has a full `state`, and the fields `type`, `value` and `deadline`
 * (the expiry time) cache what clients see of that state.
 */

import { addHash } from '../../base/hash.ts';
import { parseSafeInteger } from '../../base/integer.ts';
import { intervalHash } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { orNone } from '../../crdt/collections/field-expiry.ts';
import { byTime } from '../../crdt/collections/field-expiry-index.ts';
import { Entry } from '../../crdt/core/entry.ts';
import type { Items } from '../../crdt/core/items.ts';
import { DEADLINE, HASH, INCREMENT, NONE, REGISTER, STRING, ZSET } from '../../crdt/core/kinds.ts';
import { runField } from '../../crdt/state/counter.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { siblingDeadline } from '../../crdt/strings/register.ts';
import type { UndoRecord } from './undo-log.ts';

/** Flag: the key has changed since a checkpoint last wrote it to disk. */
export const DIRTY = 1;
/** Flag: a running checkpoint has encoded the key, and has not committed yet. */
export const CHECKPOINTING = 2;
/**
 * Flags: the key's row on disk has a value (ROW_LIVE) and an expiry time (ROW_EXPIRES). The key counts stored on disk
 * include the key accordingly.
 */
export const ROW_LIVE = 4;
export const ROW_EXPIRES = 8;
/** Flag: the key has a row on disk, which holds a value or a tombstone. */
export const ROW_EXISTS = 16;
/** Flag: the key's simple form is a counter rather than a plain string value. */
export const COUNTER = 32;
/**
 * Flag: the string was modified in part since it was last set as a whole, so Redis would use its `raw` encoding. On a
 * collection, the flag means that Redis would use its large encoding.
 */
export const RAW = 512;
/** Flag: the value is the text of a float. Redis would use the `embstr` encoding even if it looks like an integer. */
export const TEXT = 1024;
/** Flag: the key has changed since its hash for the Merkle tree (`term`) was computed. */
export const STALE = 2048;
/** Flag: the key's hash (`term`) is included in its partition's Merkle tree. */
export const IN_TREE = 4096;
/** Flags: the key is included in its database's count of keys (COUNTED) and of keys with a TTL (COUNTED_EXPIRES). */
export const COUNTED = 128;
export const COUNTED_EXPIRES = 256;
/**
 * The position of the eight flag bits that hold the key's access frequency under an LFU policy (`store/disk/eviction`).
 */
export const USES_SHIFT = 19;
export const USES = 0xff << USES_SHIFT;
/** Flag: the key is included in `KeyAccounts.expiringHashes`, the count of hashes with field TTLs. */
export const COUNTED_FIELDS = 1 << 29;

/** The estimated bytes of a `StoredKey` without its name and value: the object, its numbers and its hash map entry. */
export const OBJECT_BYTES = 200;
/** The estimated overhead of a `KeyState` in bytes, without its entries. */
export const STATE_BYTES = 1200;
/** The estimated overhead in bytes of a CRDT entry that is held as an object. */
export const ENTRY_BYTES = 150;
/** The estimated overhead in bytes of a collection's item that is encoded in a B-tree leaf. */
export const ITEM_BYTES = 36;
/** The estimated overhead in bytes of each B-tree of a state after the first, such as that of a hash's field TTLs. */
const TREE_BYTES = 800;

/**
 * Returns the estimated size of a state's content: the bytes of all entries plus the overhead of each item. Leaves that
 * are only on disk are counted too.
 */
export function contentBytes({ bytes, count, fields }: KeyState): number {
  return bytes + (count - fields.size) * ITEM_BYTES;
}

/**
 * Returns `contentBytes` plus the size of the secondary indexes: a sorted set's order by score, which holds every
 * member again, and a hash's field TTLs ordered by time. An index counts even before it is built, because any read may
 * build it.
 */
export function indexedBytes(state: KeyState): number {
  const content = contentBytes(state);
  return content + (state.itemsOf(ZSET) === null ? 0 : content) + (state.deadlines?.size ?? 0) * ITEM_BYTES;
}

/**
 * Returns the memory that a state's items and indexes take, in bytes. Leaves can take much more than their items, for
 * example after most items have been removed.
 */
function itemBytes(state: KeyState): number {
  const { absent } = state;
  let leaves = 0;
  let indexes = 0;
  const all = state.collections();
  for (let i = 0; i < all.length; i++) {
    leaves += all[i].leafBytes;
    indexes += all[i].indexBytes + (i > 0 ? TREE_BYTES : 0);
  }
  const content = indexedBytes(state);
  return indexes + (absent === null ? Math.max(content, leaves) : Math.max(0, content - absent.savedBytes));
}

/**
 * The number of doubles that each `StoredKey` keeps in a shared array. V8 boxes an object field that holds a number of
 * more than 31 bits, which burdens the garbage collector. So sixteen keys share one array of unboxed doubles, which is
 * freed with the last of those keys.
 */
const NUMBERS = 4;
const BLOCK_NUMBERS = 16 * NUMBERS;
/** A template array of zeros. It is first filled with a fraction, so that V8 stores its elements as doubles. */
const EMPTY_BLOCK = Array.from({ length: BLOCK_NUMBERS }, () => 0.5).fill(0);
let block = EMPTY_BLOCK.slice();
let free = 0;

export class StoredKey {
  readonly key: string;
  readonly slot: number;
  readonly db: number;
  type = NONE;
  /** A string's value, where a number represents its decimal text. Null if the value is only in `bytes`. */
  value: string | number | null = null;
  /** The value of a string that is edited in parts, for example by `APPEND`. Writes change this buffer in place. */
  bytes: Buffer | null = null;
  /** The length of the value in `bytes`. The rest of the buffer is spare capacity. */
  length = 0;
  /**
   * The expiry time in ms since 1970, or 0 for never. A hash whose fields all have TTLs expires with its last field,
   * unless its own TTL ends earlier.
   */
  deadline = 0;
  olderContext: Context | null = null;
  state: KeyState | null = null;
  /** The key's newest undo record, or null if no change to the key can be rolled back. */
  changes: UndoRecord | null = null;
  flags = 0;
  /** The index, plus one, of the `timing-wheel` bucket in which the key's expiry is scheduled, or 0 for none. */
  bucketId = 0;
  /** The shared array that holds this key's `actor`, `from`, `to` and `term`, starting at index `at`. */
  private readonly numbers: number[];
  private readonly at: number;
  /** The time of the key's last access, in seconds. */
  used = 0;
  /** The key's estimated memory use in bytes, as last counted by `KeyAccounts`. */
  cost = 0;

  constructor(key: string, slot: number, db: number) {
    this.key = key;
    this.slot = slot;
    this.db = db;
    if (free === BLOCK_NUMBERS) {
      block = EMPTY_BLOCK.slice();
      free = 0;
    }
    this.numbers = block;
    this.at = free;
    free += NUMBERS;
  }

  get actor(): number {
    return this.numbers[this.at];
  }
  set actor(x: number) {
    this.numbers[this.at] = x;
  }

  get from(): number {
    return this.numbers[this.at + 1];
  }
  set from(x: number) {
    this.numbers[this.at + 1] = x;
  }

  get to(): number {
    return this.numbers[this.at + 2];
  }
  set to(x: number) {
    this.numbers[this.at + 2] = x;
  }

  /**
   * The hash that this key contributes to its partition's Merkle tree, or 0 for none (`cluster/repair/merkle-trees`).
   */
  get term(): number {
    return this.numbers[this.at + 3];
  }
  set term(x: number) {
    this.numbers[this.at + 3] = x;
  }

  /** True if the key has no full state and its whole causal context is the interval (from, to], which may be empty. */
  get hasOneInterval(): boolean {
    return this.state === null && this.olderContext === null;
  }

  isLive(now: number): boolean {
    return this.type !== NONE && (this.deadline === 0 || this.deadline > now);
  }

  /**
   * True if the key should be packed into bytes, where possible, even while it is in use. Small collections, integer
   * counters and strings with several writers are fastest when packed. Hashes that have had field TTLs and most other
   * strings with a full state are not, because a later write would probably unpack them again.
   */
  get isBetterPacked(): boolean {
    const { state } = this;
    if (state === null) return this.olderContext !== null || (this.flags & COUNTER) !== 0;
    if (this.type !== STRING) return !state.mayHaveFieldDeadlines;
    // A value plus a separate expiry entry is typical of a session key that `EXPIRE` keeps alive.
    if (state.count === 2 && state.fields.has(REGISTER) && state.fields.has(DEADLINE)) return true;
    let hasRun = false;
    for (const { field, data } of state.fields.values()) {
      if (field.charAt(0) !== INCREMENT) continue;
      if (data !== '') return false;
      hasRun = true;
    }
    return hasRun && typeof this.value === 'string' && !Number.isNaN(parseSafeInteger(this.value));
  }

  /**
   * Returns the expiry times of the hash's fields, or null if there are none. Also returns null if the key is not a
   * hash, even though its state may still hold a hash that lost to a concurrent write of another type.
   */
  get fieldDeadlines(): Items | null {
    return this.type === HASH ? (this.state?.deadlines ?? null) : null;
  }

  /**
   * True if any field of the hash has an expiry time. A field that was made persistent keeps an expiry entry, which
   * does not count.
   */
  get hasExpiringFields(): boolean {
    const { fieldDeadlines } = this;
    return fieldDeadlines !== null && orNone(byTime(fieldDeadlines).at(0)?.num ?? 0) !== 0;
  }

  /**
   * Returns the earliest expiry time after `time` of the key, one of its siblings or one of its hash fields. Returns 0
   * if there is none.
   */
  dueAfter(time: number): number {
    let due = this.deadline > time ? this.deadline : 0;
    const { state } = this;
    if (state === null) return due;
    const note = (at: number) => {
      if (at > time && (due === 0 || at < due)) due = at;
    };
    for (let e = state.get(REGISTER); e !== null; e = e.next) note(siblingDeadline(state, e));
    const { fieldDeadlines } = this;
    if (fieldDeadlines === null) return due;
    const order = byTime(fieldDeadlines);
    const next = order.at(time === 0 ? 0 : order.countBelow(time, true));
    if (next !== null) note(orNone(next.num));
    return due;
  }

  /** Returns a copy of the key's causal context. */
  context(): Context {
    if (this.state !== null) return this.state.context.clone();
    const c = this.olderContext?.clone() ?? new Context();
    if (this.to > 0) c.add(this.actor, this.from, this.to);
    return c;
  }

  /** Returns the highest timestamp in the key's causal context. */
  highestTimestamp(): number {
    if (this.state !== null) return this.state.context.highest();
    return this.olderContext === null ? this.to : Math.max(this.to, this.olderContext.highest());
  }

  /**
   * Returns the exclusive lower bound of the actor's first interval in the key's causal context, or 0 if the actor has
   * no interval.
   */
  timestampBeforeFirstOf(actor: number): number {
    const { actors, froms } = this.state?.context ?? this.context();
    return froms[actors.indexOf(actor)] ?? 0;
  }

  /** Returns the hash of the key's causal context, without building a `Context`. */
  contextHash(): number {
    if (this.state !== null) return this.state.context.hash();
    if (this.to === 0) return 0;
    const own = intervalHash(this.actor, this.from, this.to);
    return this.olderContext === null ? own : addHash(own, this.olderContext.hash());
  }

  /** Returns the key's full state. For a key in a simple form it builds a new state, and leaves the key unchanged. */
  toState(): KeyState {
    if (this.state !== null) return this.state;
    const s = new KeyState(this.context());
    if (this.type === STRING) {
      if (this.flags & COUNTER) {
        s.insert(new Entry(runField(this.actor, this.from + 1), this.actor, this.to, '', this.value as number));
      } else s.insert(new Entry(REGISTER, this.actor, this.to, String(this.value), this.deadline));
    }
    return s;
  }

  /** Returns a copy of the key's full state, which the caller may change without affecting the key. */
  copyState(): KeyState {
    return this.state === null ? this.toState() : this.state.clone();
  }

  /** Returns a string's value as text. A value held in `bytes` is converted and cached. */
  text(): string {
    const v = this.value;
    if (typeof v === 'string') return v;
    if (v !== null) return String(v);
    if (this.bytes === null) return '';
    return (this.value = this.bytes.latin1Slice(0, this.length));
  }

  /** Returns the length of a string's value in bytes. */
  size(): number {
    const v = this.value;
    if (typeof v === 'string') return v.length;
    if (v !== null) return String(v).length;
    return this.length;
  }

  estimateBytes(): number {
    let cost = OBJECT_BYTES + this.key.length;
    if (typeof this.value === 'string') cost += this.value.length;
    if (this.bytes !== null) cost += this.bytes.length;
    if (this.state !== null) {
      const { fields, recentBytes, rememberedRemovals } = this.state;
      const objects = fields.size + (rememberedRemovals?.size ?? 0);
      cost += STATE_BYTES + recentBytes + objects * ENTRY_BYTES + itemBytes(this.state);
    } else if (this.olderContext !== null) cost += 100;
    return cost;
  }
}
