/**
 * Implements the Lua library `cjson`, with the same settings and error texts as lua-cjson 2.1.0.
 *
 * In Redis the settings of a script also apply to later scripts. Here each run starts with the defaults, so that it
 * makes no difference which node runs a script.
 */
import { formatDigits } from '../base/double.ts';
import { BOOLEAN, GLOBALS, MAX_INT, NIL, NUMBER, POINTER, STRING, TABLE } from './layout.ts';
import type { Machine } from './machine.ts';
import { parsed, parseNumber } from './numbers.ts';
import { Output } from './output.ts';
import type { HostFunction } from './value-writer.ts';

const TYPE_NAMES = ['nil', 'boolean', 'userdata', 'number', 'string', 'table', 'function', 'userdata', 'thread'];
/** A table whose metatable has this field is an array, even if it is empty. */
const ARRAY_FLAG = '__is_cjson_array';

class Settings {
  sparseConvert = 0;
  sparseRatio = 2;
  sparseSafe = 10;
  encodeDepth = 1000;
  decodeDepth = 1000;
  /** How NaN and infinity are encoded: 0 refuses them, 1 writes their names, and 2 writes `null`. */
  encodeInvalid = 0;
  decodeInvalid = 1;
  precision = 14;
  keepBuffer = 1;
  marksArrays = 0;
}

/** The escape sequence for each byte that a JSON string can't contain literally. */
const ESCAPES: (string | undefined)[] = Array.from({ length: 32 }, (_, c) => `\\u${c.toString(16).padStart(4, '0')}`);
for (const [c, text] of Object.entries({ 8: '\\b', 9: '\\t', 10: '\\n', 12: '\\f', 13: '\\r', 34: '\\"', 47: '\\/' }))
  ESCAPES[Number(c)] = text;
ESCAPES[92] = '\\\\';
ESCAPES[127] = '\\u007f';

type Token = 'value' | 'string' | 'error' | keyof typeof TOKEN_NAMES;
const TOKEN_NAMES = {
  '{': 'T_OBJ_BEGIN',
  '}': 'T_OBJ_END',
  '[': 'T_ARR_BEGIN',
  ']': 'T_ARR_END',
  ':': 'T_COLON',
  ',': 'T_COMMA',
  end: 'T_END',
};
const ESCAPED: Record<string, number> = { '"': 34, '\\': 92, '/': 47, b: 8, t: 9, n: 10, f: 12, r: 13 };

export class Cjson {
  private readonly m: Machine;
  private readonly out: Output;
  private readonly unescaped: Output;
  /** The settings of `cjson` itself and of each library made by `cjson.new`. */
  private settings: Settings[] = [new Settings()];

  constructor(m: Machine, out: Output) {
    this.m = m;
    this.out = out;
    this.unescaped = new Output(m);
  }

  /** Restores the defaults before each run. */
  begin(): void {
    this.settings = [new Settings()];
  }

  /** Creates the library's table, and leaves it on the stack. Its functions use the settings with the index `n`. */
  open(L: number, n = 0): number {
    const { m } = this;
    m.ex.lua_createtable(L, 0, 0);
    for (const [name, run] of Object.entries(this.functions)) {
      m.pushFunction(L, run, n);
      m.ex.lua_setfield(L, -2, m.text(name));
    }
    m.pushNull(L);
    m.ex.lua_setfield(L, -2, m.text('null'));
    m.pushString(L, 'cjson');
    m.ex.lua_setfield(L, -2, m.text('_NAME'));
    m.pushString(L, '2.1.0');
    m.ex.lua_setfield(L, -2, m.text('_VERSION'));
    return 1;
  }

  private of(L: number): Settings {
    return this.settings[this.m.upvalue(L, 1)] ?? this.settings[0];
  }

  private readonly functions: Record<string, HostFunction> = {
    encode: (L) => {
      const { m, out } = this;
      if (m.count(L) !== 1) m.failArgument(L, 1, 'expected 1 argument');
      out.begin(L);
      this.encode(L, this.of(L), m.at(L, 1), 0);
      return out.result(L);
    },
    decode: (L) => this.decode(L),
    encode_sparse_array: (L) => {
      const s = this.arguments(L, 3);
      this.choice(L, s, 1, 'sparseConvert', ['off', 'on']);
      this.integer(L, s, 2, 'sparseRatio', 0, MAX_INT);
      this.integer(L, s, 3, 'sparseSafe', 0, MAX_INT);
      return 3;
    },
    encode_max_depth: (L) => this.integer(L, this.arguments(L, 1), 1, 'encodeDepth', 1, MAX_INT),
    decode_max_depth: (L) => this.integer(L, this.arguments(L, 1), 1, 'decodeDepth', 1, MAX_INT),
    encode_number_precision: (L) => this.integer(L, this.arguments(L, 1), 1, 'precision', 1, 14),
    encode_keep_buffer: (L) => this.choice(L, this.arguments(L, 1), 1, 'keepBuffer', ['off', 'on']),
    encode_invalid_numbers: (L) => this.choice(L, this.arguments(L, 1), 1, 'encodeInvalid', ['off', 'on', 'null']),
    decode_invalid_numbers: (L) => this.choice(L, this.arguments(L, 1), 1, 'decodeInvalid', ['off', 'on']),
    decode_array_with_array_mt: (L) => this.choice(L, this.arguments(L, 1), 1, 'marksArrays', ['off', 'on']),
    new: (L) => this.open(L, this.settings.push(new Settings()) - 1),
  };

  private arguments(L: number, n: number): Settings {
    const { m } = this;
    if (m.count(L) > n) m.failArgument(L, n + 1, 'found too many arguments');
    while (m.count(L) < n) m.pushNil(L);
    return this.of(L);
  }

  private integer(L: number, s: Settings, i: number, name: keyof Settings, min: number, max: number): number {
    const { m } = this;
    if (m.type(m.at(L, i)) !== NIL) {
      const x = m.ex.luaL_checkinteger(L, i);
      if (x < min || x > max) m.failArgument(L, 1, `expected integer between ${min} and ${max}`);
      s[name] = x;
    }
    m.pushNumber(L, s[name]);
    return 1;
  }

  private choice(L: number, s: Settings, i: number, name: keyof Settings, words: string[]): number {
    const { m } = this;
    const value = m.at(L, i);
    if (m.type(value) === BOOLEAN) s[name] = m.word(value);
    else if (m.type(value) !== NIL) {
      const word = m.string(m.stringArgument(L, i));
      const n = words.indexOf(word);
      if (n < 0) m.failArgument(L, i, `invalid option '${word}'`);
      s[name] = n;
    }
    if (s[name] < 2) m.pushBoolean(L, s[name] === 1);
    else m.pushString(L, words[s[name]]);
    return 1;
  }

  // Encoding

  private refuse(L: number, type: number, reason: string): never {
    return this.m.fail(L, `Cannot serialise ${TYPE_NAMES[type]}: ${reason}`);
  }

  private encodeString(value: number): void {
    const { m, out } = this;
    const { u8 } = m;
    const from = m.bytesAt(value);
    const end = from + m.length(value);
    out.ensure(end - from + 2);
    out.buf[out.pos++] = 34;
    for (let at = from; at < end; at++) {
      const c = u8[at];
      const escaped = ESCAPES[c];
      if (escaped === undefined) out.buf[out.pos++] = c;
      else {
        out.rawStr(escaped);
        out.ensure(end - at);
      }
    }
    out.u8(34);
  }

  private encodeNumber(L: number, s: Settings, x: number): void {
    const { out } = this;
    if (Number.isFinite(x) || (s.encodeInvalid === 1 && !Number.isNaN(x))) out.rawStr(formatDigits(x, s.precision));
    else if (s.encodeInvalid === 0) this.refuse(L, NUMBER, 'must not be NaN or Inf');
    else out.rawStr(s.encodeInvalid === 1 ? 'nan' : 'null');
  }

  /** Returns the highest index of a table that is encoded as an array, or -1 if the table is encoded as an object. */
  private arrayLength(L: number, s: Settings, table: number): number {
    const { m } = this;
    let max = 0;
    let items = 0;
    const array = m.pairs(table, (index, key) => {
      const n = key === 0 ? index : m.type(key) === NUMBER ? m.number(key) : 0;
      if (n < 1 || Math.floor(n) !== n) return false;
      // The original library casts the index to a C `int`, which turns one that is too large into the lowest integer.
      if (n > max) max = n > MAX_INT ? -MAX_INT - 1 : n;
      items++;
      return true;
    });
    if (!array) return -1;
    if (s.sparseRatio > 0 && max > items * s.sparseRatio && max > s.sparseSafe) {
      if (s.sparseConvert === 0) this.refuse(L, TABLE, 'excessively sparse array');
      return -1;
    }
    return max;
  }

  private encode(L: number, s: Settings, value: number, depth: number): void {
    const { m, out } = this;
    const type = value === 0 ? NIL : m.type(value);
    if (type === STRING) this.encodeString(value);
    else if (type === NUMBER) this.encodeNumber(L, s, m.number(value));
    else if (type === BOOLEAN) out.rawStr(m.word(value) === 0 ? 'false' : 'true');
    else if (type === NIL || (type === POINTER && m.word(value) === 0)) out.rawStr('null');
    else if (type !== TABLE) this.refuse(L, type, 'type not supported');
    else this.encodeTable(L, s, m.word(value), depth + 1);
  }

  private isMarkedArray(table: number): boolean {
    const { m } = this;
    const flag = m.metatable(table) === 0 ? 0 : m.field(m.metatable(table), ARRAY_FLAG);
    return flag !== 0 && (m.type(flag) !== BOOLEAN || m.word(flag) !== 0);
  }

  /** Returns what Lua's `#` gives for the table. `lua_objlen` is not exported, so this calls `table.getn`. */
  private lengthOf(L: number, table: number): number {
    const { m } = this;
    m.ex.lua_getfield(L, GLOBALS, m.text('table'));
    m.ex.lua_getfield(L, -1, m.text('getn'));
    m.pushObject(L, TABLE, table);
    if (m.ex.lua_pcall(L, 1, 1, 0) !== 0) m.raise(L);
    const n = m.number(m.at(L, -1));
    m.ex.lua_settop(L, -3);
    return n;
  }

  private encodeTable(L: number, s: Settings, table: number, depth: number): void {
    const { m, out } = this;
    if (depth > s.encodeDepth || depth > MAX_DEPTH) m.fail(L, `Cannot serialise, excessive nesting (${depth})`);
    m.countLoopTurn();
    const isMarked = this.isMarkedArray(table);
    const n = isMarked ? this.lengthOf(L, table) : this.arrayLength(L, s, table);
    if (n > 0 || isMarked) {
      out.u8(91);
      for (let i = 1; i <= n; i++) {
        if (i > 1) out.u8(44);
        this.encode(L, s, m.element(table, i), depth);
      }
      out.u8(93);
      return;
    }
    out.u8(123);
    let first = true;
    m.pairs(table, (index, key, value) => {
      if (!first) out.u8(44);
      first = false;
      const type = key === 0 ? NUMBER : m.type(key);
      if (type === NUMBER) {
        out.u8(34);
        this.encodeNumber(L, s, key === 0 ? index : m.number(key));
        out.u8(34);
      } else if (type === STRING) this.encodeString(key);
      else this.refuse(L, type, 'table key must be a number or string');
      out.u8(58);
      this.encode(L, s, value, depth);
      return true;
    });
    out.u8(125);
  }

  // The decoder reads directly from the string in the machine's memory, which ends with a zero byte.

  private start = 0;
  private at = 0;
  /** The last token's position, and what was wrong with it. */
  private tokenAt = 0;
  private wrong = '';
  private depth = 0;

  private decode(L: number): number {
    const { m } = this;
    if (m.count(L) !== 1) m.failArgument(L, 1, 'expected 1 argument');
    const s = this.of(L);
    const text = m.stringArgument(L, 1);
    const at = m.bytesAt(text);
    this.start = this.at = at;
    this.depth = 0;
    if (m.length(text) >= 2 && (m.u8[at] === 0 || m.u8[at + 1] === 0))
      m.fail(L, 'JSON parser does not support UTF-16 or UTF-32');
    m.countCopiedBytes(m.length(text));
    this.value(L, s, this.token(L, s));
    const last = this.token(L, s);
    if (last !== 'end') this.unexpected(L, 'the end', last);
    return 1;
  }

  private unexpected(L: number, expected: string, token: Token): never {
    let found = this.wrong;
    if (token === 'string') found = 'T_STRING';
    else if (token !== 'error' && token !== 'value') found = TOKEN_NAMES[token];
    return this.m.fail(L, `Expected ${expected} but found ${found} at character ${this.tokenAt - this.start + 1}`);
  }

  private error(reason: string): Token {
    this.wrong = reason;
    this.tokenAt = this.at;
    return 'error';
  }

  /**
   * Reads the next token. The value of a string or a 'value' is on the stack afterwards; for a 'value', `wrong` is the
   * name of its type.
   */
  private token(L: number, s: Settings): Token {
    const { m } = this;
    const { u8 } = m;
    let c = u8[this.at];
    while (c === 32 || (c >= 9 && c <= 13 && c !== 11 && c !== 12)) c = u8[++this.at];
    this.tokenAt = this.at;
    if (c === 0) return 'end';
    if (c === 34) return this.string(L);
    if (c === 45 || (c >= 48 && c <= 57)) {
      if (s.decodeInvalid === 0 && this.isInvalidNumber()) return this.error('invalid number');
      return this.number(L);
    }
    const character = String.fromCharCode(c);
    if (character in TOKEN_NAMES) {
      this.at++;
      return character as Token;
    }
    if (this.word('true') || this.word('false')) {
      m.pushBoolean(L, c === 116);
      this.wrong = 'T_BOOLEAN';
      return 'value';
    }
    if (this.word('null')) {
      m.pushNull(L);
      this.wrong = 'T_NULL';
      return 'value';
    }
    if ('iInN+'.includes(character) && s.decodeInvalid !== 0 && this.isInvalidNumber()) return this.number(L);
    return this.error('invalid token');
  }

  private word(word: string): boolean {
    for (let i = 0; i < word.length; i++) if (this.m.u8[this.at + i] !== word.charCodeAt(i)) return false;
    this.at += word.length;
    return true;
  }

  private number(L: number): Token {
    const n = parseNumber(this.m.u8, this.at, this.m.u8.length);
    if (n === 0) return this.error('invalid number');
    this.at += n;
    this.m.pushNumber(L, parsed);
    this.wrong = 'T_NUMBER';
    return 'value';
  }

  /** Returns true for a number that strtod accepts but JSON does not: a plus sign, leading zeros, hex, or infinity. */
  private isInvalidNumber(): boolean {
    return /^(?:\+|-?(?:0[xX\d]|inf|nan))/i.test(this.m.u8.latin1Slice(this.at, this.at + 4));
  }

  private string(L: number): Token {
    const { m } = this;
    const { u8 } = m;
    let at = ++this.at;
    while (u8[at] !== 34 && u8[at] !== 92 && u8[at] !== 0) at++;
    if (u8[at] === 34) {
      m.ex.lua_pushlstring(L, this.at, at - this.at);
      this.at = at + 1;
      return 'string';
    }
    const out = this.unescaped;
    out.begin(L);
    for (;;) {
      out.copy(u8, this.at, at);
      this.at = at;
      const c = u8[at];
      if (c === 34) break;
      if (c === 0) return this.error('unexpected end of string');
      if (u8[at + 1] === 117) {
        if (!this.unicode()) return this.error('invalid unicode escape code');
      } else {
        const meant = ESCAPED[String.fromCharCode(u8[at + 1])];
        if (meant === undefined) return this.error('invalid escape code');
        out.u8(meant);
        this.at += 2;
      }
      at = this.at;
      while (u8[at] !== 34 && u8[at] !== 92 && u8[at] !== 0) at++;
    }
    this.at++;
    out.result(L);
    return 'string';
  }

  private hex4(at: number): number {
    const digits = this.m.u8.latin1Slice(at, at + 4);
    return /^[\da-fA-F]{4}$/.test(digits) ? Number.parseInt(digits, 16) : -1;
  }

  /** Decodes `\uXXXX`, or a surrogate pair of them, to UTF-8. */
  private unicode(): boolean {
    const { u8 } = this.m;
    let code = this.hex4(this.at + 2);
    if (code < 0) return false;
    let length = 6;
    if ((code & 0xf800) === 0xd800) {
      if ((code & 0x400) !== 0 || u8[this.at + 6] !== 92 || u8[this.at + 7] !== 117) return false;
      const low = this.hex4(this.at + 8);
      if (low < 0 || (low & 0xfc00) !== 0xdc00) return false;
      code = (((code & 0x3ff) << 10) | (low & 0x3ff)) + 0x10000;
      length = 12;
    }
    this.unescaped.bytes(Buffer.from(String.fromCodePoint(code)));
    this.at += length;
    return true;
  }

  private value(L: number, s: Settings, token: Token): void {
    if (token === '{') this.object(L, s);
    else if (token === '[') this.array(L, s);
    else if (token !== 'string' && token !== 'value') this.unexpected(L, 'value', token);
  }

  private descend(L: number, s: Settings): void {
    if (++this.depth > s.decodeDepth || this.depth > MAX_DEPTH)
      this.m.fail(L, `Found too many nested data structures (${this.depth}) at character ${this.at - this.start}`);
    this.m.reserve(L, 4);
    this.m.ex.lua_createtable(L, 0, 0);
  }

  private object(L: number, s: Settings): void {
    this.descend(L, s);
    let token = this.token(L, s);
    for (let more = token !== '}'; more;) {
      if (token !== 'string') this.unexpected(L, 'object key string', token);
      token = this.token(L, s);
      if (token !== ':') this.unexpected(L, 'colon', token);
      this.value(L, s, this.token(L, s));
      this.m.ex.lua_rawset(L, -3);
      token = this.token(L, s);
      more = token !== '}';
      if (more && token !== ',') this.unexpected(L, 'comma or object end', token);
      if (more) token = this.token(L, s);
    }
    this.depth--;
  }

  /** Marks the table on top of the stack. `lua_setmetatable` is not exported, so this calls Lua's `setmetatable`. */
  private markArray(L: number): void {
    const { m } = this;
    m.reserve(L, 4);
    m.ex.lua_getfield(L, GLOBALS, m.text('setmetatable'));
    m.ex.lua_pushvalue(L, -2);
    m.ex.lua_createtable(L, 0, 1);
    m.pushBoolean(L, true);
    m.ex.lua_setfield(L, -2, m.text(ARRAY_FLAG));
    m.readOnly(m.word(m.at(L, -1)), true);
    if (m.ex.lua_pcall(L, 2, 0, 0) !== 0) m.raise(L);
  }

  private array(L: number, s: Settings): void {
    this.descend(L, s);
    if (s.marksArrays === 1) this.markArray(L);
    let token = this.token(L, s);
    let more = token !== ']';
    for (let i = 1; more; i++) {
      this.value(L, s, token);
      this.m.ex.lua_rawseti(L, -2, i);
      token = this.token(L, s);
      more = token !== ']';
      if (more && token !== ',') this.unexpected(L, 'comma or array end', token);
      if (more) token = this.token(L, s);
    }
    this.depth--;
  }
}

/** The deepest nesting that is encoded, even if `encode_max_depth` is higher. */
export const MAX_DEPTH = 2000;
