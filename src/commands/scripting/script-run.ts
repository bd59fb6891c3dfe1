/**
 * One run of a script: the host through which the Lua VM calls commands, logs and pauses. Each call is validated, and
 * then runs as a nested command of the script's body (`eval.ts`).
 *
 * A script may be undone and run again, for example when a call must wait for a key or a reply. Every run of a script
 * therefore sees the same random numbers.
 */

import { besideWrites, errorFromText, isRepeated } from '../../base/error-codes.ts';
import {
  errorBytes,
  OwnError,
  READ_ONLY_DISK,
  ReplyError,
  SCRIPT_TOO_LONG,
  WAITS_TOO_OFTEN,
} from '../../base/errors.ts';
import { parseInt64 } from '../../base/integer.ts';
import { MAX_SCRIPT_WAITS, SCRIPT_OVERRUN_MS } from '../../base/limits.ts';
import { SeededNumbers } from '../../base/seeded-numbers.ts';
import { isAbsent } from '../../config/absent-commands.ts';
import type { Rights } from '../../connection/user.ts';
import type { ScriptArguments, ScriptBytes, ScriptHost } from '../../ports/script-vm.ts';
import { Argv } from '../../resp/argv.ts';
import { ReplyWriter } from '../../resp/reply.ts';
import { denialOf } from '../core/acl-check.ts';
import { type CommandContext, RunAgain } from '../core/command.ts';
import { refusalOf } from '../core/permission.ts';
import { CommandNames } from '../core/renamed-commands.ts';
import { type Command, hasArity } from '../core/table.ts';
import { isFlush, needsRehearsal, WAITS_AFTER_FLUSH } from './rehearsal.ts';
import type { Called } from './script-body.ts';
import { isTentative } from './transactions.ts';
import { UnnamedKeys } from './unnamed-keys.ts';

/** A long script runs in time slices of this many ms. */
const SLICE_MS = 20;
/**
 * A script whose pause has ended in a restart this many times runs without pauses, like one that has written. A node of
 * a cluster keeps receiving writes, so the script would otherwise restart for ever.
 */
export const MAX_LOST_PAUSES = 3;

/** The commands that a script calls draw from this stream of its seed, and `math.random` from another. */
const COMMANDS_STREAM = 1;

const refused = (message: string) => Buffer.from(`-ERR ${message}\r\n`, 'latin1');
const UNKNOWN = 'ERR Unknown Redis command called from script';
const WRONG_NUMBER = refused('Wrong number of args calling Redis command from script');
const NOT_ALLOWED = 'ERR This Redis command is not allowed from script';
const READ_ONLY = refused('Write commands are not allowed from read-only scripts.');
const CAN_NOT_WAIT = errorBytes(WAITS_AFTER_FLUSH);
const NO_FLUSH = new OwnError('ERR A script can not flush a cluster: send FLUSHDB or FLUSHALL as a command of its own');
/** The first character of an error reply: '-'. */
export const ERROR = 45;
const OK = Buffer.from('+OK\r\n', 'latin1');

/** One run of a script. The Lua VM calls this object for each command that the script sends. */
export class Run implements ScriptHost {
  private readonly c: CommandContext;
  private readonly readOnly: boolean;
  /** The time by which keys expire during this run, in ms since 1970. */
  private readonly now: number;
  /** The time that the script has read, in ms since 1970, or null. */
  private timeMs: number | null = null;
  private readonly random: SeededNumbers;
  /** The database's number as the client uses it. SELECT changes the database only for the script. */
  private db: number;
  private readonly part = new Argv(0);
  readonly unnamedKeys: UnnamedKeys;
  private readonly reply: ScriptBytes = { buf: OK, start: 0, end: 0 };
  /** The times at which the script began, and at which it continued after a pause, in ms of the monotonic clock. */
  readonly began: number;
  private wentOn: number;
  private readonly mayPause: boolean;
  private hasWritten = false;
  /** True if a call that writes or publishes has succeeded. */
  private hasChanged = false;
  /** The errors of the script's calls to which a client would react by sending the script again. */
  private refusals: Set<string> | null = null;
  /** The number of calls so far. */
  private calls = 0;
  private readonly seed: number;
  /** The last error of a call that INFO has already counted. It is not counted again if the script passes it on. */
  private counted: string | null = null;
  /** True if the script is part of a transaction, whose other commands may have written. */
  private readonly isPart: boolean;
  /** The user's ACL rights, or null if the user has all rights. */
  private readonly rights: Rights | null;
  private readonly names: CommandNames | null;

  constructor(c: CommandContext, db: number, seed: number, readOnly: boolean, { rights, names }: Called) {
    this.c = c;
    this.now = c.now;
    this.isPart = c.whole !== c.argv;
    this.wentOn = c.server.clock.monotonic();
    this.unnamedKeys = new UnnamedKeys(c, this.wentOn);
    this.mayPause = (c.client.progress?.lostPauses ?? 0) < MAX_LOST_PAUSES;
    this.began = (this.mayPause ? c.client.progress?.began : null) ?? this.wentOn;
    this.rights = rights === null ? null : c.server.users.decode(rights);
    this.names = names === null ? null : CommandNames.decode(names);
    this.seed = seed;
    this.db = db;
    this.readOnly = readOnly;
    this.random = new SeededNumbers().seed(seed, COMMANDS_STREAM);
  }

  private answer(bytes: Buffer): ScriptBytes {
    this.reply.buf = bytes;
    this.reply.start = 0;
    this.reply.end = bytes.length;
    return this.reply;
  }

  private commandOf(args: ScriptArguments): Command | null {
    this.part.replaceBy(args);
    const usual = this.names === null ? this.part : this.names.read(this.part, this.c.table);
    if (usual === null) return null;
    this.part.buf = usual.buf;
    this.part.offsets = usual.offsets;
    return this.c.table.resolve(this.part);
  }

  mayCall(args: ScriptArguments): boolean | 'unknown' | 'arity' {
    const command = this.commandOf(args);
    if (command === null || command.internal || command.isSentinelOnly) return 'unknown';
    if (!hasArity(command, this.part)) return 'arity';
    return this.rights === null || denialOf(this.rights, command, this.part, this.c.table) === null;
  }

  call(args: ScriptArguments, resp3: boolean): ScriptBytes {
    const command = this.commandOf(args);
    const reply = this.replyTo(command, resp3);
    if (reply.buf[reply.start] !== ERROR) this.hasChanged ||= command!.mayReplicate;
    else {
      const error = reply.buf.latin1Slice(reply.start, reply.end - 2);
      if (isRepeated(error)) (this.refusals ??= new Set()).add(error);
    }
    return reply;
  }

  /**
   * Returns the error with which the script ends, as its client gets it. If the script passes on the error of a call,
   * and something was changed, the client must not take it for a reason to send the script again.
   */
  forClient(error: string): string {
    if (this.refusals === null || !(this.hasChanged || this.isPart)) return error;
    return [...this.refusals].some((refusal) => error.startsWith(refusal)) ? besideWrites(error) : error;
  }

  private replyTo(command: Command | null, resp3: boolean): ScriptBytes {
    const { c, part, reply } = this;
    if (command === null && isAbsent(part.lower(0))) return this.refuse(null, new OwnError(UNKNOWN));
    if (command === null || command.internal || command.isSentinelOnly)
      return this.refuse(null, new ReplyError(UNKNOWN));
    const { name } = command;
    if (!hasArity(command, part)) return this.reject(command, WRONG_NUMBER);
    // Redis lets scripts call the search commands.
    if (command.noScript && !c.server.scripts.mayRunAll)
      return this.refuse(command, new (command.spec.group === 'search' ? OwnError : ReplyError)(NOT_ALLOWED));
    const refusal = refusalOf(c, this.rights, command, part, 'script');
    if (refusal?.isFailure) return this.answerItself(command, Buffer.from(`-${refusal.message}\r\n`, 'latin1'));
    if (refusal !== null) return this.refuse(command, errorFromText(refusal.message));
    if (this.readOnly && command.mayReplicate) return this.reject(command, READ_ONLY);
    // A script that has written may continue, as in Redis when memory is full. Otherwise a job that the script moves
    // from one key to another could be lost.
    if (command.addsData && !this.hasWritten && c.refusesNewData) return this.refuse(command, READ_ONLY_DISK);
    if (name === 'time') return this.answerItself(command, this.time());
    if (name === 'select') return this.answerItself(command, this.select());
    if (command.write && !command.keyed && isFlush(command)) {
      if (!c.server.allKeys.isAlone) return this.refuse(command, NO_FLUSH);
      this.hasWritten = true;
      c.isRehearsal ||= needsRehearsal(c, command, c.keys.databasesByNumber[this.db]);
      if (c.isRehearsal) return this.answer(OK);
    }
    this.calls++;
    const madeUp = command.keyed ? this.unnamedKeys.onCall(command, part, this.db, this.calls) : null;
    const waitedFor = c.client.progress?.replies;
    const known = madeUp ?? (waitedFor?.size ? waitedFor.get(this.nameOf()) : undefined);
    if (known !== undefined) return known instanceof ReplyError ? this.fail(known) : this.answer(known);
    // Only a run's changes to keys and its pub/sub messages can be undone, so any other command ends the lookahead.
    if (c.lookahead !== null && !command.keyed && !command.publishes && !command.listsKeys) throw new RunAgain();
    if (command.write) this.hasWritten = true;
    const { out } = c;
    const was = out.resp3;
    const before = out.pos;
    out.resp3 = resp3;
    const later = c.partOf(this.db, command, part, this.random);
    reply.buf = out.buf;
    reply.start = before;
    reply.end = out.pos;
    out.pos = before;
    out.resp3 = was;
    if (later !== null) return this.wait(later, resp3);
    this.unnamedKeys.onReply(command, part, reply);
    if (reply.buf[before] === ERROR) this.counted = out.buf.latin1Slice(before, reply.end - 2);
    return reply;
  }

  /**
   * Answers a call that may not run with `error`, and counts it for INFO.
   * @param command the called command, or null if it is unknown
   */
  private reject(command: Command | null, error: Buffer): ScriptBytes {
    if (this.isCounted) {
      if (command !== null) command.stat.rejected++;
      this.countError(command, error);
    }
    return this.answer(error);
  }

  /** Like `reject`, for an error that may be Gramme's own and may then undo the script. */
  private refuse(command: Command | null, error: ReplyError): ScriptBytes {
    this.c.abortOn(error);
    return this.reject(command, errorBytes(error));
  }

  /** Answers a call that has run with an error, unless that error undoes the script. */
  private fail(error: ReplyError): ScriptBytes {
    this.c.abortOn(error);
    return this.answer(errorBytes(error));
  }

  onLimit(error: string): void {
    this.c.abortOn(new OwnError(error));
  }

  /** Answers a call without its command's handler, and counts it as a call for INFO. */
  private answerItself(command: Command, reply: Buffer): ScriptBytes {
    if (this.isCounted) {
      command.stat.calls++;
      if (reply[0] === ERROR) {
        command.stat.failed++;
        this.countError(command, reply);
      }
    }
    return this.answer(reply);
  }

  private get isCounted(): boolean {
    return this.c.client.origin === 'connection' && !isTentative(this.c);
  }

  private countError(command: Command | null, error: Buffer): void {
    this.counted = error.latin1Slice(0, error.length - 2);
    this.c.server.stats.countErrorReply(this.counted, command?.write ?? false);
  }

  /** Returns a name for the current call, which is the same in every run of the script. */
  private nameOf(): string {
    return [this.seed, this.calls, ...this.part.strings()].join(' ');
  }

  /**
   * Waits for a call's asynchronous reply. The script is undone, and runs again from its start when the reply is there.
   * If the script cannot run again, the call gets an error.
   */
  private wait(later: Promise<(out: ReplyWriter) => void>, resp3: boolean): ScriptBytes {
    const { client } = this.c;
    // A rehearsal skips flushes, so a reply that was fetched during a rehearsal would not reflect the flush.
    const mayRunAgain = this.c.mayRunAgain && !this.c.isRehearsal;
    const progress = client.keepProgress();
    const { replies } = progress;
    if (!mayRunAgain || replies.size >= MAX_SCRIPT_WAITS) {
      later.catch(() => {});
      return mayRunAgain ? this.fail(WAITS_TOO_OFTEN) : this.answer(CAN_NOT_WAIT);
    }
    progress.began = this.began;
    this.c.runClock.onRequest(client);
    const name = this.nameOf();
    const keep = (write: (out: ReplyWriter) => void) => {
      const out = new ReplyWriter(1024);
      out.resp3 = resp3;
      write(out);
      replies.set(name, Buffer.from(out.buf.subarray(0, out.pos)));
    };
    const failed = (error: unknown) =>
      replies.set(name, error instanceof ReplyError ? error : new OwnError(`ERR ${error}`));
    throw new RunAgain(later.then(keep).catch(failed));
  }

  /** Returns the reply of TIME. The time does not change while a script runs. */
  private time(): Buffer {
    this.timeMs = this.c.runClock.read(this.c.client);
    const seconds = String(Math.floor(this.timeMs / 1000));
    const micros = String(Math.floor((this.timeMs % 1000) * 1000));
    return Buffer.from(`*2\r\n$${seconds.length}\r\n${seconds}\r\n$${micros.length}\r\n${micros}\r\n`, 'latin1');
  }

  private select(): Buffer {
    const db = parseInt64(this.part.str(1));
    if (db === null) return refused('value is not an integer or out of range');
    if (db < 0 || db >= this.c.keys.databasesByNumber.length) return refused('DB index is out of range');
    this.db = Number(db);
    return OK;
  }

  log(level: number, message: string): void {
    if (isTentative(this.c)) return;
    const { log } = this.c.server;
    const write = [log.debug, log.debug, log.info, log.warn][level];
    write.call(log, {}, message);
  }

  /**
   * Pauses a long script, so that other clients can be served and may stop it. That is only possible while it has
   * written and published nothing, and outside of calls that can't be interrupted. Otherwise nobody is served until
   * the script ends or is stopped.
   */
  interrupt(mayPause: boolean): boolean {
    const { clock, config } = this.c.server;
    const now = clock.monotonic();
    if (this.c.lookahead?.isOver(now)) throw new RunAgain();
    const busyAfter = config.num('busy-reply-threshold');
    if (busyAfter === 0 || now - this.began < busyAfter) return false;
    const limitMs = busyAfter + SCRIPT_OVERRUN_MS;
    if (this.c.lookahead !== null) {
      if (now - this.wentOn > limitMs) throw new RunAgain();
      return false;
    }
    if (mayPause && this.mayPause && !this.hasWritten && !this.hasChanged && !this.isPart)
      return now - this.wentOn > SLICE_MS;
    if (now - this.began > limitMs) throw SCRIPT_TOO_LONG;
    return false;
  }

  /** Counts an error that the script itself has raised or passed on, for INFO. */
  replied(error: string): void {
    const { client, server, table, argv } = this.c;
    if (client.origin !== 'connection') return;
    if (this.counted === null || !error.startsWith(this.counted))
      server.stats.countErrorReply(error, table.find(argv)!.stat.mayWrite);
    table.find(argv)!.stat.failed++;
  }

  get hasCalled(): boolean {
    return this.calls > 0;
  }

  /** Starts a new time slice after a pause. The script's time has stood still, so that no key expires in its middle. */
  goesOn(): void {
    this.c.now = this.c.keys.scope.now = this.now;
    this.c.runClock.begin(this.timeMs);
    this.wentOn = this.c.server.clock.monotonic();
  }
}
