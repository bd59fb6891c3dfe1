/**
 * The store holds one node's data. This file builds its parts, replays the journal at startup, runs the background work
 * and closes the files.
 *
 * Commands work on `keys`, in memory. The other parts keep the disk up to date. No background work runs before `start`,
 * because expiry and eviction must first know which keys this node may remove in its cluster.
 */

import { Scheduler } from '../background/scheduler.ts';
import { assert } from '../base/assert.ts';
import { GrammeError } from '../base/errors.ts';
import {
  CHECKPOINT_LATER_ABOVE_BYTES,
  CHECKPOINT_LATEST_BYTES,
  CHECKPOINT_POLITE_BYTES,
  CHECKPOINT_START_BYTES,
  JOURNAL_LIMIT_BYTES,
  JOURNAL_UNWRITTEN_BYTES,
  SCRUB_FIRST_BYTES,
} from '../base/limits.ts';
import { breaks } from '../base/planted-bugs.ts';
import { tunable } from '../base/tunable.ts';
import { ACTOR_BYTES, actorHex } from '../causality/actors.ts';
import { HybridClock, hlcOfMs } from '../causality/clock.ts';
import { NodeTime } from '../causality/node-time.ts';
import { TokenMint } from '../causality/token.ts';
import { type BasicPorts, sleep, type Timer } from '../ports/clock.ts';
import { changeRows, type Engine, type SyncPolicy } from '../ports/engine.ts';
import type { KeyGroups } from '../ring/key-groups.ts';
import { DataLoss } from './data-loss.ts';
import { Checkpointer } from './disk/checkpointer.ts';
import { Damage } from './disk/damage.ts';
import { EvictionLoader } from './disk/eviction-loader.ts';
import { KeyCache } from './disk/key-cache.ts';
import { Replay } from './disk/replay.ts';
import type { RowsMeta } from './disk/rows.ts';
import { Slicer } from './disk/slicer.ts';
import { Expiry } from './expiry.ts';
import { type GroupList, openGroupList } from './group-list.ts';
import { actorOf, type Identity, noteNewGroups, openIdentity, parseMeta, saveIdentity } from './identity.ts';
import { Journal } from './journal/journal.ts';
import type { Database, KeyPlace } from './keyspace/database.ts';
import { ALONE, type RemovalRules } from './keyspace/removal-rules.ts';
import { placementOfRows, placeReplacedRows, Regrouper } from './regroup.ts';
import { Scanner } from './scan.ts';
import { Scrub } from './scrub.ts';
import { readClockLease, Timestamping } from './timestamping.ts';
import { COUNTED_TYPES, recount } from './upgrade/recount.ts';
import { WritableKeyspace } from './write/writable-keyspace.ts';

export interface StoreOptions extends BasicPorts {
  /** Runs after the engine has opened, before the store changes anything. It rejects to abort the start. */
  checkData?: () => Promise<void>;
  engine: Engine;
  databases: number;
  partitions: number;
  /** The list that `linearizable-keys` gives (`group-list`). Without it, the rows keep the list that they have. */
  groups?: KeyGroups;
  maxSiblings: number;
  /** The first arguments of `setMemoryLimit`, which also limit the memory of the start. */
  memory?: { keys: number; objects: number };
  sync: SyncPolicy;
  /**
   * False if the node has peers, or will have. The journal is then replayed by the rules of a cluster, which keep the
   * tombstones and contexts that a single node could forget.
   */
  sole?: boolean;
  /** The configured `cluster-seeds` as one string. It is absent on a node without peers. */
  seeds?: string;
  /**
   * True if the files are a damaged copy from which as much as possible is to be read. Damage to the structure of
   * `data.db` is then ignored.
   */
  isSalvage?: boolean;
}

/**
 * The shares of the default memory for keys that the journal may take with its unwritten batches, and with its backlog.
 * A start holds the backlog in memory, beside the keys that it makes. A backup lets the journal grow beyond that share,
 * so a start replays a journal in rounds if it exceeds `REPLAY_SHARE`.
 */
const UNWRITTEN_SHARE = 1 / 8;
const BACKLOG_SHARE = 1 / 2;
const REPLAY_SHARE = 2 / 3;
/** Writes that wait for the disk may take a node to this multiple of its memory for keys. */
const UNSAVED_FACTOR = 1.5;
const REPLAY_ROUND_BYTES = tunable('replay-round-bytes', 2048 * 1024 * 1024, 256);

const UPKEEP_MS = 20;
/** A write that waits for memory asks again after at most this many ms. */
const ROOM_WAIT_MS = 200;
/** The interval in ms between the steps of `EvictionLoader`, and between the checks for stale filters. */
const LOAD_FOR_EVICTION_MS = 100;

export class Store {
  readonly keys: WritableKeyspace;
  readonly journal: Journal;
  readonly scheduler: Scheduler;
  readonly checkpointer: Checkpointer;
  readonly keyCache: KeyCache;
  readonly slicer: Slicer;
  readonly expiry: Expiry;
  readonly scanner: Scanner;
  readonly engine: Engine;
  /** The wall clock that every part of this node uses. */
  readonly time: NodeTime;
  readonly hlc: HybridClock;
  readonly timestamping: Timestamping;
  readonly identity: Identity;
  tokens: TokenMint;
  /** The keys with which other sites sign their causal tokens (`TokenMint`). */
  readonly foreignTokenKeys = new Map<string, string>();
  readonly replay: Replay;
  readonly damage: Damage;
  readonly scrub: Scrub;
  readonly loss: DataLoss;
  readonly regrouper: Regrouper;
  /**
   * The stored list of key groups, as the start has left it. `cluster/list/list-changes` keeps it from then on.
   */
  readonly groupListAtStart: GroupList;
  /** The number of backups that are being made. */
  backups = 0;

  private readonly options: StoreOptions;
  private readonly timers: Timer[] = [];
  private closed = false;

  private constructor(
    options: StoreOptions & { groups: KeyGroups; groupList: GroupList },
    identity: Identity,
    lease: number,
    meta: RowsMeta,
    empty: boolean,
  ) {
    const { engine, timers, random, log } = options;
    const clock = (this.time = new NodeTime(options.clock, options.sole ?? true));
    this.options = { ...options, clock };
    this.engine = engine;
    this.identity = identity;
    this.tokens = new TokenMint(identity.tokenCluster, identity.tokenKey, this.foreignTokenKeys);
    this.hlc = new HybridClock(clock, lease);
    this.journal = new Journal(engine, clock, timers, log, options.sync);
    this.loss = new DataLoss(engine, this.journal, log);
    this.keys = new WritableKeyspace({
      actor: actorOf(identity.actor),
      clock: this.hlc,
      time: clock,
      journal: this.journal,
      databases: options.databases,
      partitions: options.partitions,
      groups: options.groups,
      maxSiblings: options.maxSiblings,
      complete: empty,
      catchUp: (db, partition) => this.replay.catchUp(db, partition),
      catchUpAll: () => this.replay.catchUpAll(),
    });
    this.keys.isSoleMember = options.sole ?? true;
    this.keys.chainStart = breaks.hidesGaps ? 0 : Math.max(lease, hlcOfMs(clock.now()));
    this.keys.scope.now = clock.now();
    this.keys.timingWheel.start(this.keys.scope.now);
    this.keys.databases.forEach((db, i) => {
      db.keys = meta.keys[i] ?? 0;
      db.expires = meta.expires[i] ?? 0;
      db.keysByPartition.set(meta.byPartition[i] ?? []);
      db.floor = meta.floors[i] ?? 0;
      this.hlc.pass(db.floor);
    });
    this.keys.databasesByNumber = this.keys.databases.map((_, i) => this.keys.databases[meta.names[i] ?? i]);
    const { keys, journal } = this;
    const changeIdentity = (changes: Partial<Identity>) => this.changeIdentity(changes);
    this.timestamping = new Timestamping(
      { engine, time: clock, keys, identity, changeIdentity, random, log, timers },
      this.hlc,
      lease,
    );
    const damage = (this.damage = new Damage(keys, log));
    engine.listen?.({
      onDiskFull: () => journal.onDiskFull(),
      onSyncFailure: (what, error) => journal.onSyncFailure(what, error),
      onDamage: (why) => {
        if (!options.isSalvage) damage.fileIsDamaged(why);
      },
    });
    this.scheduler = new Scheduler(clock, timers);
    this.slicer = new Slicer(journal, timers);
    this.keyCache = new KeyCache(engine, keys, damage, this.slicer, timers, log);
    this.checkpointer = new Checkpointer(this, meta, log);
    this.replay = new Replay(this, timers, log);
    this.scrub = new Scrub(this, options);
    this.expiry = new Expiry(this, log);
    this.scanner = new Scanner(keys, engine, this.keyCache.partitions, damage);
    this.regrouper = new Regrouper(this, timers);
    this.groupListAtStart = options.groupList;
  }

  /** Resolves when all writes so far are on disk, whatever `appendfsync` says. */
  async syncJournal(): Promise<void> {
    await this.journal.flush();
    await this.journal.sync(true);
  }

  static async open(options: StoreOptions): Promise<Store> {
    const { engine } = options;
    await engine.open();
    await options.checkData?.();
    await engine.setSync(options.sync);
    if (options.groups !== undefined) await placeReplacedRows(engine);
    const placement = await placementOfRows(engine);
    const { stored: groupList, wanted: groups } = await openGroupList(engine, placement.to, options.groups);
    // A new list is recorded first, because nothing else reveals it once the rows have moved.
    if (groups.text !== placement.to.text) await noteNewGroups(engine);
    const { identity, lastActor } = await openIdentity(
      engine,
      options.random,
      options.clock.now(),
      options.seeds ?? null,
    );
    const lease = await readClockLease(engine);
    const metaBytes = await engine.getMeta('rows.meta');
    const names = Array.from({ length: options.databases }, (_, i) => i);
    const meta: RowsMeta =
      metaBytes === null
        ? { keys: [], expires: [], byPartition: {}, floors: [], names, swapsUpTo: 0, types: COUNTED_TYPES }
        : parseMeta('rows.meta', metaBytes);
    // Counts that were stored with a different number of partitions are useless, so they are dropped.
    meta.byPartition = Object.fromEntries(
      Object.entries(meta.byPartition ?? {}).filter(([, counts]) => counts.length === options.partitions),
    );
    if (meta.keys.some((n, i) => n > 0 && i >= options.databases)) {
      throw new GrammeError('CONFIG', `there are keys in databases beyond ${options.databases}; raise 'databases'`);
    }
    if (meta.names.some((index, i) => i < options.databases && index >= options.databases))
      throw new GrammeError('CONFIG', `SWAPDB has used databases beyond ${options.databases}; raise 'databases'`);
    for (const list of [meta.keys, meta.expires, meta.floors]) while (list.length < options.databases) list.push(0);
    const store = new Store(
      { ...options, groups: placement.from, groupList },
      identity,
      lease,
      meta,
      await engine.isEmpty(),
    );
    if (groupList.vote === null) for (const list of [placement.to, groups]) await store.regroupAtStart(list);
    else if (placement.from.stored !== placement.to.stored) {
      await store.journal.checkFreeSpace();
      // If the disk is too full, the moving keys stay locked, and `ListChanges` tries again and logs the cause.
      await store.regroupAtStart(groups).catch(() => {});
    }
    store.replay.applier.lastActor = actorOf(lastActor);
    if (!options.isSalvage && !SCRUB_FIRST_BYTES.isExceededBy((await engine.size()).data)) await store.scrub.runPass();
    await store.loss.open();
    if (options.memory !== undefined) store.setMemoryLimit(options.memory.keys, options.memory.objects);
    await store.readJournal(meta);
    if (options.sole !== false) store.loss.tell();
    // No client may see a write to a key group that a power cut could still undo.
    if (!groups.isEmpty) await store.journal.sync(true);
    if (options.sole !== false) await store.timestamping.begin();
    return store;
  }

  // ------------------------------------------------------------------ start and stop

  private async regroupAtStart(list: KeyGroups): Promise<void> {
    const { keys, engine } = this;
    if (list.stored === keys.groups.stored) return;
    if (!(await engine.isEmpty()))
      this.options.log.info(
        { from: keys.groups.text, to: list.text },
        'linearizable-keys has changed: keys are given their new slots',
      );
    await this.regrouper.move(list, true);
    // Nothing has computed a slot yet.
    keys.lock.recent = null;
  }

  /**
   * Reads the journal at startup. A single node then serves clients at once, and replays each partition before a client
   * sees it (`store/disk/replay`). A member of a cluster replays everything first, because other nodes read its
   * partitions in ways that do not wait for the replay.
   */
  private async readJournal(meta: RowsMeta): Promise<void> {
    const started = this.options.clock.monotonic();
    let lastSeq = 0;
    const reached = await this.engine.readJournal(async ({ seq, bytes }) => {
      // Batches are deleted only when the rows cover them, so a missing batch that is newer than the rows is lost data.
      if (seq !== lastSeq + 1 && (lastSeq > 0 || seq > meta.swapsUpTo + 1))
        await this.loss.noteGap((lastSeq || meta.swapsUpTo) + 1, seq - 1);
      lastSeq = seq;
      this.journal.addToBacklog(bytes.length);
      await this.replay.addBatch(seq, bytes, seq > meta.swapsUpTo);
      const { heldBytes } = this.replay;
      if (!REPLAY_ROUND_BYTES.isExceededBy(heldBytes) && heldBytes <= this.keyCache.objectLimit * REPLAY_SHARE) return;
      await this.replay.applySoFar();
      this.journal.sealed = this.journal.committed = seq;
      await this.checkpointer.checkpointAtStart();
      this.keyCache.clear();
      // The packer's list of new objects would keep the unloaded keys alive.
      this.keyCache.pack();
    });
    const covered = Math.max(lastSeq, meta.swapsUpTo);
    await this.loss.noteEnd(covered, reached);
    // The reserve must exist before the first write, because clients can fill a small disk within a second.
    await this.journal.checkFreeSpace();
    this.replay.endReading();
    this.replay.ms = this.options.clock.monotonic() - started;
    this.journal.start(Math.max(covered, reached));
    await this.journal.attachments.open();
    if (this.options.sole === false) await this.replay.catchUpAll();
    if (this.keys.partitionsToReplay === 0) this.logReplayed();
    else
      this.options.log.info(
        { batches: this.replay.batches, partitions: this.keys.partitionsToReplay, ms: this.replay.ms },
        'the journal has been read; partitions are replayed as they are needed, and in the background',
      );
  }

  private logReplayed(): void {
    const { batches, events, ms } = this.replay;
    if (batches > 0) this.options.log.info({ batches, events, ms }, 'replayed the journal');
  }

  /**
   * Replays the remaining partitions. Checkpoints pause meanwhile, since they would delete records not yet replayed.
   */
  private async finishReplay(): Promise<void> {
    if (this.keys.partitionsToReplay === 0) return;
    await this.checkpointer.pauseDuring(() => this.replay.finish());
    this.logReplayed();
  }

  /** Starts the background work: expiry, eviction, checkpoints, the scrub and the upgrade of old rows. */
  start(rules: RemovalRules): void {
    const { timers, clock, sole } = this.options;
    assert(this.timers.length === 0, 'a store is started once');
    assert(rules !== ALONE || sole !== false, 'a node with peers does not remove keys as if it were alone');
    this.keys.removalRules = rules;
    this.scheduler.start();
    this.timers.push(
      timers.every(UPKEEP_MS, () => {
        // A timestamp from another node may move the hybrid clock past its lease at any time.
        if (this.timestamping.hasBegun) this.timestamping.renewLease().catch(() => {});
        this.keys.scope.now = clock.now();
        this.keys.scope.seconds = Math.floor(this.keys.scope.now / 1000);
        this.keyCache.evict();
        // Each step frees only a little memory, so the steps must not slow down until the limit is met.
        if (this.keys.accounts.bytes > this.keyCache.limit) timers.stir?.();
        this.keyCache.pack();
        this.checkpointer.startIfDue();
        this.regrouper.upkeep();
        this.keys.absences.sweep();
      }),
    );
    const evictionLoader = new EvictionLoader(this.keys, this.keyCache, this.options.log);
    this.timers.push(
      timers.every(LOAD_FOR_EVICTION_MS, () => {
        void evictionLoader.step();
        void this.keyCache.partitions.renewFilters();
      }),
    );
    this.keys.scope.seconds = Math.floor(clock.now() / 1000);
    this.expiry.start(timers);
    this.regrouper.onSwitch.push(() => {
      // The partition of the colocated set is read once, after the last step.
      const isLast = this.keys.groups.colocation.passage === null;
      if (isLast && !this.keyCache.partitions.warming)
        void this.keyCache.partitions.warmUp(this.scheduler.tasks.loading);
    });
    void this.finishReplay()
      .then(() => this.recount())
      .then(() => this.keyCache.partitions.warmUp(this.scheduler.tasks.loading))
      .then(() => this.options.isSalvage || this.scrub.start());
  }

  private async recount(): Promise<void> {
    const { engine, checkpointer, journal, keys } = this;
    // Only a cluster needs the key counts of single partitions.
    const lacksCounts = this.options.sole === false && !keys.databases.every((db) => db.isCountedByPartition);
    if ((checkpointer.meta.types === COUNTED_TYPES && !lacksCounts) || this.closed) return;
    const mayGoOn = () => !this.closed && journal.backlogBytes < checkpointer.politeBytes;
    await this.regrouper
      .whileSteady(() => checkpointer.pauseDuring(() => recount(engine, keys, checkpointer.meta, mayGoOn)))
      .catch((error) => {
        if (!this.closed)
          this.options.log.warn(
            { error: String(error) },
            'the keys could not be recounted; key counts may be wrong until the next start',
          );
      });
  }

  /** A description of lost data or unrepaired damage for operators, or null if there is none. */
  get trouble(): string | null {
    const [aside] = this.engine.losses?.setAside.filter((name) => !name.startsWith('hints')) ?? [];
    const cut = aside === undefined ? null : `the start could not read all of a file, and has kept it as ${aside}`;
    return this.loss.trouble ?? this.damage.trouble ?? cut;
  }

  /** Checkpoints all keys and unloads them from memory, so that each key is read from disk at its next use. */
  async reload(): Promise<void> {
    await this.checkpointAll();
    this.keyCache.clear();
  }

  private async checkpointAll(): Promise<void> {
    await this.journal.flush();
    await this.checkpointer.drain();
  }

  /**
   * Closes the files. Changes that are not checkpointed stay in the journal for the next start to replay. That is
   * quicker than a checkpoint now, except for large collections.
   */
  async close(): Promise<void> {
    if (this.closed) return;
    this.closed = true;
    for (const t of this.timers) t.cancel();
    this.scheduler.stop();
    this.expiry.stop();
    this.scrub.stop();
    this.keyCache.stop();
    try {
      await this.replay.stop();
      await this.regrouper.stop();
      // A file of the journal may have been taken away since the last check, and the next start would miss it.
      await this.journal.checkFreeSpace();
      if (this.keys.partitionsToReplay === 0) {
        if (this.journal.needsCheckpoint) await this.checkpointer.drain().catch(() => {});
        await this.checkpointer.finishLarge();
      }
      await this.checkpointer.stop();
      await this.journal.syncForStop();
      await this.timestamping.endLease();
    } finally {
      this.journal.stop();
      await this.engine.close();
    }
  }

  // ------------------------------------------------------------------ limits

  /**
   * Sets the memory limit for keys. Dirty keys can't leave memory, so checkpoints are set to start early enough that
   * such keys take only a fraction of the limit.
   * @param objects the limit in bytes for the keys that are objects on the JavaScript heap
   */
  setMemoryLimit(bytes: number, objects = bytes): void {
    this.keyCache.limit = bytes;
    this.keyCache.objectLimit = objects;
    const room = Math.min(bytes, objects);
    const later = Math.min(CHECKPOINT_LATEST_BYTES, room - CHECKPOINT_LATER_ABOVE_BYTES);
    this.checkpointer.startBytes = Math.max(
      later,
      Math.min(CHECKPOINT_START_BYTES.value, Math.max(1024 * 1024, room / 8)),
    );
    this.checkpointer.politeBytes = Math.max(1.75 * later, Math.min(CHECKPOINT_POLITE_BYTES.value, room / 4));
  }

  /** Resolves when the store is not overloaded, or after `ms`. Work that adds keys in bulk waits for this. */
  async whenNotOverloaded(ms: number): Promise<void> {
    for (let waited = 0; waited < ms && this.isOverloaded(); waited += UPKEEP_MS)
      await sleep(this.options.timers, UPKEEP_MS);
  }

  /**
   * Returns true if writes arrive faster than the journal or the checkpoints absorb them. Clients' input then waits.
   */
  isOverloaded(): boolean {
    return this.isDiskBehind() || (this.journal.checkpointFailure === null && this.keyCache.isOverfull);
  }

  /**
   * True if the disk is so far behind that unsaved writes have filled the memory. The writes of other nodes' clients
   * can't be slowed down as early as those of this node's, so they stop here: a replica refuses them, a coordinator
   * lets them wait, and a group's voter applies no entries.
   */
  get isOutOfMemory(): boolean {
    const { limit, objectLimit } = this.keyCache;
    const { bytes, objectBytes } = this.keys.accounts;
    const share = (bytes + this.journal.unwrittenBytes) / Math.max(limit, objectLimit);
    return Math.max(share, objectBytes / objectLimit) > UNSAVED_FACTOR && this.isDiskBehind();
  }

  /**
   * Returns null if a write of this many bytes may run. Otherwise the promise resolves when it should ask again. A huge
   * write waits as early as this node's clients do, since a few of them would fill the memory.
   */
  whenRoomFor(bytes: number): Promise<void> | null {
    const mustWait = bytes > this.keys.accounts.hugeBytes ? this.isOverloaded() : this.isOutOfMemory;
    return mustWait ? this.whenNotOverloaded(ROOM_WAIT_MS) : null;
  }

  private isDiskBehind(): boolean {
    const { limit, objectLimit } = this.keyCache;
    const mostUnwritten = Math.min(JOURNAL_UNWRITTEN_BYTES.value, objectLimit * UNWRITTEN_SHARE);
    if (JOURNAL_UNWRITTEN_BYTES.countIf(this.journal.unwrittenBytes > mostUnwritten)) return true;
    // Clients don't wait for a checkpoint that keeps failing, since their writes are refused instead.
    if (this.journal.checkpointFailure !== null) return false;
    // The limit stays above `startBytes` even with little memory, or clients would wait for a checkpoint that is not
    // due.
    const fitting = Math.min(JOURNAL_LIMIT_BYTES.value, limit, objectLimit * BACKLOG_SHARE);
    const most = Math.max(2 * this.checkpointer.startBytes, fitting);
    return (
      JOURNAL_LIMIT_BYTES.countIf(this.journal.backlogBytes > most) ||
      // When the disk is filling up, clients wait for a checkpoint to make room, unless checkpoints fail too.
      (this.journal.failure === null &&
        this.checkpointer.failure === null &&
        this.journal.backlogBytes > this.journal.room.free)
    );
  }

  /**
   * Takes a new actor ID, so that no dot is used twice. This is needed when peers know a later generation of this node:
   * then its disk is outdated, or a copy of it runs elsewhere. Earlier writes keep their actor.
   */
  async renewActor(generation: number): Promise<void> {
    const { identity } = this;
    identity.session = Math.max(identity.session, generation) + 1;
    identity.actor = this.options.random.bytes(ACTOR_BYTES).toString('hex');
    this.keys.actor = actorOf(identity.actor);
    this.keys.chainStart = this.hlc.current();
    await saveIdentity(this.engine, identity);
  }

  /** Changes the identity, and resolves when it is on disk. A new token key takes effect at once. */
  changeIdentity(changes: Partial<Identity>): Promise<void> {
    const identity = Object.assign(this.identity, changes);
    this.tokens = new TokenMint(identity.tokenCluster, identity.tokenKey, this.foreignTokenKeys);
    return saveIdentity(this.engine, identity);
  }

  /**
   * Resets the flush floors of all databases to 0, so that older keys can arrive from other nodes. A checkpoint first
   * removes the flushed keys and the flush from the files, so that neither reappears. No flush may run meanwhile.
   */
  async liftFloors(): Promise<void> {
    const { engine, checkpointer, keys } = this;
    if (keys.databases.every((db) => db.floor === 0)) return;
    await this.checkpointAll();
    await checkpointer.pauseDuring(async () => {
      const meta = { ...checkpointer.meta, floors: checkpointer.meta.floors.map(() => 0) };
      await changeRows(engine, async () => ({ 'rows.meta': Buffer.from(JSON.stringify(meta)) }));
      await engine.syncRows();
      checkpointer.meta = meta;
      for (const db of keys.databases) db.floor = 0;
    });
  }

  placeOf(db: Database, key: string): KeyPlace {
    return { db, key, slot: this.keys.groups.slotOf(key) };
  }

  /** Writes a consistent backup into another directory while the node keeps serving clients. */
  async backup(directory: string): Promise<void> {
    await this.journal.flush();
    await this.engine.backup(directory);
  }

  get actorHex(): string {
    return actorHex(this.keys.actor);
  }
}
