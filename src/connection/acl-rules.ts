/**
 * Parses the rules of `ACL SETUSER` and checks the permissions that they grant
 * (https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/).
 *
 * Rules are parsed once, when they are set. Checking a command then takes one lookup in a byte array, and a match
 * against the patterns of keys and channels.
 */
import { globMatch } from '../base/glob.ts';
import { isAbsent, isMistyped } from '../config/absent-commands.ts';
import type { Argv } from '../resp/argv.ts';

/** Categories of commands in Redis's order. */
export const CATEGORIES = [
  'keyspace',
  'read',
  'write',
  'set',
  'sortedset',
  'list',
  'hash',
  'string',
  'bitmap',
  'hyperloglog',
  'geo',
  'stream',
  'pubsub',
  'admin',
  'fast',
  'slow',
  'blocking',
  'dangerous',
  'connection',
  'transaction',
  'scripting',
  'json',
  'bloom',
  'search',
];

/** The properties of a command that ACL rules need. */
export interface RuledCommand {
  readonly id: number;
  /** The name, such as `get`, or `client|list` for a subcommand. */
  readonly fullName: string;
  readonly subcommands: ReadonlyMap<string, RuledCommand> | null;
}

/** All existing commands. */
export interface Catalogue {
  /** Each command is followed by its subcommands; a command's id is its index. */
  readonly all: readonly RuledCommand[];
  readonly byCategory: ReadonlyMap<string, readonly RuledCommand[]>;
  command(name: string): RuledCommand | undefined;
}

/** Thrown for an invalid ACL rule. */
export class BadRule extends Error {
  /** True if the rule names a command or a category that does not exist. */
  get isUnknown(): boolean {
    return this.message === UNKNOWN;
  }
}

export const UNKNOWN = 'Unknown command or category name in ACL';
const BY_DATABASE = 'Users can not be restricted to databases';
const SYNTAX = 'Syntax error';
const OF_SUBCOMMAND = 'Allowing first-arg of a subcommand is not supported';
const afterAll = (flag: string, reset: string, what: string) =>
  `Adding a pattern after the * pattern (or the '${flag}' flag) is not valid and does not have any effect. Try '${reset}' to start with an empty list of ${what}`;
const AFTER_ALL_KEYS = afterAll('allkeys', 'resetkeys', 'patterns');
const AFTER_ALL_CHANNELS = afterAll('allchannels', 'resetchannels', 'channels');

/** Returns true if the text contains white space or NUL. Names and patterns may not, since blanks separate rules. */
export const hasBlanks = (text: string) => /[\0\t-\r ]/.test(text);

/** Bit flags for the access that a command needs to a key, or that a pattern grants. */
export const READ = 1;
export const WRITE = 2;
const RIGHTS_PREFIXES = ['', '%R', '%W', ''];

interface KeyPattern {
  readonly pattern: string;
  /** The literal prefix if the pattern has the form `prefix*`, which is faster to match; otherwise null. */
  readonly prefix: string | null;
  rights: number;
}

/** One set of permissions. A user has a root selector, and another selector for each pair of parentheses. */
export class Selector {
  allCommands = false;
  allKeys = false;
  allChannels: boolean;
  /** A rule that was ignored although no server has its command. Files may hold one, since older releases took it. */
  typo: string | null = null;
  private readonly catalogue: Catalogue;
  /** For each command id, 1 if the command is allowed. */
  private readonly commands: Uint8Array;
  /** For each command id, the first arguments with which an otherwise denied command may be called. */
  private readonly firstArguments = new Map<number, string[]>();
  /** `+@all` or `-@all`, followed by the command rules that were applied after it. */
  commandRules: readonly string[] = ['-@all'];
  /** The patterns of keys, by their text. */
  private keys = new Map<string, KeyPattern>();
  private channels = new Set<string>();

  constructor(catalogue: Catalogue, allChannels: boolean) {
    this.catalogue = catalogue;
    this.allChannels = allChannels;
    this.commands = new Uint8Array(catalogue.all.length);
  }

  copy(): Selector {
    const copy = new Selector(this.catalogue, this.allChannels);
    copy.allCommands = this.allCommands;
    copy.allKeys = this.allKeys;
    copy.commandRules = this.commandRules;
    copy.commands.set(this.commands);
    for (const [id, list] of this.firstArguments) copy.firstArguments.set(id, [...list]);
    for (const [pattern, key] of this.keys) copy.keys.set(pattern, { ...key });
    copy.channels = new Set(this.channels);
    return copy;
  }

  // ------------------------------------------------------------------ permission checks

  mayCall(command: RuledCommand, argv: Argv): boolean {
    if (this.allCommands || this.commands[command.id] === 1) return true;
    const list = this.firstArguments.get(command.id);
    return list !== undefined && argv.argc > 1 && list.includes(argv.lower(1));
  }

  /**
   * Returns true if the selector allows this access to the key.
   * @param needs READ, WRITE, both, or 0 for a command that reveals so little that any access to the key is enough
   */
  mayUse(key: string, needs: number): boolean {
    if (this.allKeys) return true;
    for (const { pattern, prefix, rights } of this.keys.values())
      if ((rights & needs) === needs && (prefix === null ? globMatch(pattern, key) : key.startsWith(prefix)))
        return true;
    return false;
  }

  /** True if the selector allows reading every key. */
  get readsAll(): boolean {
    return this.allKeys || ((this.keys.get('*')?.rights ?? 0) & READ) !== 0;
  }

  /**
   * Returns true if the selector allows access to the channel.
   * @param isPattern true for a pattern subscription, for which exactly that pattern must be allowed
   */
  mayHear(channel: string, isPattern: boolean): boolean {
    if (this.allChannels) return true;
    if (isPattern) return this.channels.has(channel);
    for (const pattern of this.channels) if (globMatch(pattern, channel)) return true;
    return false;
  }

  /** Returns the patterns of the channels whose messages the selector can get, with `*` for all. */
  audibleChannels(): string[] {
    const ids = ['subscribe', 'psubscribe'].map((name) => this.catalogue.command(name)!.id);
    if (!this.allCommands && !ids.some((id) => this.commands[id] === 1 || this.firstArguments.has(id))) return [];
    return this.allChannels ? ['*'] : [...this.channels];
  }

  // ------------------------------------------------------------------ rules

  /** Applies one rule. Throws `BadRule` if it is invalid. */
  set(rule: string): void {
    const word = rule.toLowerCase();
    if (word === 'allkeys' || word === '~*') this.resetKeys(true);
    else if (word === 'resetkeys') this.resetKeys(false);
    else if (word === 'allchannels' || word === '&*') this.resetChannels(true);
    else if (word === 'resetchannels') this.resetChannels(false);
    else if (word === 'allcommands' || word === '+@all') this.resetCommands(true);
    else if (word === 'nocommands' || word === '-@all') this.resetCommands(false);
    else if (rule[0] === '~' || rule[0] === '%') this.addKeys(rule);
    else if (rule[0] === '&') this.addChannels(rule.slice(1));
    else if (/^[+-]/.test(rule) && isAbsent(word.slice(1)) && !this.isOffered(word.slice(1)))
      this.typo ??= isMistyped(word.slice(1)) ? word : null;
    // Valkey writes `alldbs` for every user. In Gramme every user has access to all databases anyway.
    else if (word === 'alldbs') return;
    else if (word === 'resetdbs' || word.startsWith('db=')) throw new BadRule(BY_DATABASE);
    else if (/^[+-]/.test(rule)) this.setCommands(word);
    else throw new BadRule(SYNTAX);
  }

  /** `isAbsent` covers all commands of Redis's modules, of which Gramme has some. */
  private isOffered(name: string): boolean {
    const [container, sub] = name.split('|');
    const command = this.catalogue.command(container);
    return command !== undefined && (sub === undefined || (command.subcommands?.has(sub) ?? true));
  }

  private setCommands(rule: string): void {
    const name = rule.slice(1);
    if (name[0] === '@') this.setCategory(name.slice(1), rule[0] === '+');
    else if (rule[0] === '+') this.allow(name);
    else this.change(this.find(name), false);
    const isOverruled = (old: string) => old.slice(1) === name || old.startsWith(`${name}|`, 1);
    this.commandRules = [...this.commandRules.filter((old) => !isOverruled(old)), rule];
  }

  private resetKeys(all: boolean): void {
    this.allKeys = all;
    this.keys.clear();
  }

  private resetChannels(all: boolean): void {
    this.allChannels = all;
    this.channels.clear();
  }

  private resetCommands(all: boolean): void {
    this.allCommands = all;
    this.commands.fill(all ? 1 : 0);
    this.firstArguments.clear();
    this.commandRules = [all ? '+@all' : '-@all'];
  }

  private addKeys(rule: string): void {
    if (this.allKeys) throw new BadRule(AFTER_ALL_KEYS);
    const [whole, letters, pattern = ''] = /^(?:%(R|W|RW|WR))?(?:~(.*))?$/is.exec(rule) ?? [];
    if (whole === undefined || hasBlanks(pattern)) throw new BadRule(SYNTAX);
    const may =
      letters === undefined ? READ | WRITE : (/r/i.test(letters) ? READ : 0) | (/w/i.test(letters) ? WRITE : 0);
    const known = this.keys.get(pattern);
    const prefix = /^([^*?[\\]*)\*$/.exec(pattern)?.[1] ?? null;
    if (known === undefined) this.keys.set(pattern, { pattern, prefix, rights: may });
    else known.rights |= may;
  }

  private addChannels(pattern: string): void {
    if (this.allChannels) throw new BadRule(AFTER_ALL_CHANNELS);
    if (hasBlanks(pattern)) throw new BadRule(SYNTAX);
    this.channels.add(pattern);
  }

  private find(name: string): RuledCommand {
    const [container, sub, ...more] = name.split('|');
    const command = this.catalogue.command(container);
    const found = sub === undefined ? command : command?.subcommands?.get(sub);
    if (found === undefined || more.length > 0) throw new BadRule(UNKNOWN);
    return found;
  }

  /** Allows or denies a command and all of its subcommands. */
  private change(command: RuledCommand, allow: boolean): void {
    const { commands } = this;
    commands[command.id] = allow ? 1 : 0;
    this.firstArguments.delete(command.id);
    for (const { id } of command.subcommands?.values() ?? []) commands[id] = allow ? 1 : 0;
    if (!allow) this.allCommands = false;
  }

  private setCategory(category: string, allow: boolean): void {
    const commands = this.catalogue.byCategory.get(category);
    if (commands === undefined) throw new BadRule(UNKNOWN);
    for (const command of commands) this.change(command, allow);
  }

  /** Allows a command (`get`), a subcommand (`config|get`), or a command with one first argument (`select|0`). */
  private allow(name: string): void {
    const bar = name.lastIndexOf('|');
    if (bar < 0) {
      this.change(this.find(name), true);
      return;
    }
    const command = this.find(name.slice(0, bar));
    const first = name.slice(bar + 1);
    if (command.fullName.includes('|')) throw new BadRule(OF_SUBCOMMAND);
    if (first === '' || hasBlanks(first)) throw new BadRule(SYNTAX);
    if (command.subcommands !== null) {
      this.change(this.find(name), true);
      return;
    }
    const list = this.firstArguments.get(command.id) ?? [];
    this.firstArguments.set(command.id, list);
    if (!list.includes(first)) list.push(first);
  }

  // ------------------------------------------------------------------ the rules as text

  keyRules(): string[] {
    const rules = [...this.keys.values()].map(({ pattern, rights }) => `${RIGHTS_PREFIXES[rights]}~${pattern}`);
    // No pattern may follow `~*`, and it allows all that the others allow.
    return this.allKeys || rules.includes('~*') ? ['~*'] : rules;
  }

  channelRules(): string[] {
    return this.allChannels ? ['&*'] : [...this.channels].map((pattern) => `&${pattern}`);
  }

  /** Returns rules that recreate this selector when they are applied in order. */
  rules(): string[] {
    const channels = this.allChannels ? [] : ['resetchannels'];
    return [...this.keyRules(), ...channels, ...this.channelRules(), ...this.commandRules];
  }
}
