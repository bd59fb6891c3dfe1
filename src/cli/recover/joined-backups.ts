/**
 * Reads the backups of a cluster's nodes as one data set. Each key is the CRDT merge of its copies, which is the state
 * on which the replicas would converge. So a delete or flush that only some nodes had received takes effect, and
 * concurrent writes become siblings.
 *
 * Memory use does not grow with the data. Each backup in turn is copied, and its journal is checkpointed. The rows of
 * all backups are then read side by side, a page at a time.
 */

import { ByteReader } from '../../base/bytes.ts';
import { maxOf, minOf } from '../../base/lists.ts';
import { wholeRing } from '../../cluster/bus/ring-format.ts';
import { dropBelowFloor } from '../../crdt/flush-floor.ts';
import { joinInto } from '../../crdt/state/join.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { systemClock } from '../../platform/os/system.ts';
import { SqliteEngine } from '../../platform/sqlite/engine.ts';
import type { KeyRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import { slotOfPosition } from '../../ring/position.ts';
import { isLoneBackup } from '../../services/metadata/lone-backup.ts';
import { Functions } from '../../services/scripting/functions.ts';
import { isMisplaced } from '../../store/disk/damage.ts';
import { readRange } from '../../store/disk/pages.ts';
import { decodeObject, readEntries } from '../../store/disk/rows.ts';
import { refreshView } from '../../store/memory/simple-forms.ts';
import { StoredKey } from '../../store/memory/stored-key.ts';
import { placementOfRows } from '../../store/regroup.ts';
import { openCopy } from './salvage.ts';

/** The most rows in a page of one backup. Larger collections have rows of their own, and are read one at a time. */
const PAGE_ROWS = 1000;
/** A position behind all rows, including one whose position is damaged. */
const END = Number.MAX_SAFE_INTEGER;
const CACHE_BYTES = 8 * 1024 * 1024;
/** The memory for keys, in bytes. The store only writes a checkpoint, so it need not keep keys in memory. */
const KEYS_BYTES = 16 * 1024 * 1024;

/** One node's backup, whose journal has been checkpointed into its rows. */
export interface CheckpointedBackup {
  engine: SqliteEngine;
  remove(): void;
  nodeId: string;
  clusterId: string;
  /** The ids of the members of the node's cluster. */
  members: string[];
  /**
   * Each database's flush floor, its count of keys, and its number for clients. The index is its number in the rows.
   */
  databases: { floor: number; keys: number; number: number }[];
}

/** @param functions gets the backup's libraries */
async function checkpointBackup(
  backup: string,
  work: string | undefined,
  log: Log,
  functions: Functions,
): Promise<CheckpointedBackup> {
  const { store, directory, damage, remove } = await openCopy(backup, work);
  store.setMemoryLimit(KEYS_BYTES);
  try {
    try {
      await store.checkpointer.drain().catch((error: Error) => {
        throw new Error(`the copy of ${backup} in ${directory} can't be written: ${error.message}`);
      });
      // This check precedes the close, which interrupts the store's background reads and logs that like damage.
      if (damage.length > 0) throw new Error(`${backup} is damaged ('gramme recover' reads the rest): ${damage[0]}`);
      await functions.open(store);
    } finally {
      await store.close();
    }
    const { nodeId, clusterId } = store.identity;
    const { databasesByNumber } = store.keys;
    const databases = store.keys.databases.map((db) => ({
      floor: db.floor,
      keys: db.keys,
      number: databasesByNumber.indexOf(db),
    }));
    const engine = new SqliteEngine({ directory, log, cacheBytes: CACHE_BYTES });
    await engine.open();
    const ring = await engine.getMeta('ring');
    const layout = ring === null || ring.length === 0 ? undefined : wholeRing.read(new ByteReader(ring))?.layout;
    const members = layout && !(await isLoneBackup(engine)) ? layout.members.map(({ id }) => id) : [nodeId];
    return { engine, remove, nodeId, clusterId, members, databases };
  } catch (error) {
    remove();
    throw error;
  }
}

type Copies = { engine: SqliteEngine; row: KeyRow }[];

export class JoinedBackups {
  /** The code of each library of functions, by its name. The code has one character per byte. */
  readonly libraries = new Map<string, string>();
  readonly nodes: CheckpointedBackup[] = [];

  /**
   * Opens the backups.
   * @param work the directory to which the backups are copied
   */
  static async open(backups: readonly string[], work: string | undefined): Promise<JoinedBackups> {
    const all = new JoinedBackups();
    const refuse = (fields: object, message: string) => {
      throw new Error(`${message} ${JSON.stringify(fields)}`);
    };
    const log: Log = { debug() {}, info() {}, warn() {}, error: refuse };
    // Lua is imported only here, so that the tool's other commands start faster.
    const { LuaVM } = await import('../../lua/vm.ts');
    const functions = new Functions(new LuaVM(systemClock), log, () => 0, null, null);
    try {
      for (const backup of backups) {
        const node = await checkpointBackup(backup, work, log, functions);
        all.nodes.push(node);
        // Backups of different clusters cannot be merged, because a flush in one would delete the keys of the other.
        if (node.clusterId !== all.nodes[0].clusterId)
          throw new Error(`${backups[0]} and ${backup} are of different clusters: restore one after the other`);
      }
    } catch (error) {
      await all.close();
      throw error;
    }
    for (const [name, { source }] of functions.libraries) all.libraries.set(name, source.latin1Slice());
    return all;
  }

  /** The ids of the members whose backups were not given. */
  get missingMembers(): string[] {
    const members = new Set(this.nodes.flatMap((node) => node.members));
    for (const { nodeId } of this.nodes) members.delete(nodeId);
    return [...members];
  }

  /** The number of databases that a server needs to hold the keys. */
  get databases(): number {
    return Math.max(
      0,
      maxOf(this.nodes.flatMap((node) => node.databases.map((db) => (db.keys > 0 ? db.number + 1 : 0)))),
    );
  }

  /**
   * Yields all keys that are live now, each with the number of its database.
   * @param damaged called for each copy that cannot be read; the key is then merged from the other copies
   * @param wants decides by a key's name whether the key is read
   */
  async *keys(
    damaged: (key: string, why: string) => void,
    wants: (key: string) => boolean,
  ): AsyncGenerator<[db: number, o: StoredKey]> {
    const { databases } = this.nodes.reduce((a, b) => (b.databases.length > a.databases.length ? b : a));
    const placements = await Promise.all(this.nodes.map((node) => placementOfRows(node.engine)));
    const groups = placements[0].from;
    if (placements.some(({ from, to }) => from.stored !== groups.stored || to.stored !== groups.stored))
      throw new Error('the backups were made with different linearizable-keys');
    for (const [index, { number }] of databases.entries()) {
      const floor = maxOf(this.nodes.map((node) => node.databases[index]?.floor ?? 0));
      for await (const page of this.pages(index))
        for (const copies of page) {
          if (!wants(copies[0].row.key)) continue;
          const o = await joinCopies(copies, floor, groups, damaged);
          if (o !== null) yield [number, o];
        }
    }
  }

  private async *pages(db: number): AsyncGenerator<Iterable<Copies>> {
    // Each backup has a page of rows that wait to be yielded, and the position at which its next page begins.
    const walks = this.nodes.map(({ engine }) => ({ engine, rows: [] as KeyRow[], next: 0 }));
    for (let to = 0; to < END;) {
      for (const walk of walks)
        if (walk.next === to) Object.assign(walk, await readRange(walk.engine, db, to, END, PAGE_ROWS));
      to = minOf(walks.map(({ next }) => next));
      const page = new Map<string, Copies>();
      for (const { engine, rows } of walks)
        for (const row of rows.splice(0, rows.findLastIndex(({ pos }) => pos < to) + 1))
          page.getOrInsertComputed(row.key, () => []).push({ engine, row });
      yield page.values();
    }
  }

  async close(): Promise<void> {
    for (const { engine, remove } of this.nodes.splice(0)) {
      await engine.close().catch(() => {});
      remove();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** Merges the copies of one key. Returns null if the key is deleted or has expired. */
async function joinCopies(
  copies: Copies,
  floor: number,
  groups: KeyGroups,
  damaged: (key: string, why: string) => void,
) {
  const { key, pos, db } = copies[0].row;
  const now = Date.now();
  const fresh = () => new StoredKey(key, slotOfPosition(pos), db);
  const taken: Buffer[] = [];
  let all: KeyState | null = null;
  for (const { engine, row } of copies) {
    // Most copies are identical, and each distinct copy is decoded only once.
    if (taken.some((state) => state.equals(row.state))) continue;
    const copy = fresh();
    try {
      if (isMisplaced(row, groups)) throw new Error('its name may be wrong');
      decodeObject({ scope: { now } }, copy, row.state, await readEntries(engine, row));
    } catch (error) {
      damaged(key, `a copy of it is damaged (${String(error)})`);
      continue;
    }
    taken.push(row.state);
    const state = copy.toState();
    dropBelowFloor(state, floor);
    if (all === null) all = state;
    else joinInto(all, state);
  }
  if (all === null) return null;
  const o = fresh();
  o.state = all;
  refreshView(o, now);
  return o.isLive(now) ? o : null;
}
