/** Converts between RESP and Lua's values, in both directions, as Redis does. */
import { textOf } from '../base/bytes.ts';
import { formatDigits, formatDouble, parseDouble } from '../base/double.ts';
import type { ScriptBytes } from '../ports/script-vm.ts';
import type { ReplyWriter } from '../resp/reply.ts';
import { BOOLEAN, NUMBER, STRING, TABLE } from './layout.ts';
import type { Machine } from './machine.ts';
import { toInt64 } from './numbers.ts';

/** The deepest nesting of tables in a reply. Redis stops at the end of Lua's stack. */
export const MAX_NESTING = 1000;

// These are the first bytes of the types of RESP.
const SIMPLE = 43;
export const ERROR = 45;
const INTEGER = 58;
const BULK = 36;
const ARRAY = 42;
const NULL = 95;
const BOOL = 35;
const DOUBLE = 44;
const BIG_NUMBER = 40;
const VERBATIM = 61;
const MAP = 37;
const SET = 126;
const ATTRIBUTE = 124;
const CR = 13;

const trimLineBreaks = (text: string) => text.replace(/^[\r\n]+|[\r\n]+$/g, '');

/**
 * Returns an error's text as scripts see it. It begins with a code, by default `ERR`, and has no line break at the end.
 */
export function errorText(reply: string): string {
  const space = reply.indexOf(' ');
  if (reply[0] !== '-') return `ERR ${trimLineBreaks(reply)}`;
  const code = space < 0 ? 'ERR' : reply.slice(1, space);
  return `${code} ${trimLineBreaks(reply.slice(space < 0 ? 1 : space + 1))}`;
}

export class Replies {
  /** The value of `ScriptRun.shortestDoubles` for the current run. */
  shortestDoubles = false;
  private readonly m: Machine;
  private buf!: Buffer;
  private at = 0;
  /** True if the reply's arrays may contain nil. Only a null of RESP3 becomes nil. */
  private mayHaveHoles = false;

  constructor(m: Machine) {
    this.m = m;
  }

  /** Pushes a command's reply as one value. */
  push(L: number, reply: ScriptBytes, resp3: boolean): void {
    this.mayHaveHoles = resp3;
    this.buf = reply.buf;
    this.at = reply.start;
    this.value(L);
  }

  /** Pushes `{ err = text }`. */
  pushError(L: number, text: string, counted = false): void {
    const { m } = this;
    m.ex.lua_createtable(L, 0, 0);
    m.pushString(L, text.split('\0', 1)[0]);
    m.ex.lua_setfield(L, -2, m.text('err'));
    if (!counted) return;
    m.pushBoolean(L, true);
    m.ex.lua_setfield(L, -2, m.text('ignore_error_stats_update'));
  }

  /** Raises a Lua error whose value is the table `{ err = text }`. */
  raise(L: number, text: string): never {
    this.pushError(L, errorText(text));
    return this.m.raise(L);
  }

  private integer(): number {
    const { buf } = this;
    let at = this.at + 1;
    const negative = buf[at] === 45;
    if (negative) at++;
    let n = 0;
    const from = at;
    for (let c = buf[at]; c !== CR; c = buf[++at]) n = n * 10 + c - 48;
    // Beyond 2^53, adding digit by digit would not give the nearest double.
    if (at - from > 15) n = Number(Buffer.from(buf.subarray(from, at)).latin1Slice());
    this.at = at + 2;
    return negative ? -n : n;
  }

  /** Reads the rest of the line after the type byte. */
  private line(): string {
    const { buf } = this;
    let end = this.at;
    while (end < buf.length && buf[end] !== CR) end++;
    const text = textOf(buf, this.at + 1, end);
    this.at = end + 2;
    return text;
  }

  private string(L: number, n: number): void {
    this.at += n + 2;
    this.m.pushBytes(L, this.buf, this.at - n - 2, this.at - 2);
  }

  /** Pushes `{ [name] = value }`, with the value that `push` pushes. */
  private pushWrapped(L: number, name: string, push: () => void): void {
    this.m.ex.lua_createtable(L, 0, 1);
    push();
    this.m.ex.lua_setfield(L, -2, this.m.text(name));
  }

  /**
   * Pushes the next value of the reply. Tables grow as they are filled, as in Redis, because the order of `pairs` and
   * the length of tables with holes depend on that.
   */
  private value(L: number): void {
    const { m } = this;
    const { ex } = m;
    m.reserve(L, 6);
    switch (this.buf[this.at]) {
      case BULK: {
        const n = this.integer();
        if (n < 0) m.pushBoolean(L, false);
        else this.string(L, n);
        return;
      }
      case INTEGER:
        m.pushNumber(L, this.integer());
        return;
      case ARRAY: {
        const n = this.integer();
        if (n < 0) {
          m.pushBoolean(L, false);
          return;
        }
        // A table without holes would grow to the next power of two, so it gets that size at once.
        ex.lua_createtable(L, this.mayHaveHoles || n === 0 ? 0 : 1 << (32 - Math.clz32(n - 1)), 0);
        for (let i = 1; i <= n; i++) {
          this.value(L);
          ex.lua_rawseti(L, -2, i);
        }
        return;
      }
      case SIMPLE:
        this.pushWrapped(L, 'ok', () => m.pushString(L, this.line()));
        return;
      case ERROR:
        this.pushError(L, errorText(`-${this.line()}`), true);
        return;
      case NULL:
        this.line();
        m.pushNil(L);
        return;
      case BOOL:
        m.pushBoolean(L, this.line() === 't');
        return;
      case DOUBLE:
        this.pushWrapped(L, 'double', () => m.pushNumber(L, parseDouble(this.line())));
        return;
      case BIG_NUMBER:
        this.pushWrapped(L, 'big_number', () => m.pushString(L, this.line()));
        return;
      case VERBATIM: {
        const n = this.integer();
        this.pushWrapped(L, 'verbatim_string', () => {
          ex.lua_createtable(L, 0, 2);
          m.pushBytes(L, this.buf, this.at, this.at + 3);
          ex.lua_setfield(L, -2, m.text('format'));
          this.at += 4;
          this.string(L, n - 4);
          ex.lua_setfield(L, -2, m.text('string'));
        });
        return;
      }
      case MAP:
      case SET: {
        const isMap = this.buf[this.at] === MAP;
        const n = this.integer();
        this.pushWrapped(L, isMap ? 'map' : 'set', () => {
          ex.lua_createtable(L, 0, 0);
          for (let i = 0; i < n; i++) {
            this.value(L);
            if (isMap) this.value(L);
            else m.pushBoolean(L, true);
            ex.lua_rawset(L, -3);
          }
        });
        return;
      }
      case ATTRIBUTE: {
        // Scripts do not see attributes, so they are read and dropped.
        for (let n = 2 * this.integer(); n > 0; n--) {
          this.value(L);
          ex.lua_settop(L, -2);
        }
        this.value(L);
        return;
      }
      default:
        throw new Error(`a reply begins with byte ${this.buf[this.at]}`);
    }
  }

  doubleText(n: number): string {
    return this.shortestDoubles ? formatDouble(n) : formatDigits(n, 17);
  }

  /**
   * Writes a value as a reply.
   * @param resp3 true if the script has chosen RESP3, which decides how booleans are written
   */
  write(out: ReplyWriter, value: number, resp3: boolean, depth = 0): void {
    const { m } = this;
    const type = value === 0 ? 0 : m.type(value);
    if (type === STRING) {
      const at = m.bytesAt(value);
      out.bulkFrom(m.u8, at, at + m.length(value));
    } else if (type === NUMBER) {
      const x = m.number(value);
      if (Math.abs(x) < 2 ** 53) out.int(Math.trunc(x) + 0);
      else out.bigint(toInt64(x));
    } else if (type === BOOLEAN) {
      const is = m.word(value) !== 0;
      if (resp3) out.bool(is);
      else if (is) out.int(1);
      else out.nil();
    } else if (type === TABLE) this.writeTable(out, m.word(value), resp3, depth + 1);
    else out.nil();
  }

  private writeTable(out: ReplyWriter, table: number, resp3: boolean, depth: number): void {
    const { m } = this;
    m.countLoopTurn();
    if (depth > MAX_NESTING) {
      out.error('ERR reached lua stack limit');
      return;
    }
    if (m.hasOnlyElements(table)) {
      this.writeList(out, table, resp3, depth);
      return;
    }
    const field = (name: string, wanted: number, of = table): number => {
      const value = m.field(of, name);
      return value !== 0 && m.type(value) === wanted ? value : 0;
    };
    const text = (value: number): string => m.string(value).split('\0', 1)[0];
    let value = field('err', STRING);
    if (value !== 0) out.error(trimLineBreaks(text(value)));
    else if ((value = field('ok', STRING)) !== 0) out.simple(text(value).replace(/[\r\n]/g, ' '));
    else if ((value = field('double', NUMBER)) !== 0) out.double(this.doubleText(m.number(value)));
    else if ((value = field('big_number', STRING)) !== 0) out.bigNumber(m.string(value).replace(/[\r\n]/g, ' '));
    else if ((value = field('verbatim_string', TABLE)) !== 0) {
      const format = field('format', STRING, m.word(value));
      const string = field('string', STRING, m.word(value));
      if (format !== 0 && string !== 0) out.verbatim(m.string(string), text(format).slice(0, 3).padEnd(3));
      else this.writeList(out, table, resp3, depth);
    } else if ((value = field('map', TABLE)) !== 0) this.writePairs(out, m.word(value), true, resp3, depth);
    else if ((value = field('set', TABLE)) !== 0) this.writePairs(out, m.word(value), false, resp3, depth);
    else this.writeList(out, table, resp3, depth);
  }

  private writePairs(out: ReplyWriter, table: number, isMap: boolean, resp3: boolean, depth: number): void {
    const { m } = this;
    const n = m.countPairs(table);
    if (isMap) out.map(n);
    else out.set(n);
    m.pairs(table, (index, key, value) => {
      if (key === 0) out.int(index);
      else this.write(out, key, resp3, depth);
      if (isMap) this.write(out, value, resp3, depth);
      return true;
    });
  }

  /** Writes the elements up to the first nil. */
  private writeList(out: ReplyWriter, table: number, resp3: boolean, depth: number): void {
    const { m } = this;
    let n = 0;
    while (m.element(table, n + 1) !== 0) n++;
    out.array(n);
    for (let i = 1; i <= n; i++) this.write(out, m.element(table, i), resp3, depth);
  }
}
