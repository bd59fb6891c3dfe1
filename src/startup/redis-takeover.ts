/**
 * Imports the RDB or AOF files that Redis or Valkey has left in the data directory. This *takeover* happens at Gramme's
 * first start in that directory, before any client is served. Redis's files are never changed, and later starts do not
 * read them. A server with its data in memory writes nothing to the directory, so each of its starts is a first one.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import RedisParser from 'redis-parser';
import { GrammeError } from '../base/errors.ts';
import { latin1, type Reply, type Words } from '../cli/client/connection.ts';
import { NO_LIMITS } from '../cli/copy/target-limits.ts';
import { TargetWriter } from '../cli/copy/target-writer.ts';
import { importFiles } from '../cli/migrate/aof-reader.ts';
import { isAbsent } from '../config/absent-commands.ts';
import { hasPeers } from '../config/cluster-directives.ts';
import type { Config } from '../config/config.ts';
import { makePrivateDirectory } from '../platform/os/backup-permissions.ts';
import { replaceFile, syncDirectory } from '../platform/os/replace-file.ts';
import { hasStoreFiles } from '../platform/sqlite/files.ts';
import type { Log } from '../ports/log.ts';
import { Argv } from '../resp/argv.ts';
import type { GrammeServer } from '../server/server.ts';
import { chooseData, filesOfData, type RedisData, redisFilesIn } from './redis-data.ts';
import { expectUnchangedLeftovers, recordLeftovers, watchLeftovers } from './redis-leftovers.ts';

/** The name of a marker file that exists during the import. A start that finds the marker restarts the import. */
const UNFINISHED_MARKER = 'taking-over';
/** The content of the marker file after an import that has failed and has removed all keys that it had imported. */
const NOTHING_KEPT = 'nothing was kept';
const LEFTOVERS =
  "Redis's files in the data directory are not updated, so SAVE and BGSAVE fail until you move them away. Make backups with gramme backup";
const PROGRESS_LOG_MS = 5000;
const MAX_TOGETHER = 1000;
const DAMAGED = /^ERR (Bad data format|unknown command)/;
const NO_DATABASE = new Error('ERR DB index is out of range');

/** A server with `engine memory` looks for Redis's files only if one of these directives points to them. */
const POINTING_DIRECTIVES = ['dir', 'preload-file', 'dbfilename', 'appendfilename', 'appenddirname'];

const pathsOf = (found: readonly RedisData[]) => found.map((data) => data.path);

/**
 * Returns the Redis files that are to be imported from the data directory, and creates the marker file if this node
 * will import them. Returns an empty list if there are none, or if Gramme already uses the directory.
 *
 * This function must run before the store is opened. Opening creates Gramme's own files, and after a crash only the
 * marker shows that the import is unfinished.
 */
export async function findRedisFiles(config: Config): Promise<RedisData[]> {
  const directory = path.resolve(config.get('dir'));
  const marker = path.join(directory, UNFINISHED_MARKER);
  if (config.stated('engine') === 'memory' && !POINTING_DIRECTIVES.some((name) => config.isGiven(name))) return [];
  const importsToDisk = config.get('engine') !== 'memory' && !hasPeers(config);
  if (hasStoreFiles(directory) && !fs.existsSync(marker)) {
    if (importsToDisk) expectUnchangedLeftovers(directory, config);
    return [];
  }
  const left = redisFilesIn(directory, config);
  if (left.length > 0 && importsToDisk) {
    // With `preload-file`, the directory may not exist yet.
    await makePrivateDirectory(directory);
    await replaceFile(marker, pathsOf(left).join('\n'));
  }
  return left;
}

async function clearServer(server: GrammeServer): Promise<void> {
  const own = new LocalConnection(server);
  await own.call('FLUSHALL');
  await own.call('FUNCTION', 'FLUSH');
}

/** Imports what Redis would load. Returns null if that is nothing. */
async function takeOverFiles(server: GrammeServer, left: readonly RedisData[]): Promise<TargetWriter | null> {
  const { config, log, dispatch } = server;
  const chosen = chooseData(left, config);
  for (const other of left.filter((data) => data !== chosen))
    log.warn({}, `${other.path} is not read: ${whyUnread(other, chosen, config)}`);
  // Remove whatever an earlier, interrupted import has left.
  await clearServer(server);
  if (chosen === null) return null;
  log.info(
    { files: chosen.path },
    "Redis has left data in this directory, and this server has none of its own: importing Redis's files",
  );
  const hidesKeys = config.bool('hide-user-data-from-log');
  const complain = (line: string) =>
    log.warn({}, hidesKeys ? 'a key or command could not be imported unchanged' : line);
  const targetWriter = new TargetWriter(new LocalConnection(server), true, null, complain);
  // Large keys are written in place and not under a temporary name first. No client can see a partial key yet, and an
  // interrupted import starts again from Redis's files.
  targetWriter.isMirror = true;
  // An index can be created again from the keys, so its lack does not keep the server from serving.
  targetWriter.omissions.allowed = ['indexes'];
  targetWriter.pipeline.limits = { ...NO_LIMITS, rename: { bytes: 0, name: 'during a takeover' } };
  const timer = setInterval(
    () => log.info({ keys: targetWriter.keys, changes: targetWriter.changes }, "importing Redis's files"),
    PROGRESS_LOG_MS,
  );
  try {
    await importFiles(filesOfData(chosen), targetWriter, {
      isRestart: true,
      mayBeCut: config.bool('aof-load-truncated'),
      corruptTailBytes: config.num('aof-load-corrupt-tail-max-size'),
      checksSum: config.bool('rdbchecksum'),
      // With `rename-command`, Redis's AOF contains some commands under their new names and others under their original
      // names.
      usualName: (name) => dispatch.table.names?.usualOf(name.toLowerCase()) ?? name,
    });
  } finally {
    clearInterval(timer);
  }
  return targetWriter;
}

function whyUnread({ kind }: RedisData, chosen: RedisData | null, config: Config): string {
  if (chosen !== null) return 'Redis loads only one kind of files, and appendonly says which';
  const stated = config.stated('appendonly');
  const why =
    kind === 'folder' && stated === 'yes'
      ? 'it has no manifest for appendfilename'
      : `Redis does not load it with appendonly ${stated}`;
  return `${why}. The server starts empty, as Redis would. To load this data, use gramme import`;
}

/**
 * Deals with Redis's files at a server's start: imports them if that is due, and watches them from then on.
 * @param left The result of `findRedisFiles`.
 */
export async function takeOver(server: GrammeServer, left: readonly RedisData[]): Promise<void> {
  const { config, log } = server;
  const directory = path.resolve(config.get('dir'));
  await importOnce(server, directory, left);
  if (config.get('engine') === 'memory') return;
  config.leftovers = watchLeftovers(directory, config);
  const files = config.leftovers().map(({ name }) => name);
  if (files.length > 0) log.warn({ files }, LEFTOVERS);
}

/** Imports Redis's files into a standalone server. A cluster node only logs how to import them with `gramme import`. */
async function importOnce(server: GrammeServer, directory: string, left: readonly RedisData[]): Promise<void> {
  const { config, log, store } = server;
  if (left.length === 0 || hasPeers(config)) await giveUpUnfinished(server, directory);
  if (left.length === 0 && config.get('preload-file') !== '')
    log.warn({}, 'preload-file is read only by the first start in a data directory. To load it now, use gramme import');
  if (left.length === 0) return;
  if (hasPeers(config)) {
    const chosen = config.isGiven('appendonly') ? chooseData(left, config) : null;
    const files = chosen?.path ?? pathsOf(left).join(' or ');
    log.warn(
      { files },
      `Redis has left data in this directory, and a cluster does not import it automatically. Run: gramme import ${files}`,
    );
    return;
  }
  if (config.get('engine') === 'memory') return importIntoMemory(server, left);
  await store.loss.end('what this node has lost is taken over again');
  const targetWriter = await takeOverFiles(server, left).catch(async (error: Error) => {
    // Remove the partial import, so that the next start does not serve it if the operator moves Redis's files away.
    await clearServer(server)
      .then(() => store.syncJournal())
      .then(() => replaceFile(path.join(directory, UNFINISHED_MARKER), NOTHING_KEPT))
      .catch(() => {});
    throw cannotTakeOver(error.message);
  });
  await store.syncJournal();
  const failed = targetWriter?.failed ?? 0;
  if (failed > 0) await store.loss.note(`${failed} of Redis's keys or commands could not be taken over`);
  await recordLeftovers(directory, pathsOf(left));
  await removeMarker(directory);
  if (targetWriter !== null) logImportEnd(log, targetWriter, 'can go');
  store.loss.tell();
}

/** Imports Redis's files into a server without a disk. It can't record a loss, so it does not start with one. */
async function importIntoMemory(server: GrammeServer, left: readonly RedisData[]): Promise<void> {
  const targetWriter = await takeOverFiles(server, left).catch((error: Error) => {
    throw cannotTakeOver(error.message);
  });
  if (targetWriter === null) return;
  if (targetWriter.failed > 0)
    throw cannotTakeOver(
      `${targetWriter.failed} of its keys or commands have failed. Move Redis's files away, and load the rest with gramme import`,
    );
  logImportEnd(server.log, targetWriter, 'each start reads them again');
}

const cannotTakeOver = (why: string) => new GrammeError('DATA_DIR', `the data of Redis can't be taken over: ${why}`);

/**
 * Cleans up after an interrupted import that can't be restarted, because Redis's files are gone or the node now has
 * peers. If the import may have left only a part of the keys, this is recorded as data loss.
 */
async function giveUpUnfinished({ config, store }: GrammeServer, directory: string): Promise<void> {
  const marker = path.join(directory, UNFINISHED_MARKER);
  if (config.get('engine') === 'memory' || !fs.existsSync(marker)) return;
  if (fs.readFileSync(marker, 'latin1') !== NOTHING_KEPT)
    await store.loss.note("the takeover of Redis's files broke off, and can't begin again");
  await removeMarker(directory);
  store.loss.tell();
}

/**
 * Removes the marker file durably. If the marker reappeared after a crash, the next start would import again and erase
 * all writes made since.
 */
async function removeMarker(directory: string): Promise<void> {
  fs.rmSync(path.join(directory, UNFINISHED_MARKER));
  await syncDirectory(directory);
}

/** @param fate what becomes of Redis's files if everything has been imported */
function logImportEnd(log: Log, targetWriter: TargetWriter, fate: string): void {
  const { keys, changes, failed, omissions } = targetWriter;
  const facts = { keys, changes, failed };
  if (failed + omissions.count('indexes') > 0)
    log.warn(
      facts,
      "not everything could be taken over (see the warnings above); Redis's files are unchanged, so keep them",
    );
  else log.info(facts, `everything has been taken over; the files are as they were, and ${fate}`);
}

/** Gives the importer the interface of a client connection, but runs the commands inside this server. */
class LocalConnection {
  /** Set when an error reply shows that the imported file is damaged. Redis would refuse to start with such a file. */
  failure: Error | null = null;
  private readonly server: GrammeServer;
  private db = 0;
  /**
   * The promise that the next command must wait for. `together` holds, by key, the commands that run concurrently after
   * this promise.
   */
  private last: Promise<unknown> = Promise.resolve();
  private readonly together = new Map<string, Promise<unknown>>();

  constructor(server: GrammeServer) {
    this.server = server;
  }

  call(...words: Words[]): Promise<Reply> {
    const args = words.flat();
    const name = args[0].toLowerCase();
    if (name === 'select') {
      this.db = Number(args[1]);
      return this.db < this.server.keys.databasesByNumber.length ? Promise.resolve('OK') : Promise.reject(NO_DATABASE);
    }
    if (this.db >= this.server.keys.databasesByNumber.length) return Promise.reject(NO_DATABASE);
    // MULTI and EXEC are skipped, because no client is connected yet that could see half of a transaction.
    if (name === 'multi' || name === 'exec') return Promise.resolve('OK');
    const { db } = this;
    const run = async () => {
      const bytes = await this.server.ask(Argv.from(args), db, 2);
      if (bytes[0] !== 0x2d) return replyIn(bytes);
      const why = bytes.latin1Slice(1).trimEnd();
      if (DAMAGED.test(why) && !isAbsent(name)) {
        const hidesKeys = this.server.config.bool('hide-user-data-from-log');
        const what = hidesKeys ? `: ${DAMAGED.exec(why)![0]}` : ` ${JSON.stringify(args[1] ?? '')}: ${why}`;
        this.failure ??= new Error(`${args[0]}${what}. Use gramme import to import the remaining data`);
      }
      throw new Error(why);
    };
    // These three commands each concern a single key, so they run concurrently as long as their keys differ.
    const key = name === 'evalsha' ? args[3] : name === 'restore' || name === 'pexpiretime' ? args[1] : null;
    if (key === null || this.together.has(key) || this.together.size === MAX_TOGETHER) {
      this.last = Promise.allSettled([this.last, ...this.together.values()]).then(() => {});
      this.together.clear();
    }
    const done = this.last.then(run);
    if (key === null) this.last = done.catch(() => {});
    else this.together.set(key, done);
    return done;
  }
}

let parsed: Reply;
const parser = new RedisParser({
  returnBuffers: true,
  returnReply: (reply: Reply) => {
    parsed = latin1(reply);
  },
  returnError: () => {},
});

function replyIn(bytes: Buffer): Reply {
  parser.execute(bytes);
  return parsed;
}
