/**
 * Writes keys and commands of another server to this one. Keys go by RESTORE, so their values are never decoded here.
 */
import { framePayload } from '../../rdb/encoding.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { printProgress } from '../client/node-options.ts';
import { type Format, fitToFormat } from '../redis-files/rdb-formats.ts';
import type { SnapshotKey, SnapshotLibrary } from '../redis-files/rdb-reader.ts';
import { forClients, rewriteCommand } from './command-rewrites.ts';
import { KeyReader } from './key-reader.ts';
import { TtlShift } from './ttl-shift.ts';

/** How many commands may wait for replies, and how many bytes of them. */
const MOST_UNDER_WAY = 1000;
const MOST_BYTES_UNDER_WAY = 16 * 1024 * 1024;
/** Failures that are reported one by one; further ones are only counted. */
const MOST_COMPLAINTS = 20;

/** What the commands are sent to: a connection, or a server in this process. */
export type CommandSink = Pick<ToolConnection, 'call' | 'failure'>;

/** The server lacks a database of the source. */
export class NoDatabaseError extends Error {}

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
  readonly ttlShift = new TtlShift();
  private readonly node: CommandSink;
  /** Replace keys that exist already? */
  replaces: boolean;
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
    const bytes = args.reduce((sum, a) => sum + a.length, 0);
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
    await this.until(() => this.underWay < MOST_UNDER_WAY && this.bytes < MOST_BYTES_UNDER_WAY);
    if (this.isGone) throw this.node.failure;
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
    if (this.isGone) throw this.node.failure;
  }

  reportFailure(what: string, why: string): void {
    if (++this.failed <= MOST_COMPLAINTS) this.say(`${what}: ${why}`);
    if (this.failed === MOST_COMPLAINTS) this.say('... further failures are only counted');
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
    const { format, ttlShift } = this;
    const { key: fits, lost } =
      format === null && !ttlShift.isOn
        ? { key: given, lost: false }
        : fitToFormat(given, format, (at) => ttlShift.of(at, true));
    const { db, key, deadline, value, version } = fits;
    const name = JSON.stringify(Buffer.from(key, 'latin1').toString());
    if (value === null) {
      this.reportFailure(name, given.why ?? 'it has no value');
      return;
    }
    if (lost) this.lostFieldTtls++;
    await this.select(db);
    const how = this.replaces ? ['ABSTTL', 'REPLACE'] : ['ABSTTL'];
    await this.send(
      [
        'RESTORE',
        key,
        String(ttlShift.of(deadline)),
        framePayload((w) => w.bytes(value), version).latin1Slice(),
        ...how,
      ],
      (why) => {
        if (why.startsWith('BUSYKEY')) this.there++;
        else this.reportFailure(name, why);
      },
      () => this.keys++,
    );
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
    const known = this.toSend(args);
    if (known !== null) await this.send(known, this.failureReporter(args), () => this.changes++);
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
    await this.change(['MULTI']);
    const sent: string[][] = [];
    for (const args of commands) {
      if (isSelect(args)) this.db = Number(args[1]);
      const known = this.toSend(args);
      if (known === null) continue;
      sent.push(args);
      await this.send(known, this.failureReporter(args), () => this.changes++);
    }
    await this.send(['EXEC'], this.failureReporter(['EXEC']), (replies) => {
      this.changes++;
      if (!Array.isArray(replies)) return;
      for (const [i, reply] of replies.entries())
        if (reply instanceof Error) this.failureReporter(sent[i])(reply.message);
    });
    // if the transaction is refused, its SELECT is too
    if (commands.some(isSelect)) await this.selectAgain(this.db);
  }

  /** Null for nothing. */
  private toSend(args: string[]): string[] | null {
    const known = this.format === null ? rewriteCommand(forClients(args)) : forClients(args);
    return known === null ? null : this.ttlShift.command(known);
  }

  private failureReporter(args: readonly string[]): (why: string) => void {
    return (why) => this.reportFailure(`${args[0]} ${args[1] ?? ''}`.trimEnd(), why);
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
      failed,
    };
  }

  /** Takes this, unless it is a key that has expired for good. */
  async writeItem(part: SnapshotKey | SnapshotLibrary): Promise<void> {
    if ('code' in part) await this.library(part.code);
    else if (part.deadline === 0 || part.deadline > (this.ttlShift.isOn ? 0 : Date.now())) await this.key(part);
  }

  async writeAll(parts: AsyncIterable<SnapshotKey | SnapshotLibrary>): Promise<void> {
    for await (const part of parts) await this.writeItem(part);
  }
}

const isSelect = (args: readonly string[]) => args[0].toLowerCase() === 'select';
