/**
 * Keeps the keys under `WATCH` for all connections. A key that a connection watches again keeps its first version
 * token, so a client that repeats `WATCH` without `EXEC` does not grow.
 */
import { NameTally } from '../base/name-tally.ts';
import { ABSENCE_BYTES, type Absence, type Absences } from '../store/keyspace/absences.ts';
import type { Client } from './client.ts';
import type { ConnectionMemory } from './connection-memory.ts';

/** The memory that a watched key takes beside two copies of its name, in bytes. A missing key takes the most. */
const KEY_BYTES = 300 + ABSENCE_BYTES;

const nameOf = (db: number, key: string) => `${db}:${key}`;
const bytesOf = (key: string) => KEY_BYTES + 2 * key.length;

export class WatchedKeys {
  /** The number of connections that watch any key. */
  clientCount = 0;
  private readonly tally = new NameTally();
  private readonly memory: ConnectionMemory;
  private readonly absences: () => Absences;

  constructor(memory: ConnectionMemory, absences: () => Absences) {
    this.absences = absences;
    this.memory = memory;
  }

  /** The number of distinct keys that are watched. */
  get keyCount(): number {
    return this.tally.size;
  }

  /** Throws `-OOM` if the client may not watch these keys too. */
  mustFit(client: Client, db: number, keys: readonly string[]): void {
    const more = keys.filter((key) => !client.watched?.has(nameOf(db, key)));
    this.memory.mustFit(
      client,
      more.reduce((sum, key) => sum + bytesOf(key), 0),
    );
  }

  /**
   * @param mark the key's version token
   * @param absence the record of a missing key, which is then kept for as long as the client watches the key
   */
  add(client: Client, db: number, key: string, token: string, absence: Absence | null): void {
    const name = nameOf(db, key);
    if (client.isClosed || client.watched?.has(name)) return;
    if (client.watched === null) this.clientCount++;
    (client.watched ??= new Map()).set(name, { db, key, token, absence });
    if (absence !== null) this.absences().hold(absence);
    this.tally.add(name, 1);
    this.memory.add(client, bytesOf(key));
  }

  /** Forgets all keys that the client watches. */
  clear(client: Client): void {
    if (client.watched === null) return;
    for (const [name, { key, absence }] of client.watched) {
      if (absence !== null) this.absences().release(absence);
      this.tally.add(name, -1);
      this.memory.add(client, -bytesOf(key));
    }
    client.watched = null;
    this.clientCount--;
  }
}
