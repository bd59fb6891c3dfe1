/**
 * Remembers, for each key that was missing or expired at a `WATCH`, whether the key has existed since. Such a record is
 * called an *absence*.
 *
 * Every write changes the hash of a key's causal context, so the hash usually tells whether a key has been written. The
 * keyspace reports the two exceptions to this file. The removal of an expired key changes the hash although it is no
 * write. When a key is flushed or its tombstone is dropped, the hash returns to 0 although there may have been writes.
 * An absence follows the hash through these changes, so that writes themselves need no bookkeeping.
 *
 * An absence may be discarded at any time, and `commands/scripting/watch.ts` must then do without it. It is kept while
 * a client of this node holds it. Otherwise it is *idle*, and is kept within a time limit and a memory limit. A
 * coordinator's absences are all idle, because it does not learn when a client of another node stops watching.
 */

import { tunable } from '../../base/tunable.ts';
import type { Database } from './database.ts';
import type { Keyspace } from './keyspace.ts';

/** The memory that an absence takes beside its key's name, in bytes. */
export const ABSENCE_BYTES = 200;
/** The most memory for idle absences, in bytes. */
export const IDLE_BYTES = tunable('idle-absence-bytes', 4 * 1024 * 1024, 64 * 1024);
/** An idle absence is discarded after this many seconds. */
const IDLE_SECONDS = 300;
/** The absences of one large transaction may exceed IDLE_BYTES for this many seconds, while its `EXEC` waits. */
const EXCESS_SECONDS = 10;
/** A value that is not the hash of any context. */
const NO_HASH = -1;

export class Absence {
  /** The number of the key's database, as clients see it. */
  readonly db: number;
  readonly key: string;
  /** A number that identifies the absence on this node. It changes when a key that has existed is watched again. */
  serial = 0;
  /** The hash that the key's context has now if the key has not been written, or NO_HASH if it has been. */
  hash = NO_HASH;
  /** The hash with which the absence began. The key returns to it if the removal of its expired value is undone. */
  firstHash = NO_HASH;
  /** The number of this node's clients that hold the absence. */
  holders = 0;
  /** The time at which the absence became idle, in the seconds of `CommandScope.seconds`. */
  idleSince = 0;

  constructor(db: number, key: string) {
    this.db = db;
    this.key = key;
  }

  /** Returns true if a key whose context has this hash has not been written since the absence began. */
  lasts(hash: number): boolean {
    return hash !== NO_HASH && (hash === this.hash || (hash !== 0 && hash === this.firstHash));
  }

  /** Follows a change of the hash that is no write. The absence ends if the key has been written before that change. */
  follow(before: number, after: number): void {
    if (this.lasts(before) && after !== NO_HASH) this.hash = after;
    else this.hash = this.firstHash = NO_HASH;
  }
}

const bytesOf = ({ key }: Absence) => ABSENCE_BYTES + key.length;

export class Absences {
  /** The memory of the idle absences, in bytes. The others count as memory of the connections that hold them. */
  idleBytes = 0;
  private count = 0;
  private lastSerial = 0;
  private sweptAt = 0;
  /** The absences by the number of their database, and then by key. */
  private readonly byNumber: (Map<string, Absence> | undefined)[] = [];
  /** The idle absences, the oldest first. */
  private readonly idle = new Set<Absence>();
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  /** True if there are no absences, so that callers need not compute the arguments of a report. */
  get isEmpty(): boolean {
    return this.count === 0;
  }

  find(db: number, key: string): Absence | undefined {
    return this.byNumber[db]?.get(key);
  }

  /** Returns the absence of a key that is missing or expired now, and whose context has this hash. */
  begin(db: number, key: string, hash: number): Absence {
    let absence = this.find(db, key);
    if (absence === undefined) {
      absence = new Absence(db, key);
      (this.byNumber[db] ??= new Map()).set(key, absence);
      this.count++;
    }
    if (!absence.lasts(hash)) {
      absence.serial = ++this.lastSerial;
      absence.hash = absence.firstHash = hash;
    }
    // This makes an idle absence the newest one.
    this.hold(absence);
    this.release(absence);
    return absence;
  }

  /** Keeps an absence that `begin` has just returned until `release` is called. */
  hold(absence: Absence): void {
    if (this.idle.delete(absence)) this.idleBytes -= bytesOf(absence);
    absence.holders++;
  }

  /** Ends a hold. The absence stays for now, because an `EXEC` may wait after its client's holds have ended. */
  release(absence: Absence): void {
    if (--absence.holders > 0) return;
    absence.idleSince = this.keys.scope.seconds;
    this.idle.add(absence);
    this.idleBytes += bytesOf(absence);
  }

  /** Discards a batch of the oldest idle absences if there are too many. Finding them one by one would be slow. */
  makeRoom(): void {
    if (IDLE_BYTES.isExceededBy(this.idleBytes)) this.discardWhile(() => this.idleBytes > IDLE_BYTES.value * 0.75);
  }

  /** Discards the idle absences that are too old or too many. The store calls this every few ms. */
  sweep(): void {
    const { seconds } = this.keys.scope;
    if (this.idle.size === 0 || seconds === this.sweptAt) return;
    this.sweptAt = seconds;
    const maxSeconds = () => (IDLE_BYTES.isExceededBy(this.idleBytes) ? EXCESS_SECONDS : IDLE_SECONDS);
    this.discardWhile((absence) => seconds - absence.idleSince > maxSeconds());
  }

  private discardWhile(isDue: (absence: Absence) => boolean): void {
    for (const absence of this.idle) {
      if (!isDue(absence)) return;
      this.idle.delete(absence);
      this.idleBytes -= bytesOf(absence);
      this.byNumber[absence.db]!.delete(absence.key);
      this.count--;
    }
  }

  // ------------------------------------------------------------------ reports of the keyspace

  /**
   * Reports that the hash of a key's context has changed without a write. `after` is 0 if this node now has nothing of
   * the key.
   */
  onHashChanged(db: Database, key: string, before: number, after: number): void {
    this.of(db)?.get(key)?.follow(before, after);
  }

  /** Reports a write from another node that is ignored, because the flush that has deleted it has arrived first. */
  onFlushedWrite(db: Database, key: string): void {
    this.onHashChanged(db, key, NO_HASH, 0);
  }

  /** Reports that a database is about to be flushed. */
  beforeFlush(db: Database): void {
    for (const absence of this.of(db)?.values() ?? []) absence.follow(this.hashIfMissing(db, absence.key), 0);
  }

  /** Reports that the database `next` is about to get the number of `db`. */
  beforeSwap(db: Database, next: Database): void {
    for (const absence of this.of(db)?.values() ?? []) {
      absence.follow(this.hashIfMissing(db, absence.key), this.hashIfMissing(next, absence.key));
      absence.firstHash = absence.hash;
    }
  }

  private of(db: Database): Map<string, Absence> | undefined {
    return this.isEmpty ? undefined : this.byNumber[this.keys.databasesByNumber.indexOf(db)];
  }

  /** Returns the hash of a missing or expired key's context, or NO_HASH if the key exists or may be on disk. */
  private hashIfMissing(db: Database, key: string): number {
    const { keys } = this;
    const slot = keys.groups.slotOf(key);
    const shard = keys.shard(db, slot);
    if (!keys.isKnown(db, key, slot) || keys.isLiveIn(shard, key)) return NO_HASH;
    return shard.peek(key)?.contextHash() ?? 0;
  }
}
