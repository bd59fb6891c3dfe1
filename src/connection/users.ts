/**
 * The ACL users: who may log in, and what each user may do. All nodes of a cluster have the same users
 * (`services/metadata/settings`).
 *
 * ACL checks are skipped for a client that may do everything (`Client.hasAllRights`). That flag is computed at login,
 * and again for all clients whenever a user changes.
 */

import { Budget } from '../base/budget.ts';
import { GrammeError, outOfMemory } from '../base/errors.ts';
import type { Config } from '../config/config.ts';
import { trimBlanks } from '../config/file-text.ts';
import type { Log } from '../ports/log.ts';
import { BadRule, type Catalogue, hasBlanks, Selector, UNKNOWN } from './acl-rules.ts';
import type { Client } from './client.ts';
import { PATTERN } from './subscriptions.ts';
import { type Rights, User } from './user.ts';
import { userContradictions } from './user-contradictions.ts';

const DUPLICATE = 'Duplicate user found. A user can only be defined once in config files';
const NOTHING_CHANGED = 'WARNING: ACL errors detected, no change to the previously active ACL rules was performed';
const OVERRIDDEN = "requirepass has no effect, because a line 'user default' overrides it: remove one of the two";
const DEFAULT = 'default';
const EVERYTHING = ['+@all', '~*', '&*', 'on', 'nopass'];
/** A user that exists may always grow to this many bytes, so that a password can be changed when memory is full. */
const FREE_BYTES = 4096;

/** Joins the words of each parenthesised selector into one rule. Throws `BadRule` for an unmatched parenthesis. */
function joined(words: readonly string[]): string[] {
  const rules: string[] = [];
  let open: string | null = null;
  let first = '';
  for (const word of words) {
    if (open === null && word.startsWith('(') && !word.endsWith(')')) open = first = word;
    else if (open === null) rules.push(word);
    else {
      open += ` ${word}`;
      if (!word.endsWith(')')) continue;
      rules.push(open);
      open = null;
    }
  }
  if (open !== null) throw new BadRule(`Unmatched parenthesis in acl selector starting at '${first}'.`);
  return rules;
}

const wordsOfLine = (line: string) => line.split(' ').slice(1);

export class Users {
  /** Connected clients, and a function to close one; set by the server. */
  clients: ReadonlyMap<number, Client> = new Map();
  close: (client: Client) => void = () => {};
  /** Returns the monotonic time in ms; set by the server. The configured users have always had their rights. */
  monotonic = () => Number.NEGATIVE_INFINITY;
  /** The user of clients that have not logged in. */
  readonly default: User;
  /** The lines of `aclfile` as it was last read or written, each as a user's name followed by its rules. */
  inFile: string[][] = [];
  /** The memory of all users except the default user. Only `ACL SETUSER` is refused. */
  readonly budget = new Budget(outOfMemory('the users', 'use ACL DELUSER'));
  private byName = new Map<string, User>();
  private readonly config: Config;
  private readonly catalogue: Catalogue;
  private readonly log: Log;
  private latest: { text: string; rights: Rights } | null = null;

  /** Throws CONFIG if the configuration declares invalid users. */
  constructor(config: Config, catalogue: Catalogue, log: Log) {
    this.config = config;
    this.catalogue = catalogue;
    this.log = log;
    this.default = this.usualDefault();
    this.default.noteGrants(this.monotonic());
    this.byName.set(DEFAULT, this.default);
    this.loadConfigured();
    this.warnOfContradictions();
    if (config.get('requirepass') !== '' && !this.default.isPassword(config.get('requirepass')))
      log.warn({}, OVERRIDDEN);
    config.onChange('requirepass', () => {
      this.setRequired(this.default);
      this.updateAllRights();
    });
    config.userLines = () => this.configuredLines();
  }

  private readonly empty = () => new Selector(this.catalogue, this.config.get('acl-pubsub-default') === 'allchannels');

  private usualDefault(): User {
    const user = new User(DEFAULT, this.empty);
    for (const rule of EVERYTHING) user.set(rule);
    this.setRequired(user);
    return user;
  }

  /** Sets the user's password to `requirepass`, which is the password of the default user. */
  private setRequired(user: User): void {
    const password = this.config.get('requirepass');
    user.set('resetpass');
    user.set(password === '' ? 'nopass' : `>${password}`);
  }

  get(name: string): User | undefined {
    return this.byName.get(name);
  }

  /** Returns all users, sorted by name. */
  all(): User[] {
    return [...this.byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  // ------------------------------------------------------------------ clients

  /** Gives a client the default user, as every new connection has. */
  beginAsDefault(client: Client): void {
    client.user = this.default;
    client.isAuthenticated = this.default.isOpen || (client.isSentinel && !this.config.bool('sentinel-login'));
    this.updateRights(client);
  }

  /** Logs a client in. Returns false if the user does not exist or is disabled, or if the password is wrong. */
  login(client: Client, name: string, password: string): boolean {
    return this.byName.get(name)?.isPassword(password) === true && this.loginAs(client, name);
  }

  /** Logs in a client that has already proved its identity. Returns false if the user does not exist or is disabled. */
  loginAs(client: Client, name: string): boolean {
    const user = this.byName.get(name);
    if (user === undefined || !user.isOn) return false;
    client.user = user;
    client.isAuthenticated = true;
    this.updateRights(client);
    return true;
  }

  mustLogIn(client: Client): boolean {
    return !client.isAuthenticated && !this.default.isOpen;
  }

  private updateRights(client: Client): void {
    const isIn = !this.mustLogIn(client);
    client.input.parser.authenticated = isIn;
    // Every user may run the few commands of the Sentinel port.
    client.hasAllRights = isIn && (client.user!.hasAllRights || client.isSentinel);
  }

  private updateAllRights(): void {
    for (const client of this.clients.values()) this.updateRights(client);
  }

  /** Closes the user's clients that are subscribed to a channel or pattern which the user may no longer access. */
  private closeListeners(user: User): void {
    for (const client of [...this.clients.values()]) {
      if (client.user !== user || client.subscriptions === null || client.isSentinel) continue;
      const { names } = client.subscriptions;
      const mayHear = (name: string, isPattern: boolean) => user.selectors.some((s) => s.mayHear(name, isPattern));
      if (!names.every((ofKind, kind) => ofKind.keys().every((name) => mayHear(name, kind === PATTERN))))
        this.close(client);
    }
  }

  closeClientsOf(name: string): void {
    for (const client of [...this.clients.values()]) if (client.user?.name === name) this.close(client);
  }

  // ------------------------------------------------------------------ changes

  /**
   * Implements `ACL SETUSER`: applies all rules, or none. Throws `BadRule` with the reply's text if a rule is invalid,
   * and `-OOM` if the user does not fit.
   */
  change(name: string, words: readonly string[]): void {
    const user = this.byName.get(name);
    const draft = new User(name, this.empty);
    if (user !== undefined) draft.copyFrom(user);
    for (const rule of joined(words)) {
      try {
        draft.set(rule);
        if (draft.selectors.some(({ typo }) => typo !== null)) throw new BadRule(UNKNOWN);
      } catch (error) {
        if (!(error instanceof BadRule)) throw error;
        throw new BadRule(`Error in ACL SETUSER modifier '${rule}': ${error.message}`);
      }
    }
    if (user === undefined || draft.bytes > FREE_BYTES) this.budget.mustFit(draft.bytes - (user?.bytes ?? 0));
    this.put(draft);
  }

  /**
   * Creates or replaces a user from the output of `User.describe`, or deletes the user if `rules` is null. Returns null
   * on success. If a rule is invalid, disables the user and returns the error's text.
   */
  define(name: string, rules: string | null): string | null {
    if (rules === null && name !== DEFAULT) {
      this.remove(name);
      return null;
    }
    let draft = new User(name, this.empty);
    let refused: string | null = null;
    try {
      for (const rule of joined((rules ?? '').split(' '))) draft.set(rule);
    } catch (error) {
      if (!(error instanceof BadRule)) throw error;
      [draft, refused] = [new User(name, this.empty), error.message];
    }
    this.put(draft);
    return refused;
  }

  /** Adds a user, or replaces its rules. Clients that are logged in as the user get the new permissions at once. */
  private put(draft: User): void {
    for (const { typo } of draft.selectors)
      if (typo !== null) this.log.warn({ user: draft.name, rule: typo }, 'an ACL rule names no command: correct it');
    const user = this.byName.get(draft.name);
    if (user !== this.default) this.budget.add(draft.bytes - (user?.bytes ?? 0));
    if (user === undefined) {
      draft.noteGrants(this.monotonic());
      this.byName.set(draft.name, draft);
    }
    if (user === undefined || user.describe() === draft.describe()) return;
    user.copyFrom(draft);
    user.noteGrants(this.monotonic());
    this.closeListeners(user);
    this.updateAllRights();
  }

  /** Deletes a user and closes its clients. Returns false if there is no such user. */
  remove(name: string): boolean {
    const user = this.byName.get(name);
    if (user === undefined) return false;
    this.byName.delete(name);
    this.budget.add(-user.bytes);
    this.closeClientsOf(user.name);
    return true;
  }

  // ------------------------------------------------------------------ files

  private loadConfigured(): void {
    const { config } = this;
    if (config.get('aclfile') !== '') {
      if (config.users.length > 0)
        throw new GrammeError(
          'CONFIG',
          'users are declared in the configuration and in aclfile: only one may have them',
        );
      const wrong = this.load();
      if (wrong !== null) throw new GrammeError('CONFIG', wrong);
      return;
    }
    const seen = new Set<string>();
    for (const { values, where } of config.users) {
      const [name = '', ...words] = values;
      const problem = (what: string) => new GrammeError('CONFIG', `${where}: ${what}`);
      if (values.length === 0 || hasBlanks(name))
        throw problem("Usernames can't be empty, or contain spaces or null characters");
      if (seen.has(name)) throw problem(DUPLICATE);
      seen.add(name);
      const user = new User(name, this.empty);
      try {
        // The default user begins without rights too, so that only the declared rules apply.
        for (const rule of joined(words)) user.set(rule);
      } catch (error) {
        throw error instanceof BadRule ? problem(error.message) : error;
      }
      const saysOff = words.some((word) => word.toLowerCase() === 'off');
      if (!user.isOn && !saysOff)
        this.log.warn({ user: name }, "a user is disabled: there is no 'on' in its description");
      this.put(user);
    }
  }

  private warnOfContradictions(): void {
    const inFile = this.inFile.map((words) => words.map(trimBlanks));
    const lines = [...inFile, ...this.config.users.map(({ values }) => values)];
    const declarations = lines.map(([name, ...words]) => ({ user: this.byName.get(name)!, rules: joined(words) }));
    for (const warning of userContradictions(declarations, this.config)) this.log.warn({}, warning);
  }

  /**
   * Replaces all users by those in `aclfile`. If the file has any error, changes nothing and returns the error.
   * @param isShared true in a cluster, where this node's `requirepass` may be outdated. A file without the default user
   *   then leaves that user as it is
   */
  load(isShared = false): string | null {
    const file = this.config.get('aclfile');
    let text: string;
    try {
      text = this.config.aclFile!.read();
    } catch (error) {
      return `Error loading ACLs, opening file '${file}': ${error instanceof Error ? error.message : String(error)}`;
    }
    const users = new Map<string, User>();
    const wrong: string[] = [];
    const lines: string[] = [];
    text.split('\n').forEach((line, i) => {
      const rules = trimBlanks(line);
      if (rules === '' || rules.startsWith('#')) return;
      lines.push(rules);
      this.loadLine(rules, `${file}:${i + 1}`, users, wrong);
    });
    if (wrong.length > 0) return [...wrong, NOTHING_CHANGED].join(' ');
    this.inFile = lines.map(wordsOfLine);
    users.getOrInsertComputed(DEFAULT, () => (isShared ? this.default : this.usualDefault()));
    for (const name of [...this.byName.keys()]) if (!users.has(name)) this.remove(name);
    for (const user of users.values()) this.put(user);
    return null;
  }

  private loadLine(line: string, where: string, users: Map<string, User>, wrong: string[]): void {
    const [keyword, name, ...words] = line.split(' ');
    if (keyword !== 'user' || name === undefined) {
      wrong.push(`${where} should start with user keyword followed by the username.`);
      return;
    }
    if (hasBlanks(name)) {
      wrong.push(`'${where}: username '${name}' contains invalid characters.`);
      return;
    }
    if (users.has(name)) {
      wrong.push(`WARNING: Duplicate user '${name}' found on line ${where.slice(where.lastIndexOf(':') + 1)}.`);
      return;
    }
    const user = new User(name, this.empty);
    users.set(name, user);
    let isTold = false;
    const failed = (error: unknown, rule: string | null) => {
      if (!(error instanceof BadRule)) throw error;
      // Only a rule with an unknown command is quoted in the error, because any other rule could contain a password.
      if (error.isUnknown) wrong.push(`${where}: Error in applying operation '${rule}': ${error.message}.`);
      else if (!isTold) {
        wrong.push(`${where}: ${error.message}.`);
        isTold = true;
      }
    };
    let rules: string[] = [];
    try {
      rules = joined(words.map(trimBlanks));
    } catch (error) {
      failed(error, null);
    }
    for (const rule of rules) {
      try {
        user.set(rule);
      } catch (error) {
        failed(error, rule);
      }
    }
  }

  /** Returns one line for each user, as ACL files and `ACL LIST` have them. */
  lines(): string[] {
    return this.all().map((user) => `user ${user.name} ${user.describe()}`);
  }

  async save(): Promise<void> {
    const lines = this.lines();
    await this.config.aclFile!.write(`${lines.join('\n')}\n`);
    this.inFile = lines.map(wordsOfLine);
  }

  /**
   * Returns the users' lines for `CONFIG REWRITE`; none if `aclfile` is set. The default user needs no line if
   * `requirepass` describes it, unless an included file declares it.
   */
  private configuredLines(): string[] {
    if (this.config.get('aclfile') !== '') return [];
    if (this.config.includedUsers.has(DEFAULT)) return this.lines();
    const usual = `user ${DEFAULT} ${this.usualDefault().describe()}`;
    return this.lines().filter((line) => line !== usual);
  }

  // ------------------------------------------------------------------ permissions of forwarded commands

  /** Parses the permissions that `User.encode` has serialised, on this node or another. The last result is cached. */
  decode(text: string): Rights {
    if (this.latest?.text === text) return this.latest.rights;
    const [name, ...selectors] = JSON.parse(text) as [string, ...string[][]];
    const rights = {
      name,
      selectors: selectors.map((rules) => {
        const selector = new Selector(this.catalogue, false);
        for (const rule of rules) selector.set(rule);
        return selector;
      }),
    };
    this.latest = { text, rights };
    return rights;
  }
}
