/**
 * Imports the RDB or AOF files that Redis or Valkey has left in the data directory. This *takeover* happens at Gramme's
 * first start in that directory, before any client is served. Redis's files are never changed, and later starts do not
 * read them.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import RedisParser from 'redis-parser';
import { GrammeError } from './base/errors.ts';
import { latin1, type Reply, type Words } from './cli/client/connection.ts';
import { NO_LIMITS } from './cli/copy/target-limits.ts';
import { TargetWriter } from './cli/copy/target-writer.ts';
import { importFiles } from './cli/migrate/aof-reader.ts';
import { isSnapshotLater } from './cli/redis-files/latest-files.ts';
import { filesIn, MANIFEST } from './cli/redis-files/manifest.ts';
import { isAbsent } from './config/absent-commands.ts';
import { hasPeers } from './config/cluster-directives.ts';
import type { Config } from './config/config.ts';
import { replaceFile, syncDirectory } from './platform/os/replace-file.ts';
import { hasStoreFiles } from './platform/sqlite/files.ts';
import type { Log } from './ports/log.ts';
import { expectUnchangedLeftovers, recordLeftovers, watchLeftovers } from './redis-leftovers.ts';
import { Argv } from './resp/argv.ts';
import type { GrammeServer } from './server/server.ts';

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

/** The paths of Redis's RDB snapshot and of its append-only files. A path is null if no such file exists. */
interface RedisFiles {
  snapshot: string | null;
  /** The path of the AOF manifest, or of the single AOF file that versions before Redis 7 write. */
  appendOnly: string | null;
}

const namesIn = ({ appendOnly, snapshot }: RedisFiles) => [appendOnly, snapshot].filter((name) => name !== null);

/**
 * Returns the Redis files that are to be imported from the data directory, and creates the marker file if this node
 * will import them. Returns null if there are none, or if Gramme already uses the directory.
 *
 * This function must run before the store is opened. Opening creates Gramme's own files, and after a crash only the
 * marker shows that the import is unfinished.
 */
export async function findRedisFiles(config: Config): Promise<RedisFiles | null> {
  const directory = path.resolve(config.get('dir'));
  const marker = path.join(directory, UNFINISHED_MARKER);
  if (config.get('engine') === 'memory') return null;
  const isMarked = fs.existsSync(marker);
  if (hasStoreFiles(directory) && !isMarked) {
    if (!hasPeers(config)) expectUnchangedLeftovers(directory, config);
    return null;
  }
  const left = redisFilesIn(directory, config);
  if (left !== null && !hasPeers(config)) await replaceFile(marker, namesIn(left).join('\n'));
  return left;
}

function redisFilesIn(directory: string, config: Config): RedisFiles | null {
  const [, kind, preloaded] = /^(rdb|aof):(.+)$/is.exec(config.get('preload-file')) ?? [];
  if (preloaded !== undefined) {
    const file = path.resolve(directory, preloaded);
    if (!fs.existsSync(file)) throw new GrammeError('CONFIG', `preload-file: there is no file ${file}`);
    return kind.toLowerCase() === 'rdb' ? { snapshot: file, appendOnly: null } : { snapshot: null, appendOnly: file };
  }
  const folder = path.resolve(directory, config.get('appenddirname'));
  const name = config.get('appendfilename');
  const there = (...parts: string[]) => (fs.existsSync(path.resolve(...parts)) ? path.resolve(...parts) : null);
  // An AOF folder counts even without the expected manifest, so that its files are not silently ignored.
  const hasFiles = fs.existsSync(folder) && fs.readdirSync(folder).length > 0;
  const left = {
    snapshot: there(directory, config.get('dbfilename')),
    appendOnly: there(folder, name + MANIFEST) ?? there(directory, name) ?? (hasFiles ? folder : null),
  };
  return namesIn(left).length === 0 ? null : left;
}

/**
 * Chooses between the RDB snapshot and the AOF. If the configuration sets `appendonly`, returns the file that Redis
 * would load. Otherwise returns the file that was written last, and throws if that can't be determined.
 */
function chooseFile({ snapshot, appendOnly }: RedisFiles, { saysAppendOnly }: Config): string {
  if (snapshot === null || appendOnly === null) return (snapshot ?? appendOnly)!;
  const takesSnapshot = saysAppendOnly === null ? isSnapshotLater(snapshot, filesIn(appendOnly)) : !saysAppendOnly;
  if (takesSnapshot === null)
    throw new Error(
      `it is unknown whether the AOF or the snapshot was written last: say --appendonly yes for ${appendOnly}, or --appendonly no for ${snapshot}`,
    );
  return takesSnapshot ? snapshot : appendOnly;
}

async function clearServer(server: GrammeServer): Promise<void> {
  const own = new LocalConnection(server);
  await own.call('FLUSHALL');
  await own.call('FUNCTION', 'FLUSH');
}

async function takeOverFiles(server: GrammeServer, left: RedisFiles): Promise<TargetWriter> {
  const { config, log, dispatch } = server;
  const files = chooseFile(left, config);
  log.info(
    { files },
    "Redis has left data in this directory, and this server has none of its own: importing Redis's files",
  );
  for (const other of namesIn(left).filter((name) => name !== files))
    log.warn({}, `${other} is not read: Redis loads only one kind of files, and appendonly says which`);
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
  // Remove whatever an earlier, interrupted import has left.
  await clearServer(server);
  const timer = setInterval(
    () => log.info({ keys: targetWriter.keys, changes: targetWriter.changes }, "importing Redis's files"),
    PROGRESS_LOG_MS,
  );
  try {
    await importFiles(files === left.snapshot ? [{ file: files, isSnapshot: true }] : filesIn(files), targetWriter, {
      isRestart: true,
      mayBeCut: config.bool('aof-load-truncated'),
      // With `rename-command`, Redis's AOF contains some commands under their new names and others under their original
      // names.
      usualName: (name) => dispatch.table.names?.usualOf(name.toLowerCase()) ?? name,
    });
  } finally {
    clearInterval(timer);
  }
  return targetWriter;
}

/**
 * Deals with Redis's files at a server's start: imports them if that is due, and watches them from then on.
 * @param left The result of `findRedisFiles`.
 */
export async function takeOver(server: GrammeServer, left: RedisFiles | null): Promise<void> {
  const { config, log } = server;
  const directory = path.resolve(config.get('dir'));
  await importOnce(server, directory, left);
  if (config.get('engine') === 'memory') return;
  config.leftovers = watchLeftovers(directory, config);
  const files = config.leftovers().map(({ name }) => name);
  if (files.length > 0) log.warn({ files }, LEFTOVERS);
}

/** Imports Redis's files into a standalone server. A cluster node only logs how to import them with `gramme import`. */
async function importOnce(server: GrammeServer, directory: string, left: RedisFiles | null): Promise<void> {
  const { config, log, store } = server;
  if (left === null || hasPeers(config)) await giveUpUnfinished(server, directory);
  if (left === null && config.get('preload-file') !== '')
    log.warn({}, 'preload-file is read only by the first start in a data directory. To load it now, use gramme import');
  if (left === null) return;
  if (hasPeers(config)) {
    const files = (config.saysAppendOnly === null ? namesIn(left) : [chooseFile(left, config)]).join(' or ');
    log.warn(
      { files },
      `Redis has left data in this directory, and a cluster does not import it automatically. Run: gramme import ${files}`,
    );
    return;
  }
  await store.loss.end('what this node has lost is taken over again');
  const targetWriter = await takeOverFiles(server, left).catch(async (error: Error) => {
    // Remove the partial import, so that the next start does not serve it if the operator moves Redis's files away.
    await clearServer(server)
      .then(() => store.syncJournal())
      .then(() => replaceFile(path.join(directory, UNFINISHED_MARKER), NOTHING_KEPT))
      .catch(() => {});
    throw new GrammeError('DATA_DIR', `the data of Redis can't be taken over: ${error.message}`);
  });
  await store.syncJournal();
  const { failed } = targetWriter;
  if (failed > 0) await store.loss.note(`${failed} of Redis's keys or commands could not be taken over`);
  await recordLeftovers(directory, namesIn(left));
  await removeMarker(directory);
  logImportEnd(log, targetWriter);
  store.loss.tell();
}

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

function logImportEnd(log: Log, targetWriter: TargetWriter): void {
  const { keys, changes, failed, omissions } = targetWriter;
  const facts = { keys, changes, failed };
  if (failed + omissions.count('indexes') > 0)
    log.warn(
      facts,
      "not everything could be taken over (see the warnings above); Redis's files are unchanged, so keep them",
    );
  else log.info(facts, 'everything has been taken over; the files are as they were, and can go');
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
