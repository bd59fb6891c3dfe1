/**
 * Writes keys and commands of another server to this one. A key goes by one RESTORE if the server takes that, and in
 * parts otherwise (`key-parts`).
 *
 * A key in parts is written in its place: a RENAME would copy it in one piece, on each replica. So that it is never left
 * looking whole, it has a short TTL until its last part is there, and is removed if a part fails.
 */

import { TruncatedError } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import { MIN_COMMAND_BYTES } from '../../base/limits.ts';
import { FULL } from '../../commands/bloom/filter.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { FRAME_BYTES, framePayload, RDB_VERSION } from '../../rdb/encoding.ts';
import { moduleTypeOf } from '../../rdb/modules.ts';
import { RDB } from '../../rdb/values.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { printProgress } from '../client/node-options.ts';
import { forClients, isOfSearch, makesIndex, makesValkeyFilter, messageIn } from '../redis-files/command-rewrites.ts';
import { keyName, Omissions } from '../redis-files/omissions.ts';
import { type Format, fitToFormat, NO_PRODUCERS, takesProducers, whyUnfit } from '../redis-files/rdb-formats.ts';
import type { SnapshotKey, SnapshotPart } from '../redis-files/rdb-reader.ts';
import { type KeyParts, type PartRules, partsOfValue } from './key-parts.ts';
import { KeyReader } from './key-reader.ts';
import { exceeds, NO_LIMITS, type TargetLimits } from './target-limits.ts';
import { TtlShift } from './ttl-shift.ts';

/** How many commands may wait for replies, and how many bytes of them. */
const MOST_UNDER_WAY = 1000;
const MOST_BYTES_UNDER_WAY = 16 * 1024 * 1024;
/** A larger collection goes in parts, which have about the second size. */
const WHOLE_BYTES = 32 * 1024 * 1024;
const PART_BYTES = 1024 * 1024;
/** No server refuses a smaller value for want of memory. One with compressed strings may become 88 times as large. */
const SURELY_TAKEN_BYTES = MIN_COMMAND_BYTES / 2;
const SURELY_TAKEN_COMPRESSED_BYTES = MIN_COMMAND_BYTES / 128;
/** The first byte of a compressed string. */
const COMPRESSED = 0xc3;
/** What a command takes beside its arguments, at most, for each of them. */
const WORD_BYTES = 16;
/** The TTL of a key whose parts are being written, in ms. */
const UNFINISHED_MS = 60_000;
const TOO_LARGE = /^ERR .* than the (\d+) MB that there is memory for/;
const MAY_BE_UNFINISHED = `it is there with a TTL of at most ${UNFINISHED_MS / 1000} s, as a large key is that an interrupted run has not finished: run this again when it is gone, or with --replace`;
const VANISHED = 'it was evicted, or changed by somebody else, while its parts were written';
/** Failures that are reported one by one; further ones are only counted. */
const MOST_COMPLAINTS = 20;

/** What the commands are sent to: a connection, or a server in this process. */
export type CommandSink = Pick<ToolConnection, 'call' | 'failure'>;

/** The server lacks a database of the source. */
export class NoDatabaseError extends Error {}

/** Where a key goes, and its deadline in ms since 1970; 0 for none. */
export type KeyTarget = Pick<SnapshotKey, 'db' | 'key' | 'deadline' | 'whyNoProducers'>;

/** A command, and what reports its failure. */
type Change = [args: string[], failed: (why: string) => void];

const bytesOf = (args: readonly string[]) => args.reduce((sum, a) => sum + a.length + WORD_BYTES, WORD_BYTES);

function isSurelyTaken(value: Buffer): boolean {
  if (value.length <= SURELY_TAKEN_COMPRESSED_BYTES) return true;
  const mayBeCompressed = value[0] === RDB.string ? value[1] === COMPRESSED : value.includes(COMPRESSED);
  return value.length <= SURELY_TAKEN_BYTES && !mayBeCompressed;
}

/** Sends many commands at once, in their order. */
export class TargetWriter {
  keys = 0;
  libraries = 0;
  changes = 0;
  /** Keys that the server had already, and kept. */
  there = 0;
  failed = 0;
  /** Hashes that lost the deadlines of their fields, because the server does not know such deadlines. */
  private lostFieldTtls = 0;
  private readonly omissions = new Omissions((line) => this.say(line));
  /** Keys that have not arrived, each behind its database. `BF.ADD` would make a filter there that misses items. */
  private readonly leftOut = new Set<string>();
  readonly ttlShift = new TtlShift();
  private readonly node: CommandSink;
  /** Replace keys that exist already? */
  replaces: boolean;
  limits: TargetLimits = NO_LIMITS;
  /** See `WHOLE_BYTES`. */
  wholeBytes = WHOLE_BYTES;
  private db = 0;
  /** Databases that the server is known to have. */
  private readonly databases = new Set([0]);
  /** Resolves when the commands so far have their replies. */
  answered: Promise<void> = Promise.resolve();
  private underWay = 0;
  private bytes = 0;
  private waiting: (() => void)[] = [];

  private readonly format: Format | null;
  /** Reports failures. */
  readonly say: (line: string) => void;

  /** @param format the one that the server reads; null when it reads all */
  constructor(
    node: CommandSink,
    replaces: boolean,
    format: Format | null,
    say: (line: string) => void = printProgress,
  ) {
    this.node = node;
    this.replaces = replaces;
    this.format = format;
    this.say = say;
  }

  /** Sends a command; resolves when there is room for another. Throws when the server is gone. */
  private async send(
    args: string[],
    failed: (why: string) => void,
    done: (reply: Reply) => void = () => {},
  ): Promise<void> {
    const refusal = this.whyTooLong(args);
    if (refusal !== null) return failed(refusal);
    const bytes = bytesOf(args);
    const room = Math.min(MOST_BYTES_UNDER_WAY, this.limits.input.bytes / 4);
    if (this.bytes + bytes > room) await this.until(() => this.underWay === 0 || this.bytes + bytes <= room);
    this.underWay++;
    this.bytes += bytes;
    const over = () => {
      this.underWay--;
      this.bytes -= bytes;
      for (const look of this.waiting.splice(0)) look();
    };
    this.answered = this.node
      .call(...args)
      .then(done, (error: Error) => this.isGone || failed(error.message))
      .then(over);
    await this.until(() => this.underWay < MOST_UNDER_WAY);
    this.expectThere();
  }

  /** The server would close the connection. */
  private whyTooLong(args: readonly string[]): string | null {
    const { argument, input } = this.limits;
    const long = args.find((a) => a.length > argument.bytes);
    if (long !== undefined) return exceeds('a value', long.length, argument);
    return bytesOf(args) > input.bytes ? exceeds('a command', bytesOf(args), input) : null;
  }

  private expectThere(): void {
    if (this.node.failure === null) return;
    const why = 'if it still runs, its log says why (client-query-buffer-limit, maxmemory-clients, proto-max-bulk-len)';
    throw this.limits === NO_LIMITS ? this.node.failure : new Error(`${this.node.failure.message}; ${why}`);
  }

  /** Sends a command and waits for all replies. An error is returned. */
  private async ask(...args: string[]): Promise<Reply> {
    let answer: Reply = null;
    await this.send(
      args,
      (why) => (answer = new Error(why)),
      (reply) => (answer = reply),
    );
    await this.idle();
    return answer;
  }

  get isGone(): boolean {
    return this.node.failure !== null;
  }

  private async until(isSo: () => boolean): Promise<void> {
    while (!isSo()) await new Promise<void>((look) => this.waiting.push(look));
  }

  /** Resolves when every command has its reply. */
  async idle(): Promise<void> {
    await this.until(() => this.underWay === 0);
    this.expectThere();
  }

  reportFailure(what: string, why: string): void {
    if (++this.failed <= MOST_COMPLAINTS) this.say(`${what}: ${why}`);
    if (this.failed === MOST_COMPLAINTS) this.say('... further failures are only counted');
  }

  private leaveOut({ db, key }: Pick<KeyTarget, 'db' | 'key'>, why: string): void {
    this.leftOut.add(`${db} ${key}`);
    this.reportFailure(keyName(key), why);
  }

  private countKey({ db, key, whyNoProducers }: KeyTarget): void {
    this.keys++;
    this.leftOut.delete(`${db} ${key}`);
    if (whyNoProducers !== undefined) this.omissions.noteProducers(db, key, whyNoProducers);
  }

  private async select(db: number): Promise<void> {
    if (db !== this.db) await this.selectAgain(db);
  }

  /** Throws if there is no such database: what follows would go to another one. */
  private async selectAgain(db: number): Promise<void> {
    if (this.databases.has(db))
      await this.send(['SELECT', String(db)], (why) => this.reportFailure(`database ${db}`, why));
    else
      await this.node.call('SELECT', String(db)).catch((error: Error) => {
        throw this.isGone ? error : new NoDatabaseError(`the import has stopped at database ${db}: ${error.message}`);
      });
    this.databases.add(db);
    this.db = db;
  }

  async key(given: SnapshotKey): Promise<void> {
    const { key, value, version } = given;
    if (value === null) return this.leaveOut(given, given.why ?? 'it has no value');
    const unfit = whyUnfit(given, this.format);
    if (unfit !== null) return this.leaveOut(given, unfit);
    const inParts = (refusal?: string) =>
      this.keyInParts(given, (rules) => partsOfValue(value, version, rules), refusal);
    // a server must hold a string in one piece anyway, and a document takes less room if it comes so
    const isText = value[0] === RDB.string || moduleTypeOf(value)?.type === DOCUMENT;
    if (value.length > (isText ? this.mostPayloadBytes(key) : this.mostWholeBytes(key))) return inParts();
    const { format, ttlShift } = this;
    const { key: fits, lost } =
      format === null && !ttlShift.isOn
        ? { key: given, lost: false }
        : fitToFormat(given, format, (at) => ttlShift.of(at, true));
    await this.select(given.db);
    const args = this.restoreCommand(key, fits.value!, fits.version, String(ttlShift.of(given.deadline)), 'ABSTTL');
    if (this.whyTooLong(args) !== null) return inParts();
    const failed = (why: string) => (why.startsWith('BUSYKEY') ? this.there++ : this.leaveOut(given, why));
    if (isSurelyTaken(value)) await this.send(args, failed, () => this.countKey(fits));
    else {
      const reply = await this.ask(...args);
      if (!(reply instanceof Error)) this.countKey(fits);
      else if (TOO_LARGE.test(reply.message)) return inParts(reply.message);
      else if (reply.message.startsWith('BUSYKEY')) await this.keepLargeKey(key);
      else failed(reply.message);
    }
    if (lost) this.lostFieldTtls++;
  }

  private mostPayloadBytes(key: string): number {
    const { argument, input } = this.limits;
    return Math.min(argument.bytes, input.bytes - key.length) - FRAME_BYTES;
  }

  /** A larger collection goes in parts. Redis takes whatever its limits allow. */
  mostWholeBytes(key: string): number {
    return Math.min(this.mostPayloadBytes(key), this.format === null ? this.wholeBytes : Number.POSITIVE_INFINITY);
  }

  private restoreCommand(key: string, value: Buffer, version: number, ttl: string, ...options: string[]): string[] {
    const payload = framePayload((w) => w.bytes(value), version).latin1Slice();
    return ['RESTORE', key, ttl, payload, ...options, ...(this.replaces ? ['REPLACE'] : [])];
  }

  /** The server has the key already. */
  private async keepLargeKey(key: string): Promise<void> {
    const left = await this.ask('PTTL', key);
    if (typeof left === 'number' && left !== -1 && left <= UNFINISHED_MS)
      this.reportFailure(keyName(key), MAY_BE_UNFINISHED);
    else this.there++;
  }

  /**
   * @param make gives null if nothing of the key is left
   * @param refusal what the server has said of the whole value
   */
  async keyInParts(target: KeyTarget, make: (rules: PartRules) => KeyParts | null, refusal = ''): Promise<void> {
    const { db, key } = target;
    const { format, ttlShift, limits } = this;
    let hasLostTtls = false;
    const fieldDeadline = (at: number) => {
      hasLostTtls = format?.timed === null;
      return hasLostTtls ? 0 : ttlShift.of(at, true);
    };
    const partBytes = Math.floor(Math.min(PART_BYTES, limits.input.bytes / 8, limits.argument.bytes));
    await this.select(db);
    let isMade = false;
    let written = target;
    let why: string | null;
    try {
      const parts = make({ key, partBytes, fieldDeadline, hasLatestStreams: takesProducers(format) });
      if (parts === null) return await this.remove(db, this.replaces ? [key] : []);
      if (parts.hasLostProducers) written = { ...target, whyNoProducers: NO_PRODUCERS };
      const made =
        this.whyNoString(parts, refusal) ??
        (await this.ask(...this.restoreCommand(key, parts.seed, RDB_VERSION, String(UNFINISHED_MS))));
      if (made instanceof Error && made.message.startsWith('BUSYKEY')) return await this.keepLargeKey(key);
      isMade = !(made instanceof Error);
      why = made instanceof Error ? made.message : await this.addParts(target, parts, partBytes);
    } catch (error) {
      if (this.isGone && isMade)
        this.say(`${keyName(key)} is unfinished, and expires within ${UNFINISHED_MS / 1000} s`);
      if (!(error instanceof TruncatedError || error instanceof ReplyError)) throw error;
      why = error instanceof ReplyError ? error.message : 'ERR Bad data format';
    }
    if (why === null) {
      this.countKey(written);
      if (hasLostTtls) this.lostFieldTtls++;
      return;
    }
    // a key of another type is somebody else's
    if (isMade && !why.startsWith('WRONGTYPE')) await this.ask('UNLINK', key);
    this.leaveOut(target, isMade ? `${why}; the unfinished key is removed` : why);
  }

  /** A string that the server can't hold must not cost it the value that it has. */
  private whyNoString({ length = 0 }: KeyParts, refusal: string): Error | null {
    const { argument } = this.limits;
    if (length > argument.bytes) return new Error(exceeds('the string', length, argument));
    const [, mb] = TOO_LARGE.exec(refusal) ?? [];
    return length >= (Number(mb) + 1) * 2 ** 20 ? new Error(refusal) : null;
  }

  /** Resolves with null when the key is whole and has its own deadline; otherwise with the reason. */
  private async addParts(
    { key, deadline }: KeyTarget,
    { create, commands }: KeyParts,
    partBytes: number,
  ): Promise<string | null> {
    let failure: string | null = null;
    /** A key without a TTL is not the one that was begun. */
    const confirm = async (...args: string[]) => {
      const reply = await this.ask(...args);
      if (reply !== 1) failure ??= reply instanceof Error ? reply.message : VANISHED;
    };
    const renew = () => confirm('PEXPIRE', key, String(UNFINISHED_MS), 'XX');
    if (create !== undefined) {
      const replacement = [['MULTI'], ['UNLINK', key], create, ['PEXPIRE', key, String(UNFINISHED_MS)], ['EXEC']];
      for (const args of replacement) {
        const reply = await this.ask(...args);
        failure ??= errorIn(reply)?.message ?? null;
      }
    }
    let [bytes, count] = [0, 0];
    for (const args of commands) {
      await this.send(args, (why) => (failure ??= why));
      bytes += bytesOf(args);
      if (bytes < partBytes && ++count < MOST_UNDER_WAY) continue;
      [bytes, count] = [0, 0];
      await renew();
      if (failure !== null) return failure;
    }
    await this.idle();
    if (failure !== null) return failure;
    if (deadline === 0) await confirm('PERSIST', key);
    else await confirm('PEXPIREAT', key, String(this.ttlShift.of(deadline)), 'XX');
    return failure;
  }

  /** Removes keys that the source does not have any more. */
  async remove(db: number, keys: readonly string[]): Promise<void> {
    if (keys.length === 0) return;
    await this.select(db);
    await this.send(['UNLINK', ...keys], (why) => this.reportFailure(`${keys.length} keys to be removed`, why));
  }

  /** One master of a Redis Cluster has been flushed: removes only the keys that belong to it. */
  async flush(isTheirs: (key: string) => boolean): Promise<void> {
    await this.idle();
    for await (const names of new KeyReader(this.node).names(this.db))
      await this.remove(this.db, names.filter(isTheirs));
    this.changes++;
  }

  /** Removes all keys but these. */
  async keepOnly(stays: (db: number, key: string) => boolean): Promise<void> {
    await this.idle();
    const here = new KeyReader(this.node);
    for (const db of await here.databases())
      for await (const names of here.names(db)) {
        // reading the names has selected the database on this connection
        this.db = db;
        await this.remove(
          db,
          names.filter((key) => !stays(db, key)),
        );
      }
  }

  async library(code: string): Promise<void> {
    const failed = (why: string) => this.reportFailure('a library of functions', why);
    await this.send(['FUNCTION', 'LOAD', 'REPLACE', code], failed, () => this.libraries++);
  }

  /** Runs a command that the other server has run. */
  async change(args: string[]): Promise<void> {
    if (isSelect(args)) {
      await this.selectAgain(Number(args[1]));
      this.changes++;
      return;
    }
    for (const change of this.toSend(args)) await this.sendChange(change);
  }

  private sendChange([args, failed]: Change): Promise<void> {
    return this.send(args, failed, (reply) => {
      const error = errorIn(reply);
      if (error === undefined) this.changes++;
      else failed(error.message);
    });
  }

  /** Runs the commands that the other server has run between MULTI and EXEC. */
  async transaction(commands: readonly string[][]): Promise<void> {
    // Redis selects the database after MULTI, which a transaction on keys of a group must not do
    if (commands.length > 0 && isSelect(commands[0])) {
      await this.change(commands[0]);
      return this.transaction(commands.slice(1));
    }
    const { db } = this;
    for (const args of commands)
      if (isSelect(args) && !this.databases.has(Number(args[1]))) await this.selectAgain(Number(args[1]));
    await this.select(db);
    // it must not run without one of its commands
    const refusal = commands.map((args) => this.whyTooLong(args)).find((why) => why !== null);
    if (refusal !== undefined) {
      this.reportFailure('a transaction', refusal);
      for (const args of commands.filter(isSelect)) await this.change(args);
      return;
    }
    await this.change(['MULTI']);
    const sent: Change[] = [];
    for (const args of commands) {
      if (isSelect(args)) this.db = Number(args[1]);
      for (const change of this.toSend(args)) {
        sent.push(change);
        await this.sendChange(change);
      }
    }
    await this.send(['EXEC'], this.failureReporter(['EXEC']), (replies) => {
      this.changes++;
      if (!Array.isArray(replies)) return;
      for (const [i, error] of replies.map(errorIn).entries()) if (error !== undefined) sent[i][1](error.message);
    });
    // if the transaction is refused, its SELECT is too
    if (commands.some(isSelect)) await this.selectAgain(this.db);
  }

  private toSend(args: string[]): Change[] {
    const { db, format, omissions } = this;
    const [name, key] = args;
    if (makesIndex(args)) omissions.noteIndex(key);
    if (isOfSearch(args)) return [];
    if ((makesValkeyFilter(args) && !format?.isValkey) || (/^bf\./i.test(name) && this.leftOut.has(`${db} ${key}`))) {
      this.leaveOut({ db, key: key ?? '' }, `${name} is left out, since its Bloom filter can't be copied`);
      return [];
    }
    const known = forClients(args);
    if (known === null) return [];
    const changes: Change[] = [[this.ttlShift.command(known), this.failureReporter(args)]];
    const message = messageIn(args);
    if (message === null) return changes;
    const lost = (why: string) => omissions.noteProducers(db, key, why);
    if (!takesProducers(format)) lost(NO_PRODUCERS);
    else if (message.isAuto && format !== null) lost('the names that Redis gives with IDMPAUTO are unknown');
    else changes.push([message.record, lost]);
    return changes;
  }

  private failureReporter(args: readonly string[]): (why: string) => void {
    const { db } = this;
    return (why) =>
      why === FULL.message
        ? this.omissions.noteFullFilter(db, args[1])
        : this.reportFailure(`${args[0]} ${args[1] ?? ''}`.trimEnd(), why);
  }

  /** The past is over, and nothing more is sent: keys get their real deadlines. */
  async endPast(): Promise<void> {
    this.ttlShift.end();
    await this.idle();
    await this.ttlShift.moveBack(this.node, () => true);
  }

  summary(): Record<string, number> {
    const { keys, there, libraries, changes, lostFieldTtls, failed } = this;
    return {
      keys,
      ...(there > 0 ? { 'left alone, for they were there': there } : {}),
      ...(libraries > 0 ? { libraries } : {}),
      ...(changes > 0 ? { changes } : {}),
      ...(lostFieldTtls > 0 ? { 'hashes without the deadlines of their fields': lostFieldTtls } : {}),
      ...this.omissions.counts(),
      failed,
    };
  }

  /** Takes this, unless it is a key that has expired for good. */
  async writeItem(part: SnapshotPart): Promise<void> {
    if ('code' in part) await this.library(part.code);
    else if ('index' in part) this.omissions.noteIndex(part.index);
    else if (part.deadline === 0 || part.deadline > (this.ttlShift.isOn ? 0 : Date.now())) await this.key(part);
  }

  async writeAll(parts: AsyncIterable<SnapshotPart>): Promise<void> {
    for await (const part of parts) await this.writeItem(part);
  }
}

const isSelect = (args: readonly string[]) => args[0].toLowerCase() === 'select';
/** `EXEC` and `BF.MADD` have their errors among their replies. */
const errorIn = (reply: Reply) => (Array.isArray(reply) ? reply : [reply]).find((x) => x instanceof Error);
