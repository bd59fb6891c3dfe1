/** Reads the keys of a running server with ordinary commands, so any server that speaks Redis's protocol will do. */

import { crc32 } from 'node:zlib';
import { maxOf } from '../../base/lists.ts';
import { BLOOM, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { RDB_VERSION } from '../../rdb/encoding.ts';
import { isUnknownCommand, ToolConnection } from '../client/connection.ts';
import { type Address, CONNECT_MS, infoFields } from '../client/node-options.ts';
import { valueIn } from '../redis-files/later-formats.ts';
import { keyName, type Omissions } from '../redis-files/omissions.ts';
import { type SnapshotKey, type SnapshotPart, safeDeadline } from '../redis-files/rdb-reader.ts';
import { countDatabases } from './databases.ts';
import { readIndexes } from './index-reader.ts';
import { KeyNumbers } from './key-numbers.ts';
import { readLargeValue } from './large-values.ts';
import { readLibraries } from './libraries.ts';
import { readWithoutDump } from './plain-reads.ts';

const SCAN_KEYS = 500;
/** At most this many values are requested at once. */
const VALUES = 100;
/**
 * The values that are requested at once take at most this many bytes. A collection above `PAGED_BYTES` is read in
 * pages.
 */
const VALUES_BYTES = 8 * 1024 * 1024;
const PAGED_BYTES = 32 * 1024 * 1024;
/** If the server does not report sizes, a value counts with this many bytes, or as the largest of the last batch. */
const UNKNOWN_BYTES = 512 * 1024;

/** Opens a binary connection, and logs in if the address has a user or a password. */
export async function login(address: Address): Promise<ToolConnection> {
  const { user, password } = address;
  const words = user !== '' ? [user, password] : password === '' ? undefined : [password];
  const server = await ToolConnection.to(address, words, CONNECT_MS, true);
  server.keepAlive();
  return server;
}

/** Runs `work` on a connection of its own. */
export async function withLogin<T>(address: Address, work: (server: ToolConnection) => Promise<T>): Promise<T> {
  const server = await login(address);
  return work(server).finally(() => server.close());
}

/**
 * Asks a node of Gramme to list and serve the keys of all nodes on this connection. Resolves with false if it refuses.
 */
export function askForAllKeys(server: Pick<ToolConnection, 'call'>): Promise<boolean> {
  return server.call('DYNAMO', 'ALLKEYS').then(
    () => true,
    () => false,
  );
}

const missing = (db: number, key: string): SnapshotKey => ({ db, key, deadline: 0, value: null, version: RDB_VERSION });

/** Returns true if the key does not exist. A key that exists but can't be read also lacks a value, but has a reason. */
export const isMissing = ({ value, why }: SnapshotKey): boolean => value === null && why === undefined;

export class KeyReader {
  private readonly server: Pick<ToolConnection, 'call'>;
  private readonly pagedBytes: number;
  /** False once the server has turned out to lack `PEXPIRETIME`, so that deadlines are not exact. */
  tellsDeadlines = true;
  private tellsSizes = true;
  private assumedBytes = UNKNOWN_BYTES;
  private isOurs: boolean | null = null;

  /** @param server a connection on which no other code sends SELECT */
  constructor(server: Pick<ToolConnection, 'call'>, pagedBytes = PAGED_BYTES) {
    this.server = server;
    this.pagedBytes = pagedBytes;
  }

  /** Returns the databases that have keys. */
  async databases(): Promise<number[]> {
    if (this.isOurs === null) {
      this.isOurs = infoFields(String(await this.server.call('INFO', 'server')))['gramme_version'] !== undefined;
      if (this.isOurs) await askForAllKeys(this.server);
    }
    if (this.isOurs) return this.databasesOfAll();
    const fields = infoFields(String(await this.server.call('INFO', 'keyspace')));
    return Object.keys(fields).map((name) => Number(name.slice(2)));
  }

  /**
   * Finds the databases of Gramme by `DBSIZE`, which counts the whole cluster's keys, whereas `INFO` counts one node's.
   */
  private async databasesOfAll(): Promise<number[]> {
    const sizeOf = async (db: number) =>
      (await Promise.all([this.server.call('SELECT', String(db)), this.server.call('DBSIZE')]))[1];
    const all = Array.from({ length: await countDatabases(this.server) }, (_, db) => db);
    const sizes = await Promise.all(all.map(sizeOf));
    return all.filter((db) => sizes[db] !== 0);
  }

  /**
   * Yields all libraries, indexes and keys. This is no snapshot: a key that changes meanwhile is given in its old or
   * its new state.
   * @param onNoLibraries is called with the error if the user may not list the libraries
   */
  async *readAll(onNoLibraries?: (why: string) => void): AsyncGenerator<SnapshotPart> {
    for (const code of (await readLibraries(this.server, onNoLibraries))?.values() ?? []) yield { code };
    yield await readIndexes(this.server);
    // `SCAN` may list a key twice. The table knows a key by one hash, so a second hash must agree too.
    const seen = new KeyNumbers();
    for (const db of await this.databases())
      for await (const read of this.keysOf(db)) {
        const checksum = 1 + crc32(read.key);
        if (seen.get(db, read.key) !== checksum) yield read;
        seen.set(db, read.key, checksum);
      }
  }

  async *keysOf(db: number): AsyncGenerator<SnapshotKey> {
    for await (const names of this.names(db))
      for await (const key of this.values(db, names)) if (!isMissing(key)) yield key;
  }

  /** Yields the names of a database's keys, in batches. `match` is a pattern for them. */
  names(db: number, match?: string): AsyncGenerator<string[]> {
    return this.walk(db, ['SCAN'], match === undefined ? [] : ['MATCH', match]);
  }

  /** Records the keys that have siblings now, because a `DUMP` holds only the latest one. Only Gramme has siblings. */
  async reportSiblings(omissions: Omissions): Promise<void> {
    const databases = await this.databases();
    if (!this.isOurs) return;
    omissions.forgetSiblings();
    try {
      for (const db of databases)
        for await (const names of this.walk(db, ['DYNAMO', 'SIBLINGS'], []))
          for (const key of names) omissions.noteSiblings(db, key);
    } catch (error) {
      const { message } = error as Error;
      if (!/^(NOPERM|ERR unknown)/.test(message)) throw error;
      omissions.noteUnlistedSiblings(message);
    }
  }

  /** Yields the batches of names that a command with the cursor and the options of `SCAN` gives. */
  private async *walk(db: number, command: string[], only: string[]): AsyncGenerator<string[]> {
    for (let cursor = '0', isFirst = true; isFirst || cursor !== '0'; isFirst = false) {
      await this.server.call('SELECT', String(db));
      const [next, names] = (await this.server.call(command, cursor, 'COUNT', String(SCAN_KEYS), only)) as [
        string,
        string[],
      ];
      cursor = next;
      yield names;
    }
  }

  /** Yields the current values of these keys, in the same order. Keys that do not exist are included (`isMissing`). */
  async *values(db: number, names: readonly string[]): AsyncGenerator<SnapshotKey> {
    await this.server.call('SELECT', String(db));
    for (let i = 0; i < names.length; i += VALUES) {
      const keys = names.slice(i, i + VALUES);
      const sizes = await Promise.all(keys.map((key) => this.sizeOf(key)));
      for (let from = 0, to = 1; from < keys.length; from = to++) {
        if (sizes[from] > this.pagedBytes) {
          yield await this.largeValue(db, keys[from], sizes[from]);
          continue;
        }
        const room = Math.min(VALUES_BYTES, this.pagedBytes);
        const bytesOf = (k: number) => (this.tellsSizes ? sizes[k] : this.assumedBytes);
        for (let bytes = bytesOf(from); to < keys.length && bytes + bytesOf(to) <= room;) bytes += bytesOf(to++);
        const found = await Promise.all(keys.slice(from, to).map((key) => this.value(db, key)));
        this.assumedBytes = Math.max(UNKNOWN_BYTES, maxOf(found.map(({ value }) => value?.length ?? 0)));
        // Reading in pages ends with a transaction, so it must have the connection to itself.
        for (const [k, one] of found.entries())
          yield one.why === undefined ? one : ((await this.inPages(db, one.key, sizes[from + k])) ?? one);
      }
    }
  }

  /** Returns the approximate size of a key, or 0 if the server does not report it. */
  async sizeOf(key: string): Promise<number> {
    const [usage, type] = await Promise.all([
      this.usageOf(key),
      this.isOurs && this.server.call('TYPE', key).catch(() => null),
    ]);
    // The empty pages of Gramme's Bloom filters take no memory, but are part of their dumps.
    return type === TYPE_NAMES[BLOOM] ? this.server.call('BF.INFO', key, 'SIZE').then(Number, () => usage) : usage;
  }

  private async usageOf(key: string): Promise<number> {
    if (!this.tellsSizes) return 0;
    return this.server.call('MEMORY', 'USAGE', key).then(Number, (error: Error) => {
      if (/^NOPERM|unknown command/i.test(error.message)) this.tellsSizes = false;
      return 0;
    });
  }

  /** Returns null if the key exists, but can't be read in pages. */
  private async inPages(db: number, key: string, bytes: number): Promise<SnapshotKey | null> {
    const paged = await readLargeValue((...args) => this.server.call(...args), key, bytes || 1).catch(() => null);
    const deadline = await this.deadline(key);
    return deadline === null ? missing(db, key) : paged && { db, key, deadline, ...paged };
  }

  /** Reads a large key in pages. If that is impossible, it uses `DUMP`, which gives a consistent value or fails. */
  private async largeValue(db: number, key: string, bytes: number): Promise<SnapshotKey> {
    const paged = await this.inPages(db, key, bytes);
    if (paged !== null) return paged;
    return this.value(db, key).catch((error: Error) => {
      throw new Error(
        `${keyName(key)} has about ${bytes} bytes, and can't be read in pages or whole: ${error.message}`,
      );
    });
  }

  private async value(db: number, key: string): Promise<SnapshotKey> {
    const [dump, deadline] = await Promise.all([this.server.call('DUMP', key), this.deadline(key)]);
    // The key may have been deleted between the two commands.
    if (dump === null || deadline === null) return missing(db, key);
    const known = valueIn(Buffer.from(String(dump), 'latin1'));
    return { db, key, deadline, ...(known ?? (await readWithoutDump((...args) => this.server.call(...args), key))) };
  }

  /** Returns a key's deadline, which is 0 if the key does not expire. Returns null if the key does not exist. */
  async deadline(key: string): Promise<number | null> {
    if (this.tellsDeadlines) {
      try {
        const at = Number(await this.server.call('PEXPIRETIME', key));
        return at === -2 ? null : Math.max(0, safeDeadline(at));
      } catch (error) {
        // Servers before Redis 7.0 lack `PEXPIRETIME`. `PTTL` is less exact, because its reply ages in transit.
        if (!isUnknownCommand(error)) throw error;
        this.tellsDeadlines = false;
      }
    }
    const left = Number(await this.server.call('PTTL', key));
    return left === -2 ? null : left < 0 ? 0 : safeDeadline(Date.now() + left);
  }

  /** Returns those of the keys that do not exist. */
  async findMissing(db: number, names: readonly string[]): Promise<string[]> {
    await this.server.call('SELECT', String(db));
    const found = await Promise.all(names.map((key) => this.server.call('EXISTS', key)));
    return names.filter((_, i) => found[i] === 0);
  }
}
