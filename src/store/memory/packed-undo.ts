/**
 * Connects packed keys to the undo log. The undo log attaches a key's undo records to the key's `StoredKey` object, but
 * a packed key is held as bytes and has no object. So a small proxy holds the undo records for as long as the key's
 * writes may have to be rolled back. The undo records move along when the key is packed or unpacked.
 *
 * This is a hot path. A proxy is found by the hash in the key's record, and decodes the key's name only on demand.
 */

import { compareBytes, textOf } from '../../base/bytes.ts';
import { ChainedTable } from './chained-table.ts';
import type { PackedKeys } from './packed-keys.ts';
import { HAS_UNDO_RECORDS } from './packed-records.ts';
import type { RecordAddress } from './slab.ts';
import type { StoredKey } from './stored-key.ts';
import { arenaFor } from './undo-arena.ts';
import type { ChangedKey, UndoLog, UndoRecord } from './undo-log.ts';

class KeyProxy implements ChangedKey {
  changes: UndoRecord | null = null;
  nextInBucket: KeyProxy | null = null;
  readonly hash: number;
  readonly db: number;
  readonly slot: number;
  /** The key's name is buf[start, end). */
  private readonly buf: Buffer;
  private readonly start: number;
  private readonly end: number;

  constructor(packed: PackedKeys, address: RecordAddress) {
    this.hash = packed.hash(address);
    this.db = packed.db(address);
    this.slot = packed.slot(address);
    const at = packed.keyStart(address);
    const length = packed.keyLength(address);
    const w = arenaFor(length);
    this.buf = w.buf;
    this.start = w.pos;
    this.end = w.pos + length;
    w.copy(packed.bytes(address), at, at + length);
  }

  get key(): string {
    return textOf(this.buf, this.start, this.end);
  }

  isOf(packed: PackedKeys, address: RecordAddress): boolean {
    if (this.hash !== packed.hash(address) || this.db !== packed.db(address)) return false;
    const at = packed.keyStart(address);
    return compareBytes(this.buf, this.start, this.end, packed.bytes(address), at, packed.keyEnd(address)) === 0;
  }
}

export class PackedUndo {
  /** The proxies of the packed keys that have undo records. A key has at most one. */
  private readonly proxies = new ChainedTable<KeyProxy>();
  private readonly packed: PackedKeys;
  private readonly undoLog: UndoLog;

  /**
   * @param onFree called when a key's real object, not a proxy, has no undo records left
   */
  constructor(packed: PackedKeys, undoLog: UndoLog, onFree: (o: StoredKey) => void) {
    this.packed = packed;
    this.undoLog = undoLog;
    undoLog.onFree = (o) => {
      if (o instanceof KeyProxy) this.proxies.remove(o);
      else onFree(o as StoredKey);
    };
  }

  /** Adds an undo record for a write to a packed key, as `UndoLog.noteEvent` does for an object. */
  noteEvent(address: RecordAddress, from: number, to: number): UndoRecord {
    return this.undoLog.noteEvent(this.proxyOf(address) ?? this.newProxy(address), from, to);
  }

  /** Returns the proxy that holds a packed key's undo records, or null if the key has none. */
  proxyOf(address: RecordAddress): KeyProxy | null {
    return this.packed.flags(address) & HAS_UNDO_RECORDS ? this.find(address) : null;
  }

  /** Moves the undo records of a key that is being unpacked from its proxy to its new object `into`. */
  unpack(address: RecordAddress, into: StoredKey): void {
    const o = this.proxyOf(address);
    if (o === null) return;
    this.proxies.remove(o);
    moveChanges(o, into);
  }

  /** Moves the undo records of a key that is being packed from its object to a new proxy. */
  pack(from: StoredKey, address: RecordAddress): void {
    if (from.changes !== null) moveChanges(from, this.newProxy(address));
  }

  private find(address: RecordAddress): KeyProxy | null {
    let o = this.proxies.first(this.packed.hash(address));
    while (o !== null && !o.isOf(this.packed, address)) o = o.nextInBucket;
    return o;
  }

  private newProxy(address: RecordAddress): KeyProxy {
    const { packed, proxies } = this;
    // A record that was dropped, for example by a flush, leaves its proxy behind. That proxy is not this key's any
    // more.
    const former = this.find(address);
    if (former !== null) proxies.remove(former);
    packed.setFlags(address, packed.flags(address) | HAS_UNDO_RECORDS);
    const o = new KeyProxy(packed, address);
    proxies.add(o);
    return o;
  }
}

function moveChanges(from: ChangedKey, to: ChangedKey): void {
  to.changes = from.changes;
  for (let c = to.changes; c !== null; c = c.earlier) c.o = to;
  from.changes = null;
}
