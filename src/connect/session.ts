/**
 * Follows the state that a program's commands build up on a connection, and keeps the program from relying on state
 * that was lost with it. Every command passes `admit` just before it is sent.
 *
 * Settings can be restored (`settings.ts`). A `WATCH`, an open `MULTI` and the writes that a `WAIT` refers to can't, so
 * the commands that depend on them fail.
 */
import type { Command, RedisOptions } from 'ioredis';
import { type Kind, kindOf, nameOf } from './command-kinds.ts';
import { Confirmations } from './confirmations.ts';
import { aborted, isReply } from './errors.ts';
import { isSettled, onFailure, onSuccess, replaceByDiscard } from './ioredis-internals.ts';
import { Settings } from './settings.ts';

export const LOST_MULTI = 'the connection was lost during the transaction, which has changed nothing';
const LOST_WRITES = 'earlier writes have used a connection that was lost or moved, so they cannot be confirmed';

export interface Transaction {
  readonly multi: Command;
  readonly isWatched: boolean;
  hasWrites: boolean;
  /** True if the server has refused `MULTI`, so that the commands behind it run at once. */
  isRefused: boolean;
  /** The settings that take effect with `EXEC`. */
  readonly settings: Command[];
  /** The `EXEC` or `DISCARD` that was sent, or null. */
  end: Command | null;
}

/** A transaction whose `EXEC` has timed out counts as over too. Its writes are then in doubt one by one. */
function isOver({ end, isRefused }: Transaction): boolean {
  return isRefused || (end !== null && isSettled(end));
}

export class Session {
  readonly settings: Settings;
  readonly confirmations = new Confirmations();
  /** The transactions on this socket, oldest first, without most of those that have their result. */
  private transactions: Transaction[] = [];
  /** The transaction that is open on the connection. */
  open: Transaction | null = null;
  /** True from the loss of an open transaction until the program ends it. */
  isAborted = false;
  watch: 'none' | 'active' | 'lost' = 'none';
  /** The id that `CLIENT ID` has given the program for this connection, or null. */
  clientId: number | null = null;
  /** True if the last command was `CLIENT CACHING`, which applies to the next one. */
  isCaching = false;
  lastBlocking: Command | null = null;

  /** @param options the client's options, whose login the program may change */
  constructor(options: RedisOptions) {
    this.settings = new Settings(options);
  }

  get isBlocked(): boolean {
    return this.lastBlocking !== null && !isSettled(this.lastBlocking);
  }

  /** Notes a command that is about to be sent. Returns false if it must not be sent, and has been given its result. */
  admit(command: Command): boolean {
    const kind = kindOf(command);
    if (kind === 'setting' && nameOf(command) === 'reset') {
      if (this.open !== null) this.open.end = command;
      this.endTransaction();
    }
    if (this.isAborted) return this.refuseAborted(command, kind);
    if (this.open !== null) return this.admitQueued(command, kind, this.open);
    this.isCaching = false;
    switch (kind) {
      case 'write':
        this.confirmations.noteWrite();
        break;
      case 'read':
        if (command.name.length === 'client'.length) this.noteClientCommand(command);
        break;
      case 'blocking':
        this.lastBlocking = command;
        if (nameOf(command) !== 'xread') this.confirmations.noteWrite();
        break;
      case 'setting':
        onSuccess(command, () => this.settings.note(command));
        break;
      case 'multi':
        this.begin(command);
        break;
      case 'watch':
        if (this.watch === 'none') this.watch = 'active';
        break;
      case 'unwatch':
        this.watch = 'none';
        break;
      case 'wait':
        if (this.confirmations.admitWait(command)) break;
        command.reject(aborted(LOST_WRITES));
        return false;
    }
    return true;
  }

  private noteClientCommand(command: Command): void {
    const name = nameOf(command);
    this.isCaching = name === 'client|caching';
    if (name === 'client|id') onSuccess(command, (id) => (this.clientId = Number(id)));
  }

  private begin(multi: Command): void {
    const isWatched = this.watch !== 'none';
    const transaction: Transaction = { multi, isWatched, hasWrites: false, isRefused: false, settings: [], end: null };
    this.open = transaction;
    const { transactions } = this;
    while (transactions.length > 0 && isOver(transactions[0])) transactions.shift();
    transactions.push(transaction);
    onFailure(multi, (error) => {
      transaction.isRefused ||= isReply(error);
      if (transaction.isRefused && this.open === transaction) this.open = null;
    });
  }

  private admitQueued(command: Command, kind: Kind, transaction: Transaction): true {
    if (kind === 'write' || kind === 'blocking') transaction.hasWrites = true;
    else if (kind === 'setting') transaction.settings.push(command);
    else if (kind === 'exec' || kind === 'discard') {
      if (kind === 'exec' && this.watch === 'lost') replaceByDiscard(command);
      else if (kind === 'exec' && transaction.hasWrites) this.confirmations.noteWrite();
      if (transaction.settings.length > 0) onSuccess(command, (replies) => this.noteExecuted(transaction, replies));
      transaction.end = command;
      this.endTransaction();
    }
    return true;
  }

  private noteExecuted({ settings }: Transaction, replies: unknown): void {
    if (Array.isArray(replies)) for (const command of settings) this.settings.note(command);
  }

  private refuseAborted(command: Command, kind: Kind): boolean {
    if (nameOf(command) === 'quit') return true;
    if (kind === 'exec' || kind === 'discard') this.endTransaction();
    if (kind === 'discard') command.resolve(Buffer.from('OK'));
    else command.reject(aborted(LOST_MULTI));
    return false;
  }

  private endTransaction(): void {
    this.open = null;
    this.isAborted = false;
    this.watch = 'none';
  }

  /**
   * Notes a command that has failed without being sent.
   * @param isFollowed true if the program has gone on without waiting for the command's result
   */
  noteUnsent(command: Command, isFollowed: boolean): void {
    const kind = kindOf(command);
    if (kind === 'multi') this.isAborted ||= isFollowed;
    else if (kind === 'exec' || kind === 'discard') this.endTransaction();
    else if (kind === 'unwatch' && !this.isAborted) this.watch = 'none';
  }

  /** Returns the transaction of each unanswered command that belongs to one, from its `MULTI` to its end. */
  transactionsOf(unanswered: readonly Command[]): Map<Command, Transaction> {
    const waiting = new Set(unanswered);
    const real = this.transactions.filter(({ isRefused }) => !isRefused);
    const byMulti = new Map(real.map((transaction) => [transaction.multi, transaction]));
    let current = real.find((x) => !waiting.has(x.multi) && (x.end === null ? x === this.open : waiting.has(x.end)));
    const found = new Map<Command, Transaction>();
    for (const command of unanswered) {
      current = byMulti.get(command) ?? current;
      if (current !== undefined) found.set(command, current);
      if (current?.end === command) current = undefined;
    }
    return found;
  }

  /** @param sendsOpenAgain true if the open transaction is sent again from its `MULTI` */
  onClose(sendsOpenAgain: boolean): void {
    this.isAborted ||= this.open !== null && !sendsOpenAgain;
    this.open = this.lastBlocking = null;
    this.transactions = [];
    if (this.watch === 'active') this.watch = 'lost';
    this.confirmations.onClose();
  }
}
