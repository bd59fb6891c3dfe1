/**
 * Pipelines commands to the target server of an import or a restore, and tracks the connection's selected database.
 *
 * Commands are sent in order, without waiting for each reply. Back pressure limits the commands and the bytes that are
 * in flight, because the target closes a connection that exceeds its limits (`target-limits`).
 */

import type { Reply, ToolConnection, Words } from '../client/connection.ts';
import { bytesOfCommand, exceeds, NO_LIMITS, type TargetLimits } from './target-limits.ts';

/** The most commands that may be waiting for their replies, and the most bytes that they may have together. */
const MAX_UNDER_WAY = 1000;
const MAX_BYTES_UNDER_WAY = 16 * 1024 * 1024;

/** The receiver of the commands, which is a connection or a server in this process. */
export type CommandSink = Pick<ToolConnection, 'call' | 'failure'>;

/** Thrown when the target lacks a database of the source. */
export class NoDatabaseError extends Error {}

export class Pipeline {
  readonly node: CommandSink;
  limits: TargetLimits = NO_LIMITS;
  /** The selected database. Code that sends `SELECT` without `select` or `selectAgain` must update this field. */
  db = 0;
  /** The databases that the target is known to have. */
  private readonly databases = new Set([0]);
  /** Resolves when all commands that were sent so far have their replies. */
  answered: Promise<void> = Promise.resolve();
  private underWay = 0;
  private bytes = 0;
  private waiting: (() => void)[] = [];
  private readonly reportFailure: (what: string, why: string) => void;

  /** @param reportFailure called if the target refuses to select a database that it is known to have */
  constructor(node: CommandSink, reportFailure: (what: string, why: string) => void) {
    this.node = node;
    this.reportFailure = reportFailure;
  }

  /** Sends a command, and resolves when there is room for another. Throws if the connection to the server is lost. */
  async send(args: string[], failed: (why: string) => void, done: (reply: Reply) => void = () => {}): Promise<void> {
    const refusal = this.whyTooLong(args);
    if (refusal !== null) return failed(refusal);
    const bytes = bytesOfCommand(args);
    const room = Math.min(MAX_BYTES_UNDER_WAY, this.limits.input.bytes / 4);
    if (this.bytes + bytes > room) await this.until(() => this.underWay === 0 || this.bytes + bytes <= room);
    this.underWay++;
    this.bytes += bytes;
    const over = () => {
      this.underWay--;
      this.bytes -= bytes;
      for (const look of this.waiting.splice(0)) look();
    };
    this.answered = this.node
      .call(args)
      .then(done, (error: Error) => this.isGone || failed(error.message))
      .then(over);
    await this.until(() => this.underWay < MAX_UNDER_WAY);
    this.expectThere();
  }

  /**
   * Returns why a command exceeds the target's limits, or null. The target would close the connection on such a
   * command.
   */
  whyTooLong(args: readonly string[]): string | null {
    const { argument, input } = this.limits;
    const long = args.find((a) => a.length > argument.bytes);
    if (long !== undefined) return exceeds('a value', long.length, argument);
    return bytesOfCommand(args) > input.bytes ? exceeds('a command', bytesOfCommand(args), input) : null;
  }

  private expectThere(): void {
    if (this.node.failure === null) return;
    const why =
      'the target has stopped or failed over, or its log names a limit (client-query-buffer-limit, maxmemory-clients, proto-max-bulk-len)';
    throw this.limits === NO_LIMITS ? this.node.failure : new Error(`${this.node.failure.message}; ${why}`);
  }

  /** Sends a command and waits for all replies. An error reply is returned, not thrown. */
  async ask(...args: Words[]): Promise<Reply> {
    let answer: Reply = null;
    await this.send(
      args.flat(),
      (why) => (answer = new Error(why)),
      (reply) => (answer = reply),
    );
    await this.idle();
    return answer;
  }

  /** Works like `ask`, in another database. Later commands still go to the database that was selected before. */
  async askIn(db: number, ...args: Words[]): Promise<Reply> {
    const selected = this.db;
    try {
      await this.select(db);
      return await this.ask(...args);
    } catch (error) {
      if (!(error instanceof NoDatabaseError)) throw error;
      return new Error(`the target has no database ${db}`);
    } finally {
      if (db !== selected) await this.selectAgain(selected);
    }
  }

  /** Runs a transaction. Resolves with the reply of `EXEC`, or with the error that has prevented it. */
  async askAtomically(commands: readonly string[][]): Promise<Reply> {
    const begun = await this.ask('MULTI');
    if (begun instanceof Error) return begun;
    for (const args of commands) {
      const queued = await this.ask(args);
      if (!(queued instanceof Error)) continue;
      // If DISCARD is refused, that has spoilt the transaction, and EXEC only ends it.
      if ((await this.ask('DISCARD')) instanceof Error) await this.ask('EXEC');
      return queued;
    }
    return this.ask('EXEC');
  }

  /** True if the connection to the target is lost. */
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

  /** Selects a database, unless it is selected already. */
  async select(db: number): Promise<void> {
    if (db !== this.db) await this.selectAgain(db);
  }

  /** Returns true if the target is known to have this database. */
  hasDatabase(db: number): boolean {
    return this.databases.has(db);
  }

  /** Sends `SELECT` in any case. Throws if the database is missing, because later commands would go to another one. */
  async selectAgain(db: number): Promise<void> {
    if (this.databases.has(db))
      await this.send(['SELECT', String(db)], (why) => this.reportFailure(`database ${db}`, why));
    else
      await this.node.call('SELECT', String(db)).catch((error: Error) => {
        throw this.isGone ? error : new NoDatabaseError(`the import has stopped at database ${db}: ${error.message}`);
      });
    this.databases.add(db);
    this.db = db;
  }
}
