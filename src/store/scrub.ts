/**
 * The scrub reads and verifies all rows in the background. Damage is thus found while other replicas still have good
 * copies, and before a client needs the key (`store/disk/damage`).
 *
 * The scrub runs after each start and once a day. A small file is scrubbed before the server accepts clients.
 */

import type { Scheduler } from '../background/scheduler.ts';
import { BYTE_DATABASES, SCRUB_MS, SCRUB_PAGE_ROWS } from '../base/limits.ts';
import { tunable } from '../base/tunable.ts';
import type { LeafRows } from '../crdt/state/encoding.ts';
import type { Clock, Timer, Timers } from '../ports/clock.ts';
import type { Engine, KeyRow } from '../ports/engine.ts';
import type { Log } from '../ports/log.ts';
import { POSITIONS } from '../ring/position.ts';
import type { Checkpointer } from './disk/checkpointer.ts';
import type { Damage } from './disk/damage.ts';
import { isMisplaced } from './disk/damage.ts';
import type { KeyCache } from './disk/key-cache.ts';
import { decodeLeaf, isLeafRow } from './disk/leaf-rows.ts';
import { entryPages, readRange } from './disk/pages.ts';
import { decodeRow, readEntries, readWithoutLeaves } from './disk/rows.ts';
import type { Database } from './keyspace/database.ts';
import type { Regrouper } from './regroup.ts';
import type { WritableKeyspace } from './write/writable-keyspace.ts';

/** The part of `Store` that a scrub uses. */
interface Deps {
  readonly engine: Engine;
  readonly damage: Damage;
  readonly keys: WritableKeyspace;
  readonly keyCache: KeyCache;
  readonly regrouper: Regrouper;
  readonly scheduler: Scheduler;
  readonly checkpointer: Checkpointer;
}

/** The interval in ms at which damaged keys are requested from other replicas, and the most keys in each round. */
const HEAL_MS = 1000;
const HEAL_KEYS = tunable('scrub-heal-keys', 256, 1);

export class Scrub {
  /** The number of passes that have ended, including failed passes. */
  passes = 0;
  /** The error that interrupted the last pass, or null if that pass was completed. */
  failure: string | null = null;
  private timer: Timer | null = null;
  private nextPass = 0;
  private healed = 0;
  private stopped = false;
  private readonly store: Deps;
  private readonly clock: Clock;
  private readonly timers: Timers;
  private readonly log: Log;

  constructor(store: Deps, { clock, timers, log }: { clock: Clock; timers: Timers; log: Log }) {
    this.store = store;
    this.clock = clock;
    this.timers = timers;
    this.log = log;
  }

  start(): void {
    if (this.stopped) return;
    this.timer = this.timers.every(HEAL_MS, () => this.tick());
  }

  stop(): void {
    this.stopped = true;
    this.timer?.cancel();
  }

  private tick(): void {
    if (this.clock.monotonic() >= this.nextPass) void this.runPass();
    const { damage, keys, keyCache } = this.store;
    if (!damage.canFetchCopies) return;
    const open = damage.unreplacedRows();
    // The damaged keys are tried round-robin, so that keys which no replica has don't starve the others.
    for (let i = 0; i < HEAL_KEYS.cap(open.length); i++) {
      const { db, name: key } = open[this.healed++ % open.length];
      keyCache.load([{ db: keys.databases[db], key, slot: keys.groups.slotOf(key) }]).catch(() => {});
    }
  }

  async runPass(): Promise<void> {
    const { engine, keys, damage, regrouper } = this.store;
    this.nextPass = Number.POSITIVE_INFINITY;
    try {
      const found = await engine.verify();
      if (found !== null) damage.fileIsDamaged(found);
      // Only a single node has databases from `BYTE_DATABASES` on. It stores no tombstones, so an empty one has no
      // rows.
      const mayHaveRows = (db: Database) => db.index < BYTE_DATABASES || db.keys > 0;
      for (const db of (await engine.isEmpty()) ? [] : keys.databases.filter(mayHaveRows))
        await regrouper.walk(() => this.checkRows(db));
      this.failure = null;
    } catch (error) {
      this.failure = String(error);
      if (!this.stopped)
        this.log.error(
          { error: this.failure },
          'the scrub was interrupted before it had checked all of data.db; check the disk',
        );
    }
    this.passes++;
    this.nextPass = this.clock.monotonic() + SCRUB_MS;
  }

  private async checkRows(db: Database): Promise<void> {
    const { engine, damage } = this.store;
    const task = this.store.scheduler.tasks.scrub;
    for (let at = 0; at < POSITIONS && !this.stopped && damage.fileDamage === null;) {
      const most = task.pieceOf(SCRUB_PAGE_ROWS.value);
      const { rows, next } = await task.runPiece(() => readRange(engine, db.index, at, POSITIONS, most));
      for (const row of rows) {
        if (this.timer !== null && task.mustYield()) await task.turn();
        if (row.pos < at) damage.fileIsDamaged('its rows are out of order');
        at = row.pos;
        if (!(await this.isSound(row))) await this.confirmDamage(db, row.pos);
      }
      at = SCRUB_PAGE_ROWS.countIf(next < POSITIONS) ? next : POSITIONS;
    }
  }

  private async isSound(row: KeyRow): Promise<boolean> {
    const { engine, keys } = this.store;
    const outline = await readWithoutLeaves(engine, row);
    const entries = outline ? { ...outline, leaves: await this.soundLeavesOf(row) } : await readEntries(engine, row);
    return decodeRow(keys, row, entries) !== null && !isMisplaced(row, keys.groups);
  }

  /** Sums up a collection's leaves until the first damaged one. It keeps none, because they may not fit into memory. */
  private async soundLeavesOf(row: KeyRow): Promise<LeafRows> {
    const leaves = { count: 0, sum: 0 };
    for await (const page of entryPages(this.store.engine, row))
      for (const entry of page) {
        const leaf = isLeafRow(entry) ? decodeLeaf(entry) : null;
        if (leaf === null) return leaves;
        leaves.count++;
        leaves.sum += leaf.version;
      }
    return leaves;
  }

  /**
   * Reads a suspect position again while checkpoints are paused, and reports the rows that are still unsound. The first
   * read may have failed only because a checkpoint changed the key between its row and its entries, or because the row
   * was moving to another slot.
   */
  private confirmDamage(db: Database, pos: number): Promise<void> {
    const { engine, checkpointer, damage, regrouper } = this.store;
    const confirm = async () => {
      // Damage in a database with a flush that is not yet checkpointed is ignored, since all its rows will be deleted.
      for (const row of await engine.load([db.index, pos]))
        if (!(await this.isSound(row)) && db.floor === checkpointer.meta.floors[db.index]) damage.noteDamagedRow(row);
    };
    return regrouper.whileSteady(() => checkpointer.pauseDuring(confirm));
  }
}
