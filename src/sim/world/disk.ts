/**
 * A simulated disk, and a storage engine on it that gives exactly the durability of `platform/sqlite/engine`.
 *
 * When a process is killed, everything that the operating system had accepted survives. After a power cut each SQLite
 * file keeps what was fsynced and a random prefix of the rest, as a write-ahead log does. Small named values are durable
 * once written. Committed rows are durable after `syncRows`, and an uncommitted transaction is lost with its process.
 * The journal and the groups' logs are the real code, on files whose unsynced writes are torn and lost (`log-files.ts`).
 *
 * Every call takes a time drawn from the seed, and the calls on one file run in order. If the process dies during a
 * call, the call may have taken effect without ever resolving. While the disk hangs, the affected calls neither take
 * effect nor resolve, and neither do the calls behind them.
 */

import { assert } from '../../base/assert.ts';
import { GrammeError } from '../../base/errors.ts';
import type {
  DueRow,
  Engine,
  EntryRow,
  HintRow,
  JournalRow,
  KeyRow,
  LogStep,
  RowBatch,
  RowMove,
  RowName,
  SyncPolicy,
} from '../../ports/engine.ts';
import { TooManyBytes } from '../../ports/engine.ts';
import type { PausableTime } from '../../ports/pausable-time.ts';
import { Rows, type RowsChange } from '../../store/engine/memory-rows.ts';
import { GroupLogs } from '../../store/log/group-logs.ts';
import { RecordLog } from '../../store/log/record-log.ts';
import { type Calls, SimFiles, SimFolder } from './log-files.ts';
import type { SeededRandom } from './random.ts';

/** How long calls take, in ms: a least, and a mean above it. */
export interface DiskTimes {
  call: { min: number; mean: number };
  sync: { min: number; mean: number };
}

export const FAST_DISK: DiskTimes = { call: { min: 0.02, mean: 0.1 }, sync: { min: 0.5, mean: 3 } };
export const SLOW_DISK: DiskTimes = { call: { min: 0.5, mean: 5 }, sync: { min: 10, mean: 120 } };

/** The parts of a disk that can hang by themselves. `reads` are those of rows and hints, and `logs` are those of groups. */
export const DISK_PARTS = ['journal', 'rows', 'reads', 'logs', 'hints', 'node'] as const;
export type DiskPart = (typeof DISK_PARTS)[number];

/** The calls that do not finish. */
export interface Hang {
  readonly parts: readonly DiskPart[];
  readonly onlySyncs: boolean;
}

/** Calls that run one after another. */
interface CallQueue {
  readonly part: DiskPart;
  /** When the calls that are queued are through, by the process's monotonic clock. */
  freeAtMs: number;
}

/** The rows of `data.db`. */
export class RowsFile extends Rows {
  static copyOf(rows: Rows): RowsFile {
    const copy = new RowsFile();
    for (const [name, value] of rows.meta) copy.meta.set(name, value);
    for (const [db, from] of rows['tables']) {
      const to = copy['table'](db);
      for (const row of from.rows.all()) to.put(row);
      for (const [key, entries] of from.entries) for (const [name, row] of entries.rows) to.changeEntry(key, name, row);
    }
    return copy;
  }

  clone(): RowsFile {
    return RowsFile.copyOf(this);
  }
}

class HintFile {
  readonly rows = new Map<string, HintRow>();

  clone(): HintFile {
    const copy = new HintFile();
    for (const [name, row] of this.rows) copy.rows.set(name, row);
    return copy;
  }
}

/** One file: what the system shows, what is on the platter, and the changes between the two in order. */
class SimFile<T extends { clone(): T }> {
  cached: T;
  private durable: T;
  private changes: ((content: T) => void)[] = [];
  /** When the calls that are queued on it are through, by the process's monotonic clock. */
  freeAtMs = 0;
  readonly part: DiskPart;

  constructor(part: DiskPart, empty: T) {
    this.part = part;
    this.cached = empty;
    this.durable = empty.clone();
  }

  change(step: (content: T) => void): void {
    step(this.cached);
    this.changes.push(step);
  }

  sync(): void {
    for (const step of this.changes) step(this.durable);
    this.changes = [];
  }

  get unsynced(): number {
    return this.changes.length;
  }

  copy(): SimFile<T> {
    return new SimFile(this.part, this.cached.clone());
  }

  /** Keeps the first `kept` of the changes that were not synced. */
  lose(kept: number): void {
    for (const step of this.changes.slice(0, kept)) step(this.durable);
    this.changes = [];
    this.cached = this.durable.clone();
  }
}

/** What survives the process. */
export class SimDisk {
  /** How often `copy` has replaced the content. */
  copies = 0;
  data = new SimFile('rows', new RowsFile());
  journal = new SimFiles();
  hints = new SimFile('hints', new HintFile());
  /** `node.db`: each write is synced. */
  values = new Map<string, Buffer>();
  /** The files of the groups' logs. */
  logs = new SimFiles();
  times: DiskTimes = FAST_DISK;
  /** Why writes fail, as a full disk or a broken one says it; null when they don't. */
  failing: string | null = null;
  /** Why the fsyncs of the logs fail while their writes still reach the system's cache; null when they don't. */
  failingSyncs: string | null = null;
  /** The number of writes that have not failed. */
  writeCount = 0;
  /** The calls that hang until `endHang`, or null. */
  hang: Hang | null = null;
  /** What `endHang` calls. */
  readonly onHangEnd: (() => void)[] = [];
  /** The engine that has it open. */
  owner: SimEngine | null = null;
  readonly random: SeededRandom;

  constructor(random: SeededRandom) {
    this.random = random;
  }

  endHang(): void {
    this.hang = null;
    for (const resume of this.onHangEnd.splice(0)) resume();
  }

  /** The process that had it is dead: the system closes its files. */
  release(): void {
    this.owner = null;
    this.data.freeAtMs = this.hints.freeAtMs = 0;
  }

  /** Unsynced changes go, from a point of the seed's choosing in each file. */
  powerCut(): void {
    this.release();
    for (const file of [this.data, this.hints]) file.lose(this.random.int(file.unsynced + 1));
    for (const files of [this.journal, this.logs]) files.powerCut(this.random);
  }

  /** Deletes the groups' logs, as an operator does after restoring a volume. */
  deleteLogs(): void {
    this.logs = new SimFiles();
  }

  /** Takes what the system shows of another disk, as `cp -r` does. */
  copy(other: SimDisk): void {
    this.copies++;
    this.data = other.data.copy();
    this.journal = other.journal.copy();
    this.hints = other.hints.copy();
    this.values = new Map(other.values);
    this.logs = other.logs.copy();
  }

  /** Returns a copy of what the system shows, as a snapshot of the volume does. */
  snapshot(): SimDisk {
    const snapshot = new SimDisk(this.random);
    snapshot.copy(this);
    return snapshot;
  }

  /** A new disk. */
  wipe(): void {
    this.release();
    this.data = new SimFile('rows', new RowsFile());
    this.journal = new SimFiles();
    this.hints = new SimFile('hints', new HintFile());
    this.values = new Map();
    this.deleteLogs();
  }
}

/** The disk as one process has it. */
export class SimEngine implements Engine {
  /** How much longer the next call takes, because its process is slow. */
  delayMs = () => 0;
  private readonly disk: SimDisk;
  private readonly time: PausableTime;
  private policy: SyncPolicy = 'everysec';
  private staged: RowsChange[] | null = null;
  private readonly reader: CallQueue = { part: 'reads', freeAtMs: 0 };
  private readonly journal: RecordLog;
  private readonly groupLogs: GroupLogs;
  private readonly node: CallQueue = { part: 'node', freeAtMs: 0 };
  /** For each queue whose first call hangs, the calls that wait. */
  private readonly hanging = new Map<CallQueue, (() => void)[]>();

  constructor(disk: SimDisk, time: PausableTime) {
    this.disk = disk;
    this.time = time;
    this.journal = new RecordLog(new SimFolder(() => disk.journal, this.callsOn('journal')), 'journal', disk.random);
    this.groupLogs = new GroupLogs(new SimFolder(() => disk.logs, this.callsOn('logs')), disk.random);
  }

  // ------------------------------------------------------------------ calls

  /**
   * Simulates one call. It waits for earlier calls on the same file, takes effect part-way through, and then resolves.
   */
  private call<T>(file: CallQueue, syncs: boolean, effect: () => T): Promise<T> {
    const { random, times } = this.disk;
    const { min, mean } = syncs ? times.sync : times.call;
    const takes = min - Math.log(1 - random.next()) * (mean - min) + this.delayMs();
    const share = random.next();
    const now = this.time.monotonic();
    const start = Math.max(now, file.freeAtMs);
    file.freeAtMs = start + takes;
    return new Promise<T>((resolve, reject) => {
      const finish = (restMs: number) => {
        let tell: () => void;
        try {
          const value = effect();
          tell = () => resolve(value);
        } catch (error) {
          tell = () => reject(error);
        }
        this.time.after(restMs, tell);
      };
      this.time.after(start + takes * share - now, () => {
        const waiting = this.waitingCalls(file, syncs);
        if (waiting === undefined) finish(takes * (1 - share));
        else waiting.push(() => finish(0));
      });
    });
  }

  /** Returns the list in which a call must wait for the end of a hang, or undefined if the call can finish. */
  private waitingCalls(file: CallQueue, syncs: boolean): (() => void)[] | undefined {
    const { hang, onHangEnd } = this.disk;
    if (!this.hanging.has(file) && hang?.parts.includes(file.part) && (syncs || !hang.onlySyncs)) {
      const calls: (() => void)[] = [];
      this.hanging.set(file, calls);
      const resume = () => {
        this.hanging.delete(file);
        for (const finish of calls) finish();
      };
      onHangEnd.push(() => this.time.after(0, resume));
    }
    return this.hanging.get(file);
  }

  private write<T>(file: CallQueue, syncs: boolean, effect: () => T): Promise<T> {
    return this.call(file, syncs, () => {
      if (this.disk.failing !== null) throw new Error(this.disk.failing);
      this.disk.writeCount++;
      return effect();
    });
  }

  /** Returns the calls on plain files. They run beside each other, as in a thread pool. */
  private callsOn(part: DiskPart): Calls {
    const { disk } = this;
    return {
      read: (effect) => this.call({ part, freeAtMs: 0 }, false, effect),
      write: (syncs, effect) =>
        this.write({ part, freeAtMs: 0 }, syncs, () => {
          if (syncs && disk.failingSyncs !== null) throw new Error(disk.failingSyncs);
          return effect();
        }),
      writeNow: (effect) => {
        if (disk.failing !== null) throw new Error(disk.failing);
        disk.writeCount++;
        effect();
      },
      isQuick: () => disk.times !== SLOW_DISK && !disk.hang?.parts.includes(part),
    };
  }

  private read<T>(effect: () => T): Promise<T> {
    return this.call(this.reader, false, effect);
  }

  // ------------------------------------------------------------------ the port

  async open(): Promise<void> {
    await this.call(this.node, true, () => {
      if (this.disk.owner !== null) throw new GrammeError('DATA_DIR', 'the directory is in use by another server');
      this.disk.owner = this;
      // A killed process may have queued a call after its end, at a time by its own clock.
      for (const file of [this.disk.data, this.disk.hints]) file.freeAtMs = 0;
    });
  }

  async close(): Promise<void> {
    await this.journal.close();
    await this.groupLogs.close();
    await this.call(this.node, true, () => {
      // The real engine does a WAL checkpoint when it is closed.
      this.disk.data.sync();
      this.disk.hints.sync();
      if (this.disk.owner === this) this.disk.release();
    });
  }

  getMeta(name: string): Promise<Buffer | null> {
    const from = () => (name.startsWith('rows.') ? this.disk.data.cached.meta : this.disk.values);
    return this.call(this.node, false, () => copyOf(from().get(name)));
  }

  setMeta(name: string, value: Buffer): Promise<void> {
    const copy = Buffer.from(value);
    return this.write(this.node, true, () => void this.disk.values.set(name, copy));
  }

  append(seq: number, bytes: Buffer, length: number): Promise<void> {
    return this.journal.append(seq, [bytes.subarray(0, length)]);
  }

  appendNow(seq: number, bytes: Buffer, length: number): boolean {
    return this.journal.appendNow(seq, bytes, length);
  }

  async setSync(policy: SyncPolicy): Promise<void> {
    this.policy = policy;
    this.journal.syncsEach = policy === 'always';
  }

  syncJournal(): Promise<void> {
    return this.journal.sync();
  }

  readJournal(each: (row: JournalRow) => Promise<void>): Promise<number> {
    return this.journal.read(
      ({ number, bytes }) => each({ seq: number, bytes }),
      async ({ isDamage }) => assert(!isDamage, 'a power cut is not taken for damage'),
    );
  }

  dropJournal(upTo: number): Promise<void> {
    return this.journal.drop(upTo);
  }

  async beginRows(): Promise<void> {
    await this.write(this.disk.data, false, () => {
      assert(this.staged === null, 'one transaction at a time');
      this.staged = [];
    });
  }

  async writeRows(batch: RowBatch): Promise<void> {
    // the caller reuses the batch's bytes
    const step = Rows.change(batch);
    await this.write(this.disk.data, false, () => void this.staged!.push(step));
  }

  async clearDb(db: number): Promise<void> {
    await this.write(this.disk.data, false, () => void this.staged!.push((rows) => rows.clear(db)));
  }

  async moveRows(db: number, moves: readonly RowMove[]): Promise<void> {
    await this.write(this.disk.data, false, () => void this.staged!.push((rows) => rows.move(db, moves)));
  }

  async commitRows(meta: Record<string, Buffer>): Promise<void> {
    const copies = Object.entries(meta).map(([name, value]) => [name, Buffer.from(value)] as const);
    await this.write(this.disk.data, false, () => {
      const steps = this.staged!;
      this.staged = null;
      this.disk.data.change((rows) => {
        for (const step of steps) step(rows);
        for (const [name, value] of copies) rows.meta.set(name, value);
      });
    });
  }

  async syncRows(): Promise<void> {
    const { data } = this.disk;
    await this.write({ part: 'rows', freeAtMs: 0 }, true, () => data.sync());
  }

  async rollbackRows(): Promise<void> {
    await this.call(this.disk.data, false, () => {
      this.staged = null;
    });
  }

  load(places: number[], maxBytes?: number): Promise<KeyRow[]> {
    return this.read(() => {
      const rows: KeyRow[] = [];
      for (let i = 0; i < places.length; i += 2)
        rows.push(...this.disk.data.cached.range(places[i], places[i + 1], places[i + 1] + 1, 1));
      return [...new Set(rows)].map(freshRow);
    }).then((rows) => within(maxBytes, rows));
  }

  range(db: number, from: number, to: number, limit: number, maxBytes?: number): Promise<KeyRow[]> {
    return this.read(() => this.disk.data.cached.range(db, from, to, limit).map(freshRow)).then((rows) =>
      within(maxBytes, rows),
    );
  }

  rowNames(db: number, from: number, to: number, limit: number): Promise<RowName[]> {
    return this.range(db, from, to, limit);
  }

  async keyNames(db: number, from: number, to: number): Promise<string[]> {
    return (await this.range(db, from, to, Number.MAX_SAFE_INTEGER)).map((row) => row.key);
  }

  entries(
    db: number,
    _pos: number,
    key: string,
    after?: EntryRow | null,
    limit?: number,
    maxBytes?: number,
  ): Promise<EntryRow[]> {
    return this.read(() =>
      this.disk.data.cached
        .entries(db, key, after, limit)
        .map((row) => ({ ...row, payload: Buffer.from(row.payload) })),
    ).then((rows) => within(maxBytes, rows));
  }

  due(until: number, limit: number, after?: DueRow | null): Promise<DueRow[]> {
    return this.read(() =>
      this.disk.data.cached.due(until, limit, after).map(({ db, pos, key, deadline }) => ({ db, pos, key, deadline })),
    );
  }

  isEmpty(): Promise<boolean> {
    return this.read(() => this.disk.data.cached.size === 0);
  }

  // the port says nothing of how durable a hint is: taken here to be as a journal batch

  private changeHints(change: (rows: Map<string, HintRow>) => void): Promise<void> {
    const { hints } = this.disk;
    const always = this.policy === 'always';
    return this.write(hints, always, () => {
      hints.change((file) => change(file.rows));
      if (always) hints.sync();
    });
  }

  putHints(hints: HintRow[]): Promise<void> {
    const copies = hints.map((h) => ({ ...h }));
    return this.changeHints((rows) => {
      for (const h of copies) rows.set(`${h.owner}:${h.db}:${h.key}`, h);
    });
  }

  dropHints(hints: HintRow[]): Promise<void> {
    const names = hints.map((h) => `${h.owner}:${h.db}:${h.key}`);
    return this.changeHints((rows) => {
      for (const name of names) rows.delete(name);
    });
  }

  readHints(): Promise<HintRow[]> {
    return this.read(() => [...this.disk.hints.cached.rows.values()].map((h) => ({ ...h })));
  }

  appendLog(step: LogStep, keepFrom: number): Promise<void> {
    return this.groupLogs.append(step, keepFrom);
  }

  readLogs(): Promise<LogStep[]> {
    return this.groupLogs.read();
  }

  async backup(): Promise<void> {
    throw new Error('the simulated disk makes no backups');
  }

  verify(): Promise<string | null> {
    return this.call(this.reader, true, () => null);
  }

  async size(): Promise<{ data: number; journal: number }> {
    return { data: this.disk.data.cached.size * 100, journal: this.disk.journal.bytes };
  }
}

function copyOf(value: Buffer | undefined): Buffer | null {
  return value === undefined ? null : Buffer.from(value);
}

/** As if read from a file: nobody shares its bytes. */
function freshRow(row: KeyRow): KeyRow {
  return { ...row, state: Buffer.from(row.state) };
}

/** Returns the rows, or throws as a real engine does if they have more than `maxBytes`. */
function within<T extends KeyRow | EntryRow>(maxBytes: number | undefined, rows: T[]): T[] {
  const bytes = rows.reduce((sum, row) => sum + ('state' in row ? row.state : row.payload).length, 0);
  if (maxBytes !== undefined && bytes > maxBytes) throw new TooManyBytes(Math.floor((rows.length * maxBytes) / bytes));
  return rows;
}
