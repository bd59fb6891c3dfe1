/**
 * Writes the source's keys and commands to the target server. A key is sent as one RESTORE if the target accepts that,
 * and otherwise in parts (`key-parts`, `parts-writer`). All commands go through one `Pipeline`.
 */

import { TruncatedError } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import { MIN_COMMAND_BYTES } from '../../base/limits.ts';
import { FULL } from '../../commands/bloom/filter.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { FRAME_BYTES, framePayload, RDB_VERSION } from '../../rdb/encoding.ts';
import { moduleTypeOf } from '../../rdb/modules.ts';
import type { GroupFacts } from '../../rdb/streams.ts';
import { RDB } from '../../rdb/values.ts';
import { listOf, printProgress } from '../client/node-options.ts';
import { forClients, isOfSearch, makesValkeyFilter, messageIn } from '../redis-files/command-rewrites.ts';
import { type KeyGaps, keyName, nameInDatabase, Omissions } from '../redis-files/omissions.ts';
import { type Format, fitToFormat, NO_PRODUCERS, takesProducers, whyUnfit } from '../redis-files/rdb-formats.ts';
import type { SnapshotKey, SnapshotPart } from '../redis-files/rdb-reader.ts';
import { IndexWriter } from './index-writer.ts';
import { partsOfValue, withoutTrailer } from './key-parts.ts';
import { isMissing, KeyReader } from './key-reader.ts';
import { libraryName, readLibraries } from './libraries.ts';
import type { KeyParts, PartRules } from './part-rules.ts';
import { errorIn, PartsWriter, RenameLimitError, stagingKeyOf, UNFINISHED_MS } from './parts-writer.ts';
import { type CommandSink, Pipeline } from './pipeline.ts';
import { isRemovalOfExpired } from './renewed-keys.ts';
import { groupChanges, idOf, isAboutMissingGroup } from './stream-groups.ts';
import { bytesOfCommand, exceeds } from './target-limits.ts';
import { TtlShift } from './ttl-shift.ts';

/** A collection with more than `WHOLE_BYTES` is sent in parts of about `PART_BYTES`. */
const WHOLE_BYTES = 32 * 1024 * 1024;
const PART_BYTES = 1024 * 1024;
/**
 * No server refuses a value up to this size for lack of memory. The limit is lower for a value with compressed strings,
 * which may become 88 times as large.
 */
const SURELY_TAKEN_BYTES = MIN_COMMAND_BYTES / 2;
const SURELY_TAKEN_COMPRESSED_BYTES = MIN_COMMAND_BYTES / 128;
/** The first byte of a compressed string. */
const COMPRESSED = 0xc3;
const TOO_LARGE = /^(?:ERR|OOM) .* than the (\d+) MB that there is memory for/;
/**
 * Matches the errors for a command or key that the user may not use, and for a command disabled by `rename-command`.
 */
const NOT_AVAILABLE = /^(NOPERM|ERR unknown command)/;
/** Matches the errors of a command whose key has expired at the target, and may have been created anew. */
const MAY_BE_EXPIRY = /no such key|out of range|^NOGROUP|key to exist/;
const MAY_BE_UNFINISHED = `it is there with a TTL of at most ${UNFINISHED_MS / 1000} s, as a large key is that an interrupted run has not finished: run this again when it is gone`;
const NOT_REPLACED =
  'the target keeps its value, which an interruption would destroy. To overwrite it all the same, delete the key there and run this again';
const REPLACE_OR_KEEP = "pass --replace to overwrite it, or --keep if the target's may stay";
/** This many failures are reported one by one. Further ones are only counted. */
const MAX_COMPLAINTS = 20;

/** A key's database and name, and its deadline in ms since 1970, which is 0 for none. */
export type KeyTarget = Pick<SnapshotKey, 'db' | 'key' | 'deadline' | 'whyNoProducers' | 'rewound'>;

/** A command, and the callback that reports its failure. */
type Change = [args: string[], failed: (why: string) => void];

/** Makes the parts of a key. Returns null if nothing of the key is left. */
type MakeParts = (rules: PartRules) => KeyParts | null;

const isBusy = (error: Error | null) => error?.message.startsWith('BUSYKEY') === true;
/** Returns true if the error may be due only to staging, so that writing the key in place could succeed. */
const cannotBeStaged = (error: Error) =>
  error instanceof RenameLimitError || TOO_LARGE.test(error.message) || NOT_AVAILABLE.test(error.message);

function isSurelyTaken(value: Buffer): boolean {
  if (value.length <= SURELY_TAKEN_COMPRESSED_BYTES) return true;
  // The short items of a collection take many times their bytes when they are stored.
  return value.length <= SURELY_TAKEN_BYTES && value[0] === RDB.string && value[1] !== COMPRESSED;
}

/** Writes to one target server, and counts what was written and what has failed. */
export class TargetWriter {
  readonly pipeline: Pipeline;
  keys = 0;
  libraries = 0;
  changes = 0;
  /** The number of keys that the target already had, and has kept. */
  there = 0;
  /** The number of keys and commands that have failed, apart from the omissions. */
  private failures = 0;
  readonly omissions = new Omissions((line) => this.say(line));
  /**
   * The keys that could not be copied, as database and name. `BF.ADD` on one would create a filter that misses items.
   */
  private readonly leftOut = new Set<string>();
  /** For a replayed command, the time after which its keys are copied again, so that its failure does not matter. */
  readonly repairedAfter = new WeakMap<readonly string[], number>();
  readonly ttlShift = new TtlShift();
  /**
   * The writer of search indexes. It is null if another writer copies them, since all masters of a Redis Cluster share
   * them.
   */
  indexes: IndexWriter | null;
  /** True if keys that already exist are replaced. */
  replaces: boolean;
  /** True if the operator wants what the target already has to stay, so that it is no failure. */
  keeps = false;
  /**
   * True if the target holds only copies of the source's keys, so that even a large key may be overwritten in place.
   */
  isMirror = false;
  /** The size above which a collection is sent to Gramme in parts, in bytes. */
  wholeBytes = WHOLE_BYTES;
  readonly format: Format | null;
  /** Prints a line for the operator, such as a failure. */
  readonly say: (line: string) => void;

  /** @param format the RDB format that the target reads; null for Gramme, which reads all formats */
  constructor(
    node: CommandSink,
    replaces: boolean,
    format: Format | null,
    say: (line: string) => void = printProgress,
  ) {
    this.pipeline = new Pipeline(node, (what, why) => this.reportFailure(what, why));
    this.replaces = replaces;
    this.format = format;
    this.say = say;
    this.indexes = new IndexWriter(
      {
        ask: (db, ...args) => this.pipeline.askIn(db, ...args),
        say,
        leaveOut: (what, why) => this.omissions.noteIndex(what, why),
        keep: (what) =>
          this.keeps
            ? say(`${what} is left alone, for the target has one of that name`)
            : this.omissions.noteIndex(what, `the target has another of that name: ${REPLACE_OR_KEEP}`),
      },
      replaces,
    );
  }

  get isGramme(): boolean {
    return this.format === null;
  }

  /** The number of failures, and of the omissions that the operator has not allowed. */
  get failed(): number {
    return this.failures + this.omissions.failed;
  }

  reportFailure(what: string, why: string): void {
    if (++this.failures <= MAX_COMPLAINTS) this.say(`${what}: ${why}`);
    if (this.failures === MAX_COMPLAINTS) this.say('... further failures are only counted');
  }

  /** Reports a key that the target has refused, which no option allows. */
  private leaveOut({ db, key }: Pick<KeyTarget, 'db' | 'key'>, why: string): void {
    this.leftOut.add(`${db} ${key}`);
    this.reportFailure(keyName(key), why);
  }

  /** Reports a key whose type or format the tool or the target does not have. */
  private omit({ db, key }: Pick<KeyTarget, 'db' | 'key'>, why: string): void {
    this.leftOut.add(`${db} ${key}`);
    this.omissions.noteKey(db, key, why);
  }

  /** Counts a key that the target already has, and that therefore lacks the source's value. */
  private keepKey({ db, key }: KeyTarget): void {
    this.there++;
    if (!this.keeps) this.reportFailure(nameInDatabase(db, key), `the target has it already: ${REPLACE_OR_KEEP}`);
  }

  private countKey(copied: KeyGaps): void {
    this.keys++;
    this.leftOut.delete(`${copied.db} ${copied.key}`);
    this.omissions.noteCopy(copied);
  }

  async key(read: SnapshotKey): Promise<void> {
    const given = this.isGramme ? read : withoutTrailer(read);
    const { key, value, version } = given;
    if (value === null) return this.omit(given, given.why ?? 'it has no value');
    const unfit = whyUnfit(given, this.format);
    if (unfit !== null) return this.omit(given, unfit);
    const inParts = (refusal?: string) =>
      this.keyInParts(withoutTrailer(given), value.length, (rules) => partsOfValue(value, version, rules), refusal);
    // Strings and documents are sent whole if possible. A server must hold a string in one piece anyway, and a document
    // takes less memory if it arrives whole.
    const isText = value[0] === RDB.string || moduleTypeOf(value)?.type === DOCUMENT;
    if (value.length > (isText ? this.maxPayloadBytes(key) : this.maxWholeBytes(key))) return inParts();
    const { format, ttlShift } = this;
    const fits = format === null && !ttlShift.isOn ? given : fitToFormat(given, format, (at) => ttlShift.of(at, true));
    await this.pipeline.select(given.db);
    const args = restoreCommand(key, fits.value!, fits.version, ttlShift.of(given.deadline), this.replaces);
    if (this.pipeline.whyTooLong(args) !== null) return inParts();
    const failed = (why: string) => (why.startsWith('BUSYKEY') ? this.keepKey(given) : this.leaveOut(given, why));
    if (isSurelyTaken(value)) await this.pipeline.send(args, failed, () => this.countKey(fits));
    else {
      const reply = await this.pipeline.ask(args);
      if (!(reply instanceof Error)) this.countKey(fits);
      else if (TOO_LARGE.test(reply.message)) return inParts(reply.message);
      else if (reply.message.startsWith('BUSYKEY')) await this.keepLargeKey(given);
      else failed(reply.message);
    }
  }

  /**
   * Writes a key and runs further commands on it in one transaction, so that an interruption leaves all or nothing.
   * Resolves with false, having written nothing, if the server does not take that transaction.
   */
  async keyWithCommands(given: KeyTarget, value: Buffer, version: number, more: string[][]): Promise<boolean> {
    const { db, key, deadline } = given;
    const commands = [restoreCommand(key, value, version, deadline, this.replaces), ...more];
    const bytes = commands.reduce((sum, args) => sum + bytesOfCommand(args), 0);
    if (bytes > this.pipeline.limits.input.bytes || commands.some((args) => this.pipeline.whyTooLong(args) !== null))
      return false;
    await this.pipeline.select(db);
    if (!this.replaces) {
      // The other commands must not add to a key that RESTORE has left alone.
      const found = errorIn(await this.pipeline.ask('WATCH', key)) ?? (await this.pipeline.ask('EXISTS', key));
      if (found !== 0) {
        await this.pipeline.ask('UNWATCH');
        if (found === 1) this.keepKey(given);
        return found === 1;
      }
    }
    const replies = await this.pipeline.askAtomically(commands);
    if (replies instanceof Error) {
      await this.pipeline.ask('UNWATCH');
      return false;
    }
    if (!Array.isArray(replies)) this.keepKey(given);
    else if (replies[0] instanceof Error) this.leaveOut(given, replies[0].message);
    else {
      this.countKey(given);
      for (const [i, reply] of replies.entries())
        if (reply instanceof Error) this.failureReporter(commands[i])(reply.message);
    }
    return true;
  }

  private maxPayloadBytes(key: string): number {
    const { argument, input } = this.pipeline.limits;
    return Math.min(argument.bytes, input.bytes - key.length) - FRAME_BYTES;
  }

  /** Returns the size above which a collection is sent in parts. Redis gets whole values as far as its limits allow. */
  maxWholeBytes(key: string): number {
    return Math.min(this.maxPayloadBytes(key), this.format === null ? this.wholeBytes : Number.POSITIVE_INFINITY);
  }

  /**
   * Counts a large key that the target already has. One with a short TTL may be unfinished, and counts as a failure.
   */
  private async keepLargeKey(target: KeyTarget): Promise<void> {
    const { key } = target;
    const left = await this.pipeline.ask('PTTL', key);
    if (typeof left === 'number' && left !== -1 && left <= UNFINISHED_MS)
      this.reportFailure(keyName(key), MAY_BE_UNFINISHED);
    else this.keepKey(target);
  }

  /**
   * Writes a key in parts, through a staging key if the target can rename that. Otherwise the key is written in place,
   * but only where that destroys nothing.
   * @param bytes a lower bound of the key's size
   * @param refusal the error with which the target has refused the whole value, if it has
   */
  async keyInParts(target: KeyTarget, bytes: number, make: MakeParts, refusal = ''): Promise<void> {
    const { db, key } = target;
    const { rename } = this.pipeline.limits;
    await this.pipeline.select(db);
    if (!this.replaces && (await this.pipeline.ask('EXISTS', key)) === 1) return this.keepLargeKey(target);
    let error =
      rename !== null && bytes > rename.bytes
        ? new RenameLimitError(rename)
        : await this.writeParts(target, stagingKeyOf(key), make, refusal);
    if (error !== null && cannotBeStaged(error)) {
      const whyNotStaged = error.message;
      error = await this.writeParts(target, key, make, refusal);
      if (isBusy(error) && this.replaces) return this.leaveOut(target, `${whyNotStaged}; ${NOT_REPLACED}`);
    }
    if (isBusy(error)) await this.keepLargeKey(target);
    else if (error !== null) this.leaveOut(target, error.message);
  }

  /**
   * Resolves with null when the key is complete. After an error the unfinished key is removed.
   * @param name the key that receives the parts: a staging key, or the target's own name
   */
  private async writeParts(target: KeyTarget, name: string, make: MakeParts, refusal: string): Promise<Error | null> {
    const { db, key } = target;
    const { format, ttlShift } = this;
    const { limits } = this.pipeline;
    const isStaged = name !== key;
    let hasLostTtls = false;
    const fieldDeadline = (at: number) => {
      hasLostTtls = format?.timed === null;
      return hasLostTtls ? 0 : ttlShift.of(at, true);
    };
    const partBytes = Math.floor(Math.min(PART_BYTES, limits.input.bytes / 8, limits.argument.bytes));
    const writer = new PartsWriter(this.pipeline, name);
    let isMade = false;
    let error: Error | null;
    try {
      const parts = make({ key: name, partBytes, fieldDeadline, hasLatestStreams: takesProducers(format) });
      if (parts === null) return await this.remove(db, this.replaces ? [key] : []).then(() => null);
      const seed = restoreCommand(name, parts.seed, RDB_VERSION, UNFINISHED_MS, this.isMirror, []);
      const made = this.whyNoString(parts, refusal) ?? (await this.pipeline.ask(seed));
      if (made instanceof Error) return made;
      isMade = true;
      error = await writer.addParts(parts, partBytes, isStaged ? limits.rename : null);
      const deadline = ttlShift.of(target.deadline);
      error ??= await (isStaged ? writer.finishStaged(key, deadline, this.replaces) : writer.finishInPlace(deadline));
      if (error === null) {
        this.countKey({ ...target, hasLostTtls, ...(parts.hasLostProducers && { whyNoProducers: NO_PRODUCERS }) });
        return null;
      }
    } catch (thrown) {
      if (this.pipeline.isGone && isMade)
        this.say(`${keyName(name)} is unfinished, and expires within ${UNFINISHED_MS / 1000} s`);
      if (!(thrown instanceof TruncatedError || thrown instanceof ReplyError)) throw thrown;
      error = new Error(thrown instanceof ReplyError ? thrown.message : 'ERR Bad data format');
    }
    // A key of another type belongs to somebody else.
    if (!isMade || error.message.startsWith('WRONGTYPE')) return error;
    await this.pipeline.ask('UNLINK', name);
    return isStaged ? error : new Error(`${error.message}; the unfinished key is removed`);
  }

  /** Returns an error if the target can't hold the string, so that its old value is not destroyed in a vain attempt. */
  private whyNoString({ length = 0 }: KeyParts, refusal: string): Error | null {
    const { argument } = this.pipeline.limits;
    if (length > argument.bytes) return new Error(exceeds('the string', length, argument));
    const [, mb] = TOO_LARGE.exec(refusal) ?? [];
    return length >= (Number(mb) + 1) * 2 ** 20 ? new Error(refusal) : null;
  }

  /** Replaces or removes one key between two replayed commands, which stay in their database. */
  async overwrite(read: SnapshotKey): Promise<void> {
    const { replaces, isMirror, pipeline } = this;
    const { db } = pipeline;
    this.replaces = this.isMirror = true;
    await (isMissing(read) ? this.remove(read.db, [read.key]) : this.key(read));
    [this.replaces, this.isMirror] = [replaces, isMirror];
    await pipeline.select(db);
  }

  /** Changes a stream's groups as they have changed at the source. Its entries stay as they are. */
  async changeGroups(
    db: number,
    key: string,
    before: readonly GroupFacts[],
    after: readonly GroupFacts[],
  ): Promise<void> {
    for (const args of groupChanges(key, before, after, takesProducers(this.format))) {
      await this.pipeline.select(db);
      const report = this.failureReporter(args);
      // A moved program may have removed the stream or the group, or have created the group itself.
      const failed = (why: string) => isAboutMissingGroup(why) || report(why);
      if (args[1] !== 'SETID' || !(await this.hasPassed(key, before, args))) await this.sendChange([args, failed]);
    }
  }

  /** Returns true if `XGROUP SETID` would move a group forward at the source, but back at the target. */
  private async hasPassed(key: string, before: readonly GroupFacts[], [, , , group, id]: string[]): Promise<boolean> {
    const old = before.find(({ name }) => name === group);
    if (old !== undefined && idOf(id) < old.last) return false;
    const groups = await this.pipeline.ask('XINFO', 'GROUPS', key);
    const own = Array.isArray(groups) ? listOf(groups).find(({ name }) => name === group) : undefined;
    return own !== undefined && idOf(own['last-delivered-id']) > idOf(id);
  }

  /** Removes keys that the source does not have any more. */
  async remove(db: number, keys: readonly string[]): Promise<void> {
    if (keys.length === 0) return;
    await this.pipeline.select(db);
    for (const key of keys) this.omissions.noteCopy({ db, key });
    // One command for all keys would need them in the target's memory together.
    for (const key of keys) await this.pipeline.send(['UNLINK', key], this.failureReporter(['UNLINK', key]));
  }

  /** Replays a flush of one master of a Redis Cluster. Removes only that master's keys, and the copied indexes. */
  async flush(isOfAllDatabases: boolean, isTheirs: (key: string) => boolean): Promise<void> {
    const selected = this.pipeline.db;
    await this.keepOnly((db, key) => !isTheirs(key) || (!isOfAllDatabases && db !== selected));
    await this.pipeline.selectAgain(selected);
    await this.indexes?.copy({ indexes: [], unread: [] });
    this.changes++;
  }

  /** Removes all keys for which `stays` returns false. */
  async keepOnly(stays: (db: number, key: string) => boolean): Promise<void> {
    await this.pipeline.idle();
    const here = new KeyReader(this.pipeline.node);
    for (const db of await here.databases())
      for await (const names of here.names(db)) {
        // Reading the names has selected the database on this connection.
        this.pipeline.db = db;
        const gone = names.filter((key) => !stays(db, key));
        await this.remove(db, gone);
      }
  }

  /** Loads a library. Without `replaces`, another library of that name stays at the target. */
  async library(code: string, replaces = this.replaces): Promise<void> {
    const reply = await this.pipeline.ask('FUNCTION', 'LOAD', replaces ? ['REPLACE'] : [], code);
    const name = libraryName(code);
    const own = reply instanceof Error ? await readLibraries(this.pipeline.node, () => {}) : null;
    if (!(reply instanceof Error) || [...(own?.values() ?? [])].includes(code)) this.libraries++;
    else if (replaces || !own?.has(name)) this.omissions.noteLibrary(name, reply.message);
    else if (this.keeps) this.say(`the library ${name} is left alone, for the target has another of that name`);
    else this.omissions.noteLibrary(name, `${reply.message}: ${REPLACE_OR_KEEP}`);
  }

  /** Replays a command of the source. */
  async change(args: string[]): Promise<void> {
    if (isSelect(args)) {
      await this.pipeline.selectAgain(Number(args[1]));
      this.changes++;
      return;
    }
    if (isOfSearch(args)) await this.indexes?.replay(this.pipeline.db, args);
    // Each master of a Redis Cluster reports the same library.
    else if (isFunction(args, 'LOAD')) await this.library(args.at(-1)!, this.replaces || args.length > 3);
    else for (const change of this.toSend(args)) await this.sendChange(change);
  }

  private sendChange([args, failed]: Change): Promise<void> {
    return this.pipeline.send(args, failed, (reply) => {
      const error = errorIn(reply);
      if (error === undefined) this.changes++;
      else failed(error.message);
    });
  }

  /** Replays the commands that the source has run between `MULTI` and `EXEC`. */
  async transaction(commands: readonly string[][]): Promise<void> {
    // Redis sends SELECT after MULTI, which is not allowed in a transaction on the keys of a key group.
    if (commands.length > 0 && isSelect(commands[0])) {
      await this.change(commands[0]);
      return this.transaction(commands.slice(1));
    }
    // Redis wraps the removal of several expired keys, together with the command that has found them. Such keys may
    // belong to different key groups, which one transaction must not mix.
    if (isAboutExpiry(commands)) {
      for (const args of commands) await this.change(args);
      return;
    }
    const { db } = this.pipeline;
    for (const args of commands)
      if (isSelect(args) && !this.pipeline.hasDatabase(Number(args[1])))
        await this.pipeline.selectAgain(Number(args[1]));
    await this.pipeline.select(db);
    // A transaction must not run without one of its commands, so none is sent if one is too long.
    const refusal = commands.map((args) => this.pipeline.whyTooLong(args)).find((why) => why !== null);
    if (refusal !== undefined) {
      this.reportFailure('a transaction', refusal);
      for (const args of commands.filter(isSelect)) await this.change(args);
      return;
    }
    await this.change(['MULTI']);
    const sent: Change[] = [];
    // Gramme allows no search command in a transaction, so these follow it, unless a flush has undone them by then.
    let ofSearch: { db: number; args: string[] }[] = [];
    for (const args of commands) {
      if (isSelect(args)) this.pipeline.db = Number(args[1]);
      else if (/^flushall$/i.test(args[0])) ofSearch = [];
      else if (/^flushdb$/i.test(args[0])) ofSearch = ofSearch.filter((one) => one.db !== this.pipeline.db);
      else if (isOfSearch(args)) {
        ofSearch.push({ db: this.pipeline.db, args });
        continue;
      }
      for (const change of this.toSend(args)) {
        sent.push(change);
        await this.sendChange(change);
      }
    }
    await this.pipeline.send(['EXEC'], this.failureReporter(['EXEC']), (replies) => {
      this.changes++;
      if (!Array.isArray(replies)) return;
      for (const [i, error] of replies.map(errorIn).entries()) if (error !== undefined) sent[i][1](error.message);
    });
    // If the transaction was refused, its `SELECT` has not run either.
    if (commands.some(isSelect)) await this.pipeline.selectAgain(this.pipeline.db);
    for (const one of ofSearch) await this.indexes?.replay(one.db, one.args);
  }

  private toSend(args: string[]): Change[] {
    const { format, omissions } = this;
    const { db } = this.pipeline;
    const [name, key] = args;
    if ((makesValkeyFilter(args) && !format?.isValkey) || (/^bf\./i.test(name) && this.leftOut.has(`${db} ${key}`))) {
      this.omit({ db, key: key ?? '' }, `${name} is left out, since its Bloom filter can't be copied`);
      return [];
    }
    const known = forClients(args);
    if (known === null) return [];
    const changes = this.ttlShift.commands(known).map((one): Change => [one, this.failureReporter(args)]);
    const message = messageIn(args);
    if (message === null) return changes;
    const lost = (why: string) => omissions.noteProducers(db, key, why);
    if (!takesProducers(format)) lost(NO_PRODUCERS);
    else if (message.isAuto && format !== null) lost('the names that Redis gives with IDMPAUTO are unknown');
    else changes.push([message.record, lost]);
    return changes;
  }

  private failureReporter(args: readonly string[]): (why: string) => void {
    const { db } = this.pipeline;
    return (why) => {
      const isRepaired = MAY_BE_EXPIRY.test(why) && (this.repairedAfter.get(args) ?? Infinity) <= Date.now();
      if (isRepaired || (isFunction(args, 'DELETE') && /not found/i.test(why))) return;
      if (why === FULL.message) this.omissions.noteFullFilter(db, args[1]);
      else if (isRemovalOfExpired(args)) this.reportFailure(keyName(args[3]), why);
      else this.reportFailure(`${args[0]} ${args[1] ?? ''}`.trimEnd(), why);
    };
  }

  /**
   * Gives the keys their real expiry times. Called when all old commands have been replayed and nothing more is sent.
   */
  async endPast(): Promise<void> {
    this.ttlShift.end();
    await this.pipeline.idle();
    await this.ttlShift.moveBack(this.pipeline.node, () => true, this.pipeline);
  }

  summary(): Record<string, number> {
    const { keys, there, libraries, changes, failed } = this;
    const indexes = this.indexes?.count ?? 0;
    return {
      keys,
      ...(there > 0 ? { 'left alone, for they were there': there } : {}),
      ...(libraries > 0 ? { libraries } : {}),
      ...(indexes > 0 ? { indexes } : {}),
      ...(changes > 0 ? { changes } : {}),
      ...this.omissions.counts(),
      failed,
    };
  }

  /** Writes one part of a snapshot. A key that has expired is skipped, unless a replayed command may extend its TTL. */
  async writeItem(part: SnapshotPart): Promise<void> {
    if ('code' in part) await this.library(part.code);
    else if ('indexes' in part) {
      this.omissions.noteListedIndexes();
      await this.indexes?.copy(part);
    } else if ('whyUnlisted' in part) this.omissions.noteUnlistedIndexes(part.whyUnlisted);
    else if (part.deadline === 0 || part.deadline > (this.ttlShift.isOn ? 0 : Date.now())) await this.key(part);
  }

  async writeAll(parts: AsyncIterable<SnapshotPart>): Promise<void> {
    for await (const part of parts) await this.writeItem(part);
  }
}

/** Returns true if a transaction only removes keys or fields, except for a final `MSET`, which may span key groups. */
function isAboutExpiry(commands: readonly string[][]): boolean {
  const removals = commands.length > 1 && /^mset$/i.test(commands.at(-1)![0]) ? commands.slice(0, -1) : commands;
  return removals.every((args) => /^(del|unlink|hdel|select)$/i.test(args[0]) || isRemovalOfExpired(args));
}

export const isFunction = ([name, sub]: readonly string[], subcommand: string): boolean =>
  /^function$/i.test(name) && sub?.toUpperCase() === subcommand;

export const isSelect = (args: readonly string[]) => args[0].toLowerCase() === 'select';

/** @param ttl an expiry time, or the TTL in ms from now if `how` is empty */
function restoreCommand(key: string, value: Buffer, version: number, ttl: number, replaces: boolean, how = ['ABSTTL']) {
  const payload = framePayload((w) => w.bytes(value), version).latin1Slice();
  return ['RESTORE', key, String(ttl), payload, ...how, ...(replaces ? ['REPLACE'] : [])];
}
