/**
 * The server's configuration: directives from a file and the command line, and `CONFIG GET|SET|REWRITE` at run time.
 *
 * This file does no I/O: the caller passes in the text of the file and of the files that it includes. Each value is
 * kept both as the canonical text that `CONFIG GET` prints and as a number, so that hot paths need not parse it.
 */

import { GrammeError } from '../base/errors.ts';
import { globMatch, isPattern } from '../base/glob.ts';
import { splitInline } from '../base/inline.ts';
import { pushAll } from '../base/lists.ts';
import { splitGroups } from '../ring/key-groups.ts';
import { DIRECTIVES } from './directives.ts';
import { bytesOf, textOf, trimBlanks } from './file-text.ts';
import { BUILT_IN_MODULE, FOREIGN, RENAMED, TIME_SERIES_MODULE, UNSUPPORTED } from './ignored-directives.ts';
import { appendGroups, appendRepeated, type Directive, readValue } from './value-forms.ts';

/** One directive, as it was written in a file or argument. */
export interface Setting {
  name: string;
  values: string[];
  /** Where it was written: `gramme.conf:12`, or the argument. */
  where: string;
  /** Number of files that include the one in which it is written. */
  depth?: number;
  /** It comes from the command line, and so a start reads it after the configuration file. */
  isArgument?: boolean;
  /** It is a secret from an environment variable, which counts only while no file has a value (`image-variables`). */
  isVariable?: boolean;
}

/** The file that `aclfile` names. */
export interface AclFile {
  read(): string;
  write(text: string): Promise<void>;
}

interface DirectiveValue {
  directive: Directive;
  text: string;
  number: number;
}

/** Returns a text to refuse the change; anything else accepts it. */
type Listener = (config: Config) => unknown;

function numberOf(text: string): number {
  return text === 'yes' ? 1 : text === '' ? 0 : Number(text);
}

function problem(where: string, what: string): GrammeError {
  return new GrammeError('CONFIG', `${where}: ${what}`);
}

function clusterModeConflict(config: Config): string | null {
  return config.bool('cluster-enabled') && !config.bool('cluster-commands')
    ? 'cluster-enabled yes tells clients to use CLUSTER'
    : null;
}

function sentinelConflict(config: Config): string | null {
  const isNameless = config.num('sentinel-port') > 0 && config.get('sentinel-master-name') === '';
  return isNameless ? 'a Sentinel port needs sentinel-master-name' : null;
}

/** A file or folder of Redis in the data directory, and when it was last written, in ms since 1970. */
export interface Leftover {
  name: string;
  changedMs: number;
}

/** Returns true if the Sentinel port speaks TLS without being told to, because the node has no port for plain text. */
function sentinelFollowsTls(config: Config): boolean {
  const isTlsOnly = config.num('port') === 0 && config.num('tls-port') > 0;
  return isTlsOnly && config.num('sentinel-port') > 0 && !config.isGiven('sentinel-tls');
}

export class Config {
  /** Warnings for the log about settings that are accepted but not honoured. */
  readonly warnings: string[] = [];
  /** Names in the settings that have no effect here. */
  readonly idle = new Set<string>();
  /** Directives that included files set; CONFIG REWRITE doesn't touch those files. */
  private readonly included = new Set<Directive>();
  /** The configuration file, for `CONFIG REWRITE` and INFO; empty for none. */
  file = '';
  /** Replaces the file's text by the function's result; set by the code that may access files. */
  rewriteFile: ((change: (oldText: string) => string) => Promise<void>) | null = null;

  /** What a start would read now; set with `rewriteFile`. */
  readAgain: (() => Config) | null = null;

  /** Set by the code that may access files. */
  aclFile: AclFile | null = null;
  /** Lists Redis's files in `dir` (`redis-leftovers`); set by the code that may access files. */
  leftovers: () => Leftover[] = () => [];
  /** The `user` lines of the configuration. */
  users: Setting[] = [];
  userLines: () => string[] = () => [];
  /** What `rename-command` says, in order: each has a name and its new one. */
  readonly renames: Setting[] = [];

  private readonly given = new Set<Directive>();
  /** The values that `derive` has replaced. */
  private readonly beforeDerived = new Map<Directive, string>();
  /** The values that variables have given. `CONFIG REWRITE` omits them, or the file would override their next values. */
  private readonly ofVariables = new Map<Directive, string>();
  /** The names of the users that included files declare. */
  readonly includedUsers: ReadonlySet<string>;
  /** By every name of a directive, in the order in which `CONFIG GET *` prints them. */
  private readonly slots = new Map<string, DirectiveValue>();
  private readonly listeners = new Map<string, Listener[]>();

  constructor(settings: readonly Setting[] = []) {
    for (const directive of DIRECTIVES) {
      const slot: DirectiveValue = { directive, text: directive.initial, number: numberOf(directive.initial) };
      for (const name of [directive.name, ...directive.aliases]) this.slots.set(name, slot);
    }
    for (const [later, name] of Object.entries(RENAMED)) this.slots.set(later, this.slot(name));
    for (const setting of settings) this.load(setting);
    const conflict = clusterModeConflict(this);
    if (conflict !== null) throw problem('cluster-commands no', conflict);
    this.onChange('cluster-commands', clusterModeConflict);
    const nameless = sentinelConflict(this);
    if (nameless !== null) throw problem('sentinel-port', nameless);
    this.onChange('sentinel-master-name', sentinelConflict);
    if (sentinelFollowsTls(this)) this.reflect('sentinel-tls', 'yes');
    this.includedUsers = new Set(this.users.filter(({ depth = 0 }) => depth > 0).map(({ values }) => values[0]));
    this.users = withoutOverridden(this.users);
  }

  private load(setting: Setting): void {
    const given = setting.name.toLowerCase();
    const name = RENAMED[given] ?? given;
    const directive = this.slots.get(name)?.directive;
    if (name === USER) {
      const [first, ...more] = setting.values;
      // within one word, if a program or a shell passes it that way
      this.users.push({ ...setting, values: more.length > 0 ? setting.values : (splitInline(first ?? '') ?? []) });
      return;
    }
    if (name === 'rename-command') {
      this.loadRenames(setting);
      return;
    }
    if (directive === undefined) {
      if (FOREIGN.has(name) || (name === 'loadmodule' && BUILT_IN_MODULE.test(setting.values[0] ?? ''))) {
        this.idle.add(name);
        return;
      }
      if (name === 'loadmodule' && TIME_SERIES_MODULE.test(setting.values[0] ?? '')) {
        this.warnings.push(`${setting.where}: Gramme has no time series, so programs can't use the TS commands`);
        return;
      }
      throw problem(setting.where, UNSUPPORTED[name] ?? 'Bad directive or wrong number of arguments');
    }
    if (directive.about.startsWith('Accepted')) this.idle.add(name);
    if (setting.depth) this.included.add(directive);
    let words = setting.values;
    if (!directive.words && words.length !== 1) throw problem(setting.where, 'wrong number of arguments');
    if (directive.words && words.length === 1 && words[0] !== '') words = splitInline(words[0]) ?? words;
    if (directive.words && words.length === 0) words = [''];
    if (OF_PREFIXES.includes(name) && words.length > 1 && words.some((word) => word === '' || word.includes(' ')))
      throw problem(setting.where, 'a prefix must not be empty or have a space in it');
    const text = words.join(' ');
    const tolerated = directive.tolerated;
    if (tolerated?.values.includes(text.toLowerCase())) {
      this.warnings.push(`${setting.where}: ${name} ${text}: ${tolerated.why}`);
      return;
    }
    const slot = this.slots.get(name)!;
    const { value, refusal } = readValue(directive, text);
    if (refusal !== null) throw problem(setting.where, refusal);
    const isRepeated = this.given.has(directive);
    // CONFIG REWRITE copies arguments into the file, and they must not add the same values again.
    if (
      setting.isArgument &&
      isRepeated &&
      addsUp(directive) &&
      value !== '' &&
      ` ${slot.text} `.includes(` ${value} `)
    )
      return;
    put(slot, directive.merge?.(slot.text, value, isRepeated) ?? value);
    this.given.add(directive);
    if (setting.isVariable) this.ofVariables.set(directive, slot.text);
  }

  /** A program can give a directive only once, so there may be several pairs. */
  private loadRenames(setting: Setting): void {
    const { values, where } = setting;
    const words = values.length === 1 ? (splitInline(values[0]) ?? []) : values;
    if (words.length === 0 || words.length % 2 === 1) throw problem(where, 'wrong number of arguments');
    for (let i = 0; i < words.length; i += 2) this.renames.push({ ...setting, values: words.slice(i, i + 2) });
  }

  private slot(name: string): DirectiveValue {
    const slot = this.slots.get(name);
    if (slot === undefined) throw new Error(`no directive ${name}`);
    return slot;
  }

  /** Canonical text, as `CONFIG GET` prints it. */
  get(name: string): string {
    return this.slot(name).text;
  }

  num(name: string): number {
    return this.slot(name).number;
  }

  bool(name: string): boolean {
    return this.slot(name).text === 'yes';
  }

  list(name: string): string[] {
    const { text } = this.slot(name);
    return text === '' ? [] : text.split(' ');
  }

  /** Sets a directive to a value that the server has put into effect by itself. No listener is called. */
  reflect(name: string, text: string): void {
    put(this.slot(name), text);
  }

  /** Sets a directive to a value that follows from other directives. `CONFIG REWRITE` still writes the former value. */
  derive(name: string, text: string): void {
    const slot = this.slot(name);
    this.beforeDerived.set(slot.directive, this.textToWrite(slot.directive));
    put(slot, text);
  }

  /** Returns the value that the file or the command line gives, whatever was derived since, or else null. */
  stated(name: string): string | null {
    return this.isGiven(name) ? this.textToWrite(this.slot(name).directive) : null;
  }

  private textToWrite(directive: Directive): string {
    return this.beforeDerived.get(directive) ?? this.get(directive.name);
  }

  /** Returns true if the file or the command line sets this directive. */
  isGiven(name: string): boolean {
    return this.given.has(this.slot(name).directive);
  }

  /** Returns true if the directive has its default value, whether or not the configuration sets it. */
  isDefault(name: string): boolean {
    const { text, directive } = this.slot(name);
    return text === directive.initial;
  }

  /** The name of the directive that clients mean by this one; null if there is none. */
  nameOf(alias: string): string | null {
    return this.slots.get(alias.toLowerCase())?.directive.name ?? null;
  }

  /** Calls `fn` after each change of the directive. What it returns, if anything, refuses the change. */
  onChange(name: string, fn: Listener): void {
    const key = this.slot(name).directive.name;
    this.listeners.set(key, [...(this.listeners.get(key) ?? []), fn]);
  }

  /** Calls `apply` now, and again after each change of the directive. */
  follow(name: string, apply: () => void): void {
    apply();
    this.onChange(name, () => void apply());
  }

  /**
   * `CONFIG SET` of one or more pairs, as clients send them: all of them or none. Returns the text of the error reply,
   * or null.
   * @param local the client is on this machine, which `enable-protected-configs local` asks
   */
  set(pairs: readonly (readonly [name: string, value: string])[], local = false): string | null {
    const named = new Map<string, DirectiveValue>();
    for (const [name, value] of pairs) {
      const slot = this.slots.get(name.toLowerCase());
      if (slot === undefined) return `ERR Unknown option or number of arguments for CONFIG SET - '${name}'`;
      const { changeable } = slot.directive;
      // Setting a fixed directive to its current value is allowed, so that a program can write back all it has read.
      if (changeable === 'start' && value !== valueForClients(slot)) return refusal(name, "can't set immutable config");
      if (changeable === 'protected') {
        const who = this.get('enable-protected-configs');
        const may = who === 'yes' || (who === 'local' && local);
        return refusal(name, may ? "can't be changed while the server runs" : "can't set protected config");
      }
      if (named.has(name.toLowerCase())) return refusal(name, 'duplicate parameter');
      named.set(name.toLowerCase(), slot);
    }
    const before = new Map<DirectiveValue, string>();
    for (const [name, value] of pairs) {
      const slot = named.get(name.toLowerCase())!;
      const { directive } = slot;
      const read = readValue(directive, directive.file ? textOf(value) : value);
      if (read.refusal !== null) {
        for (const [slot, old] of before) put(slot, old);
        return refusal(name, read.refusal);
      }
      before.getOrInsert(slot, slot.text);
      put(slot, directive.merge?.(slot.text, read.value, false) ?? read.value);
    }
    for (const [name] of pairs) {
      const slot = named.get(name.toLowerCase())!;
      // A directive that names a file counts as changed even with the same text, since the file may have changed. So
      // does the default user's password.
      const isSame = slot.text === before.get(slot) && !slot.directive.file && slot.directive.name !== 'requirepass';
      const why = isSame ? null : this.announce(slot);
      if (why === null) continue;
      // Listeners that were called with the new values must be called again with the restored ones.
      // All values are restored first, because a listener may read several directives.
      const changed = [...before].filter(([slot, old]) => slot.text !== old);
      for (const [slot, old] of changed) put(slot, old);
      for (const [slot] of changed) this.announce(slot);
      return refusal(name, why);
    }
    for (const { directive } of named.values())
      if (directive.changeable === 'run') this.beforeDerived.delete(directive);
    return null;
  }

  private announce(slot: DirectiveValue): string | null {
    for (const fn of this.listeners.get(slot.directive.name) ?? []) {
      const why = fn(this);
      if (typeof why === 'string') return why;
    }
    return null;
  }

  /** Pairs for `CONFIG GET`. A name that is no pattern is returned as it was spelled. */
  match(patterns: readonly string[]): [name: string, value: string][] {
    const found = new Map<string, string>();
    for (const pattern of patterns) {
      if (!isPattern(pattern)) {
        const slot = this.slots.get(pattern.toLowerCase());
        if (slot !== undefined && !found.has(pattern)) found.set(pattern, valueForClients(slot));
        continue;
      }
      for (const [name, slot] of this.slots) {
        if (!found.has(name) && globMatch(pattern, name, true)) found.set(name, valueForClients(slot));
      }
    }
    return [...found];
  }

  /**
   * The text of the configuration file with the present values: lines keep their places and comments stay. A directive
   * without a line is added at the end if it differs from its default, or if something else sets it: an included file,
   * or the defaults of the image.
   */
  rewrite(oldText: string): string {
    const end = oldText.includes('\r\n') ? '\r\n' : '\n';
    const lines = oldText.split(/\r?\n/);
    if (lines.at(-1) === '') lines.pop();
    const out: string[] = [];
    const written = new Set<Directive>();
    const now = this.userLines();
    // A deleted user would come back from the included file that still has it. A line can only disable it.
    const gone = [...this.includedUsers].filter((name) => !now.some((line) => line.split(' ')[1] === name));
    const all = [...now, ...gone.map((name) => `${USER} ${name} off`)];
    let users = all.map((line) => line.split(' ').map(quotedRule).join(' '));
    for (const line of lines) {
      const words = trimBlanks(line).startsWith('#') ? null : splitInline(trimBlanks(line));
      const name = words?.[0]?.toLowerCase() ?? '';
      const directive = this.slots.get(name)?.directive;
      if (name === USER) {
        pushAll(out, users);
        users = [];
      } else if (directive === undefined) out.push(line);
      // what an included file sets as well must come after it
      else if (!written.has(directive) && !this.included.has(directive)) {
        written.add(directive);
        pushAll(out, this.linesFor(directive));
      }
    }
    const added = DIRECTIVES.filter(
      (d) => !written.has(d) && (this.given.has(d) || this.included.has(d) || this.textToWrite(d) !== d.initial),
    );
    if (added.length + users.length > 0) {
      if (!lines.includes(REWRITE_HEADING)) out.push(REWRITE_HEADING);
      for (const directive of added) pushAll(out, this.linesFor(directive));
      pushAll(out, users);
    }
    return out.join(end) + end;
  }

  private linesFor(directive: Directive): string[] {
    if (this.ofVariables.get(directive) === this.get(directive.name)) return [];
    const lines = this.textFor(directive).map(bytesOf);
    const mustClear = addsUp(directive) && this.included.has(directive) && this.get(directive.name) !== '';
    return mustClear ? [`${directive.name} ""`, ...lines] : lines;
  }

  private textFor(directive: Directive): string[] {
    const text = this.textToWrite(directive);
    if (directive.name === 'client-output-buffer-limit') {
      const words = text.split(' ');
      const lines: string[] = [];
      for (let i = 0; i < words.length; i += 4) {
        lines.push([directive.name, words[i], withUnit(words[i + 1]), withUnit(words[i + 2]), words[i + 3]].join(' '));
      }
      return lines;
    }
    if (directive.memory) return [`${directive.name} ${withUnit(text)}`];
    const lines = directive.name === 'linearizable-keys' ? splitGroups(text) : [text];
    if (directive.words && text !== '')
      return lines.map((line) => `${directive.name} ${line.split(' ').map(quoteWord).join(' ')}`);
    return [`${directive.name} ${quoteWord(text)}`];
  }
}

/** The directives whose words are the prefixes of keys. */
const OF_PREFIXES = ['linearizable-keys', 'colocated-keys'];
/** Not a directive with one value: there may be many. */
const USER = 'user';
const REWRITE_HEADING = '# Generated by CONFIG REWRITE';

/** Returns true if several lines of this directive accumulate, until a line with an empty value clears them. */
function addsUp({ merge }: Directive): boolean {
  return merge === appendRepeated || merge === appendGroups;
}

/**
 * Of several declarations of a user, the command line overrides the file, and a file overrides those that it includes.
 */
function withoutOverridden(users: readonly Setting[]): Setting[] {
  const rankOf = ({ depth = 0, isArgument }: Setting) => (isArgument && depth === 0 ? -1 : depth);
  const best = new Map<string, number>();
  for (const user of users) best.set(user.values[0], Math.min(rankOf(user), best.get(user.values[0]) ?? rankOf(user)));
  return users.filter((user) => rankOf(user) === best.get(user.values[0]));
}

function put(slot: DirectiveValue, text: string): void {
  slot.text = text;
  slot.number = numberOf(text);
}

/** A value as clients are sent it: each character is a byte. */
function valueForClients({ directive, text }: DirectiveValue): string {
  return directive.file || OF_PREFIXES.includes(directive.name) ? bytesOf(text) : text;
}

function refusal(name: string, why: string): string {
  return `ERR CONFIG SET failed (possibly related to argument '${name}') - ${why}`;
}

/** Bytes with the largest unit that divides them. */
function withUnit(bytes: string): string {
  if (bytes.endsWith('%')) return bytes;
  const n = BigInt(bytes);
  if (n === 0n) return '0';
  for (const [unit, name] of [
    [1n << 30n, 'gb'],
    [1n << 20n, 'mb'],
    [1n << 10n, 'kb'],
  ] as const) {
    if (n % unit === 0n) return `${n / unit}${name}`;
  }
  return bytes;
}

/** A word as a configuration file has it. */
export function quoteWord(word: string): string {
  if (/^[\x21-\x7e]+$/.test(word) && !/["'#\\]/.test(word)) return word;
  let s = '"';
  for (const c of word) {
    const code = c.charCodeAt(0);
    if (c === '"' || c === '\\') s += `\\${c}`;
    else if (c === '\n') s += '\\n';
    else if (c === '\r') s += '\\r';
    else if (c === '\t') s += '\\t';
    else if (code < 32 || (code > 126 && code < 256)) s += `\\x${code.toString(16).padStart(2, '0')}`;
    else s += c;
  }
  return `${s}"`;
}

/** Quotes an ACL rule for a configuration file. In a rule, `#` begins a password's hash and not a comment. */
function quotedRule(word: string): string {
  return /^[\x21-\x7e]+$/.test(word) && !/["'\\]/.test(word) ? word : quoteWord(word);
}

/** Directives whose values are compared with bytes from clients, and are therefore kept as latin1 strings. */
const BYTES = /^(user|requirepass|majority-keys|site-owner)\b/i;
/** Directives whose values are never shown in errors. */
export const SECRET = /^(user|requirepass|masterauth|primaryauth|cluster-(new-)?secret|tls-(client-)?key-file-pass)\b/i;

/** A directive with its values, as an error may show it. */
function shown(line: string): string {
  return SECRET.test(line) ? line.replace(/(?<=\s).*/s, '...') : line;
}

/** A directive's words as `Config` takes them, for callers that have them as text. */
export function asBytes(name: string, text: string): string {
  return BYTES.test(name) ? bytesOf(text) : text;
}

/** The reverse of `asBytes`. */
export function asText(name: string, word: string): string {
  return BYTES.test(name) ? textOf(word) : word;
}

const MAX_INCLUDE_DEPTH = 16;

/** A file and what is in it, a character a byte (`file-text`). */
export type IncludedFile = readonly [file: string, text: string];

/**
 * The settings of a configuration file, in order. `include` returns the files that a path stands for, or a pattern.
 * @param text a character a byte
 * @param file the name that errors give
 */
export function parseConfigText(
  text: string,
  include: (path: string) => readonly IncludedFile[],
  file = 'configuration',
  depth = 0,
): Setting[] {
  if (depth > MAX_INCLUDE_DEPTH) throw problem(file, 'include goes too deep; does a file include itself?');
  const settings: Setting[] = [];
  const lines = text.split('\n');
  for (let i = 0; i < lines.length; i++) {
    const bytes = trimBlanks(lines[i]);
    if (bytes === '' || bytes.startsWith('#')) continue;
    const line = BYTES.test(bytes) ? bytes : textOf(bytes);
    const where = `${file}:${i + 1}: '${shown(textOf(bytes))}'`;
    const words = splitInline(line);
    if (words === null) throw problem(where, 'Unbalanced quotes in configuration line');
    if (words.length === 0) continue;
    const name = words[0].toLowerCase();
    if (name === 'include') {
      if (words.length !== 2) throw problem(where, 'Bad directive or wrong number of arguments');
      let included: readonly IncludedFile[];
      try {
        included = include(words[1]);
      } catch (error) {
        throw problem(where, `can't read it: ${error instanceof Error ? error.message : String(error)}`);
      }
      for (const [name, text] of included) pushAll(settings, parseConfigText(text, include, name, depth + 1));
      continue;
    }
    settings.push({ name, values: words.slice(1), where, depth });
  }
  return settings;
}

export interface Arguments {
  /** The configuration file's path, `-` for standard input, or null. */
  file: string | null;
  settings: Setting[];
  help: boolean;
  version: boolean;
}

/**
 * The command line without the program, as redis-server takes it: `[conf-file] [--directive value ...]`. The first
 * directive may stand there without its dashes.
 */
export function parseArguments(argv: readonly string[]): Arguments {
  const parsed: Arguments = { file: null, settings: [], help: false, version: false };
  let i = 0;
  if (argv.length === 1) {
    if (argv[0] === '-h' || argv[0] === '--help') return { ...parsed, help: true };
    if (argv[0] === '-v' || argv[0] === '--version') return { ...parsed, version: true };
  }
  if (argv.length > 0 && (argv[0] === '-' || !argv[0].startsWith('-'))) parsed.file = argv[i++];
  // the word after a name is its value even when it begins with two dashes
  let current: Setting | null = null;
  for (; i < argv.length; i++) {
    const arg = argv[i];
    const wantsValue = current !== null && current.values.length === 0 && argv[i - 1].startsWith('--');
    if (arg.startsWith('--') && !wantsValue) {
      const words = splitInline(asBytes(arg.slice(2), arg.slice(2)));
      const where = `'--${shown(arg.slice(2))}'`;
      if (words === null || words.length === 0) throw problem(where, 'Bad directive or wrong number of arguments');
      current = { name: words[0].toLowerCase(), values: words.slice(1), where };
      parsed.settings.push(current);
      // `--save` with nothing behind it turns snapshots off
      if (current.name === 'save' && (argv[i + 1] ?? '--').startsWith('--')) current.values.push('');
    } else if (arg === '-' && i === argv.length - 1 && parsed.file === null) parsed.file = '-';
    else if (current === null) {
      current = { name: arg.toLowerCase(), values: [], where: `'${arg}'` };
      parsed.settings.push(current);
    } else {
      current.values.push(asBytes(current.name, arg));
      if (!SECRET.test(current.name)) current.where += ` '${arg}'`;
    }
  }
  return parsed;
}
