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
import { readableAt } from '../client/any-node.ts';
import type { ToolConnection } from '../client/connection.ts';
import type { TlsChoices } from '../client/dial-tls.ts';
import {
  type Address,
  addressIn,
  connectTo,
  infoFields,
  print,
  printProgress,
  refuseDatabaseIn,
  type Target,
} from '../client/node-options.ts';
import { showProgress } from '../client/progress.ts';
import { UsageError } from '../client/usage-error.ts';
import { askForAllKeys, KeyReader, login, withLogin } from '../copy/key-reader.ts';
import { readLibraries } from '../copy/libraries.ts';
import { limitsOf, watchEvictions } from '../copy/target-limits.ts';
import { TargetWriter } from '../copy/target-writer.ts';
import { filesIn } from '../redis-files/manifest.ts';
import { type Allowable, Omissions } from '../redis-files/omissions.ts';
import { formatOf } from '../redis-files/rdb-formats.ts';
import { AS_USUAL, importFiles } from './aof-reader.ts';
import { keyGroupsOf } from './batch-order.ts';
import { ChangeStream } from './change-stream.ts';
import { loadCommands } from './command-keys.ts';
import { Followers } from './followers.ts';
import { GrammeNodes, whyPartial } from './gramme-nodes.ts';
import { MovedWrites } from './moved-writes.ts';
import { OwnKeys } from './own-keys.ts';
import { beReplica } from './replica-import.ts';
import { areSame, identitiesOf, isGramme, isOf, nameOf, type Source, sourcesAt } from './sources.ts';
import { TrackingMirror } from './tracking-mirror.ts';

/** What an operator must provide at the target before programs move there. */
const LEFT_BEHIND =
  'ACL users and cached scripts stay behind: the target needs each user that a program logs in as, and each script that a program runs only by EVALSHA';

export interface ImportOptions extends Target, SourceTlsOptions {
  follow?: boolean;
  replace?: boolean;
  keep?: boolean;
  allowMissing?: Allowable[];
  recopy?: boolean;
  scan?: boolean;
}

export interface SourceTlsOptions extends TlsChoices {
  sourceCacert?: string;
  sourceCert?: string;
  sourceKey?: string;
  sourceSni?: string;
  sourceInsecure?: boolean;
}

/** Returns the TLS options for the source. They are those for the target, unless a `--source-*` option is given. */
export function sourceTls(options: SourceTlsOptions): TlsChoices {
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
  for (const url of [from, options.url]) refuseDatabaseIn(url);
  if (options.follow && address === null) throw new UsageError("a file can't be followed: give the server's address");
  if (options.recopy && !options.follow) throw new UsageError('--recopy needs --follow');
  const began = performance.now();
  const takers =
    address === null
      ? [await importFromFile(from, options)]
      : await importFromServers(
          await readableAt({ ...address, tls: sourceTls(options), named: address.host }),
          options,
        );
  const told: Record<string, number> = {};
  for (const targetWriter of takers)
    for (const [what, n] of Object.entries(targetWriter.summary())) told[what] = (told[what] ?? 0) + n;
  print(options, { ...told, seconds: ((performance.now() - began) / 1000).toFixed(1) });
  const omissions = takers.map((targetWriter) => targetWriter.omissions);
  const advice = Omissions.adviceOn(omissions);
  if (advice !== null) printProgress(advice);
  const missing = Omissions.missingIn(omissions);
  const except = missing.length === 0 ? '' : `, except for the ${missing.join(', ')} named above`;
  if (options.follow)
    printProgress(
      told['failed'] === 0
        ? `complete: all that the source had when you pressed ^C has been copied${except}. If programs have written to one key at both servers, the older may have won`
        : `incomplete: ${told['failed']} keys or changes have failed`,
    );
  return told['failed'] === 0 ? 0 : 1;
}

function expectFile(from: string): void {
  if (fs.existsSync(from)) return;
  const isAddress = /^(\S+@)?(\[[\da-f:]+\]|[\w.-]+)(:\d+)?$/i.test(from) && !/\.(rdb|aof)$/i.test(from);
  throw new Error(`there is no file ${from}${isAddress ? `; a running server is redis://${from}` : ''}`);
}

async function open(options: Target) {
  const node = await connectTo(options, undefined, true);
  node.keepAlive();
  await askForAllKeys(node);
  return node;
}

/** Connects to the target server, and calls `give` with a writer for it. */
async function withTargetWriter(
  options: ImportOptions,
  give: (targetWriter: TargetWriter) => Promise<void>,
  followers: Followers | null = null,
): Promise<TargetWriter> {
  using node = await open(options);
  const format = formatOf(infoFields(String(await node.call('INFO', 'server'))));
  const targetWriter = new TargetWriter(node, options.replace === true, format);
  targetWriter.keeps = options.keep === true;
  targetWriter.omissions.allowed = options.allowMissing ?? [];
  targetWriter.pipeline.limits = await limitsOf(node);
  const evictions = await watchEvictions(node, options);
  {
    using _progress = showProgress(() => progressOf(targetWriter) + (followers?.hasFallenBehind ? ', behind' : ''));
    await give(targetWriter);
  }
  await targetWriter.pipeline.idle();
  const evicted = await evictions();
  if (evicted !== null) targetWriter.reportFailure('the target', evicted);
  return targetWriter;
}

const progressOf = ({ keys, changes }: TargetWriter) =>
  `${keys} keys${changes > 0 ? `, ${changes} changes` : ''} so far`;

function importFromFile(from: string, options: ImportOptions): Promise<TargetWriter> {
  const files = filesIn(from);
  const readOwnKeys = async () => {
    const target = await open(options);
    return OwnKeys.read(new KeyReader(target)).finally(() => target.close());
  };
  return withTargetWriter(options, (targetWriter) => importFiles(files, targetWriter, { ...AS_USUAL, readOwnKeys }));
}

// ---------------------------------------------------------------------- running servers

async function importFromServers(address: Address, options: ImportOptions): Promise<TargetWriter[]> {
  const sources = await sourcesAt(address);
  await refuseSameServer(sources, options);
  if (sources.length > 1) printProgress(`a cluster: ${sources.map(nameOf).join(', ')}`);
  if (options.follow) printProgress(LEFT_BEHIND);
  const followers = options.follow ? new Followers(sources) : null;
  const wasEmpty = !options.follow && (await isEmpty(options));
  const take = (source: Source) =>
    withTargetWriter(
      options,
      async (targetWriter) => {
        if (source !== sources[0]) targetWriter.indexes = null;
        if (followers !== null) await follow(source, targetWriter, followers, options);
        else if (options.scan || !(await beReplica(source, targetWriter, null))) {
          await targetWriter.pipeline.idle();
          // The keys of a snapshot that has broken off are read a second time, and are then found at the target.
          targetWriter.keeps ||= wasEmpty && targetWriter.keys > 0;
          await copyKeys(source, targetWriter);
        }
      },
      followers,
    );
  const writers = await (followers?.run(take) ?? Promise.all(sources.map(take)));
  if (sources[0].slots !== null && !areSame(sources, await sourcesAt(address)))
    writers[0].reportFailure('the source', 'its slots have moved or failed over meanwhile, so keys may be missing');
  return writers;
}

/** Returns false if the target has keys, or does not say. */
async function isEmpty(options: Target): Promise<boolean> {
  const target = await open(options);
  const databases = await new KeyReader(target).databases().catch(() => null);
  target.close();
  return databases?.length === 0;
}

/** Throws if the target is the source, or shares its data. Each copied change would come back, and be copied again. */
async function refuseSameServer(sources: readonly Source[], options: Target): Promise<void> {
  const own = await identitiesOf(await open(options));
  for (const source of sources)
    if ((await identitiesOf(await login(source.address))).some((id) => own.includes(id)))
      throw new Error(`the target is ${nameOf(source)} itself, or shares its data: name the target with --port or -u`);
}

async function copyKeys(source: Source, targetWriter: TargetWriter): Promise<void> {
  const fit = (await isGramme(source)) ? await new GrammeNodes(source.address).choose().catch(() => null) : null;
  const address = fit?.address ?? source.address;
  await withLogin(address, async (server) => {
    const reader = new KeyReader(server);
    await targetWriter.writeAll(reader.readAll(targetWriter.omissions.noteUnlistedLibraries));
    await reader.reportSiblings(targetWriter.omissions);
    const why = await whyPartial(server, address);
    if (why !== null) targetWriter.reportFailure('the source', `${why}, so writes may be missing`);
  });
}

/** Resolves when the target has all that the source had at ^C, and rejects if the import ends in any other way. */
async function follow(
  source: Source,
  targetWriter: TargetWriter,
  followers: Followers,
  options: ImportOptions,
): Promise<void> {
  followers.writers.push(targetWriter);
  const copy = await open(options);
  let listener: ToolConnection | null = null;
  try {
    const reader = new KeyReader(copy);
    // A user who may not list the target's keys can't tell whether it has any.
    const own = await OwnKeys.read(reader, (key) => isOf(source, key)).catch(() => undefined);
    const hadKeys = !options.replace && own !== null;
    const recopies = { replace: options.replace, recopy: options.recopy, hadKeys, followers };
    if (!options.scan) {
      const table = await loadCommands();
      const changes = new ChangeStream(targetWriter, followers, source, copy, table, await keyGroupsOf(targetWriter));
      changes.ownKeys = own ?? null;
      if (targetWriter.isGramme && !options.replace) listener = await open(options);
      changes.movedWrites = listener && new MovedWrites(listener, targetWriter, table, followers);
      if (await beReplica(source, targetWriter, { changes, recopies }).finally(() => changes.end())) return;
    }
    if (hadKeys)
      throw new Error(
        'the other server takes no replicas, so this one would become its copy and lose the keys that it has: pass --replace if they may go',
      );
    targetWriter.replaces = targetWriter.isMirror = true;
    const libraries = options.replace ? await readLibraries(copy) : null;
    await new TrackingMirror(source, targetWriter, reader, followers, recopies).run(libraries ?? new Map());
  } finally {
    copy.close();
    listener?.drop();
  }
}
