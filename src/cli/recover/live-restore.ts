/**
 * Implements `gramme restore` into a running server or cluster (docs/BACKUP.md).
 *
 * All data is sent as new writes, with ordinary commands. So the target may have any number of nodes, and an earlier
 * flush or delete on the target does not remove restored keys. No identity, address or flush floor of the original
 * cluster is carried over.
 */

import { globMatch } from '../../base/glob.ts';
import { pushAll } from '../../base/lists.ts';
import { atOnce } from '../../base/time-slices.ts';
import { bytesOf } from '../../config/file-text.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import { HASH, isModuleType, LIST, STREAM, ZSET } from '../../crdt/core/kinds.ts';
import type { Element } from '../../rdb/elements.ts';
import { FRAME_BYTES, framePayload, versionOf, writeString } from '../../rdb/encoding.ts';
import { dumpValue, RDB } from '../../rdb/values.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { connectTo, infoFields, listOf, printProgress, type Target } from '../client/node-options.ts';
import { showProgress } from '../client/progress.ts';
import { maySelect } from '../copy/databases.ts';
import { partsOfElements } from '../copy/key-parts.ts';
import { askForAllKeys } from '../copy/key-reader.ts';
import { limitsOf, watchEvictions } from '../copy/target-limits.ts';
import { type KeyTarget, TargetWriter } from '../copy/target-writer.ts';
import { keyName } from '../redis-files/omissions.ts';
import { verifiedNodeBackups } from './backup-directory.ts';
import { clusterViewOf } from './cluster-backup.ts';
import { siblingCommand } from './item-kinds.ts';
import { JoinedBackups } from './joined-backups.ts';
import { indexesOf } from './restored-indexes.ts';
import { type SalvagedCollection, type SalvagedString, salvageKey } from './salvage.ts';

/** Sets of up to this many integers are written compactly, as by a server with the usual configuration. */
const MAX_INTEGERS = 512;

const NOT_RESTORED =
  'users and settings are left out: the target keeps its own, so repeat there what you had changed with ACL SETUSER and CONFIG SET';
const ONLY_KEYS = 'with --match, libraries, search indexes, users and settings are left out';

export interface RestoreOptions extends Target {
  /**
   * These two options say whether the target's own keys and libraries are replaced or kept. With neither, it must be
   * empty.
   */
  replace?: boolean;
  keep?: boolean;
  /** True if the backups of some members may be missing. */
  partial?: boolean;
  work?: string;
  /**
   * The patterns of the keys to restore. With them, no libraries are restored, and existing keys stay unless `replace`
   * is set.
   */
  match?: string[];
}

/** The counts that are reported to the operator. `failed` is 0 if everything has succeeded. */
export type RestoreCounts = Record<string, number>;

async function withBackups(
  directories: readonly string[],
  options: RestoreOptions,
  use: (backups: JoinedBackups) => Promise<RestoreCounts>,
): Promise<RestoreCounts> {
  const nodes: string[] = [];
  for (const directory of directories) pushAll(nodes, await verifiedNodeBackups(directory));
  await using backups = await JoinedBackups.open(nodes, options.work);
  const missing = backups.missingMembers.map((id) => id.slice(0, 8)).join(', ');
  if (missing !== '') {
    const lacks = `the backups of these members are not given: ${missing}`;
    if (!options.partial) throw new Error(`${lacks}; name them too, or pass --partial if keys may be missing or old`);
    printProgress(lacks);
  }
  return await use(backups);
}

/** Chooses the keys that the options ask for, and knows which patterns have matched none. */
class KeyChoice {
  /** The patterns that have matched no key yet, by their bytes. */
  private readonly unmatched: Map<string, string>;
  private readonly patterns: readonly string[];

  constructor({ match = [] }: RestoreOptions) {
    this.unmatched = new Map(match.map((given) => [patternBytes(given), given]));
    this.patterns = [...this.unmatched.keys()];
  }

  get isAll(): boolean {
    return this.patterns.length === 0;
  }

  readonly wants = (key: string): boolean => this.isAll || this.patterns.some((pattern) => globMatch(pattern, key));

  noteFound(key: string): void {
    for (const pattern of this.unmatched.keys()) if (globMatch(pattern, key)) this.unmatched.delete(pattern);
  }

  reportUnmatched(fail: (what: string, why: string) => void): void {
    for (const given of this.unmatched.values())
      fail(`--match ${JSON.stringify(given)}`, 'no key of the backup matches, or its TTL has run out');
  }
}

/**
 * Converts a pattern from the command line to bytes. An escape such as `\xff` matches exactly that byte, even if the
 * byte is a `*`.
 */
function patternBytes(given: string): string {
  const literal = (whole: string, hex?: string) => (hex ? `\\${String.fromCharCode(Number.parseInt(hex, 16))}` : whole);
  return bytesOf(given).replace(/\\(?:x([0-9a-fA-F]{2})|.)/gs, literal);
}

/** Reads all that a restore would, and writes nothing. */
export function checkBackups(directories: readonly string[], options: RestoreOptions): Promise<RestoreCounts> {
  return withBackups(directories, options, async (backups) => {
    const choice = new KeyChoice(options);
    const told = { keys: 0, libraries: choice.isAll ? backups.libraries.size : 0, failed: 0 };
    const fail = (what: string, why: string) => {
      told.failed++;
      printProgress(`${what}: ${why}`);
    };
    for await (const [db, { key }] of backups.keys((key, why) => fail(keyName(key), why), choice.wants)) {
      told.keys++;
      choice.noteFound(key);
      if (!choice.isAll) printProgress(`${keyName(key)} of database ${db}`);
    }
    choice.reportUnmatched(fail);
    return told;
  });
}

/**
 * Restores the backups into a running server or cluster.
 * @param wholeBytes the size above which a collection is sent in parts
 */
export async function restoreLive(
  directories: readonly string[],
  given: RestoreOptions,
  wholeBytes?: number,
): Promise<RestoreCounts> {
  const choice = new KeyChoice(given);
  const options = { ...given, keep: given.keep || (!choice.isAll && !given.replace) };
  // Opening the backups takes long, so the target is checked before that, and again afterwards.
  (await openTarget(options)).node.close();
  return withBackups(directories, options, async (backups) => {
    const { node, databases } = await openTarget(options);
    const targetWriter = new TargetWriter(node, options.replace === true, null);
    targetWriter.keeps = options.keep;
    using _progress = showProgress(() => `${targetWriter.keys} keys so far`);
    try {
      targetWriter.pipeline.limits = await limitsOf(node);
      targetWriter.wholeBytes = wholeBytes ?? targetWriter.wholeBytes;
      const evictions = await watchEvictions(node, options);
      if (choice.isAll && backups.databases > databases)
        throw new Error(`the backup needs ${backups.databases} databases, and the target has ${databases}`);
      const libraries = choice.isAll ? await librariesToLoad(node, backups.libraries, options) : [];
      const fail = (what: string, why: string) => targetWriter.reportFailure(what, why);
      if (choice.isAll) await targetWriter.writeItem({ indexes: await indexesOf(backups.nodes), unread: [] });
      for (const code of libraries) await targetWriter.library(code);
      const damaged = (key: string, why: string) => fail(keyName(key), why);
      for await (const [db, o] of backups.keys(damaged, choice.wants)) {
        choice.noteFound(o.key);
        if (db < databases) await writeKey(targetWriter, db, o);
        else fail(keyName(o.key), `the target has no database ${db}`);
      }
      await targetWriter.pipeline.idle();
      choice.reportUnmatched(fail);
      const evicted = await evictions();
      if (evicted !== null) fail('the target', evicted);
      printProgress(choice.isAll ? NOT_RESTORED : ONLY_KEYS);
      const { changes: _, ...told } = targetWriter.summary();
      return told;
    } catch (error) {
      if (targetWriter.keys === 0) throw error;
      throw new Error(`the restore ended after ${targetWriter.keys} keys: ${(error as Error).message}`);
    } finally {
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
    // With `cluster-enabled`, a node reports only its own share of the keys.
    if (mustBeEmpty && infoFields(String(await node.call('INFO', 'cluster')))['cluster_enabled'] === '1')
      for (const { address } of view.members.filter(({ id }) => id !== view.self)) {
        const other = await connectTo(options, address, true);
        await countDatabases(other, true).finally(() => other.close());
      }
    await askForAllKeys(node);
    await node.call('SELECT', '0');
    return { node, databases };
  } catch (error) {
    node.close();
    throw error;
  }
}

const SAY_WHICH = 'pass --keep to add only what it lacks, or --replace to overwrite what the backup has too';

async function countDatabases(node: ToolConnection, mustBeEmpty: boolean): Promise<number> {
  for (let db = 0; ; db++) {
    if (!(await maySelect(node, db))) return db;
    // `RANDOMKEY` is used because `DBSIZE` is only an estimate in a large cluster.
    if (mustBeEmpty && (await node.call('RANDOMKEY')) !== null)
      throw new Error(`the target has keys in database ${db}: ${SAY_WHICH}`);
  }
}

/** Returns the code of the libraries to load. A flush keeps libraries, so one with the same code is no conflict. */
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

/** Writes a key by `RESTORE`. Other commands add what a payload can't hold, once `RESTORE` has made the key. */
async function writeKey(targetWriter: TargetWriter, db: number, o: StoredKey): Promise<void> {
  const k = salvageKey(o, db)!;
  if ('siblings' in k) await writeSiblings(targetWriter, k);
  // A large collection is split into parts directly, because building its whole payload would waste memory.
  else if (k.type !== STREAM && !isModuleType(k.type) && o.state!.bytes > targetWriter.maxWholeBytes(k.key))
    await targetWriter.keyInParts(k, o.state!.bytes, (rules) =>
      partsOfElements({ type: k.type, all: elementsOf(k) }, rules),
    );
  else await sendPayload(targetWriter, k, Buffer.concat(atOnce(dumpValue(o, MAX_INTEGERS, Date.now()))));
}

function sendPayload(targetWriter: TargetWriter, { db, key, deadline }: KeyTarget, payload: Buffer): Promise<void> {
  const value = payload.subarray(0, payload.length - FRAME_BYTES);
  return targetWriter.key({ db, key, deadline, value, version: versionOf(payload) });
}

async function writeSiblings(targetWriter: TargetWriter, { db, key, siblings }: SalvagedString): Promise<void> {
  const now = Date.now();
  // The oldest sibling is written first, so that `GET` shows the latest.
  const [first, ...later] = siblings.filter(({ deadline }) => deadline === 0 || deadline > now).reverse();
  if (first === undefined) return;
  const target = { db, key, deadline: first.deadline };
  const payload = stringPayload(first.value);
  if (later.length === 0) return sendPayload(targetWriter, target, payload);
  await targetWriter.pipeline.idle();
  const { keys, failed } = targetWriter;
  const commands = later.map((sibling) => siblingCommand(key, sibling));
  if (!(await targetWriter.keyWithCommands(target, payload.subarray(0, -FRAME_BYTES), versionOf(payload), commands))) {
    await sendPayload(targetWriter, target, payload);
    await targetWriter.pipeline.idle();
    if (targetWriter.keys > keys) for (const args of commands) await targetWriter.change(args);
    await targetWriter.pipeline.idle();
  }
  if (targetWriter.keys === keys || targetWriter.failed === failed) return;
  // A later sibling has failed. Only the latest is kept then, because `GET` must not show an older one in its place.
  const { value, deadline } = later.at(-1)!;
  if (!targetWriter.replaces) await targetWriter.remove(db, [key]);
  targetWriter.keys--;
  await sendPayload(targetWriter, { db, key, deadline }, stringPayload(value));
}

function* elementsOf({ type, batches }: SalvagedCollection): Generator<Element> {
  for (const batch of batches())
    for (const { item, ownDeadline } of batch) {
      if (type === LIST) yield { name: item.data };
      else if (type === HASH) yield { name: nameIn(item.field), value: item.data, deadline: ownDeadline };
      else yield { name: nameIn(item.field), ...(type === ZSET && { score: item.num }) };
    }
}

function stringPayload(value: string): Buffer {
  return framePayload((w) => {
    w.u8(RDB.string);
    writeString(w, value);
  });
}
