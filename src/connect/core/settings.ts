/**
 * The state of a program's connection that a new upstream connection must be given. It changes only with a reply. So
 * after a loss, this state and the queue of unanswered requests say everything.
 */
import type { Login } from '../wire/login.ts';
import type { Words } from '../wire/values.ts';
import type { Request, Transaction } from './request.ts';

/** `lost` means that the upstream connection with the watched keys has ended, so the next `EXEC` must fail. */
export type WatchState = 'none' | 'active' | 'lost';

export const INVALIDATIONS = '__redis__:invalidate';
/** The memory of a subscription or a setting beside its text, in bytes. */
const ENTRY_BYTES = 80;
/** Nodes ignore unknown capabilities, so a program could otherwise make the settings grow without a limit. */
const MAX_LINES = 32;
/** A new upstream connection loads at most this many of the program's scripts again. */
const MAX_SCRIPTS = 256;

export const bytesOfLine = (words: Words) => words.reduce((sum, word) => sum + word.length + ENTRY_BYTES, 0);
const withUser = (login: Login | null | undefined) => (login?.length === 1 ? ['default', login[0]] : login);
const isSame = (a: Login | null | undefined, b: Login) => JSON.stringify(withUser(a)) === JSON.stringify(withUser(b));

export class Settings {
  protocol = 2;
  /** The commands that set the database, the name and the like, by what they set. */
  readonly lines = new Map<string, Words>();
  /** The subscribed names, by the command that subscribes to them. */
  readonly subscriptions: Readonly<Record<string, Set<string>>> = {
    subscribe: new Set(),
    psubscribe: new Set(),
    ssubscribe: new Set(),
  };
  /** The SHA1s of the scripts that the program has loaded with `SCRIPT LOAD`. */
  readonly scripts = new Set<string>();
  subscribed = 0;
  isMonitor = false;
  watch: WatchState = 'none';
  /** The transaction whose `MULTI` has its reply, and whose `EXEC` has not. */
  transaction: Transaction | null = null;
  /** The login that the program has given by a command. It is `options` if that was the login of its options. */
  private given: Login | 'options' | null = null;
  /** The memory of the subscriptions, and that of the login and the lines, in bytes. */
  private subscribedBytes = 0;
  private lineBytes = 0;
  private readonly loginOfOptions: () => Login | null;

  constructor(loginOfOptions: () => Login | null) {
    this.loginOfOptions = loginOfOptions;
  }

  /**
   * The login for a new upstream connection. One from the program's options follows them when the password is rotated.
   */
  get login(): Login | null {
    return this.given === 'options' ? this.loginOfOptions() : this.given;
  }

  /** The memory of all this state, in bytes. */
  get bytes(): number {
    return this.subscribedBytes + this.lineBytes + (this.transaction?.queued ? this.transaction.queuedBytes : 0);
  }

  /**
   * Takes over the settings of a circuit that has closed, and returns the commands that give them to the present
   * upstream connection, each with its name. The settings count at once, so that they also outlast a second outage.
   */
  adopt(old: Settings): [name: string, words: Words][] {
    const commands: [string, Words][] = [];
    if (old.watch !== 'none') this.watch = 'lost';
    if (old.given !== null && old.given !== 'options') commands.push(['auth', ['AUTH', ...(this.given = old.given)]]);
    // The new handshake may have selected a database that the program has asked for only since.
    if (!old.lines.has('select') && this.lines.delete('select')) commands.push(['select', ['SELECT', '0']]);
    for (const [key, words] of old.lines) {
      if (words.join(' ') !== this.lines.get(key)?.join(' ')) commands.push([key.split(' ')[0], words]);
      this.lines.set(key, words);
    }
    return commands;
  }

  get isListening(): boolean {
    return this.subscribed > 0 || this.isMonitor;
  }

  /** Notes a setting that a node has accepted. `CLIENT TRACKING` is noted in `tracking.ts`. */
  note({ name, words }: Request): void {
    if (name === 'auth') this.logIn(words.slice(1));
    else if (name === 'hello') this.noteHello(words);
    else if (name === 'monitor') this.isMonitor = true;
    else if (name === 'reset') this.reset();
    else if (name === 'readwrite') this.lines.delete('readonly');
    else if (name === 'client|setinfo') this.lines.set(`${name} ${words[2].toLowerCase()}`, words);
    else if (name !== 'client|capa') this.lines.set(name, words);
    else if (this.lines.size < MAX_LINES) this.lines.set(`${name} ${words.slice(2).join(' ').toLowerCase()}`, words);
    this.lineBytes = [this.login ?? [], ...this.lines.values()].reduce((sum, line) => sum + bytesOfLine(line), 0);
  }

  noteScript(sha: string): void {
    if (this.scripts.size < MAX_SCRIPTS) this.scripts.add(sha);
  }

  private logIn(login: Login): void {
    this.given = isSame(this.loginOfOptions(), login) ? 'options' : login;
  }

  private noteHello(words: Words): void {
    if (words.length > 1) this.protocol = Number(words[1]);
    for (let at = 2; at < words.length; at += 2) {
      if (words[at].toLowerCase() === 'auth') this.logIn(words.slice(++at, at + 2));
      else this.lines.set('client|setname', ['CLIENT', 'SETNAME', words[at + 1]]);
    }
  }

  private reset(): void {
    this.given = this.transaction = null;
    this.protocol = 2;
    this.isMonitor = false;
    this.watch = 'none';
    // `RESET` leaves the library's name and version.
    for (const key of this.lines.keys()) if (!key.startsWith('client|setinfo')) this.lines.delete(key);
    this.forgetSubscriptions();
  }

  /** @param command the command that subscribes to this kind of name */
  setSubscribed(command: string, name: string, isSubscribed: boolean): void {
    const names = this.subscriptions[command];
    if (names.has(name) === isSubscribed) return;
    if (isSubscribed) names.add(name);
    else names.delete(name);
    this.subscribed += isSubscribed ? 1 : -1;
    this.subscribedBytes += (isSubscribed ? 1 : -1) * (name.length + ENTRY_BYTES);
  }

  forgetSubscriptions(): void {
    for (const names of Object.values(this.subscriptions)) names.clear();
    this.subscribed = this.subscribedBytes = 0;
  }
}
