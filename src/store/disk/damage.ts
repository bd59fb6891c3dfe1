/**
 * Tracks the damaged rows of `data.db`, and replaces them (docs/TROUBLE.md#damage).
 *
 * A damaged row stays on disk until there is a replacement: the key's value in memory, the copies on the key's other
 * home replicas, or a client's overwrite. Until then the key must not look missing, so every command that needs the key
 * fails with `IOERR`.
 */

import { OwnError, type ReplyError } from '../../base/errors.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { DueRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import { positionOf, slotOfPosition } from '../../ring/position.ts';
import type { Database, KeyPlace } from '../keyspace/database.ts';
import { COUNTED, COUNTED_EXPIRES, ROW_EXISTS, ROW_EXPIRES, ROW_LIVE, StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';

/** The most bytes of a key's name that an error message shows. */
const SHOWN_BYTES = 128;
/** The longest key name, in bytes, in which `restoredName` searches for a flipped bit. */
const RESTORED_BYTES = 512;

const printableKey = (key: string) => JSON.stringify(key.slice(0, SHOWN_BYTES));
const placeOfName = (key: string, groups: KeyGroups) => positionOf(groups.slotOf(key), key);
export const nameOf = (db: number, key: string) => `${db}:${key}`;

/** Returns true if a row's ring position does not follow from its key name, so that one of the two is damaged. */
export function isMisplaced({ pos, key }: DueRow, groups: KeyGroups): boolean {
  return pos !== placeOfName(key, groups);
}

/** Returns the key name that matches the row's position and differs by one bit, or else the name as stored. */
function restoredName({ pos, key }: DueRow, groups: KeyGroups): string {
  const bytes = Buffer.from(key, 'latin1');
  for (let bit = 0; bit < 8 * bytes.length && bytes.length <= RESTORED_BYTES; bit++) {
    bytes[bit >> 3] ^= 1 << (bit & 7);
    if (placeOfName(bytes.latin1Slice(), groups) === pos) return bytes.latin1Slice();
    bytes[bit >> 3] ^= 1 << (bit & 7);
  }
  return key;
}

export class DamagedKeyError extends OwnError {
  /** The key's location if no other node has a copy, in which case a client may overwrite the key. Otherwise null. */
  readonly lost: KeyPlace | null;

  constructor(key: string, why: string, lost: KeyPlace | null = null) {
    super(`IOERR the key ${printableKey(key)} is damaged on disk${why}`);
    this.lost = lost;
  }

  override toString(): string {
    return this.message;
  }
}

export interface DamagedRow extends DueRow {
  /** The best guess at the key's real name. It differs from `key` if a flipped bit was found and corrected. */
  readonly name: string;
  /** The key whose next checkpoint deletes this row, or null while the row has no replacement. */
  successor: string | null;
}

/** The cluster's side of damage: it supplies good copies, and learns when this node's data has changed unexpectedly. */
export interface DamageListener {
  /** Fetches a key's states from its other home replicas. Rejects unless one has a state, or all have responded. */
  copiesOf(place: KeyPlace): Promise<KeyState[]>;
  /** Called when a key's row has been found damaged, and when the key has been replaced. */
  onChange(): void;
}

export class Damage {
  /**
   * Describes the damage to the structure of `data.db`, or is null if there is none. While it is set, a lookup that
   * finds no row does not prove that the key is missing.
   */
  fileDamage: string | null = null;
  /** The number of damaged rows that were replaced by a good copy. */
  healedRows = 0;
  /** The cluster's listener, or null on a node without peers. */
  private listener: DamageListener | null = null;
  /** The damaged rows by `db:pos`. A misplaced row is listed under its stored position and under that of its name. */
  private readonly places = new Map<string, DamagedRow[]>();
  private readonly rows = new Set<DamagedRow>();
  /** Misplaced rows that have been deleted. They are remembered because an earlier read may still return them. */
  private readonly deleted = new Set<string>();
  private readonly healing = new Map<string, Promise<void>>();
  /** Damaged keys that were discarded for a deleting command, until that command has counted them as deleted. */
  private readonly discarded = new Set<string>();
  private readonly keys: WritableKeyspace;
  private readonly log: Log;

  constructor(keys: WritableKeyspace, log: Log) {
    this.keys = keys;
    this.log = log;
    keys.wholeDatabases.onFlushed.push((db) => this.forgetRows([...this.rows].filter((row) => row.db === db.index)));
  }

  listen(listener: DamageListener): void {
    this.listener = listener;
  }

  /** True if other nodes can be asked for copies of damaged keys. */
  get canFetchCopies(): boolean {
    return this.listener !== null;
  }

  get isEmpty(): boolean {
    return this.fileDamage === null && this.rows.size === 0;
  }

  /** Returns the damaged rows that have no replacement yet. */
  unreplacedRows(): DamagedRow[] {
    return [...this.rows].filter((row) => row.successor === null);
  }

  /** The error for a command that needs a reliable lookup in a damaged `data.db`, or null if the file is sound. */
  get fileError(): ReplyError | null {
    return this.fileDamage === null ? null : new OwnError(`IOERR ${this.fileDamage}`);
  }

  /** A description of the damage for operators, or null if there is none. */
  get trouble(): string | null {
    if (this.fileDamage !== null) return this.fileDamage;
    const [first, ...more] = this.unreplacedRows();
    if (first === undefined) return null;
    return `the key ${printableKey(first.name)}${more.length > 0 ? ` and ${more.length} more are` : ' is'} damaged on disk`;
  }

  // ------------------------------------------------------------------ finding

  noteDamagedRow(row: DueRow): void {
    if (this.known(row) !== undefined || this.deleted.has(`${row.db}:${row.pos}:${row.key}`)) return;
    const { db: index, pos, key, deadline } = row;
    const name = isMisplaced(row, this.keys.groups) ? restoredName(row, this.keys.groups) : key;
    const entry: DamagedRow = { db: index, pos, key, name, deadline, successor: null };
    const db = this.keys.databases[index];
    this.log.error(
      { key: name, db: index, isNameDoubtful: placeOfName(name, this.keys.groups) !== pos },
      'the row of a key is damaged',
    );
    this.rows.add(entry);
    for (const at of placesOf(entry, this.keys.groups))
      this.places.set(`${index}:${at}`, [...this.rowsAt(index, at), entry]);
    // The key is looked up in memory by position alone, because a damaged name may equal the name of another key.
    const [held] = this.residentKeysAt(db, pos);
    if (held !== undefined) {
      this.rewrite(held, entry);
      return;
    }
    for (const at of placesOf(entry, this.keys.groups))
      this.markIncomplete(db, this.keys.partitionOf(slotOfPosition(at)));
    this.listener?.onChange();
  }

  fileIsDamaged(why: string): void {
    if (this.fileDamage !== null) return;
    this.fileDamage = this.keys.journal.checkpointFailure = `data.db is damaged (${why})`;
    this.log.error(
      { damage: why },
      "data.db is damaged: keys that are found are served, and writes are refused. Restore a backup, read the keys out with 'gramme recover', or replace this member",
    );
    for (const db of this.keys.databases) for (let p = 0; p < db.shards.length; p++) this.markIncomplete(db, p);
  }

  /** Records that a partition may have keys which are not in memory, so that lookups go to the disk. */
  private markIncomplete(db: Database, partition: number): void {
    const shard = db.shards[partition];
    shard.complete = false;
    shard.hasKeysOnDiskOnly = true;
    shard.filter = null;
  }

  private rowsAt(db: number, pos: number): DamagedRow[] {
    return this.places.get(`${db}:${pos}`) ?? [];
  }

  private known({ db, pos, key }: DueRow): DamagedRow | undefined {
    return this.rowsAt(db, pos).find((row) => row.key === key && row.pos === pos);
  }

  /** Returns the keys in memory that have this ring position and a row on disk. Their values are known to be good. */
  private residentKeysAt(db: Database, pos: number): StoredKey[] {
    const shard = this.keys.shard(db, slotOfPosition(pos));
    return shard
      .inPlaces(pos, pos + 1)
      .map((name) => shard.get(name)!)
      .filter((o) => o.flags & ROW_EXISTS);
  }

  /** Returns the damaged rows without a replacement that may belong to this key. */
  private rowsOf({ db, key, slot }: KeyPlace): DamagedRow[] {
    if (this.rows.size === 0) return [];
    const rows = this.rowsAt(db.index, positionOf(slot, key));
    return rows.filter((row) => row.successor === null && (row.key === key || isMisplaced(row, this.keys.groups)));
  }

  /** Returns true if the key may exist even though no sound row of it can be found. */
  mayHideKey(place: KeyPlace): boolean {
    return this.fileDamage !== null || this.rowsOf(place).length > 0;
  }

  /** Returns true if any key of the partition may exist even though no sound row of it can be found. */
  mayHideKeysOf(db: Database, partition: number): boolean {
    const isThere = (pos: number) => this.keys.partitionOf(slotOfPosition(pos)) === partition;
    return (
      this.fileDamage !== null ||
      this.unreplacedRows().some((row) => row.db === db.index && placesOf(row, this.keys.groups).some(isThere))
    );
  }

  /**
   * Filters out the misplaced rows that have been replaced and only await their deletion. Throws `DamagedKeyError` for
   * any other misplaced row, because its key name may be wrong.
   */
  withoutDeletedRows<Row extends DueRow>(rows: readonly Row[]): Row[] {
    return rows.filter((row) => {
      if (this.keys.lock.hidesRow(row)) return false;
      if (!isMisplaced(row, this.keys.groups)) return true;
      this.noteDamagedRow(row);
      const known = this.known(row);
      if (known?.successor !== null) return false;
      throw new DamagedKeyError(known.name, ', in its name or place');
    });
  }

  // ------------------------------------------------------------------ replacing

  /**
   * Fetches a key whose row is damaged from its other home replicas, and puts the key into memory. Rejects with a
   * `ReplyError` if no copy can be had. Concurrent calls for one key share a fetch.
   */
  heal(place: KeyPlace): Promise<void> {
    const name = nameOf(place.db.index, place.key);
    return this.healing.getOrInsertComputed(name, () => this.fetch(place).finally(() => this.healing.delete(name)));
  }

  private async fetch(place: KeyPlace): Promise<void> {
    const { db, key, slot } = place;
    if (this.fileError !== null) throw this.fileError;
    const copies = await this.listener?.copiesOf(place).catch(() => {
      throw new DamagedKeyError(key, ', and no other node that has it can be reached');
    });
    // The key was flushed or overwritten during the fetch, so it needs no healing.
    if (!this.mayHideKey(place)) return;
    if (!copies?.length) throw new DamagedKeyError(key, '; SET replaces it, and DEL removes it', place);
    this.replace(place);
    for (const state of copies) this.keys.remoteEvents.joinState(db, key, slot, state, true);
    this.healedRows++;
    this.log.info({ key, db: db.index }, 'a damaged key was fetched from its replicas');
  }

  /** Gives up a damaged key that has no good copy, because a client's command is about to overwrite or delete it. */
  discard(place: KeyPlace, deletes: boolean): void {
    if (this.rowsOf(place).length === 0) return;
    this.replace(place);
    if (deletes) this.discarded.add(nameOf(place.db.index, place.key));
    this.log.warn({ key: place.key, db: place.db.index }, 'a damaged key is overwritten or deleted');
  }

  /** Returns true, only once, if the key argv[i] is missing because it was discarded for the running deletion. */
  wasDiscarded(db: Database, argv: { str(i: number): string }, i: number): boolean {
    return this.discarded.size > 0 && this.discarded.delete(nameOf(db.index, argv.str(i)));
  }

  /**
   * Replaces a damaged key by an empty one. The next checkpoint deletes the damaged rows.
   * @param isJournaled true during a replay, when the change needs no new journal record
   */
  replace(place: KeyPlace, isJournaled = false): void {
    const { keys } = this;
    const { db, key, slot } = place;
    const rows = this.rowsOf(place);
    const o = new StoredKey(key, slot, db.index);
    // The database's key counts are assumed to include the damaged key. `upgrade/recount` assumes the same.
    if (rows.length > 0) o.flags = ROW_EXISTS | ROW_LIVE | COUNTED;
    if (rows.some((row) => row.deadline !== 0)) o.flags |= ROW_EXPIRES | COUNTED_EXPIRES;
    for (const row of rows) row.successor = key;
    keys.residents.addObject(keys.shard(db, slot), o);
    keys.remoteEvents.forgetKey(db, o, isJournaled);
    // The lost row may have held writes of this node that no replica has. A new chain of writes begins here, so that
    // the contexts of later writes do not claim to have seen the lost writes.
    keys.chainStart = keys.clock.current();
    this.listener?.onChange();
  }

  private rewrite(o: StoredKey, row: DamagedRow): void {
    row.successor = o.key;
    this.keys.dirtyLists.markObject(o);
    this.healedRows++;
    this.log.info({ key: o.key, db: o.db }, 'a damaged row is written again from memory');
  }

  /** Returns the damaged rows that the next checkpoint of this key must delete. */
  rowsReplacedBy({ db, key, slot }: StoredKey): readonly DamagedRow[] {
    return this.rows.size === 0 ? NONE : this.rowsAt(db, positionOf(slot, key)).filter((row) => row.successor === key);
  }

  /** Forgets damaged rows that a checkpoint or a flush has deleted. */
  forgetRows(rows: readonly DamagedRow[]): void {
    for (const row of rows) {
      this.rows.delete(row);
      if (isMisplaced(row, this.keys.groups)) this.deleted.add(`${row.db}:${row.pos}:${row.key}`);
      for (const pos of placesOf(row, this.keys.groups)) {
        const others = this.rowsAt(row.db, pos).filter((x) => x !== row);
        if (others.length > 0) this.places.set(`${row.db}:${pos}`, others);
        else this.places.delete(`${row.db}:${pos}`);
      }
    }
  }
}

const NONE: readonly DamagedRow[] = [];

function placesOf({ pos, name }: DamagedRow, groups: KeyGroups): number[] {
  return [...new Set([pos, placeOfName(name, groups)])];
}
