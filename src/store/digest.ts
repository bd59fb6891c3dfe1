/**
 * Computes `DEBUG DIGEST`: one hash over the keys, values, siblings and expiry times of some partitions.
 *
 * Causal contexts, tombstones and expired keys are left out, so the digest compares what clients can read, whatever the
 * replicas' histories. As in Redis, the digest is the XOR of the keys' hashes, so keys in memory and rows on disk can
 * be read in any order.
 */

import { hash } from 'node:crypto';
import { keyTooLarge } from '../base/errors.ts';
import { RANGE_PAGE_ROWS } from '../base/limits.ts';
import { tunable } from '../base/tunable.ts';
import { itemsShown, orNone } from '../crdt/collections/field-expiry.ts';
import { STRING, ZSET } from '../crdt/core/kinds.ts';
import { liveSiblings } from '../crdt/strings/register.ts';
import { partitionRange } from '../merkle/tree.ts';
import { sleep, type Timers } from '../ports/clock.ts';
import { slotOfPosition } from '../ring/position.ts';
import { readRange } from './disk/pages.ts';
import { decodeObject, leafSummaryOfRow, readEntries } from './disk/rows.ts';
import type { Database, KeyPlace } from './keyspace/database.ts';
import { StoredKey } from './memory/stored-key.ts';
import type { Store } from './store.ts';
import { deadlineOf } from './write/collections.ts';

const DIGEST_BYTES = 20;
/** After about this many keys, the digest pauses between partitions so that clients can run. */
const SLICE_KEYS = tunable('digest-slice-keys', 2000, 1);

function hashOf(parts: (string | number)[]): Buffer {
  const text = parts.map((p) => `${String(p).length}:${p}`).join('');
  return hash('sha1', Buffer.from(text, 'latin1'), 'buffer');
}

/** Hashes what clients can read of a key, in an order that is the same on every node. */
function hashOfContent(store: Store, o: StoredKey, parts: (string | number)[]): Buffer {
  parts.push(o.type, deadlineOf(o));
  if (o.type === STRING) {
    parts.push(o.text());
    const siblings = o.state === null ? [] : liveSiblings(o.state, store.keys.scope.now);
    for (const e of siblings.slice(1)) parts.push(e.data, e.num);
    return hashOf(parts);
  }
  const { now } = store.keys.scope;
  itemsShown(o.state!, o.type, now)?.walk(0, 1, ({ field, data }) => parts.push(field, o.type === ZSET ? '' : data));
  o.fieldDeadlines?.walk(0, 1, ({ field, num }) => orNone(num) > now && parts.push(field, num));
  return hashOf(parts);
}

class Digest {
  readonly sum = Buffer.alloc(DIGEST_BYTES);
  keys = 0;
  private readonly store: Store;

  constructor(store: Store) {
    this.store = store;
  }

  add(db: number, o: StoredKey): void {
    if (!this.store.keys.isLive(o)) return;
    this.keys++;
    const hash = hashOfContent(this.store, o, [db, o.key]);
    for (let i = 0; i < DIGEST_BYTES; i++) this.sum[i] ^= hash[i];
  }
}

/** Returns the hash of a key's value as 40 hex digits, or zeros if the key does not exist. The name is not hashed. */
export function digestOfValue(store: Store, o: StoredKey | null): string {
  if (o === null) return '0'.repeat(2 * DIGEST_BYTES);
  return hashOfContent(store, o, []).toString('hex');
}

/** Returns the hash of the live keys of these partitions as 40 hex digits, or zeros if there are none. */
export function digestOf(store: Store, timers: Timers, partitions: readonly number[]): Promise<string> {
  return store.regrouper.walk(() => sumUp(store, timers, partitions));
}

async function sumUp(store: Store, timers: Timers, partitions: readonly number[]): Promise<string> {
  const digest = new Digest(store);
  let keysAtPause = 0;
  for (const p of partitions) {
    for (let i = 0; i < store.keys.databasesByNumber.length; i++)
      await addPartition(store, digest, i, store.keys.databasesByNumber[i], p);
    if (!SLICE_KEYS.isReachedBy(digest.keys - keysAtPause)) continue;
    keysAtPause = digest.keys;
    await sleep(timers, 1);
  }
  return digest.sum.toString('hex');
}

async function addPartition(store: Store, digest: Digest, name: number, db: Database, p: number): Promise<void> {
  const { keys, engine, keyCache } = store;
  if (db.shards[p].pendingReplay !== null) await keys.catchUp(db, p);
  const shard = db.shards[p];
  const seen = new Set<string>();
  if (!shard.complete) {
    const { first, span } = partitionRange(p, keys.partitions);
    const end = first + span;
    for (let from = first; from < end;) {
      const { rows, next } = await readRange(engine, db.index, from, end, RANGE_PAGE_ROWS.value);
      for (const row of store.damage.withoutDeletedRows(rows)) {
        if (seen.has(row.key)) continue;
        let o = shard.peek(row.key);
        if (o?.state?.absent) continue;
        if (o === undefined) {
          if ((leafSummaryOfRow(row)?.bytes ?? 0) > keyCache.loadLimit) throw keyTooLarge(keyCache.loadLimit);
          o = new StoredKey(row.key, slotOfPosition(row.pos), row.db);
          decodeObject(keys, o, row.state, await readEntries(engine, row));
        }
        seen.add(row.key);
        digest.add(name, o);
      }
      from = next;
    }
  }
  const partial: KeyPlace[] = [];
  for (const o of shard.values()) {
    if (seen.has(o.key)) continue;
    if (o.state?.absent) partial.push(keys.partialKeys.placeOf(o));
    else digest.add(name, o);
  }
  for (const place of partial) {
    while (!keys.isResident(db, place.key, place.slot)) {
      if (keyCache.bytesOf([place]) > keyCache.loadLimit) throw keyTooLarge(keyCache.loadLimit);
      await keyCache.load([place], keyCache.loadLimit);
    }
    const o = keys.shard(db, place.slot).peek(place.key);
    if (o !== undefined) digest.add(name, o);
  }
}
