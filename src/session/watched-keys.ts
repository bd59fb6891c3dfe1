/**
 * Keeps the keys under `WATCH` for all connections. A key that a connection watches again keeps its first version
 * token, so a client that repeats `WATCH` without `EXEC` does not grow.
 */
import { NameTally } from '../base/name-tally.ts';
import type { Client } from './client.ts';
import type { ConnectionMemory } from './connection-memory.ts';

/** The memory that a watched key takes beside two copies of its name, in bytes. */
const KEY_BYTES = 240;

const nameOf = (db: number, key: string) => `${db}:${key}`;
const bytesOf = (key: string) => KEY_BYTES + 2 * key.length;

export class WatchedKeys {
  /** The number of connections that watch any key. */
  clientCount = 0;
  private readonly tally = new NameTally();
  private readonly memory: ConnectionMemory;

  constructor(memory: ConnectionMemory) {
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

  /** @param mark the key's version token */
  add(client: Client, db: number, key: string, mark: string): void {
    const name = nameOf(db, key);
    if (client.isClosed || client.watched?.has(name)) return;
    if (client.watched === null) this.clientCount++;
    (client.watched ??= new Map()).set(name, { db, key, mark });
    this.tally.add(name, 1);
    this.memory.add(client, bytesOf(key));
  }

  /** Forgets all keys that the client watches. */
  clear(client: Client): void {
    if (client.watched === null) return;
    for (const [name, { key }] of client.watched) {
      this.tally.add(name, -1);
      this.memory.add(client, -bytesOf(key));
    }
    client.watched = null;
    this.clientCount--;
  }
}
