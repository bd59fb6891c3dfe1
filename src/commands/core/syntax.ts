/**
 * Parses the syntax string of a command into the argument maps that `COMMAND DOCS` prints.
 *
 * The notation is that of Redis's documentation: `key [NX | XX] [EX seconds] <LEFT | RIGHT> [member [member ...]]`.
 * Words in upper case are tokens, and other words are argument names. `[...]` is optional, and `<a | b>` is a choice. A
 * bracket that repeats the preceding arguments and ends in `...` (or is just `[...]`) makes those arguments repeatable.
 * An argument's type is looked up by its name in `USUAL`. `name:type` sets another type, and `name:<a | b>` or
 * `name:TOKEN` names a choice or a token.
 */

export type ArgumentType =
  'string' | 'integer' | 'double' | 'key' | 'pattern' | 'unix-time' | 'pure-token' | 'oneof' | 'block';

export interface Argument {
  name: string;
  type: ArgumentType;
  token?: string;
  /** For a key argument, the index of its key specification. */
  keySpec?: number;
  optional?: boolean;
  multiple?: boolean;
  multipleToken?: boolean;
  arguments?: Argument[];
}

const TYPES: Record<string, ArgumentType> = {};
const USUAL: [ArgumentType, string][] = [
  ['key', 'key key1 key2 destkey destination source newkey sourcekey'],
  [
    'integer',
    'seconds milliseconds count offset start stop end index increment decrement numkeys cursor numreplicas port ' +
      'client-id len length rank num-matches maxlen slot start-slot end-slot destination-db db bit position size ' +
      'min-idle-time ms timeout protover version bits ttl frequency index1 index2 numfields numids numlocal',
  ],
  ['double', 'longitude latitude radius width height score'],
  ['pattern', 'pattern'],
  ['unix-time', 'unix-time-seconds unix-time-milliseconds'],
];
for (const [type, names] of USUAL) for (const name of names.split(' ')) TYPES[name] = type;

const KNOWN: ReadonlySet<string> = new Set(['string', 'integer', 'double', 'key', 'pattern', 'unix-time']);

/** Redis's names for common choices, by their alternatives. */
const CHOICES: Record<string, string> = {
  'nx|xx': 'condition',
  'gt|lt': 'comparison',
  'asc|desc': 'order',
  'byte|bit': 'unit',
  'before|after': 'where',
  'left|right': 'where',
  'min|max': 'where',
  'on|off': 'status',
  'yes|no': 'mode',
  'write|all': 'mode',
  'async|sync': 'flush_type',
  'nosave|save': 'save_selector',
  'on|off|skip': 'action',
  'wrap|sat|fail': 'overflow',
  'm|km|ft|mi': 'unit',
  'sum|min|max': 'aggregate',
  'sum|min|max|count': 'aggregate',
  'timeout|error': 'unblock_type',
  'maxlen|minid': 'strategy',
  'equal|approximately': 'operator',
  'auto_id|id': 'id_or_auto',
  'id|new_id': 'id',
};

/** Redis's names for blocks of arguments, by the joined names of the arguments in the block. */
const BLOCKS: Record<string, string> = {
  count_withvalues: 'options',
  count_withscores: 'options',
  strategy_operator_threshold_count: 'trim',
  'min-idle-time_start_end_count_consumer': 'filters',
  key_id: 'streams',
  numfields_field: 'fields',
  numfields_field_value: 'fields',
  numids_id: 'ids',
  count_any: 'count',
  radius_unit: 'circle',
  width_height_unit: 'box',
};

/** Tokens that apply only to the next argument, instead of to all arguments that follow. */
const OF_ONE: ReadonlySet<string> = new Set(['BYBOX']);

/** Argument names for the tokens that are symbols. */
const SIGNS: Record<string, string> = {
  '""': 'empty',
  '=': 'equal',
  '~': 'approximately',
  '*': 'auto_id',
  $: 'new_id',
};

/** Returns the syntax string without the type and name annotations that only the parser needs. */
export function plainSyntax(syntax: string): string {
  return syntax
    .replace(/\w+:(?=<|[A-Z]+\b)/g, '')
    .replace(/<(<[^<>]*>[^<>]*)>/g, '$1')
    .replace(/([\w/-]+):([a-z-]+)/g, (all, name, type) => (KNOWN.has(type) ? name : all));
}

/** Parses a command's syntax string. `keySpecs` is the number of the command's key specifications. */
export function parseSyntax(syntax: string, keySpecs = 1): Argument[] {
  const words = syntax.match(/\[|\]|<|>|\||\.\.\.|[^\s[\]<>|]+/g) ?? [];
  const parser = new Parser(words, keySpecs);
  const list = parser.sequence();
  parser.end();
  return list;
}

const NAMED_TOKEN = /^[a-z]+:[A-Z]+$/;

class Parser {
  private at = 0;
  private keys = 0;
  private readonly words: string[];
  private readonly keySpecs: number;

  constructor(words: string[], keySpecs: number) {
    this.words = words;
    this.keySpecs = keySpecs;
  }

  end(): void {
    if (this.at < this.words.length) throw new Error(`unexpected ${this.words[this.at]}`);
  }

  private peek(): string | undefined {
    return this.words[this.at];
  }

  private expect(wanted: string): void {
    if (this.words[this.at] !== wanted) throw new Error(`expected ${wanted}, found ${this.words[this.at]}`);
    this.at++;
  }

  /** Reads arguments up to a closing bracket, a bar or the end. */
  sequence(): Argument[] {
    const list: Argument[] = [];
    for (;;) {
      const word = this.peek();
      if (word === undefined || word === ']' || word === '>' || word === '|' || word === '...') return list;
      if (word === '[') this.bracket(list);
      else if (word === '<') list.push(this.choice());
      else if (word.endsWith(':')) list.push(this.namedChoice());
      else if (isToken(word)) list.push(this.token());
      else if (NAMED_TOKEN.test(word)) list.push(this.namedToken());
      else list.push(this.name());
    }
  }

  private alternatives(): Argument[][] {
    const all = [this.sequence()];
    while (this.peek() === '|') {
      this.expect('|');
      all.push(this.sequence());
    }
    return all;
  }

  private bracket(list: Argument[]): void {
    this.expect('[');
    const keysBefore = this.keys;
    const alternatives = this.alternatives();
    const repeats = this.peek() === '...';
    if (repeats) this.expect('...');
    this.expect(']');
    if (repeats && alternatives.length === 1 && alternatives[0].length === 0 && list.length > 0) {
      list[list.length - 1].multiple = true;
      return;
    }
    if (repeats && alternatives.length === 1 && this.repeat(list, alternatives[0])) {
      // The repeated keys use the same key specifications as the keys before the bracket.
      this.keys = keysBefore;
      return;
    }
    const one = this.together(alternatives);
    list.push({ ...one, optional: true, ...(repeats ? { multiple: true } : {}) });
  }

  /** Handles `a b [a b ...]` by making the preceding arguments repeatable. Returns false for any other bracket. */
  private repeat(list: Argument[], content: Argument[]): boolean {
    const before = list.slice(-content.length);
    if (content.length === 0 || before.length < content.length) return false;
    if (before.some((a, i) => a.name !== content[i].name || a.token !== content[i].token)) return false;
    if (content.length === 1) {
      before[0].multiple = true;
      if (before[0].token !== undefined && before[0].type !== 'pure-token') before[0].multipleToken = true;
    } else {
      list.length -= content.length;
      list.push({ ...block(before), multiple: true });
    }
    return true;
  }

  private choice(): Argument {
    this.expect('<');
    const alternatives = this.alternatives();
    this.expect('>');
    return this.together(alternatives);
  }

  private namedChoice(): Argument {
    const name = this.words[this.at++].slice(0, -1);
    return { ...this.choice(), name };
  }

  private namedToken(): Argument {
    const [name, token] = this.words[this.at++].split(':');
    return { name, type: 'pure-token', token };
  }

  private together(alternatives: Argument[][]): Argument {
    const each = alternatives.map((list) => (list.length === 1 ? list[0] : block(list)));
    if (each.length === 1) return each[0];
    const signature = each.map((a) => a.name).join('|');
    const expiration = each.some((a) => a.token === 'EX' || a.token === 'EXAT');
    return {
      name: CHOICES[signature] ?? (expiration ? 'expiration' : each.map((a) => a.name).join('_or_')),
      type: 'oneof',
      arguments: each,
    };
  }

  /** Reads a token with its arguments: none, one, or several (a block). */
  private token(): Argument {
    const token = this.words[this.at++];
    if (this.peek() === '<') return { ...this.choice(), token };
    const list: Argument[] = [];
    if (this.peek() === '[') {
      this.bracket(list);
      return { name: token.toLowerCase(), type: 'block', token, arguments: list };
    }
    for (;;) {
      const word = this.peek();
      if (word === '[' && list.length > 0 && this.repeatsNext(list)) this.bracket(list);
      else if (word === undefined || /^[[\]<>|]$|^\.\.\.$/.test(word) || isToken(word)) break;
      else list.push(this.name());
      if (OF_ONE.has(token)) break;
    }
    if (list.length === 0) return { name: SIGNS[token] ?? token.toLowerCase(), type: 'pure-token', token };
    if (list.length === 1) return { ...list[0], token };
    return { ...block(list), token };
  }

  /** Returns true if the next bracket begins with the name of one of the token's arguments and ends in `...`. */
  private repeatsNext(list: Argument[]): boolean {
    const close = this.words.indexOf(']', this.at);
    const [name] = typed(this.words[this.at + 1]);
    return close > 0 && this.words[close - 1] === '...' && list.some((a) => a.name === name);
  }

  private name(): Argument {
    const [name, type] = typed(this.words[this.at++]);
    const argument: Argument = { name, type };
    // SORT's patterns name keys, and all of them belong to the second key specification.
    if (type === 'pattern' && this.keySpecs > 1) {
      argument.keySpec = 1;
      this.keys = 2;
    }
    if (type === 'key' && this.keySpecs > 0) argument.keySpec = Math.min(this.keys++, this.keySpecs - 1);
    return argument;
  }
}

function typed(word: string): [name: string, type: ArgumentType] {
  const colon = word.lastIndexOf(':');
  if (colon > 0 && KNOWN.has(word.slice(colon + 1)))
    return [word.slice(0, colon), word.slice(colon + 1) as ArgumentType];
  return [word, TYPES[word] ?? 'string'];
}

function isToken(word: string): boolean {
  return !/[a-z]/.test(word);
}

function block(list: Argument[]): Argument {
  const name = list.map((a) => a.name).join('_');
  return { name: BLOCKS[name] ?? name, type: 'block', arguments: list };
}
