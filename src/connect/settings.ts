/**
 * Remembers what the program has set on its connection, such as the database, the name and the subscriptions, so that
 * the next connection can get the same. Only what the server has confirmed is remembered.
 */
import type { Command, RedisOptions } from 'ioredis';
import { nameOf, wordOf } from './command-kinds.ts';

type Argument = Command['args'][number];
export type Line = [name: string, ...args: Argument[]];

/** A subscriber of this channel gets the invalidations that `CLIENT TRACKING ... REDIRECT` sends to it. */
export const INVALIDATIONS = '__redis__:invalidate';

const textOf = (name: Argument) => (Buffer.isBuffer(name) ? name : Buffer.from(String(name))).toString('latin1');

export class Settings {
  /** The last command of each kind, in the order in which they were sent. */
  private readonly lines = new Map<string, Line>();
  /** For each command that subscribes, the names that it has been given. */
  private readonly subscriptions = new Map<string, Map<string, Argument>>();
  /** The arguments of each `CLIENT TRACKING ON` since tracking was last off. Later ones add prefixes. */
  tracking: Argument[][] = [];
  private readonly options: RedisOptions;

  constructor(options: RedisOptions) {
    this.options = options;
  }

  get isSubscribed(): boolean {
    return this.subscriptions.size > 0;
  }

  get getsInvalidations(): boolean {
    return this.subscriptions.get('subscribe')?.has(INVALIDATIONS) ?? false;
  }

  /** Notes a command of the kind `setting` that has succeeded. */
  note(command: Pick<Command, 'name' | 'args'>): void {
    const { args } = command;
    const name = nameOf(command);
    if (name === 'reset') this.clear();
    else if (name === 'auth' && this.isLoginOfOptions(args)) this.lines.delete(name);
    else if (name.endsWith('subscribe')) this.noteSubscription(name, args);
    else if (name === 'client|tracking') this.tracking = wordOf(args[1]) === 'on' ? [...this.tracking, args] : [];
    else {
      const detail = name === 'client|setinfo' ? wordOf(args[1]) : name === 'hello' ? args.length : '';
      const key = `${name.replace('readwrite', 'readonly')}${detail}`;
      this.lines.delete(key);
      this.lines.set(key, [command.name, ...args]);
    }
  }

  /** The handshake uses that login anyway, and follows the options when a password is rotated. */
  private isLoginOfOptions(args: readonly Argument[]): boolean {
    const { username, password } = this.options;
    return String(args.at(-1)) === password && String(args.at(-2) ?? 'default') === (username || 'default');
  }

  private noteSubscription(name: string, args: readonly Argument[]): void {
    const kind = name.replace('un', '');
    const names = this.subscriptions.get(kind) ?? new Map<string, Argument>();
    if (name === kind) for (const arg of args) names.set(textOf(arg), arg);
    else if (args.length === 0) names.clear();
    else for (const arg of args) names.delete(textOf(arg));
    if (names.size > 0) this.subscriptions.set(kind, names);
    else this.subscriptions.delete(kind);
  }

  clear(): void {
    this.lines.clear();
    this.subscriptions.clear();
    this.tracking = [];
  }

  forgetSubscriptions(): void {
    this.subscriptions.clear();
  }

  /** Forgets what one of the commands of `subscribeLines` would subscribe to. */
  forgetSubscription([name, ...args]: Line): void {
    this.noteSubscription(name.replace('subscribe', 'unsubscribe'), args);
  }

  /**
   * Returns the commands that restore everything but subscriptions and tracking.
   * @param logsIn true if the program's next command is an `AUTH`, so that the last one is outdated
   */
  plainLines(logsIn: boolean): Line[] {
    return [...this.lines].flatMap(([key, line]) => (logsIn && key === 'auth' ? [] : [line]));
  }

  /** Returns one command for each subscription, so that a refusal of one leaves the others. */
  subscribeLines(): Line[] {
    return [...this.subscriptions].flatMap(([kind, names]) => [...names.values()].map((name): Line => [kind, name]));
  }
}
