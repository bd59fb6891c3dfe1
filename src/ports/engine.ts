/**
 * The interface of a node's storage engine (the "pluggable local engines" of the Dynamo paper, section 5).
 *
 * An engine stores two main things. The *journal* is an append-only write-ahead log of batches. The *rows* hold the
 * latest state of each key, ordered by (db, pos, key), where `pos` is the key's position on the ring (`ring/position`).
 * A *checkpoint* writes the journal's changes as rows, after which those batches are dropped. The engine treats all
 * contents as opaque bytes; only `store/` knows what they mean.
 */

/** The value of `appendfsync`, which determines whether a batch is already fsynced when `append` resolves. */
export type SyncPolicy = 'always' | 'everysec' | 'no';

/** A position in the journal: the number of a batch, counted from 1, and a byte offset within that batch. */
export interface JournalPosition {
  batch: number;
  offset: number;
}

export interface KeyRow {
  db: number;
  pos: number;
  key: string;
  /** The earliest expiry time of the key or of anything in it, in ms since 1970; 0 if nothing expires. */
  deadline: number;
  /**
   * The encoded state (`encodeState` in `crdt/state/state`). If `spread` is true, the state's entries are stored in
   * separate entry rows. The buffer is empty if the row fails its checksum.
   */
  state: Buffer;
  spread: boolean;
  /**
   * The journal position up to which the row is current: it includes all of its key's records before that position, and
   * none after it. Rows written by 0.3.0 and older have no journal position.
   */
  position?: JournalPosition;
}

/** A key with its earliest expiry time. */
export type DueRow = Pick<KeyRow, 'db' | 'pos' | 'key' | 'deadline'>;

export interface EntryRow {
  field: string;
  actor: string;
  hlc: number;
  payload: Buffer;
}

/**
 * Returns true if the error means that the disk is full, or that a quota is exceeded. Node.js may have no name for
 * EDQUOT, and then gives its number, which is 122 on Linux and 69 on macOS.
 */
export function isDiskFull(error: unknown): boolean {
  return /SQLITE_FULL|ENOSPC|EDQUOT|Unknown system error -(122|69)\b/.test(String((error as Error).message));
}

/** The error of a read whose rows have more than its `maxBytes`. An engine whose rows are in memory never throws it. */
export class TooManyBytes extends Error {
  /** The number of rows of the average size that would have fitted. */
  readonly fittingRows: number;

  constructor(fittingRows: number) {
    super('the rows are too large for one read');
    this.fittingRows = fittingRows;
  }
}

/** Changes of rows that are written in one call. Offsets point into `bytes`, so that no buffer is needed per row. */
export interface RowBatch {
  bytes: Buffer;
  /**
   * Key rows to put, each as [db, pos, keyStart, keyLength, deadline, stateStart, stateLength, spread], optionally
   * followed by the batch and offset of the row's journal position. No key occurs twice.
   */
  puts: number[][];
  /** Key rows to delete, with all their entries: [db, pos, keyStart, keyLength]. */
  deletes: number[][];
  /**
   * Entry rows to put: [db, pos, keyStart, keyLength, fieldStart, fieldLength, actorStart, hlc, payloadStart,
   * payloadLength].
   */
  entryPuts: number[][];
  /** Entry rows to delete: [db, pos, keyStart, keyLength, fieldStart, fieldLength, actorStart, hlc]. */
  entryDeletes: number[][];
  /** Keys whose entry rows are all deleted: [db, pos, keyStart, keyLength]. */
  entryClears: number[][];
}

export interface JournalRow {
  seq: number;
  bytes: Buffer;
}

/** A hint for hinted handoff (paper 4.6): the node `owner` was unreachable and has missed writes of this key. */
export interface HintRow {
  owner: string;
  db: number;
  key: string;
}

/** A key's row within a database. */
export type RowName = Pick<KeyRow, 'pos' | 'key'>;

/** A row, and the ring position to which it moves. */
export type RowMove = RowName & { to: number };

/** One saved change of a key group's log (`cluster/consensus/log-file`). Each group's steps are numbered from 1. */
export interface LogStep {
  group: string;
  seq: number;
  bytes: Buffer;
  /** Bytes that precede `bytes`, so that large entries need not be copied. A step that has been read has none. */
  before?: readonly Buffer[];
}

/** The most bytes that are set aside for a step's entries before they are written. Large entries are not copied. */
export const LOG_PART_BYTES = 4 * 1024 * 1024;

/** Disk space, in bytes. */
export interface Room {
  /** Space that is reserved for writes that are acknowledged but not yet on disk; 0 if the disk is full. */
  reserved: number;
  /** Free space in addition to the reserve. */
  free: number;
  /** The figures of the whole file system, as `df` reports them. */
  readonly disk?: { readonly size: number; readonly used: number; readonly free: number };
}

/** A backup that is made in phases, so that the backups of several nodes can be sealed at the same moment. */
export interface Backup {
  /** Copies the rows, which is the slow phase. From this call until `seal` or `end`, no journal batch is dropped. */
  copyRows(): Promise<void>;
  /** Completes the backup by adding the current journal and the remaining files. */
  seal(): Promise<void>;
  /** Reads up to `most` bytes from a file of the sealed backup. Returns an empty buffer at the end of the file. */
  read(name: string, at: number, most: number): Promise<Buffer>;
  /** Deletes the backup, whether or not it is complete. */
  end(): Promise<void>;
}

/** The record of data that this node has lost. It stays on disk until `clear` is called (`store/data-loss`). */
export interface Losses {
  /** One line of printable ASCII for each loss; empty if nothing is lost. */
  readonly findings: readonly string[];
  /** The saved copies of files that were found damaged at startup. The engine continues without a part of each file. */
  readonly setAside: readonly string[];
  note(finding: string): Promise<void>;
  clear(): Promise<void>;
}

/** Receives the engine's reports of trouble with the disk. */
export interface EngineListener {
  /** Called when a write has found the disk full, and the reserve has been released to make room. */
  onDiskFull(): void;
  /** Called when an fsync has failed. `what` names the files for an operator, and `Engine.repair` must follow. */
  onSyncFailure(what: string, error: Error): void;
  /** Called when a read has found damage in the structure that holds the rows. */
  onDamage(why: string): void;
}

export interface Engine {
  /** Opens or creates the files; checks and migrates the schema. */
  open(): Promise<void>;
  close(): Promise<void>;

  /** Reads and writes small named values, such as the node's identity. A write is fsynced before it resolves. */
  getMeta(name: string): Promise<Buffer | null>;
  setMeta(name: string, value: Buffer): Promise<void>;

  /**
   * Appends one batch. Resolves when the operating system has the batch, or under `always` when it is fsynced. Calls
   * must not overlap, and the bytes must not change meanwhile.
   */
  append(seq: number, bytes: Buffer, length: number): Promise<void>;
  /**
   * Hands one batch to the operating system before it returns. Returns false if the caller must use `append` instead, as
   * for a large batch or a slow disk. Absent in an engine without files.
   */
  appendNow?(seq: number, bytes: Buffer, length: number): boolean;
  /** Sets the policy of all appends that are called after this. */
  setSync(policy: SyncPolicy): Promise<void>;
  /** Makes everything appended so far survive a power cut, even if an earlier call has failed. */
  syncJournal(): Promise<void>;
  /** Stores anew what failed fsyncs have left in doubt, in all files. Absent in an engine without files. */
  repair?(): Promise<void>;
  /**
   * Reads the journal, oldest first, which a start must do before it appends. Damage ends the journal, and is recorded in
   * `losses`. Resolves with the number of the last batch, even if that is dropped. Later batches need higher numbers.
   */
  readJournal(each: (row: JournalRow) => Promise<void>): Promise<number>;
  /** Drops the batches up to this number, so that no start finds them again. */
  dropJournal(upTo: number): Promise<void>;

  /** Begins a transaction of a checkpoint. Any number of `writeRows` follow, and then `commitRows`. */
  beginRows(): Promise<void>;
  writeRows(batch: RowBatch): Promise<void>;
  commitRows(meta: Record<string, Buffer>): Promise<void>;
  /** Makes committed rows survive a power cut. */
  syncRows(): Promise<void>;
  /** Rolls back the transaction that an error interrupted. */
  rollbackRows(): Promise<void>;
  /** Moves rows, with their entries, to other ring positions. Call it within a transaction. */
  moveRows(db: number, moves: readonly RowMove[]): Promise<void>;
  /** Removes every row of one database. */
  clearDb(db: number): Promise<void>;
  /** Removes those rows in small transactions if the disk may lack the room for one. The flush must be fsynced. */
  clearAhead?(db: number): Promise<void>;

  /**
   * Reads the key rows at the given ring positions, which are a flat list of pairs (db, pos). Several keys can share a
   * position, so the caller must select the keys that it wants.
   * @param maxBytes makes this method, like `range` and `entries`, reject with `TooManyBytes` (`store/disk/pages`)
   */
  load(places: number[], maxBytes?: number): Promise<KeyRow[]>;
  /**
   * Reads about `limit` rows of one database with from <= pos < to, in order. Keys that share a position are never
   * split between two calls.
   */
  range(db: number, from: number, to: number, limit: number, maxBytes?: number): Promise<KeyRow[]>;
  /** Reads only the names of the keys with from <= pos < to. */
  keyNames(db: number, from: number, to: number): Promise<string[]>;
  /** Reads the names and positions of the rows that `range` would read. */
  rowNames(db: number, from: number, to: number, limit: number): Promise<RowName[]>;
  /** Reads up to `limit` entry rows of a key, in order of field, actor and hlc, beginning behind `after`. */
  entries(
    db: number,
    pos: number,
    key: string,
    after?: EntryRow | null,
    limit?: number,
    maxBytes?: number,
  ): Promise<EntryRow[]>;
  /** Returns the total size of a key's entry payloads without reading them. Absent in an engine without files. */
  entryBytes?(db: number, pos: number, key: string): Promise<number>;
  /**
   * Returns how many of these ring positions, from the first, have rows of at most `bytes` in all, without reading the
   * rows. Absent in an engine without files.
   */
  countFitting?(places: [db: number, pos: number][], bytes: number): Promise<number>;
  /** Returns the size of the rows at each ring position without reading them. Absent in an engine without files. */
  bytesAt?(places: [db: number, pos: number][]): Promise<number[]>;
  /** Reads up to `limit` rows whose expiry time is at most `until`, earliest first, beginning behind `after`. */
  due(until: number, limit: number, after?: DueRow | null): Promise<DueRow[]>;
  isEmpty(): Promise<boolean>;

  /** Stores hints, which have their own file. */
  putHints(hints: HintRow[]): Promise<void>;
  dropHints(hints: HintRow[]): Promise<void>;
  readHints(): Promise<HintRow[]>;

  /**
   * Appends a step to a key group's log, and deletes that group's steps before `keepFrom`. The step is fsynced before
   * the call resolves. The logs have their own files; if one is damaged, all are set aside and the logs start empty.
   */
  appendLog(step: LogStep, keepFrom: number): Promise<void>;
  /** Reads the steps of all groups, which a start must do before it appends one. */
  readLogs(): Promise<LogStep[]>;

  /** Copies a consistent snapshot of everything into another directory. Reads, writes and checkpoints continue. */
  backup(directory: string): Promise<void>;
  /** Begins a backup next to the data files, for a client to download. Absent in an engine without files. */
  stageBackup?(): Backup;
  /** Checks the structure that holds the rows; resolves with a description of the damage, or null. */
  verify(): Promise<string | null>;
  /** Sets the listener. An engine without a disk has nothing to report, and lacks this method. */
  listen?(listener: EngineListener): void;
  /** The record of lost data. Absent in an engine without files. */
  readonly losses?: Losses;
  /**
   * Reserves disk space, and returns unused space to the operating system. It is called every second. Rejects with
   * `DATA_GONE` if a file was taken away. Absent in an engine without files.
   */
  keepRoom?(): Promise<Room>;
  /** Returns the sizes of the rows and of the journal on disk, in bytes. */
  size(): Promise<{ data: number; journal: number }>;
}

/** Runs one transaction. `change` changes rows, and resolves with the stored values to commit with them. */
export async function changeRows(engine: Engine, change: () => Promise<Record<string, Buffer>>): Promise<void> {
  await engine.beginRows();
  try {
    await engine.commitRows(await change());
  } catch (error) {
    await engine.rollbackRows();
    throw error;
  }
}
