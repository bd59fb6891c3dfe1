/**
 * Builds the globals of scripts, which are Lua's library with Redis's changes, and without access to files, processes
 * and environments. A script can leave nothing behind for the next one. Integers have 64 bits, as in Redis's Lua,
 * although the module's C code has only 32.
 */
import { SeededNumbers } from '../base/seeded-numbers.ts';
import type { Cjson } from './cjson.ts';
import { GLOBALS, MAX_INT, NIL, NUMBER, POINTER, REGISTRY, STRING, TABLE, THREAD } from './layout.ts';
import type { Machine } from './machine.ts';
import { toInt64, toUint64 } from './numbers.ts';
import type { HostFunction } from './value-writer.ts';

const REMOVED = ['dofile', 'loadfile', 'print', 'getfenv', 'setfenv', 'newproxy'];
/** The most results that a C function may put on Lua's stack. */
const MAX_RESULTS = 8000;

export class Sandbox {
  private readonly m: Machine;
  private readonly random: Random;
  /** The coroutine that the script runs in. The script does not see it as one. */
  thread = 0;
  private readonly globals: number;

  constructor(m: Machine, random: Random, libraries: Record<string, Record<string, HostFunction>>, cjson: Cjson) {
    this.m = m;
    this.random = random;
    const { ex, L } = m;
    for (const open of [ex.luaopen_base, ex.luaopen_table, ex.luaopen_string, ex.luaopen_math]) open(L);
    ex.lua_settop(L, 0);
    for (const name of REMOVED) this.set(GLOBALS, name, () => m.pushNil(L));
    this.change('_G', this.base());
    this.change('coroutine', { running: (state) => this.runningCoroutine(state) });
    this.change('string', {
      format: this.format(this.native('string', 'format')),
      // Lua's own `rep` is slow, because it copies byte by byte.
      rep: (state) => {
        const text = m.stringArgument(state, 1);
        const n = this.int(state, 2);
        if (n > 0 && m.length(text) > 0) m.pushRepeated(state, text, n);
        else m.pushString(state, '');
        return 1;
      },
    });
    this.change('math', { random: (state) => this.nextRandom(state), randomseed: (state) => this.seed(state) });
    for (const [name, functions] of Object.entries(libraries)) {
      ex.lua_createtable(L, 0, 0);
      ex.lua_setfield(L, GLOBALS, m.text(name));
      this.change(name, functions);
    }
    cjson.open(L);
    ex.lua_setfield(L, GLOBALS, m.text('cjson'));
    ex.lua_pushvalue(L, GLOBALS);
    this.globals = m.word(m.at(L, -1));
    ex.lua_settop(L, 0);
  }

  constants(library: string, values: Record<string, number | string>): void {
    const { m } = this;
    m.ex.lua_getfield(m.L, GLOBALS, m.text(library));
    for (const [name, value] of Object.entries(values))
      this.set(-2, name, () => (typeof value === 'number' ? m.pushNumber(m.L, value) : m.pushString(m.L, value)));
    m.ex.lua_settop(m.L, 0);
  }

  /** Gives a library a second name. */
  alias(library: string, name: string): void {
    const { m } = this;
    this.set(GLOBALS, name, () => m.ex.lua_getfield(m.L, GLOBALS, m.text(library)));
  }

  /** Makes it an error to read an unknown name from the table on top of the stack. */
  refuseUnknownNames(): void {
    const { m } = this;
    const { ex, L } = m;
    // `lua_setmetatable` is not exported, so this calls Lua's `setmetatable(table, metatable)`.
    ex.lua_getfield(L, GLOBALS, m.text('setmetatable'));
    ex.lua_pushvalue(L, -2);
    ex.lua_createtable(L, 0, 1);
    this.set(-2, '__index', () => m.pushFunction(L, (state) => this.unknownGlobal(state)));
    ex.lua_pcall(L, 2, 0, 0);
  }

  /** Makes everything that can be reached from the globals read-only, and reading an unknown global an error. */
  lock(): void {
    const { m } = this;
    const { ex, L } = m;
    ex.lua_pushvalue(L, GLOBALS);
    this.refuseUnknownNames();
    // All strings share one metatable, which must be read-only too.
    ex.lua_getfield(L, GLOBALS, m.text('getmetatable'));
    m.pushString(L, '');
    ex.lua_pcall(L, 1, 1, 0);
    this.protect(m.word(m.at(L, -1)));
    this.protect(this.globals);
    ex.lua_settop(L, 0);
  }

  private protect(table: number): void {
    const { m } = this;
    if (m.isReadOnly(table)) return;
    m.readOnly(table, true);
    m.pairs(table, (_index, _key, value) => {
      if (m.type(value) === TABLE) this.protect(m.word(value));
      return true;
    });
    const metatable = m.metatable(table);
    if (metatable !== 0) this.protect(metatable);
  }

  /** Sets a global to the value on top of the stack. Scripts can't do that. */
  setGlobal(name: string): void {
    const { m } = this;
    m.readOnly(this.globals, false);
    m.ex.lua_setfield(m.L, GLOBALS, m.text(name));
    m.readOnly(this.globals, true);
  }

  private set(table: number, name: string, push: () => void): void {
    push();
    this.m.ex.lua_setfield(this.m.L, table, this.m.text(name));
  }

  /** Adds host functions to a library. As in Lua, the globals are the library `_G`. */
  private change(library: string, functions: Record<string, HostFunction>): void {
    const { m } = this;
    const { ex, L } = m;
    ex.lua_getfield(L, GLOBALS, m.text(library));
    for (const [name, run] of Object.entries(functions)) this.set(-2, name, () => m.pushFunction(L, run));
    ex.lua_settop(L, 0);
  }

  /** Returns a C function of Lua's library, which a host function can call with its own stack. */
  private native(library: string, name: string): HostFunction {
    const { m } = this;
    const { ex, L } = m;
    ex.lua_getfield(L, GLOBALS, m.text(library));
    ex.lua_getfield(L, -1, m.text(name));
    const run = ex.functionTable.get(m.libraryFunctionIndex(m.at(L, -1)));
    // The registry keeps the original function alive after a host function has taken its name.
    ex.lua_rawseti(L, REGISTRY, ++this.kept);
    ex.lua_settop(L, 0);
    return run;
  }
  private kept = 1000;

  private base(): Record<string, HostFunction> {
    const { m } = this;
    const { ex } = m;
    const tonumber = this.native('_G', 'tonumber');
    const collect = this.native('_G', 'collectgarbage');
    const tostring = this.native('_G', 'tostring');
    const unpack = this.native('_G', 'unpack');
    const getn = this.native('table', 'getn');
    return {
      // Lua's own `unpack` overflows when it counts the results of a huge range, so the range is checked first.
      unpack: (L) => {
        if (m.count(L) < 2 || m.argType(L, 1) !== TABLE) return unpack(L);
        const bound = (i: number) => (m.count(L) < i || m.argType(L, i) === NIL ? null : this.int(L, i));
        const from = bound(2) ?? 1;
        const to = bound(3) ?? m.number(m.at(L, -getn(L)));
        if (to - from >= MAX_RESULTS) m.fail(L, 'too many results to unpack');
        ex.lua_settop(L, 1);
        m.pushNumber(L, from);
        m.pushNumber(L, to);
        return unpack(L);
      },
      // Scripts compare the text of `cjson.null`, so it must be the same as in Redis.
      tostring: (L) => {
        if (m.argType(L, 1) !== POINTER || m.word(m.at(L, 1)) !== 0) return tostring(L);
        m.pushString(L, 'userdata: (nil)');
        return 1;
      },
      // An error table is replaced by its `err` text, which scripts written for Redis 6 and older expect.
      pcall: (L) => {
        const args = m.count(L);
        if (args === 0) m.failArgument(L, 1, 'value expected');
        m.pushBoolean(L, true);
        ex.lua_insert(L, 1);
        if (ex.lua_pcall(L, args - 1, -1, 0) === 0) return m.count(L);
        ex.lua_remove(L, 1);
        if (m.type(m.at(L, -1)) === TABLE) {
          ex.lua_getfield(L, -1, m.text('err'));
          if (m.isString(m.at(L, -1))) ex.lua_replace(L, -2);
        }
        m.pushBoolean(L, false);
        ex.lua_insert(L, 1);
        return m.count(L);
      },
      tonumber: (L) => {
        const base = ex.luaL_optinteger(L, 2, 10);
        if (base === 10) return tonumber(L);
        const text = m.stringArgument(L, 1);
        if (base < 2 || base > 36) m.failArgument(L, 2, 'base out of range');
        const x = unsignedLong(m.string(text), base);
        if (x === null) m.pushNil(L);
        else m.pushNumber(L, Number(x));
        return 1;
      },
      // A script must not change the garbage collector's settings, because later scripts would inherit them.
      collectgarbage: (L) => {
        if (m.count(L) === 0 || ['collect', 'count', 'step'].includes(m.string(m.stringArgument(L, 1))))
          return collect(L);
        m.pushNumber(L, 0);
        return 1;
      },
    };
  }

  private runningCoroutine(L: number): number {
    if (L === this.thread) this.m.pushNil(L);
    else this.m.pushObject(L, THREAD, L);
    return 1;
  }

  private unknownGlobal(L: number): number {
    const { m } = this;
    if (!m.isString(m.at(L, 2))) m.fail(L, 'Second argument to luaProtectedTableError must be a string or number');
    return m.fail(L, `Script attempted to access nonexistent global variable '${m.string(m.stringArgument(L, 2))}'`);
  }

  // math.random

  private nextRandom(L: number): number {
    const { m } = this;
    const r = (this.random.next() % MAX_INT) / MAX_INT;
    const args = m.count(L);
    if (args === 0) m.pushNumber(L, r);
    else if (args > 2) m.fail(L, 'wrong number of arguments');
    else {
      const from = args === 1 ? 1 : this.int(L, 1);
      const to = this.int(L, args);
      if (from > to) m.failArgument(L, args, 'interval is empty');
      m.pushNumber(L, Math.floor(r * ((to - from + 1) | 0)) + from);
    }
    return 1;
  }

  private seed(L: number): number {
    this.random.seed(this.int(L, 1));
    return 0;
  }

  private int(L: number, i: number): number {
    return Number(BigInt.asIntN(32, toInt64(this.m.ex.luaL_checknumber(L, i))));
  }

  // string.format

  /** Wraps Lua's own `format`, which can't write integers of more than 32 bits, and passes it such integers as text. */
  private format(native: HostFunction): HostFunction {
    const { m } = this;
    const isLarge = (L: number, i: number): boolean => {
      const value = m.at(L, i);
      if (m.type(value) === NUMBER) return !(m.number(value) >= 0 && m.number(value) <= MAX_INT);
      return m.type(value) === STRING && m.length(value) < 40 && !/^\d{1,9}$/.test(m.string(value));
    };
    return (L) => {
      const args = m.count(L);
      let large = false;
      for (let i = 2; i <= args && !large; i++) large = isLarge(L, i);
      if (m.argType(L, 1) !== STRING) return native(L);
      const text = m.string(m.at(L, 1));
      if (!large && !NO_DIGITS.test(text)) return native(L);
      let arg = 1;
      const format = text.replace(SPECIFIER, (all, flags, width, precision, type) => {
        if (type === '%') return all;
        arg++;
        if (!'diouxX'.includes(type) || arg > args || Number.isNaN(m.toNumber(m.at(L, arg)))) return all;
        m.pushString(L, integerText(m.ex.luaL_checknumber(L, arg), flags, width, precision, type));
        m.ex.lua_replace(L, arg);
        return '%s';
      });
      m.pushString(L, format);
      m.ex.lua_replace(L, 1);
      return native(L);
    };
  }
}

const SPECIFIER = /%([-+ #0]{0,5})(\d{0,2})(?:\.(\d{0,2}))?([a-zA-Z%])/g;

/** Matches an integer format with precision 0, for which C libraries write a zero differently. */
const NO_DIGITS = /\.0?[diouxX]/;

/** Writes an integer like printf. */
function integerText(value: number, flags: string, width: string, precision: string | undefined, type: string): string {
  const signed = type === 'd' || type === 'i';
  const radix = type === 'o' ? 8 : type === 'x' || type === 'X' ? 16 : 10;
  const x = signed ? toInt64(value) : toUint64(value);
  let digits = x === 0n && Number(precision ?? 1) === 0 ? '' : (x < 0n ? -x : x).toString(radix);
  if (type === 'X') digits = digits.toUpperCase();
  digits = digits.padStart(Number(precision ?? 0), '0');
  let sign = '';
  if (signed) sign = x < 0n ? '-' : flags.includes('+') ? '+' : flags.includes(' ') ? ' ' : '';
  else if (flags.includes('#') && radix === 16 && x !== 0n) sign = `0${type}`;
  else if (flags.includes('#') && radix === 8 && digits[0] !== '0') sign = '0';
  const space = Number(width) - sign.length;
  if (flags.includes('-')) return (sign + digits).padEnd(Number(width));
  if (flags.includes('0') && precision === undefined) return sign + digits.padStart(space, '0');
  return (sign + digits).padStart(Number(width));
}

/** Parses a number like strtoul, with spaces allowed around it. Returns null for any other text. */
function unsignedLong(text: string, base: number): bigint | null {
  const parts = /^[ \t\n\v\f\r]*([-+]?)([\da-zA-Z]+)[ \t\n\v\f\r]*(?:\0|$)/.exec(text);
  if (parts === null) return null;
  const digits = base === 16 ? parts[2].replace(/^0[xX](?=[\da-fA-F])/, '') : parts[2];
  let x = 0n;
  for (const c of digits.toLowerCase()) {
    const digit = Number.parseInt(c, 36);
    if (digit >= base) return null;
    x = x * BigInt(base) + BigInt(digit);
  }
  if (x >= 2n ** 64n) return 2n ** 64n - 1n;
  return parts[1] === '-' ? BigInt.asUintN(64, -x) : x;
}

/**
 * The generator behind `math.random`. After `math.randomseed` it is `lrand48`, and so gives the numbers of Redis. That
 * generator's seeds have only 32 bits, so that scripts would soon repeat each other's numbers if they began with it.
 */
export class Random {
  private readonly unseeded = new SeededNumbers();
  private isSeeded = false;
  /** The 48 bits of `lrand48`, in two halves. */
  private high = 0;
  private low = 0;

  /** Begins the numbers of a script, which follow from a seed of up to 53 bits. */
  begin(seed: number): void {
    this.unseeded.seed(seed);
    this.isSeeded = false;
  }

  seed(x: number): void {
    this.isSeeded = true;
    // As in `srand48`, the low 16 bits of the state are always 0x330e.
    this.high = (x >>> 8) & 0xffffff;
    this.low = ((x & 0xff) << 16) | 0x330e;
  }

  /** Returns the next random number, which has 31 bits. */
  next(): number {
    if (!this.isSeeded) return this.unseeded.word() >>> 1;
    // The new state is the old state times 0x5deece66d, plus 11, modulo 2^48.
    const low = this.low * 0xece66d + 11;
    const high = this.high * 0xece66d + this.low * 0x5de + Math.floor(low / 2 ** 24);
    this.low = low % 2 ** 24;
    this.high = high % 2 ** 24;
    return this.high * 128 + (this.low >>> 17);
  }
}
