/**
 * What users may do: the rules of `ACL SETUSER`, and the resulting rights
 * (https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/).
 *
 * Rules are parsed once, when they are set. Each command then only checks a byte for the command, and patterns.
 */
import { globMatch } from '../base/glob.ts';
import { isAbsent } from '../config/absent-commands.ts';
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

/** A command, as far as rules see it. */
export interface RuledCommand {
  readonly id: number;
  /** `get`, or `client|list` for a subcommand. */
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

/** A rule that makes no sense. */
export class BadRule extends Error {
  /** It names a command or a category that does not exist. */
  get isUnknown(): boolean {
    return this.message === UNKNOWN;
  }
}

const UNKNOWN = 'Unknown command or category name in ACL';
const BY_DATABASE = 'Users can not be restricted to databases';
const SYNTAX = 'Syntax error';
const OF_SUBCOMMAND = 'Allowing first-arg of a subcommand is not supported';
const afterAll = (flag: string, reset: string, what: string) =>
  `Adding a pattern after the * pattern (or the '${flag}' flag) is not valid and does not have any effect. Try '${reset}' to start with an empty list of ${what}`;
const AFTER_ALL_KEYS = afterAll('allkeys', 'resetkeys', 'patterns');
const AFTER_ALL_CHANNELS = afterAll('allchannels', 'resetchannels', 'channels');

/** Names and patterns are written in lines of words. */
export const hasBlanks = (text: string) => /[\0\t-\r ]/.test(text);

/** What a command does to a key, or may do. */
export const READ = 1;
export const WRITE = 2;
const MARKS = ['', '%R', '%W', ''];

interface KeyPattern {
  readonly pattern: string;
  /** The first characters of a key, if that is all that the pattern requires. */
  readonly prefix: string | null;
  rights: number;
}

/** Rights that belong together: a user's own, and those of each pair of parentheses. */
export class Selector {
  allCommands = false;
  allKeys = false;
  allChannels: boolean;
  private readonly catalogue: Catalogue;
  /** By command. */
  private readonly commands: Uint8Array;
  /** First arguments with which an otherwise denied command may be called. */
  private readonly firstArguments = new Map<number, string[]>();
  private givenRules: readonly string[] = ['-@all'];
  private keys: KeyPattern[] = [];
  private channels: string[] = [];

  constructor(catalogue: Catalogue, allChannels: boolean) {
    this.catalogue = catalogue;
    this.allChannels = allChannels;
    this.commands = new Uint8Array(catalogue.all.length);
  }

  copy(): Selector {
    const copy = new Selector(this.catalogue, this.allChannels);
    copy.allCommands = this.allCommands;
    copy.allKeys = this.allKeys;
    copy.givenRules = this.givenRules;
    copy.commands.set(this.commands);
    for (const [id, list] of this.firstArguments) copy.firstArguments.set(id, [...list]);
    copy.keys = this.keys.map((key) => ({ ...key }));
    copy.channels = [...this.channels];
    return copy;
  }

  // ------------------------------------------------------------------ what it allows

  mayCall(command: RuledCommand, argv: Argv): boolean {
    if (this.allCommands || this.commands[command.id] === 1) return true;
    const list = this.firstArguments.get(command.id);
    return list !== undefined && argv.argc > 1 && list.includes(argv.lower(1));
  }

  /** @param needs READ, WRITE, both, or 0 for a command that reveals little: then any right to the key is enough */
  mayUse(key: string, needs: number): boolean {
    if (this.allKeys) return true;
    for (const { pattern, prefix, rights } of this.keys)
      if ((rights & needs) === needs && (prefix === null ? globMatch(pattern, key) : key.startsWith(prefix)))
        return true;
    return false;
  }

  /** May it read every key? */
  get readsAll(): boolean {
    return this.allKeys || this.keys.some(({ pattern, rights }) => pattern === '*' && (rights & READ) !== 0);
  }

  /** @param isPattern the client subscribes to a pattern: exactly that pattern must be allowed */
  mayHear(channel: string, isPattern: boolean): boolean {
    if (this.allChannels) return true;
    return isPattern ? this.channels.includes(channel) : this.channels.some((pattern) => globMatch(pattern, channel));
  }

  // ------------------------------------------------------------------ rules

  /** Throws BadRule. */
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
    else if (/^[+-]/.test(rule) && isAbsent(word.slice(1))) return;
    // Valkey writes this for every user; here all have all databases
    else if (word === 'alldbs') return;
    else if (word === 'resetdbs' || word.startsWith('db=')) throw new BadRule(BY_DATABASE);
    else if (/^[+-]/.test(rule)) this.setCommands(word);
    else throw new BadRule(SYNTAX);
  }

  private setCommands(rule: string): void {
    const name = rule.slice(1);
    if (name[0] === '@') this.setCategory(name.slice(1), rule[0] === '+');
    else if (rule[0] === '+') this.allow(name);
    else this.change(this.find(name), false);
    const isOverruled = (old: string) => old.slice(1) === name || old.startsWith(`${name}|`, 1);
    this.givenRules = [...this.givenRules.filter((old) => !isOverruled(old)), rule];
  }

  private resetKeys(all: boolean): void {
    this.allKeys = all;
    this.keys = [];
  }

  private resetChannels(all: boolean): void {
    this.allChannels = all;
    this.channels = [];
  }

  private resetCommands(all: boolean): void {
    this.allCommands = all;
    this.commands.fill(all ? 1 : 0);
    this.firstArguments.clear();
    this.givenRules = [all ? '+@all' : '-@all'];
  }

  private addKeys(rule: string): void {
    if (this.allKeys) throw new BadRule(AFTER_ALL_KEYS);
    const [whole, marks, pattern = ''] = /^(?:%(R|W|RW|WR))?(?:~(.*))?$/is.exec(rule) ?? [];
    if (whole === undefined || hasBlanks(pattern)) throw new BadRule(SYNTAX);
    const may = marks === undefined ? READ | WRITE : (/r/i.test(marks) ? READ : 0) | (/w/i.test(marks) ? WRITE : 0);
    const known = this.keys.find((key) => key.pattern === pattern);
    const prefix = /^([^*?[\\]*)\*$/.exec(pattern)?.[1] ?? null;
    if (known === undefined) this.keys.push({ pattern, prefix, rights: may });
    else known.rights |= may;
  }

  private addChannels(pattern: string): void {
    if (this.allChannels) throw new BadRule(AFTER_ALL_CHANNELS);
    if (hasBlanks(pattern)) throw new BadRule(SYNTAX);
    if (!this.channels.includes(pattern)) this.channels.push(pattern);
  }

  private find(name: string): RuledCommand {
    const [container, sub, ...more] = name.split('|');
    const command = this.catalogue.command(container);
    const found = sub === undefined ? command : command?.subcommands?.get(sub);
    if (found === undefined || more.length > 0) throw new BadRule(UNKNOWN);
    return found;
  }

  /** Changes the subcommands of a container too. */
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

  /** `get`, `config|get`, or `select|0`: a first argument of a command that has no subcommands. */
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

  // ------------------------------------------------------------------ told again

  keyRules(): string[] {
    return this.allKeys ? ['~*'] : this.keys.map(({ pattern, rights }) => `${MARKS[rights]}~${pattern}`);
  }

  channelRules(): string[] {
    return this.allChannels ? ['&*'] : this.channels.map((pattern) => `&${pattern}`);
  }

  /** All commands or none, and then the rules that were given since. */
  commandRules(): readonly string[] {
    return this.givenRules;
  }

  /** All its rules: set one after another they make the same selector. */
  rules(): string[] {
    const channels = this.allChannels ? [] : ['resetchannels'];
    return [...this.keyRules(), ...channels, ...this.channelRules(), ...this.commandRules()];
  }
}
