/**
 * Implements `gramme import`, which copies the keys of a Redis server from its files or from the running server. The
 * source keeps serving meanwhile. With `--follow` the tool then copies every change like a replica, so that
 * applications can be moved without downtime.
 *
 * Some servers accept no replicas, including many hosted ones and Gramme itself. Such a server is read key by key and
 * followed through `CLIENT TRACKING` (`tracking-mirror`). The same command can therefore migrate back to Redis. All
 * masters of a Redis Cluster are copied together.
 */
import * as fs from 'node:fs';
import type { TlsChoices } from '../client/dial.ts';
import {
  type Address,
  addressIn,
  connectTo,
  infoFields,
  print,
  printProgress,
  sleep,
  type Target,
} from '../client/node-options.ts';
import { UnknownFormatError, USE_SCAN } from '../redis-files/later-formats.ts';
import { filesIn } from '../redis-files/manifest.ts';
import { formatOf } from '../redis-files/rdb-formats.ts';
import { readSnapshot, type SnapshotPart } from '../redis-files/rdb-reader.ts';
import { importFiles } from './aof-reader.ts';
import { ChangeStream } from './change-stream.ts';
import { readIndexes } from './index-reader.ts';
import { askForAllKeys, KeyReader, login } from './key-reader.ts';
import { NoDatabaseError } from './pipeline.ts';
import { type Position, RedisReplica, SourceRefusalError } from './redis-replica.ts';
import { Followers, isGramme, isOf, nameOf, type Source, sourcesAt } from './sources.ts';
import { limitsOf, watchEvictions } from './target-limits.ts';
import { TargetWriter } from './target-writer.ts';
import { TrackingMirror } from './tracking-mirror.ts';

/** How often progress is shown on a terminal and in a log, in ms. */
const SHOW_MS = 1000;
const LOG_MS = 10_000;
/** The pause before reconnecting to an unreachable server, in ms. */
const AGAIN_MS = 1000;

/** What an operator must provide at the target before programs move there. */
const LEFT_BEHIND =
  'ACL users and cached scripts stay behind: create the users here, and load the scripts that programs run only by EVALSHA';

export interface ImportOptions extends Target {
  follow?: boolean;
  replace?: boolean;
  scan?: boolean;
  sourceCacert?: string;
  sourceCert?: string;
  sourceKey?: string;
  sourceSni?: string;
  sourceInsecure?: boolean;
}

/** Returns the TLS options for the source. They are those for the target, unless a `--source-*` option is given. */
function sourceTls(options: ImportOptions): TlsChoices {
  const { sourceCacert, sourceCert, sourceKey, sourceSni, sourceInsecure } = options;
  return {
    ...options,
    ...(sourceCacert === undefined ? {} : { cacert: sourceCacert, cacertdir: '' }),
    ...(sourceCert === undefined ? {} : { cert: sourceCert, key: sourceKey }),
    sni: sourceSni ?? options.sni,
    insecure: sourceInsecure ?? options.insecure,
  };
}

export async function importFrom(from: string, options: ImportOptions): Promise<number> {
  const address = addressIn(from);
  if (address === null) expectFile(from);
  if (options.follow && address === null) throw new Error("a file can't be followed: give the address of the server");
  const began = performance.now();
  const takers =
    address === null
      ? [await importFromFile(from, options)]
      : await importFromServers({ ...address, tls: sourceTls(options), named: address.host }, options);
  const told: Record<string, number> = {};
  for (const targetWriter of takers)
    for (const [what, n] of Object.entries(targetWriter.summary())) told[what] = (told[what] ?? 0) + n;
  print(options, { ...told, seconds: ((performance.now() - began) / 1000).toFixed(1) });
  return told['failed'] === 0 ? 0 : 1;
}

function expectFile(from: string): void {
  if (fs.existsSync(from)) return;
  const isAddress = /^(\S+@)?(\[[\da-f:]+\]|[\w.-]+)(:\d+)?$/i.test(from) && !/\.(rdb|aof)$/i.test(from);
  throw new Error(`there is no file ${from}${isAddress ? `; a running server is redis://${from}` : ''}`);
}

async function open(options: Target) {
  const node = await connectTo(options, undefined, true);
  await askForAllKeys(node);
  return node;
}

/** Connects to the target server, and calls `give` with a writer for it. */
async function withTargetWriter(
  options: ImportOptions,
  give: (targetWriter: TargetWriter) => Promise<void>,
): Promise<TargetWriter> {
  const node = await open(options);
  try {
    const format = formatOf(infoFields(String(await node.call('INFO', 'server'))));
    const targetWriter = new TargetWriter(node, options.replace === true, format);
    targetWriter.pipeline.limits = await limitsOf(node);
    const evictions = await watchEvictions(node, options);
    const end = showProgress(targetWriter);
    await give(targetWriter).finally(end);
    await targetWriter.pipeline.idle();
    const evicted = await evictions();
    if (evicted !== null) targetWriter.reportFailure('the target', evicted);
    return targetWriter;
  } finally {
    node.close();
  }
}

/** Shows progress until the returned function is called. */
function showProgress(targetWriter: TargetWriter): () => void {
  const { isTTY } = process.stderr;
  let told = -1;
  const show = () => {
    const done = targetWriter.keys + targetWriter.changes;
    if (done === told) return;
    told = done;
    const text = `${targetWriter.keys} keys${targetWriter.changes > 0 ? `, ${targetWriter.changes} changes` : ''} so far`;
    if (isTTY) process.stderr.write(`\r${text}\x1b[K`);
    else printProgress(text);
  };
  const timer = setInterval(show, isTTY ? SHOW_MS : LOG_MS);
  return () => {
    clearInterval(timer);
    if (isTTY && told >= 0) process.stderr.write('\r\x1b[K');
  };
}

function importFromFile(from: string, options: ImportOptions): Promise<TargetWriter> {
  const files = filesIn(from);
  return withTargetWriter(options, (targetWriter) => importFiles(files, targetWriter));
}

// ---------------------------------------------------------------------- running servers

async function importFromServers(address: Address, options: ImportOptions): Promise<TargetWriter[]> {
  const sources = await sourcesAt(address);
  if (sources.length > 1) printProgress(`a cluster: ${sources.map(nameOf).join(', ')}`);
  if (options.follow) printProgress(LEFT_BEHIND);
  const followers = new Followers(sources);
  const take = (source: Source) =>
    withTargetWriter(options, async (targetWriter) => {
      followers.writers.push(targetWriter);
      if (source !== sources[0]) targetWriter.indexes = null;
      const changes = options.follow ? new ChangeStream(targetWriter, followers, source, () => open(options)) : null;
      if (!options.scan && (await beReplica(source, targetWriter, changes).finally(() => changes?.end()))) return;
      if (options.follow) await mirror(source, targetWriter, followers, options);
      else await copyKeys(source, targetWriter);
    });
  try {
    return await Promise.all(sources.map(take));
  } catch (error) {
    followers.stop();
    throw error;
  }
}

async function copyKeys({ address }: Source, targetWriter: TargetWriter): Promise<void> {
  const server = await login(address);
  try {
    await targetWriter.writeAll(new KeyReader(server).readAll());
  } finally {
    server.close();
  }
}

async function mirror(
  source: Source,
  targetWriter: TargetWriter,
  followers: Followers,
  options: ImportOptions,
): Promise<void> {
  const copy = await open(options);
  try {
    if (!options.replace && (await hasOthers(source, new KeyReader(copy))))
      throw new Error(
        'the other server takes no replicas, so this one would become its copy and lose the keys that it has: pass --replace if they may go',
      );
    targetWriter.replaces = targetWriter.isMirror = true;
    await new TrackingMirror(source, targetWriter, copy, followers).run();
  } finally {
    copy.close();
  }
}

/** Returns true if the target has keys in the slots of this source. */
async function hasOthers(source: Source, copy: KeyReader): Promise<boolean> {
  for (const db of await copy.databases())
    for await (const names of copy.names(db)) if (names.some((name) => isOf(source, name))) return true;
  return false;
}

/**
 * Yields the snapshot that a replica receives. The snapshot has the search indexes in a private format, so they are
 * read over another connection. They are read after the snapshot has begun, so that no change of them is missed.
 */
async function* snapshotOf({ address }: Source, replica: RedisReplica): AsyncGenerator<SnapshotPart> {
  const listed = await login(address).then(
    (server) => readIndexes(server).finally(() => server.close()),
    (error: Error) => ({ whyUnlisted: error.message }),
  );
  if ('indexes' in listed) yield listed;
  for await (const part of readSnapshot(replica.input))
    if (!('whyUnlisted' in part)) yield part;
    // A user who may only replicate cannot list indexes. That matters only if the snapshot has some.
    else if ('whyUnlisted' in listed) yield listed;
    else if (listed.indexes.length + listed.unread.length === 0) yield part;
}

/**
 * Copies a server by acting as its replica. Returns false if the server must be read key by key instead.
 * @param changes null if changes are not followed
 */
async function beReplica(source: Source, targetWriter: TargetWriter, changes: ChangeStream | null): Promise<boolean> {
  let replica: RedisReplica;
  try {
    replica = await RedisReplica.open(source.address);
  } catch (error) {
    if (!(error instanceof SourceRefusalError)) throw error;
    // Gramme never takes replicas, so its error reply would only alarm the operator.
    const why = (await isGramme(source)) ? 'is a Gramme node' : `takes no replicas (${error.message})`;
    printProgress(`${nameOf(source)} ${why}; its keys are read one by one`);
    return false;
  }
  await changes?.fallBehind();
  try {
    await targetWriter.writeAll(snapshotOf(source, replica));
  } catch (error) {
    replica.close();
    if (!(error instanceof UnknownFormatError)) throw error;
    printProgress(`${nameOf(source)}: ${error.message}; its keys are read one by one`);
    return false;
  }
  if (changes === null) {
    replica.close();
    return true;
  }
  await targetWriter.pipeline.idle();
  printProgress(
    `the snapshot of ${nameOf(source)} is copied (${targetWriter.keys} keys), and later changes follow: don't move programs yet`,
  );
  const { followers } = changes;
  followers.add(() => replica.close());
  await changes.begin();
  for (;;) {
    const why = await changes.readFrom(replica).then(
      () => new Error('it closed the connection'),
      (error: Error) => error,
    );
    replica.close();
    if (why instanceof NoDatabaseError) throw why;
    if (followers.isStopped) return true;
    if (targetWriter.pipeline.isGone) throw new Error(`the server that imports is gone: ${why.message}`);
    followers.onSourceLost(source);
    printProgress(`${nameOf(source)} is gone (${why.message}): trying again until it answers`);
    const next = await reconnect(source, replica.position, followers);
    if (next === null) return true;
    replica = next;
    await changes.fallBehind();
    if (!replica.goesOn) {
      printProgress(`${nameOf(source)} can't continue from where the link broke: everything is compared`);
      await resyncFully(replica, targetWriter, source).catch((error: Error) => {
        replica.close();
        throw error instanceof UnknownFormatError ? new Error(`${error.message}. ${USE_SCAN} --replace`) : error;
      });
      await changes.begin();
    }
    printProgress(`${nameOf(source)} is followed again, and the changes that were missed are being copied`);
  }
}

/** Reconnects to continue at the given position. Retries until that works, and returns null if following is stopped. */
async function reconnect(source: Source, from: Position, followers: Followers): Promise<RedisReplica | null> {
  while (!followers.isStopped) {
    await sleep(AGAIN_MS);
    const replica = await RedisReplica.open(source.address, from).catch(() => null);
    if (replica !== null) return replica;
  }
  return null;
}

/**
 * Copies a new snapshot. Its keys replace those of the target, and the source's keys that it lacks are removed there.
 */
async function resyncFully(replica: RedisReplica, targetWriter: TargetWriter, source: Source): Promise<void> {
  const there = new Set<string>();
  targetWriter.replaces = targetWriter.isMirror = true;
  async function* noted() {
    for await (const part of snapshotOf(source, replica)) {
      if ('key' in part) there.add(`${part.db} ${part.key}`);
      yield part;
    }
  }
  await targetWriter.writeAll(noted());
  await targetWriter.keepOnly((db, key) => there.has(`${db} ${key}`) || !isOf(source, key));
}
