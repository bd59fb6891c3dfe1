/**
 * `gramme restore` into a running server or cluster (docs/BACKUP.md).
 *
 * Everything arrives as new writes, by ordinary commands. So the target may have any number of nodes, a flush or a
 * delete there voids nothing of it, and no identity, address or floor of the original comes along.
 */
import { atOnce } from '../../base/time-slices.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import { FRAME_BYTES, framePayload, versionOf, writeString } from '../../rdb/encoding.ts';
import { dumpValue, RDB } from '../../rdb/values.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { connectTo, infoFields, listOf, printProgress, type Target } from '../client/node-options.ts';
import { TargetWriter } from '../migrate/target-writer.ts';
import { verifiedNodeBackups } from './backup-directory.ts';
import { clusterViewOf } from './cluster-backup.ts';
import { KINDS, siblingCommand } from './item-kinds.ts';
import { JoinedBackups } from './joined-backups.ts';
import { type SalvagedCollection, type SalvagedString, salvageKey } from './salvage.ts';

/** A collection of more bytes goes item by item, since one argument may have 512 MB. Streams always go whole. */
const WHOLE_BYTES = 256 * 1024 * 1024;
/** The most that `RESTORE` is given: its command is one string here. */
const MOST_PAYLOAD_BYTES = 511 * 1024 * 1024;
/** Sets of up to this many integers are written compactly, as by a server with the usual configuration. */
const MOST_INTEGERS = 512;
/** How often progress is told, in ms. */
const PROGRESS_MS = 10_000;

export interface RestoreOptions extends Target {
  /** Keys and libraries that the target has are replaced, or kept. With neither it must be empty. */
  replace?: boolean;
  keep?: boolean;
  /** The backups of some members may be missing. */
  partial?: boolean;
  work?: string;
}

/** Counts for the operator; `failed` is 0 when all is well. */
export type RestoreCounts = Record<string, number>;

async function withBackups(
  directories: readonly string[],
  options: RestoreOptions,
  use: (backups: JoinedBackups) => Promise<RestoreCounts>,
): Promise<RestoreCounts> {
  const nodes: string[] = [];
  for (const directory of directories) nodes.push(...(await verifiedNodeBackups(directory)));
  const backups = await JoinedBackups.open(nodes, options.work);
  try {
    const missing = backups.missingMembers.map((id) => id.slice(0, 8)).join(', ');
    if (missing !== '') {
      const lacks = `the backups of these members are not given: ${missing}`;
      if (!options.partial) throw new Error(`${lacks}; name them too, or say --partial if keys may be missing or old`);
      printProgress(lacks);
    }
    return await use(backups);
  } finally {
    await backups.close();
  }
}

const nameOf = (key: string) => JSON.stringify(Buffer.from(key, 'latin1').toString());

/** Reads all that a restore would, and writes nothing. */
export function checkBackups(directories: readonly string[], options: RestoreOptions): Promise<RestoreCounts> {
  return withBackups(directories, options, async (backups) => {
    const told = { keys: 0, libraries: backups.libraries.size, failed: 0 };
    const damaged = (key: string, why: string) => {
      told.failed++;
      printProgress(`${nameOf(key)}: ${why}`);
    };
    for await (const _ of backups.keys(damaged)) told.keys++;
    return told;
  });
}

/** @param wholeBytes see `WHOLE_BYTES` */
export async function restoreLive(
  directories: readonly string[],
  options: RestoreOptions,
  wholeBytes = WHOLE_BYTES,
): Promise<RestoreCounts> {
  // opening the backups takes long, so the target is looked at before that, and again after it
  (await openTarget(options)).node.close();
  return withBackups(directories, options, async (backups) => {
    const { node, databases } = await openTarget(options);
    const targetWriter = new TargetWriter(node, options.replace === true, null);
    const progress = setInterval(() => printProgress(`${targetWriter.keys} keys so far`), PROGRESS_MS);
    try {
      if (backups.databases > databases)
        throw new Error(`the backup needs ${backups.databases} databases, and the target has ${databases}`);
      for (const code of await librariesToLoad(node, backups.libraries, options)) await targetWriter.library(code);
      const writer = new KeyWriter(targetWriter, wholeBytes);
      for await (const [db, o] of backups.keys((key, why) => targetWriter.reportFailure(nameOf(key), why))) {
        if (db < databases) await writer.write(db, o);
        else targetWriter.reportFailure(nameOf(o.key), `the target has no database ${db}`);
      }
      await targetWriter.idle();
      if (targetWriter.there > 0 && !options.keep)
        targetWriter.reportFailure(
          `${targetWriter.there} keys`,
          'somebody else has written them meanwhile, and they are left alone',
        );
      const { changes: _, ...told } = targetWriter.summary();
      return told;
    } catch (error) {
      if (targetWriter.keys === 0) throw error;
      throw new Error(`the restore ended after ${targetWriter.keys} keys: ${(error as Error).message}`);
    } finally {
      clearInterval(progress);
      node.close();
    }
  });
}

// ---------------------------------------------------------------------- the target

/** Connects to the target, which must be ready, and empty unless the options say what to do with its keys. */
async function openTarget(options: RestoreOptions): Promise<{ node: ToolConnection; databases: number }> {
  const node = await connectTo(options, undefined, true);
  try {
    const view = await clusterViewOf(node);
    if (view.layout === 0) throw new Error('the target has not joined its cluster yet');
    const mustBeEmpty = !options.replace && !options.keep;
    const databases = await countDatabases(node, mustBeEmpty);
    // with `cluster-enabled` a node only tells of its own share
    if (mustBeEmpty && infoFields(String(await node.call('INFO', 'cluster')))['cluster_enabled'] === '1')
      for (const { address } of view.members.filter(({ id }) => id !== view.self)) {
        const other = await connectTo(options, address, true);
        await countDatabases(other, true).finally(() => other.close());
      }
    await node.call('SELECT', '0');
    return { node, databases };
  } catch (error) {
    node.close();
    throw error;
  }
}

const SAY_WHICH = 'say --keep to add only what it lacks, or --replace to overwrite what the backup has too';

async function countDatabases(node: ToolConnection, mustBeEmpty: boolean): Promise<number> {
  for (let db = 0; ; db++) {
    try {
      await node.call('SELECT', String(db));
    } catch (error) {
      if (/out of range/.test((error as Error).message)) return db;
      throw error;
    }
    // DBSIZE is only an estimate in a large cluster
    if (mustBeEmpty && (await node.call('RANDOMKEY')) !== null)
      throw new Error(`the target has keys in database ${db}: ${SAY_WHICH}`);
  }
}

/** A flush leaves functions, so a library that is there with the same code is not in the way. */
async function librariesToLoad(
  node: ToolConnection,
  libraries: ReadonlyMap<string, string>,
  { keep, replace }: RestoreOptions,
): Promise<string[]> {
  const listed = listOf(await node.call('FUNCTION', 'LIST', 'WITHCODE'));
  const there = new Map<Reply, Reply>(listed.map((library) => [library['library_name'], library['library_code']]));
  const wanted: string[] = [];
  for (const [name, code] of libraries) {
    if (there.get(name) === code) continue;
    if (!there.has(name) || replace) wanted.push(code);
    else if (keep) printProgress(`the library ${name} is left alone, for the target has another of that name`);
    else throw new Error(`the target has another library named ${name}: ${SAY_WHICH}`);
  }
  return wanted;
}

// ---------------------------------------------------------------------- keys

/** Writes keys by `RESTORE`. Other commands add what a payload can't hold, once `RESTORE` has made the key. */
class KeyWriter {
  private readonly targetWriter: TargetWriter;
  private readonly wholeBytes: number;

  constructor(targetWriter: TargetWriter, wholeBytes: number) {
    this.targetWriter = targetWriter;
    this.wholeBytes = wholeBytes;
  }

  async write(db: number, o: StoredKey): Promise<void> {
    const k = salvageKey(o, db)!;
    if ('siblings' in k) await this.writeString(k);
    else if (k.type !== STREAM && o.state!.bytes > this.wholeBytes) await this.writeItems(k);
    else await this.restore(k, Buffer.concat(atOnce(dumpValue(o, MOST_INTEGERS, Date.now()))));
  }

  private async restore({ db, key, deadline }: { db: number; key: string; deadline: number }, payload: Buffer) {
    const value = payload.length > MOST_PAYLOAD_BYTES ? null : payload.subarray(0, payload.length - FRAME_BYTES);
    const why = "it has more than 511 MB: only 'gramme restore --dir' brings it back";
    await this.targetWriter.key({ db, key, deadline, value, version: versionOf(payload), why });
  }

  /** As `restore`. Resolves with whether the key was made, and not left alone. */
  private async createKey(k: { db: number; key: string; deadline: number }, payload: Buffer): Promise<boolean> {
    const { targetWriter } = this;
    await targetWriter.idle();
    const before = targetWriter.keys;
    await this.restore(k, payload);
    await targetWriter.idle();
    return targetWriter.keys > before;
  }

  private async writeString({ db, key, siblings }: SalvagedString): Promise<void> {
    const now = Date.now();
    // the oldest first, so that GET shows the latest
    const [first, ...later] = siblings.filter(({ deadline }) => deadline === 0 || deadline > now).reverse();
    if (first === undefined) return;
    const place = { db, key, deadline: first.deadline };
    const payload = stringPayload(first.value);
    if (later.length === 0) await this.restore(place, payload);
    else if (await this.createKey(place, payload))
      for (const sibling of later) await this.targetWriter.change(siblingCommand(key, sibling));
  }

  /** An empty string claims the name first, so that a key of the target is kept or replaced like any other. */
  private async writeItems(k: SalvagedCollection): Promise<void> {
    const { targetWriter } = this;
    if (!(await this.createKey({ ...k, deadline: 0 }, stringPayload('')))) return;
    await targetWriter.change(['DEL', k.key]);
    for (const items of k.batches())
      for (const { item, ownDeadline } of items)
        await targetWriter.change(KINDS[k.type].addCommand(k.key, item, ownDeadline));
    if (k.deadline !== 0) await targetWriter.change(['PEXPIREAT', k.key, String(k.deadline)]);
  }
}

function stringPayload(value: string): Buffer {
  return framePayload((w) => {
    w.u8(RDB.string);
    writeString(w, value);
  });
}
