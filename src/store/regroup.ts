/**
 * Gives this node's keys their new slots when the list of key groups changes. Rows are ordered by ring position, which
 * depends on the key's slot, and a key's slot depends on the key group that it belongs to.
 *
 * A move runs while the node serves all other keys. It has three stages:
 * 1. The moving keys are *locked*: none of them is loaded or created, and whoever needs one waits in `KeyCache.load`.
 * 2. They are checkpointed and unloaded, and their rows move, in short transactions between which checkpoints go on.
 * 3. The keyspace switches to the new list in one synchronous step, and the keys are unlocked.
 *
 * The journal names keys and not slots, so it is valid under any list. `data.db` holds both lists during a move, and a
 * start finishes an interrupted move before it reads the journal. If the disk is too full for that, the node starts
 * with the moving keys locked. It can, because the journal has no record of them once their rows move.
 */

import { assert } from '../base/assert.ts';
import { breaks } from '../base/planted-bugs.ts';
import { tunable } from '../base/tunable.ts';
import type { NodeTime } from '../causality/node-time.ts';
import { NONE } from '../crdt/core/kinds.ts';
import { sleep, type Timers } from '../ports/clock.ts';
import { changeRows, type Engine, isDiskFull, type KeyRow, type RowName } from '../ports/engine.ts';
import { KeyGroups } from '../ring/key-groups.ts';
import { KeyMove } from '../ring/key-move.ts';
import { positionOf, slotOfPosition } from '../ring/position.ts';
import type { Checkpointer } from './disk/checkpointer.ts';
import type { KeyCache } from './disk/key-cache.ts';
import { readPage } from './disk/pages.ts';
import { decodeRow, type RowsMeta, readOutline } from './disk/rows.ts';
import { listOfGroupedRows } from './group-list.ts';
import type { Journal } from './journal/journal.ts';
import type { Database, KeyPlace } from './keyspace/database.ts';
import { CHECKPOINTING, DIRTY, type StoredKey } from './memory/stored-key.ts';
import type { WritableKeyspace } from './write/writable-keyspace.ts';

/** The part of `Store` that a move of keys uses. */
interface StoreView {
  readonly engine: Engine;
  readonly keys: WritableKeyspace;
  readonly time: NodeTime;
  readonly checkpointer: Checkpointer;
  readonly keyCache: KeyCache;
  readonly journal: Journal;
  placeOf(db: Database, key: string): KeyPlace;
}

/** The name of the stored value with the list by which the rows are placed, or during a move a JSON array of both. */
const META = 'rows.groups';
/** The number of key names that are examined in one step, and of rows that move in one transaction. */
const PAGE_NAMES = tunable('regroup-page-names', 4096, 2);
/** The most rows that are read at once to find out which of them hold live keys. */
const READ_ROWS = tunable('regroup-read-rows', 256, 1);
/** The pause before a condition that the move waits for is checked again, in ms. */
const POLL_MS = 10;
/** Work that began before a move may still hold a key's former slot. Such slots are corrected for this many ms. */
const FORMER_SLOTS_MS = 60_000;

/** Reads the list by which the rows are placed. `to` differs from `from` if a move was interrupted. */
export async function placementOfRows(engine: Pick<Engine, 'getMeta'>): Promise<KeyMove> {
  const text = (await engine.getMeta(META))?.toString() ?? '';
  const [from, to = from] = (text.startsWith('[') ? (JSON.parse(text) as string[]) : [text]).map(KeyGroups.ofStored);
  return new KeyMove(from, to);
}

/**
 * Gives a data file that has replaced a lost one the list that the node had. Otherwise that list would look outdated.
 */
export async function placeReplacedRows(engine: Engine): Promise<void> {
  const list = await listOfGroupedRows(engine);
  if (list === null || (await engine.getMeta(META)) !== null || !(await engine.isEmpty())) return;
  await changeRows(engine, async () => ({ [META]: Buffer.from(list) }));
}

/** Yields the names of the rows at the positions that keys may leave. `isLast` marks the last page of a range. */
export async function* pagesOfNames({ engine, keys }: StoreView, move: KeyMove) {
  const ranges = move.sources;
  for (const db of (await engine.isEmpty()) ? [] : keys.databases)
    for (const [from, end] of ranges)
      for (let at = from; at < end;) {
        const page = await engine.rowNames(db.index, at, end, PAGE_NAMES.value);
        at = PAGE_NAMES.isReachedBy(page.length) ? page[page.length - 1].pos + 1 : end;
        yield { db, page, isLast: at >= end };
      }
}

/**
 * Returns the names of those rows that count as keys, which tombstones do not.
 * @param onRow is called with each of the rows
 */
export async function liveKeysOf(
  { engine, keys }: StoreView,
  db: Database,
  some: readonly RowName[],
  onRow?: (row: KeyRow) => void,
): Promise<Set<string>> {
  const names = new Set(some.map(({ key }) => key));
  const places = some.flatMap(({ pos }) => [db.index, pos]);
  const live = new Set<string>();
  while (places.length > 0) {
    const read = (count: number, maxBytes?: number) => engine.load(places.slice(0, 2 * count), maxBytes);
    const { rows, count } = await readPage(READ_ROWS.cap(places.length / 2), read);
    places.splice(0, 2 * count);
    // A damaged row counts as a live key, because `Damage.replace` assumes so.
    for (const row of rows.filter(({ key }) => names.has(key))) {
      onRow?.(row);
      if (decodeRow(keys, row, await readOutline(engine, row))?.type !== NONE) live.add(row.key);
    }
  }
  return live;
}

export class Regrouper {
  /** The number of keys that this node has moved. Whoever reports progress resets it. */
  movedKeys = 0;
  /** True if the move has found the disk full, and has stored nothing since. The journal may still have room. */
  isStalled = false;
  /** Called in the step in which the keyspace switches lists, with the partitions that have lost or gained keys. */
  readonly onSwitch: ((partitions: ReadonlySet<number>) => void)[] = [];
  /** Called with each row that is about to move. Returns what to call when it has arrived at its new position. */
  watchRow: ((row: KeyRow, to: number) => () => void) | null = null;
  private readonly store: StoreView;
  private readonly timers: Timers;
  private readonly changedPartitions = new Set<number>();
  /** The number of running calls of `whileSteady`. */
  private holders = 0;
  private running: Promise<unknown> = Promise.resolve();
  private switchedAt = 0;
  private isStopped = false;

  constructor(store: StoreView, timers: Timers) {
    this.store = store;
    this.timers = timers;
  }

  /**
   * Runs work that needs all rows to stay where they are. It waits for a running move, and no move begins meanwhile.
   */
  async whileSteady<T>(work: () => Promise<T>): Promise<T> {
    const { lock } = this.store.keys;
    while (lock.move !== null) await lock.whenReleased();
    this.holders++;
    try {
      return await work();
    } finally {
      this.holders--;
    }
  }

  /**
   * Runs a walk over keys in the order of their positions. A move may take a key from ahead of the walk to behind it,
   * so the walk waits for a running move, and starts over if keys have moved meanwhile.
   */
  async walk<T>(work: () => Promise<T>): Promise<T> {
    const { keys } = this.store;
    for (;;) {
      while (keys.lock.move !== null && !breaks.walksAcrossMove) await keys.lock.whenReleased();
      const { groups } = keys;
      const result = await work();
      if ((keys.lock.move === null && keys.groups === groups) || breaks.walksAcrossMove) return result;
    }
  }

  /**
   * Moves the keys, and switches the keyspace to the list `to`. After a failure the moving keys stay locked, and the
   * caller must call again with the same list.
   * @param isAtStart true if the journal has not been read yet
   */
  move(to: KeyGroups, isAtStart = false): Promise<void> {
    const done = this.running.then(() => this.run(to, isAtStart));
    this.running = done.catch((error) => (this.isStalled = isDiskFull(error)));
    return done;
  }

  /** Stops correcting former slots when the latest move is long enough ago. The store calls this every few ms. */
  upkeep(): void {
    const { keys, time } = this.store;
    if (keys.lock.recent !== null && time.monotonic() - this.switchedAt >= FORMER_SLOTS_MS) keys.lock.recent = null;
  }

  /** Ends a running move after its current transaction. */
  async stop(): Promise<void> {
    this.isStopped = true;
    await this.running;
  }

  private async run(to: KeyGroups, isAtStart: boolean): Promise<void> {
    const { keys, checkpointer, engine } = this.store;
    if (keys.lock.move === null) await this.lock(new KeyMove(keys.groups, to));
    const move = keys.lock.move!;
    assert(move.to.stored === to.stored, 'a move that has begun is finished before another begins');
    const floors = keys.databases.map((db) => db.floor);
    // This empties the journal, and deletes the rows of a flushed database, which are in no count.
    if (!isAtStart) await checkpointer.drain();
    await this.unloadObjects(move);
    await this.moveAllRows(move, floors);
    await this.inTransaction(async () => ({ [META]: Buffer.from(to.stored) }));
    await engine.syncRows();
    this.switchList(move);
  }

  private async lock(move: KeyMove): Promise<void> {
    const { keys } = this.store;
    await keys.catchUpAll();
    while (this.holders > 0) await this.pause();
    keys.lockKeys(move);
  }

  private async pause(): Promise<void> {
    await sleep(this.timers, POLL_MS);
    this.expectRunning();
  }

  private expectRunning(): void {
    if (this.isStopped) throw new Error('the server is shutting down');
  }

  /**
   * Unloads the moving keys that are objects, some of which have no row. A packed key has one by now, and is unloaded
   * with it. So a step that takes a few keys from a large slot does not look at all of them.
   */
  private async unloadObjects(move: KeyMove): Promise<void> {
    const partitionAt = (pos: number) => this.store.keys.partitionOf(slotOfPosition(pos));
    const spans = move.sources.map(([from, end]) => [partitionAt(from), partitionAt(end - 1)]);
    const isSource = (p: number) => spans.some(([first, last]) => first <= p && p <= last);
    const found: KeyPlace[] = [];
    let looked = 0;
    for (const db of this.store.keys.databases)
      for (const [p, shard] of db.shards.entries())
        for (const key of shard.size > 0 && isSource(p) ? [...shard.objects.values()].map((o) => o.key) : []) {
          if (move.moves(key)) found.push(this.store.placeOf(db, key));
          if (!PAGE_NAMES.isReachedBy(++looked)) continue;
          looked = 0;
          if (found.length >= PAGE_NAMES.value) await this.unload(found.splice(0));
          await new Promise<void>((resolve) => this.timers.endOfTick(resolve));
          this.expectRunning();
        }
    await this.unload(found);
  }

  /** Checkpoints keys that are in memory, and unloads them. */
  private async unload(places: KeyPlace[]): Promise<void> {
    const { keys, checkpointer, keyCache } = this.store;
    for (let round = 0; places.length > 0; round++) {
      if (round > 1) await this.pause();
      const left: StoredKey[] = [];
      for (const { db, key, slot } of places) {
        const o = keys.shard(db, slot).get(key);
        if (o === undefined) continue;
        if (o.flags & (DIRTY | CHECKPOINTING) || o.changes !== null) left.push(o);
        else keyCache.unloadLocked(db, o);
      }
      places = left.map(({ db, key, slot }) => ({ db: keys.databases[db], key, slot }));
      if (left.length > 0) await checkpointer.checkpointKeys(left);
    }
  }

  /** @param floors the flush floors of the databases before any name was read */
  private async moveAllRows(move: KeyMove, floors: readonly number[]): Promise<void> {
    let found: RowName[] = [];
    for await (const { db, page, isLast } of pagesOfNames(this.store, move)) {
      this.expectRunning();
      // A row at another position has moved already, or is damaged. In both cases it stays where it is.
      for (const row of page)
        if (move.moves(row.key) && row.pos === positionOf(move.from.slotOf(row.key), row.key)) found.push(row);
      if (found.length === 0 || (!isLast && found.length < PAGE_NAMES.value)) continue;
      // Moved rows take new pages, and the rest of the disk is kept for the commands that make room.
      if (this.store.journal.failure !== null) throw new Error(this.store.journal.failure);
      await this.unload(found.map(({ key }) => this.store.placeOf(db, key)));
      await this.moveRows(move, db, floors[db.index], found);
      found = [];
    }
  }

  /** Moves some rows in one transaction, together with their share of the key counts. */
  private async moveRows(move: KeyMove, db: Database, floor: number, rows: readonly RowName[]): Promise<void> {
    const { engine, keys, checkpointer, keyCache } = this.store;
    const moves = rows.map(({ pos, key }) => ({ pos, key, to: positionOf(move.to.slotOf(key), key) }));
    const partitionOf = (pos: number) => keys.partitionOf(slotOfPosition(pos));
    const arrivals: ((() => void) | undefined)[] = [];
    const watch = (row: KeyRow) => arrivals.push(this.watchRow?.(row, positionOf(move.to.slotOf(row.key), row.key)));
    const live = await liveKeysOf(this.store, db, rows, watch);
    const recount = (counts: number[] | Int32Array) => {
      for (const { pos, key, to } of moves) {
        if (!live.has(key)) continue;
        counts[partitionOf(pos)]--;
        counts[partitionOf(to)]++;
      }
    };
    let meta: RowsMeta;
    await this.inTransaction(
      async () => {
        if (db.floor !== floor) throw new Error('a database was flushed during the move');
        meta = { ...checkpointer.meta, byPartition: structuredClone(checkpointer.meta.byPartition) };
        recount((meta.byPartition[db.index] ??= new Array<number>(keys.partitions).fill(0)));
        await engine.moveRows(db.index, moves);
        const lists = JSON.stringify([move.from.stored, move.to.stored]);
        return { [META]: Buffer.from(lists), 'rows.meta': Buffer.from(JSON.stringify(meta)) };
      },
      () => {
        checkpointer.meta = meta;
        // A flush during the transaction has reset these counts, and the next checkpoint deletes the rows.
        if (db.floor === floor) recount(db.keysByPartition);
      },
    );
    if (db.floor !== floor) return;
    this.movedKeys += live.size;
    for (const arrive of arrivals) arrive?.();
    for (const { pos, key, to } of moves) {
      this.changedPartitions.add(partitionOf(pos)).add(partitionOf(to));
      keyCache.onRowAdded(db.shards[partitionOf(to)], key);
      keys.listener.watcher?.onMove(db.index, key, slotOfPosition(pos));
    }
  }

  /** Runs a transaction (`changeRows`) between two checkpoints. */
  private inTransaction(change: () => Promise<Record<string, Buffer>>, onCommit = () => {}): Promise<void> {
    const { engine, checkpointer } = this.store;
    return checkpointer.pauseDuring(async () => {
      this.expectRunning();
      await changeRows(engine, change);
      this.isStalled = false;
      onCommit();
    });
  }

  private switchList(move: KeyMove): void {
    const { keys, keyCache } = this.store;
    keyCache.onKeysMoved();
    keys.switchGroups(move);
    for (const listener of this.onSwitch) listener(this.changedPartitions);
    this.changedPartitions.clear();
    this.switchedAt = this.store.time.monotonic();
  }
}
