/**
 * Runs nested commands: the queued commands of a transaction, and the commands that a script calls. A nested command,
 * also called a *part*, temporarily takes over the context of its outer command.
 *
 * As in Redis, the other commands still take effect if one fails with an error such as `WRONGTYPE`. An error that only
 * Gramme gives undoes them all (`abortOn`), because no program that was written for Redis expects it.
 */
import { besideWrites, isOwnError } from '../../base/error-codes.ts';
import { ReplyError, RetryableError } from '../../base/errors.ts';
import { Abort, type CommandContext, type Part, RunAgain } from '../../commands/core/command.ts';
import type { Command } from '../../commands/core/table.ts';
import { areAllAtHand } from '../../commands/keys/listed-keys.ts';
import { traitsOf } from '../../commands/scripting/queued-traits.ts';
import { isLasting, isRehearsed, WAITS_AFTER_FLUSH } from '../../commands/scripting/rehearsal.ts';
import { asAllowed, BODY, discarded, isTentative, mayWrite } from '../../commands/scripting/transactions.ts';
import type { Progress } from '../../connection/client.ts';
import type { Random } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { MISS } from '../../store/keyspace/command-scope.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { ChangePool } from '../../store/write/change-pool.ts';
import type { CommandStats } from './command-stats.ts';
import type { ErrorReplies } from './error-replies.ts';
import { RunMemory } from './run-memory.ts';
import type { Runner } from './runner.ts';
import type { Reply } from './suspension.ts';
import type { TrackedReads } from './tracked-reads.ts';

/**
 * The context of the running script or transaction. Each nested command uses its arguments, database and output in
 * turn.
 */
export interface OuterCommand extends CommandContext, Runner {
  readonly changes: ChangePool;
  random: Random;
  isScripted: boolean;
  /** The arguments of the outer command while a nested command runs, and null otherwise. */
  parent: Argv | null;
}

type Parts = readonly Part[];

const changesSubscriptions = ({ command }: Part) => command.name.endsWith('subscribe');

export class NestedCommands {
  /** See `Runner.partsThatAddData`. */
  partsThatAddData = 0;
  private readonly whole: OuterCommand;
  private readonly errors: ErrorReplies;
  private readonly commandStats: CommandStats;
  private readonly trackedReads: TrackedReads;
  private readonly memory: RunMemory;
  /**
   * The databases by number, as they were before the first FLUSHDB, FLUSHALL or SWAPDB in the most recent script or
   * transaction that contained such a command.
   */
  private unswapped: Database[] | null = null;
  /** Each database's flush floor (the timestamp of its last flush) when `unswapped` was saved, by database index. */
  private floors: number[] = [];
  /** The commands of the running transaction, or null outside of one. `queued` is the one that runs. */
  private transaction: Parts | null = null;
  private queued: Argv | null = null;

  constructor(whole: OuterCommand, errors: ErrorReplies, commandStats: CommandStats, trackedReads: TrackedReads) {
    this.whole = whole;
    this.memory = new RunMemory(whole);
    this.errors = errors;
    this.commandStats = commandStats;
    this.trackedReads = trackedReads;
  }

  /** Begins a run of a script or transaction. */
  begin(): void {
    const { runClock, server } = this.whole;
    runClock.begin();
    this.memory.begin();
    if (server.scripts.calledFunctions.size > 0) server.scripts.calledFunctions.clear();
  }

  /** Prepares another run of a script or transaction: counts the run, and resets its key listing for SCAN and KEYS. */
  beginAgain(progress: Progress, { spec }: Command): void {
    const c = this.whole;
    const { listing } = progress;
    progress.runs++;
    if (listing === null) return;
    listing.beginRun();
    for (const i of c.table.keyPositions(spec, c.argv) ?? []) listing.addOwn(c.dbOf(c.argv, i).index, c.argv.str(i));
  }

  /** Undoes what a run has done besides writing keys: its statistics, the variables of libraries, and its SWAPDBs. */
  beforeRestart(): void {
    const { argv, client, keys, mayRunAgain, server, table } = this.whole;
    // A paused script continues without repeating its calls, whereas a transaction around it starts again.
    this.commandStats.endRun(client, server.scripts.busy?.client === client && table.find(argv)!.name !== BODY);
    client.extraMs = 0;
    server.scripts.resetLibraries();
    if (mayRunAgain) return;
    for (const [number, db] of this.unswapped?.entries() ?? [])
      if (keys.databasesByNumber[number] !== db) keys.wholeDatabases.swap(number, keys.databasesByNumber.indexOf(db));
  }

  /** Returns true if a nested command of the current script or transaction has flushed this database. */
  hasFlushed(db: Database): boolean {
    return !this.whole.mayRunAgain && db.floor !== this.floors[db.index];
  }

  /** See `CommandContext.abortOn`. */
  abortOn(error: unknown): void {
    const c = this.whole;
    if (!isOwnError(error) || !c.mayRunAgain || isTentative(c)) return;
    const { transaction } = this;
    const hasChanged = c.keys.undoLog.latest !== null || c.publisher.hasPublished;
    if (transaction === null && hasChanged) throw new Abort(error);
    if (transaction !== null && (hasChanged || this.othersWrite(this.queued!, transaction)))
      throw new Abort(discarded(error.message));
  }

  private othersWrite(part: Argv, transaction: Parts): boolean {
    const c = this.whole;
    return transaction.some(({ command, argv }) => argv !== part && mayWrite(c, command, argv));
  }

  /**
   * Runs a command that a script calls. Returns a promise of the reply's writer if the reply is deferred, otherwise
   * null.
   */
  runScriptCall(db: number, command: Command, part: Argv, random: Random): Promise<Reply> | null {
    const c = this.whole;
    const { argv, db: ownDb, parent, random: usual } = c;
    if (command.mayReplicate) this.memory.admit(command, part);
    if (c.client.tracking !== null) this.trackedReads.trackNested(c.client, part, c.whole);
    c.parent = c.whole;
    c.random = random;
    c.isScripted = true;
    try {
      this.run(db, command, part, null);
    } finally {
      c.argv = argv;
      c.db = ownDb;
      c.random = usual;
      c.parent = parent;
      c.isScripted = false;
    }
    const { deferred } = c;
    c.deferred = null;
    return deferred;
  }

  /** @param transaction all commands of the transaction that this one belongs to; null if a script has called it */
  private run(db: number, command: Command, part: Argv, transaction: Parts | null): void {
    const c = this.whole;
    const from = transaction === null ? 'lua' : undefined;
    const { client, out } = c;
    c.argv = part;
    c.db = c.keys.databasesByNumber[db];
    const before = out.pos;
    if (command.addsData) this.partsThatAddData++;
    // A write without keys is a flush or a swap. Save the state of the databases before the first such command.
    if (command.write && !command.keyed && c.mayRunAgain) {
      this.unswapped = [...c.keys.databasesByNumber];
      this.floors = c.keys.databases.map(({ floor }) => floor);
    }
    const isTimed = this.commandStats.isTimed(client, command, part);
    const started = isTimed ? c.clock.monotonic() : 0;
    const { extraMs } = client;
    const isSeen = c.server.monitors.size > 0 && client.origin === 'connection';
    // MONITOR shows a script before the commands that the script calls.
    if (isSeen) this.commandStats.addScriptLine(client, command, part);
    try {
      c.changes.beforeHandler();
      command.handler(c);
      c.changes.afterHandler();
    } catch (error) {
      const waits = error === MISS || error instanceof RunAgain;
      if ((waits && !c.hasFlushed) || error instanceof Abort) throw error;
      this.abortOn(error);
      const shown = waits ? WAITS_AFTER_FLUSH : transaction === null ? error : this.errorOf(part, transaction, error);
      this.errors.replyThrown(client, command, out, before, shown);
    }
    if (isSeen) this.commandStats.addMonitorLine(client, command, part, from);
    if (isTimed && from === undefined && c.server.hotKeys.isOn)
      this.commandStats.countKeys(command, part, db, started, out.pos - before);
    if (c.deferred !== null) return;
    // A script that continues after a pause has added the time of its earlier slices to `extraMs`.
    const ms = isTimed ? c.clock.monotonic() - started + client.extraMs - extraMs : -1;
    this.commandStats.recordNested(client, command, part, ms);
  }

  /** Returns the error of a queued command, with a code that no client repeats if the other commands may write. */
  private errorOf(part: Argv, transaction: Parts, error: unknown): unknown {
    if (!(error instanceof RetryableError)) return error;
    return this.othersWrite(part, transaction) ? new ReplyError(besideWrites(error.message)) : error;
  }

  /**
   * Makes a trial run of a queued command that lists keys, such as KEYS or SCAN, and discards its reply. If the command
   * must wait for key names, the transaction is thus suspended before it has written anything.
   */
  private listAhead({ db, command, argv }: Part): void {
    const c = this.whole;
    c.argv = argv;
    c.db = c.keys.databasesByNumber[db];
    if (areAllAtHand(c) && c.server.allKeys.countAtOnce(c.db) !== null) return;
    const before = c.out.pos;
    try {
      command.handler(c);
    } catch (error) {
      // An error reply is ignored here, because the command produces it again in its real run.
      if (!(error instanceof ReplyError)) throw error;
    }
    c.out.pos = before;
  }

  /** Runs a queued command that can't be undone. If the transaction runs again, the command only repeats its reply. */
  private runOnce(position: number, command: Command, part: Argv, parts: Parts): void {
    const c = this.whole;
    const { lastingReplies } = c.client.keepProgress();
    const before = c.out.pos;
    const known = lastingReplies.get(position);
    if (known instanceof Promise) c.deferred = known;
    else if (known !== undefined) c.out.rawBytes(known);
    else {
      this.run(parts[position].db, command, part, parts);
      lastingReplies.set(position, c.deferred ?? Buffer.from(c.out.buf.subarray(before, c.out.pos)));
    }
  }

  /** Returns the deferred reply of a queued command, in a form that writes its error if it fails. */
  private lateReplyOf(command: Command, part: Argv, parts: Parts, deferred: Promise<Reply>): Promise<Reply> {
    const { client, clock } = this.whole;
    const started = clock.monotonic();
    const own = part.copy();
    return deferred
      .catch((error) => Promise.reject(this.errorOf(part, parts, error)))
      .catch((error) => (w: ReplyWriter) => w.error(error instanceof ReplyError ? error.message : `ERR ${error}`))
      .finally(() => this.commandStats.recordDuration(client, command, own, started));
  }

  /** Runs the queued commands of a transaction, and writes their replies in order. */
  runTransaction(parts: Parts, maxBytes: number): void {
    const c = this.whole;
    const { argv, client, db, out } = c;
    const replyStart = out.start;
    const { journal } = c.keys;
    c.parent = argv;
    this.transaction = parts;
    journal.isInTransaction = true;
    // If some replies are deferred, `pieces` holds the finished output between them, and all are joined at the end.
    const pieces: Buffer[] = [];
    const late: Promise<Reply>[] = [];
    const selected = client.db;
    let isFinal = false;
    // All rights were checked at EXEC, but the transaction itself may log in or change its user.
    let mayHaveOtherRights = false;
    const maySubscribe = client.routing.concernsConnection && !client.isMuted;
    if (maySubscribe && parts.some(changesSubscriptions)) c.publisher.ownMessages = [];
    try {
      for (const part of parts) if (part.command.listsKeys) this.listAhead(part);
      for (let position = 0; position < parts.length; position++) {
        const { db: number, argv: queued } = parts[position];
        const part: Argv = mayHaveOtherRights ? asAllowed(c, queued, position === parts.length - 1) : queued;
        const command: Command = part === queued ? parts[position].command : c.table.resolve(part)!;
        if (c.lookahead !== null && !command.usesAnyKey) continue;
        if (c.isRehearsal && !isRehearsed(command)) continue;
        if (client.tracking !== null) this.trackedReads.trackNested(client, part, argv);
        this.queued = queued;
        if (isLasting(command)) this.runOnce(position, command, part, parts);
        else this.run(number, command, part, parts);
        mayHaveOtherRights ||= traitsOf(command).changesRights;
        this.memory.check(maxBytes);
        if (c.deferred === null) continue;
        pieces.push(Buffer.from(out.buf.subarray(replyStart, out.pos)));
        late.push(this.lateReplyOf(command, part, parts, c.deferred));
        c.deferred = null;
        out.pos = replyStart;
      }
      for (const message of c.publisher.ownMessages ?? []) out.rawBytes(message);
      isFinal = !isTentative(c);
    } finally {
      // A `SELECT` is undone with its run, since the transaction may be discarded or refused before the next one.
      if (!isFinal) client.db = selected;
      c.argv = argv;
      c.db = db;
      c.parent = this.transaction = this.queued = null;
      c.publisher.ownMessages = null;
      journal.isInTransaction = false;
      journal.attachments.current = c.server.functions.endTrial(isFinal);
    }
    if (late.length === 0 || isTentative(c)) return;
    pieces.push(Buffer.from(out.buf.subarray(replyStart, out.pos)));
    out.pos = replyStart;
    c.deferred = Promise.all(late).then((writers) => (w) => {
      pieces.forEach((bytes, i) => {
        w.rawBytes(bytes);
        writers[i]?.(w);
      });
    });
  }
}
