/**
 * Implements the backup subcommands of `DYNAMO` (docs/BACKUP.md). `BACKUP` writes a backup on the node's machine.
 * `DOWNLOAD` stages a backup beside the data and sends it to a client, which needs no shared file system.
 *
 * The steps of a download run in the background while the client polls their progress. The polling lets each side
 * notice when the other side is down.
 */
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { logsWithEntries } from '../../cluster/consensus/log-file.ts';
import { bytesOf, textOf } from '../../config/file-text.ts';
import type { Client } from '../../connection/client.ts';
import { sleep, type Timer } from '../../ports/clock.ts';
import type { Backup } from '../../ports/engine.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { Server } from '../../services/context.ts';
import { markLoneBackup } from '../../services/metadata/lone-backup.ts';
import { integer } from '../core/args.ts';
import { type CommandContext, family } from '../core/command.ts';

/** The most bytes of a file that one reply carries. */
const PIECE_BYTES = 1024 * 1024;
/**
 * A download is abandoned when its client has been silent for this many ms, because the download takes disk space and
 * keeps the journal from being trimmed.
 */
const SILENT_MS = 120_000;
const LOOK_MS = 250;

const BAD_DIRECTORY = new ReplyError('ERR the name of the directory must be text in UTF-8, and not empty');
const UNDER_WAY = new ReplyError(
  'ERR a backup of this node is being downloaded already; try again when that download has ended',
);
const NOT_BEGUN = new ReplyError(
  'ERR this connection is not downloading a backup, or was idle for too long; begin the download again',
);
const NOT_COPIED = new ReplyError('ERR only a backup whose status is copied can be sealed');

const LIST_CHANGING = 'the list of groups is changing; try again when that has ended';
/** A backup waits for a step of the colocated set for at most this many ms, and looks at this interval. */
const STEP_WAIT_MS = 10_000;
const STEP_POLL_MS = 20;

function failed(error: unknown): ReplyError {
  return new ReplyError(`ERR backup failed: ${bytesOf(error instanceof Error ? error.message : String(error))}`);
}

/**
 * Throws if no valid backup can be made now. A backup waits for acknowledged writes to reach the journal, which they
 * cannot while the disk refuses writes.
 */
function expectJournal({ store: { journal, loss }, listChanges }: Server): void {
  // The backups of two nodes would place the same key differently. A backup waits for a step instead.
  if (listChanges.move?.isStep === false) throw failed(LIST_CHANGING);
  // The backup would be mistaken for a complete one.
  if (loss.isOpen) throw failed(loss.trouble);
  if (!journal.acceptsRemovals) throw failed(journal.failure);
}

/**
 * Waits until the logs of the key groups have been applied to the store. A backup copies only the store, and an
 * acknowledged write may so far exist only in a log.
 */
async function whenGroupsAreInStore({ routing, store, whyIncomplete }: Server): Promise<void> {
  if (routing !== null) return routing.cluster.groups.whenApplied();
  // Nothing applies the logs of a member that runs without its cluster.
  const [log] = whyIncomplete === null ? [] : await logsWithEntries(store);
  if (log !== undefined)
    throw new Error(
      `the latest writes of the group ${log.group} are still in its log, and would be missing. Start this node with the directives of its cluster, or stop it and read its keys with 'gramme recover'`,
    );
}

/** Runs the work when the present step of the colocated set has ended. This node agrees to no other step meanwhile. */
async function betweenSteps<T>({ store, listChanges, timers }: Server, work: () => T | Promise<T>): Promise<T> {
  store.backups++;
  try {
    for (let ms = 0; listChanges.move !== null; ms += STEP_POLL_MS) {
      if (ms >= STEP_WAIT_MS) throw new Error(LIST_CHANGING);
      await sleep(timers, STEP_POLL_MS);
    }
    return await work();
  } finally {
    store.backups--;
  }
}

/** Brings the store into the state that a backup copies. */
async function prepareStore(server: Server): Promise<void> {
  await markLoneBackup(server.store.engine, server.routing === null && server.whyIncomplete === null);
  await whenGroupsAreInStore(server);
}

function backup(c: CommandContext): void {
  const { server } = c;
  const given = c.argv.str(2);
  const directory = textOf(given);
  if (given === '' || given.includes('\0') || bytesOf(directory) !== given) throw BAD_DIRECTORY;
  expectJournal(server);
  const started = server.clock.monotonic();
  c.defer(
    betweenSteps(server, () => prepareStore(server).then(() => server.store.backup(directory))).then(
      () => (out: ReplyWriter) => {
        server.log.info({ directory, ms: server.clock.monotonic() - started }, 'backup written');
        out.ok();
      },
      (error) => Promise.reject(failed(error)),
    ),
  );
}

/** The current download of each server. A node stages only one backup at a time. */
const downloads = new WeakMap<Server, Download>();

class Download {
  readonly client: Client;
  readonly backup: Backup;
  status: 'copying' | 'copied' | 'sealing' | 'sealed' | ReplyError = 'copying';
  heardMs: number;
  private readonly server: Server;
  private readonly timer: Timer;

  constructor(server: Server, client: Client, backup: Backup) {
    this.server = server;
    this.client = client;
    this.backup = backup;
    server.store.backups++;
    this.heardMs = server.clock.monotonic();
    this.timer = server.timers.every(LOOK_MS, () => {
      if (client.presence === 'gone' || server.clock.monotonic() - this.heardMs > SILENT_MS) void this.end();
    });
    this.follow(backup.copyRows(), 'copied');
  }

  private follow(step: Promise<void>, status: 'copied' | 'sealed'): void {
    step.then(
      () => (this.status = status),
      (error) => (this.status = failed(error)),
    );
  }

  seal(): void {
    if (this.status !== 'copied') throw NOT_COPIED;
    expectJournal(this.server);
    this.status = 'sealing';
    this.follow(this.sealWhenStored(), 'sealed');
  }

  private async sealWhenStored(): Promise<void> {
    await prepareStore(this.server);
    await this.server.store.journal.flush();
    await this.backup.seal();
  }

  async end(): Promise<void> {
    this.timer.cancel();
    if (downloads.get(this.server) === this) this.server.store.backups--;
    downloads.delete(this.server);
    await this.backup
      .end()
      .catch((error) => this.server.log.warn({ error: String(error) }, 'a staged backup could not be removed'));
  }
}

function begin(server: Server, client: Client): void {
  const other = downloads.get(server);
  if (other?.client.isClosed === false) throw UNDER_WAY;
  void other?.end();
  expectJournal(server);
  const { engine } = server.store;
  if (engine.stageBackup === undefined) throw failed('the data is in memory only');
  try {
    downloads.set(server, new Download(server, client, engine.stageBackup()));
  } catch (error) {
    throw failed(error);
  }
  server.log.info({ client: client.id }, 'a client downloads a backup');
}

function beginAfterStep(c: CommandContext): void {
  const { server, client } = c;
  const refuse = (error: unknown) => Promise.reject(error instanceof ReplyError ? error : failed(error));
  const begun = betweenSteps(server, () => begin(server, client));
  c.defer(begun.then(() => (out: ReplyWriter) => out.simple('copying'), refuse));
}

function download(c: CommandContext): void {
  const { argv, out, server } = c;
  const step = argv.lower(2);
  if (!['begin', 'status', 'seal', 'read', 'end'].includes(step) || argv.argc !== (step === 'read' ? 5 : 3))
    throw SYNTAX_ERROR;
  if (step === 'begin' && server.listChanges.move?.isStep) {
    beginAfterStep(c);
    return;
  }
  if (step === 'begin') begin(server, c.client);
  const own = downloads.get(server);
  if (own?.client !== c.client) throw NOT_BEGUN;
  own.heardMs = server.clock.monotonic();
  if (step === 'end') c.defer(own.end().then(() => (out) => out.ok()));
  else if (own.status instanceof ReplyError) throw own.status;
  else if (step === 'read') read(c, own.backup);
  else {
    if (step === 'seal') own.seal();
    out.simple(own.status);
  }
}

function read(c: CommandContext, backup: Backup): void {
  const at = integer(c.argv, 4);
  if (at < 0) throw SYNTAX_ERROR;
  const file = c.argv.str(3);
  const task = c.server.store.scheduler.tasks.backup;
  c.defer(
    task
      .runPiece(() => backup.read(file, at, PIECE_BYTES))
      .then(
        (bytes) => (out: ReplyWriter) => out.bulkBytes(bytes),
        (error) => Promise.reject(failed(error)),
      ),
  );
}

export const backupSubcommands = family({ group: 'dynamo', flags: ['admin', 'noscript'], complexity: 'O(N)' }, [
  {
    name: 'backup',
    since: '0.1.0',
    arity: 3,
    summary: 'Writes a consistent copy of all data into an empty directory.',
    syntax: 'directory',
    follows: true,
    handler: backup,
  },
  {
    name: 'download',
    since: '0.4.0',
    arity: -3,
    summary:
      "Makes a backup of this node and gives its files, step by step: what 'gramme backup' sends to each member.",
    syntax: '<BEGIN | STATUS | SEAL | READ file offset | END>',
    handler: download,
  },
]);
