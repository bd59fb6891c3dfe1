/**
 * Reads all keys of a data directory that no server is using, including siblings and writes that are only in the
 * journal.
 *
 * The files are copied, and the copy is opened as a server would open it. The original must stay untouched, but reading
 * a write-ahead log creates files beside it, and replaying a journal changes the store. From damaged files, the
 * readable data is returned and the rest is reported.
 */

import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { ByteReader } from '../../base/bytes.ts';
import { GrammeError } from '../../base/errors.ts';
import { MAX_SHARDS } from '../../base/limits.ts';
import { pushAll } from '../../base/lists.ts';
import { atOnce } from '../../base/time-slices.ts';
import { msOfHlc } from '../../causality/clock.ts';
import type { Dot } from '../../causality/dot.ts';
import { nameOf } from '../../cluster/leases/lock-table.ts';
import { deadlineOfField } from '../../crdt/collections/field-expiry.ts';
import { encodeParts, firstRank, idText, isEntry, lastIdOf, topId } from '../../crdt/collections/stream.ts';
import { indexOfStream } from '../../crdt/collections/stream-index.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import { listOf, shownOf } from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { BLOOM, BLOOM_ITEMS, INCREMENT, isModuleType, NONE, RAISED, STREAM, STRING } from '../../crdt/core/kinds.ts';
import { documentText } from '../../crdt/documents/print.ts';
import { endsOf, liveSiblings } from '../../crdt/strings/register.ts';
import { PRIVATE_FILE_MODE } from '../../platform/os/backup-permissions.ts';
import { readLosses } from '../../platform/os/loss-file.ts';
import { systemClock, systemHost, systemRandom, systemTimers } from '../../platform/os/system.ts';
import { SUFFIXES } from '../../platform/sqlite/conversion.ts';
import { isInUse, SqliteEngine } from '../../platform/sqlite/engine.ts';
import { DATA, hasLog, JOURNAL, longSuffixes, NODE, OLD_GROUPS, OLD_JOURNAL } from '../../platform/sqlite/files.ts';
import type { Log } from '../../ports/log.ts';
import { framePayload } from '../../rdb/encoding.ts';
import { writeFilter } from '../../rdb/filters.ts';
import { dumpValue } from '../../rdb/values.ts';
import { POSITIONS } from '../../ring/position.ts';
import { firstBatch } from '../../store/disk/batch-loads.ts';
import { readRecord } from '../../store/journal/records.ts';
import type { Database, KeyPlace } from '../../store/keyspace/database.ts';
import { REMOVES_NOTHING } from '../../store/keyspace/removal-rules.ts';
import { logFiles } from '../../store/log/format.ts';
import { GROUP_LOGS } from '../../store/log/group-logs.ts';
import { fewerPartitions } from '../../store/memory/shard.ts';
import { COUNTER, type StoredKey } from '../../store/memory/stored-key.ts';
import { Store } from '../../store/store.ts';
import { deadlineOf } from '../../store/write/collections.ts';
import { applyGroupEntries } from './group-entries.ts';

const PARTITIONS = 1024;
const DATABASES = 16;
const LOAD_KEYS = 256;
const MEMORY_BYTES = Math.min(256 * 1024 * 1024, systemHost.totalMemoryBytes() / 8);
const CACHE_BYTES = 32 * 1024 * 1024;
/** The most attempts to open a copy. Each failed attempt sets one damaged file aside, and there are three files. */
const MAX_OPENS = 4;

/** The size of a batch in items, and its approximate size in bytes. */
const BATCH_ITEMS = 1000;
const BATCH_BYTES = 1024 * 1024;

export interface WriteInfo {
  /**
   * The dots of the writes that made the value. There is one, unless it was incremented or patched, or has siblings.
   */
  dots: Dot[];
  /** The time of the last write, in ms since 1970. */
  at: number;
  /** The expiry time in ms since 1970, or 0 for none. */
  deadline: number;
}

export interface Sibling extends WriteInfo {
  value: string;
}

export interface SalvagedItem extends WriteInfo {
  item: Item;
  /** The item's own deadline, which only fields of hashes have; 0 for none. */
  ownDeadline: number;
}

interface SalvagedBase {
  /** The database's number, as clients know it. */
  db: number;
  /** The key's name. Like the values, it has one character per byte. */
  key: string;
  deadline: number;
  /** True if the key's latest write comes from a key group's log, and may not have been committed (`group-entries`). */
  isInDoubt?: true;
}

export interface SalvagedString extends SalvagedBase {
  type: typeof STRING;
  /** True if the value contains increments, so that it can't be written as a sibling beside another count. */
  counter: boolean;
  siblings: Sibling[];
}

/** A key of any type but string. It may have millions of items, so they are decoded batch by batch. */
export interface SalvagedCollection extends SalvagedBase {
  type: number;
  /** True if there may be more than one batch. */
  isLarge: boolean;
  batches(): Generator<SalvagedItem[]>;
}

export type SalvagedKey = SalvagedString | SalvagedCollection;

/** A key with its size in memory. The store unloads none of its items until `unpin` is called. */
export type PinnedKey = SalvagedKey & { isLarge?: boolean; bytes: number; unpin(): void };

/** Copies a file and makes the copy private and writable, because the original may be open to all or read-only. */
export function copyWritable(from: string, to: string): void {
  fs.copyFileSync(from, to, fs.constants.COPYFILE_FICLONE);
  fs.chmodSync(to, PRIVATE_FILE_MODE);
}

/**
 * Copies the data files into an empty directory. A missing file is replaced by its latest version that was set aside as
 * damaged.
 */
function copyFiles(from: string, to: string, damage: string[]): void {
  const names = fs.readdirSync(from);
  const isBeside = (file: string) =>
    /-(wal|shm|\d+)$/.test(file) && names.includes(file.slice(0, file.lastIndexOf('-')));
  const copy = (source: string, name = source) => copyWritable(path.join(from, source), path.join(to, name));
  for (const log of [JOURNAL, GROUP_LOGS]) for (const name of logFiles(log, names)) copy(name);
  let hasKeys = hasLog(from, JOURNAL);
  for (const name of [DATA, OLD_JOURNAL, NODE, OLD_GROUPS]) {
    let source = name;
    if (!names.includes(name)) {
      // The name of a damaged file includes the time at which it was set aside, so sorting puts the latest last.
      const aside = names.filter((n) => n.startsWith(`${name}.damaged-`) && !isBeside(n)).sort();
      if (aside.length === 0 || name === OLD_GROUPS || (name === OLD_JOURNAL && hasLog(from, JOURNAL))) continue;
      source = aside[aside.length - 1];
      damage.push(`there is no ${name}: ${source} is read instead`);
    }
    hasKeys ||= name === DATA || name === OLD_JOURNAL;
    for (const suffix of [...SUFFIXES, ...longSuffixes(path.join(from, source))])
      if (suffix !== '-shm' && names.includes(source + suffix)) copy(source + suffix, name + suffix);
  }
  if (!hasKeys) throw new Error(`${from} is not a data directory: it has neither ${DATA} nor a journal`);
}

export async function refuseIfInUse(directory: string): Promise<void> {
  if (await isInUse(directory)) throw new Error(`${directory} is in use by a server; stop it first`);
}

/** Returns the number of databases that the rows and the journal use. */
async function databasesIn(engine: SqliteEngine): Promise<number> {
  const meta = await engine.getMeta('rows.meta');
  let n = meta === null ? DATABASES : (JSON.parse(meta.latin1Slice()) as { keys: number[] }).keys.length;
  await engine.readJournal(async ({ bytes }) => {
    const r = new ByteReader(bytes);
    for (let record = readRecord(r); record !== null; record = readRecord(r))
      n = Math.max(n, 1 + ('db' in record ? record.db : Math.max(record.a, record.b)));
  });
  return n;
}

async function openStore(directory: string, log: Log): Promise<Store> {
  const make = () => new SqliteEngine({ directory, log, cacheBytes: CACHE_BYTES, isSalvage: true });
  const first = make();
  let databases: number;
  try {
    await first.open();
    databases = await databasesIn(first);
  } finally {
    await first.close().catch(() => {});
  }
  const engine = make();
  try {
    const store = await Store.open({
      engine,
      clock: systemClock,
      timers: systemTimers,
      random: systemRandom,
      log,
      databases,
      partitions: fewerPartitions(databases, PARTITIONS, MAX_SHARDS),
      maxSiblings: Number.MAX_SAFE_INTEGER,
      memory: { keys: MEMORY_BYTES, objects: MEMORY_BYTES },
      sync: 'no',
      sole: false,
      isSalvage: true,
    });
    // Active expiry is turned off, because expired keys are reported too.
    store.expiry.active = false;
    store.start(REMOVES_NOTHING);
    return store;
  } catch (error) {
    await engine.close().catch(() => {});
    throw error;
  }
}

/** A store that is open on a copy of a data directory. */
export interface StoreCopy {
  store: Store;
  directory: string;
  /** Descriptions of what could not be read. */
  damage: string[];
  remove(): void;
}

export async function openSalvage(directory: string, work?: string): Promise<Salvage> {
  const copy = await openCopy(directory, work);
  for (const finding of await readLosses(directory)) copy.damage.push(`the node had lost data: ${finding}`);
  return new Salvage(copy, await readGroupLogs(copy));
}

/** Brings the entries of the groups' logs into the copy. Resolves with the names of the keys that are in doubt. */
function readGroupLogs({ store, damage }: StoreCopy): Promise<Set<string>> {
  return applyGroupEntries(store).catch((error) => {
    damage.push(`${GROUP_LOGS} can't be read, so the latest writes to groups may be missing: ${String(error)}`);
    return new Set();
  });
}

/**
 * Copies a data directory, and opens a store on the copy.
 * @param work the directory for the copy, which is removed by `remove` or when the process ends
 */
export async function openCopy(directory: string, work: string = os.tmpdir()): Promise<StoreCopy> {
  if (!fs.existsSync(directory)) throw new Error(`${directory} does not exist`);
  await refuseIfInUse(directory);
  const copy = fs.mkdtempSync(path.join(work, 'gramme-recover-'));
  const remove = () => {
    process.off('exit', remove);
    fs.rmSync(copy, { recursive: true, force: true });
  };
  process.once('exit', remove);
  const damage: string[] = [];
  const found = (fields: object, message: string) => {
    damage.push(`${message} ${JSON.stringify(fields)}`);
  };
  const log: Log = { debug() {}, info() {}, warn: found, error: found };
  try {
    copyFiles(directory, copy, damage);
    // A server that has started meanwhile may have written during the copy.
    await refuseIfInUse(directory);
    for (let tries = 1; ; tries++) {
      try {
        const store = await openStore(copy, log);
        // Missing files are reported too, because no error has named them. `node.db` is left out since it holds no
        // keys.
        const gone = store.engine.losses!.findings.filter((finding) => /^(?!node).* was missing/.test(finding));
        pushAll(damage, gone);
        return { store, directory: copy, damage, remove };
      } catch (error) {
        if (!(error instanceof GrammeError) || error.code !== 'DATA_DAMAGED' || tries === MAX_OPENS) throw error;
        damage.push(error.message.replace(/ and has been set aside.*/, ': the rest is read without it'));
      }
    }
  } catch (error) {
    remove();
    throw error;
  }
}

export class Salvage {
  /** Descriptions of what could not be read. */
  readonly damage: string[];
  /** The names of the keys that the entries of the groups' logs have changed or deleted. */
  readonly inDoubt: ReadonlySet<string>;
  private readonly store: Store;
  private readonly remove: () => void;

  constructor({ store, damage, remove }: StoreCopy, inDoubt: ReadonlySet<string>) {
    this.inDoubt = inDoubt;
    this.store = store;
    this.damage = damage;
    this.remove = remove;
  }

  async *keys(): AsyncGenerator<PinnedKey> {
    const { databasesByNumber } = this.store.keys;
    for (const [n, db] of databasesByNumber.entries()) {
      if (await this.isEmpty(db)) continue;
      for (let p = 0; p < db.shards.length; p++) yield* this.partition(db, n, p);
    }
  }

  /**
   * Returns true if a database has no keys. It reads the rows, because the counts of a damaged directory may be wrong.
   */
  private async isEmpty(db: Database): Promise<boolean> {
    if (db.shards.some((shard) => shard.size > 0)) return false;
    const rows = await this.store.engine.range(db.index, 0, POSITIONS, 1).catch(() => null);
    return rows?.length === 0;
  }

  private async *partition(db: Database, n: number, p: number): AsyncGenerator<PinnedKey> {
    const names = await this.namesIn(db, p);
    for (let i = 0; i < names.length;) {
      const next = names.slice(i, i + LOAD_KEYS).map((key) => this.store.placeOf(db, key));
      const places = await firstBatch(this.store, next);
      i += places.length;
      const bad = await this.load(places);
      for (const place of places) {
        // The key is loaded again, because with little memory it may have been unloaded before its turn.
        if (bad.has(place.key) || (await this.load([place])).size > 0) continue;
        const o = this.store.keys.shard(db, place.slot).get(place.key);
        const key = o?.slot !== place.slot ? null : salvageKey(o, n);
        if (key === null) continue;
        const pinned = { ...key, bytes: o!.estimateBytes(), unpin: this.store.keyCache.pin([place]) };
        yield this.inDoubt.has(nameOf(place)) ? { ...pinned, isInDoubt: true } : pinned;
      }
    }
  }

  /** Returns the names of a partition's keys, both from the rows and from the journal. */
  private async namesIn(db: Database, p: number): Promise<string[]> {
    const span = POSITIONS / db.shards.length;
    const names = new Set<string>(db.shards[p].names());
    try {
      for (const key of await this.store.engine.keyNames(db.index, p * span, (p + 1) * span)) names.add(key);
    } catch (error) {
      this.damage.push(`a part of data.db can't be read (partition ${p} of ${db.shards.length}): ${String(error)}`);
    }
    return [...names];
  }

  /** Loads keys into memory. Returns those that can't be read. */
  private async load(places: KeyPlace[]): Promise<Set<string>> {
    const { keys, keyCache } = this.store;
    const bad = new Set<string>();
    const missing = places.filter((x) => !keys.isResident(x.db, x.key, x.slot));
    if (missing.length === 0) return bad;
    try {
      await keyCache.load(missing);
    } catch {
      for (const place of missing) {
        await keyCache.load([place]).catch((error) => {
          bad.add(place.key);
          this.damage.push(`a key can't be read: ${JSON.stringify(place.key)}: ${String(error)}`);
        });
      }
    }
    return bad;
  }

  async close(): Promise<void> {
    // The copy is removed even if closing it fails.
    await this.store.close().catch(() => {});
    this.remove();
  }
}

/** Converts a stored key into its salvaged form. Returns null for a tombstone. */
export function salvageKey(o: StoredKey, db: number): SalvagedKey | null {
  if (o.type === NONE) return null;
  const key = { db, key: o.key, deadline: deadlineOf(o) };
  if (o.type !== STRING) {
    const state = o.state!;
    const items = state.itemsOf(o.type)!;
    const isLarge = items.size > BATCH_ITEMS || state.bytes > BATCH_BYTES;
    // A Bloom filter always counts as large, because its dump may be far larger than its items.
    if (isModuleType(o.type))
      return {
        ...key,
        type: o.type,
        isLarge: isLarge || o.type === BLOOM,
        batches: () => asOneItem(items, key.deadline),
      };
    if (o.type === STREAM) {
      const dump = topId(items) === null ? Buffer.concat(atOnce(dumpValue(o, 0, 0))).latin1Slice() : '';
      return { ...key, type: STREAM, isLarge, batches: () => batchesOfStream(items, dump, key.deadline) };
    }
    return { ...key, type: o.type, isLarge, batches: () => batchesOf(items, 0, key.deadline, o.fieldDeadlines) };
  }
  const { counter, siblings } = siblingsOf(o);
  return siblings.length === 0 ? null : { ...key, type: STRING, counter, siblings };
}

/**
 * Yields a JSON document's text or a Bloom filter's dump as one item, because their stored items mean nothing
 * individually.
 */
function* asOneItem(items: Items, deadline: number): Generator<SalvagedItem[]> {
  const data =
    items.kind === BLOOM_ITEMS ? framePayload((w) => atOnce(writeFilter(w, items))).latin1Slice() : documentText(items);
  const entries = [...items.all()].flatMap(listOf);
  yield [{ item: { field: '', data, num: 0 }, ownDeadline: 0, ...writeInfoOf(entries, deadline) }];
}

/** Yields a stream's entries, and then its state (`item-kinds`) unless the entries alone would restore that. */
function* batchesOfStream(items: Items, dump: string, deadline: number): Generator<SalvagedItem[]> {
  yield* batchesOf(items, firstRank(items), deadline, null);
  const groups = indexOfStream(items).all();
  if (groups.length === 0 && topId(items) === lastIdOf(items)) return;
  const positions = groups.flatMap((group) => [group.name, idText(group.safeLastId())]);
  const own: Entry[] = [];
  items.leaves.walk(0, 1, (head) => !isEntry(head.field) && own.push(head) > 0);
  const item = { field: '', data: encodeParts([dump, idText(lastIdOf(items)), ...positions]), num: 0 };
  yield [{ item, ownDeadline: 0, ...writeInfoOf(own.flatMap(listOf), deadline) }];
}

function writeInfoOf(entries: readonly Entry[], deadline: number): WriteInfo {
  const highest = entries.reduce((h, e) => Math.max(h, e.hlc), 0);
  return { dots: entries.map(({ actor, hlc }) => ({ actor, hlc })), at: Math.floor(msOfHlc(highest)), deadline };
}

function siblingsOf(o: StoredKey): { counter: boolean; siblings: Sibling[] } {
  const state = o.toState();
  const all = [...state.entries()];
  const counter = o.state === null ? (o.flags & COUNTER) !== 0 : all.some((e) => e.field.charAt(0) === INCREMENT);
  // At time 0 no sibling has expired, which leaves the decision about deadlines to the caller.
  const live = liveSiblings(state, 0);
  const siblings = endsOf(state, live).map((end, i) => ({ value: live[i].data, ...writeInfoOf([live[i]], end) }));
  // A value that several writes have made, such as a counter, takes the place of the latest sibling.
  if (counter || o.bytes !== null || all.some((e) => e.field.charAt(0) === RAISED))
    siblings.splice(0, 1, { value: o.text(), ...writeInfoOf(all, o.deadline) });
  return { counter, siblings };
}

function* batchesOf(items: Items, first: number, deadline: number, deadlines: Items | null): Generator<SalvagedItem[]> {
  for (let rank = first; rank < items.size;) {
    const batch: SalvagedItem[] = [];
    let bytes = 0;
    items.leaves.walk(rank, 1, (head) => {
      const ownDeadline = deadlineOfField(deadlines, head.field);
      batch.push({ item: shownOf(head), ownDeadline, ...writeInfoOf(listOf(head), ownDeadline || deadline) });
      bytes += head.field.length + head.data.length;
      return batch.length < BATCH_ITEMS && bytes < BATCH_BYTES;
    });
    rank += batch.length;
    yield batch;
  }
}
