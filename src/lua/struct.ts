/**
 * Implements the Lua library `struct`, which packs C structures into strings. It behaves like Roberto Ierusalimschy's
 * library on a little-endian machine with 64 bits.
 */
import { MAX_INT } from './layout.ts';
import type { Machine } from './machine.ts';
import { toUint64 } from './numbers.ts';
import type { Output } from './output.ts';
import type { HostFunction } from './value-writer.ts';

const MAX_INTEGER_BYTES = 32;
const MAX_ALIGNMENT = 8;
const BYTES: Record<string, number> = { b: 1, B: 1, h: 2, H: 2, l: 8, L: 8, T: 8, f: 4, d: 8, x: 1 };

/** Reads a format option by option, with each value's size, byte order and alignment. */
class Format {
  option = '';
  size = 0;
  isLittle = true;
  private at = 0;
  private alignment = 1;
  private readonly m: Machine;
  private readonly L: number;
  private readonly text: string;

  constructor(m: Machine, L: number) {
    this.m = m;
    this.L = L;
    // The original library reads the format as a C string, which ends at the first zero byte.
    this.text = m.string(m.stringArgument(L, 1)).split('\0', 1)[0];
  }

  next(): boolean {
    if (this.at === this.text.length) return false;
    const option = (this.option = this.text[this.at++]);
    this.size = BYTES[option] ?? 0;
    if (option === 'c') this.size = this.number(1);
    else if (option === 'i' || option === 'I') {
      this.size = this.number(4);
      if (this.size > MAX_INTEGER_BYTES)
        this.m.fail(this.L, `integral size ${this.size} is larger than limit of ${MAX_INTEGER_BYTES}`);
    }
    return true;
  }

  private number(otherwise: number): number {
    let n = -1;
    for (let c = this.text.charCodeAt(this.at) - 48; c >= 0 && c <= 9; c = this.text.charCodeAt(++this.at) - 48) {
      n = Math.max(n, 0) * 10 + c;
      if (n > MAX_INT) this.m.fail(this.L, 'integral size overflow');
    }
    return n < 0 ? otherwise : n;
  }

  /** Returns the padding before a value at `position`, in bytes. */
  padding(position: number): number {
    if (this.size === 0 || this.option === 'c') return 0;
    const size = Math.min(this.size, this.alignment);
    return (size - (position & (size - 1))) & (size - 1);
  }

  /** Applies an option that sets the byte order or the alignment. */
  control(): void {
    const { option } = this;
    if (option === ' ') return;
    if (option === '>' || option === '<') this.isLittle = option === '<';
    else if (option === '!') {
      const n = this.number(MAX_ALIGNMENT);
      if (n === 0 || (n & (n - 1)) !== 0) this.m.fail(this.L, `alignment ${n} is not a power of 2`);
      this.alignment = n;
    } else this.m.failArgument(this.L, 1, `invalid format option '${option}'`);
  }
}

export function structLibrary(m: Machine, out: Output): Record<string, HostFunction> {
  const { ex } = m;
  const integer = (x: number, size: number, little: boolean): void => {
    let rest = toUint64(x);
    for (let i = 0; i < size; i++) {
      out.buf[out.pos + (little ? i : size - 1 - i)] = Number(rest & 255n);
      rest >>= 8n;
    }
    out.pos += size;
  };
  const readInteger = (at: number, size: number, little: boolean, signed: boolean): number => {
    let x = 0n;
    for (let i = 0; i < size; i++) x = BigInt.asUintN(64, (x << 8n) | BigInt(m.u8[at + (little ? size - 1 - i : i)]));
    if (!signed) return Number(x);
    const mask = BigInt.asUintN(64, -1n << BigInt((size * 8 - 1) & 63));
    return Number(BigInt.asIntN(64, (x & mask) !== 0n ? x | mask : x));
  };

  const pack: HostFunction = (L) => {
    const f = new Format(m, L);
    let arg = 2;
    // The first missing argument must be nil rather than absent, because the error texts show the difference.
    m.pushNil(L);
    out.begin(L);
    while (f.next()) {
      for (let n = f.padding(out.pos); n > 0; n--) out.u8(0);
      const { option } = f;
      out.ensure(MAX_INTEGER_BYTES);
      if ('bBhHlLTiI'.includes(option)) integer(ex.luaL_checknumber(L, arg++), f.size, f.isLittle);
      else if (option === 'x') out.u8(0);
      else if (option === 'f') {
        const x = ex.luaL_checknumber(L, arg++);
        out.pos = f.isLittle ? out.buf.writeFloatLE(x, out.pos) : out.buf.writeFloatBE(x, out.pos);
      } else if (option === 'd') {
        const x = ex.luaL_checknumber(L, arg++);
        out.pos = f.isLittle ? out.buf.writeDoubleLE(x, out.pos) : out.buf.writeDoubleBE(x, out.pos);
      } else if (option === 'c' || option === 's') {
        const value = m.stringArgument(L, arg++);
        const size = f.size === 0 ? m.length(value) : f.size;
        if (m.length(value) < size) m.failArgument(L, arg, 'string too short');
        const from = m.bytesAt(value);
        out.copy(m.u8, from, from + size);
        if (option === 's') out.u8(0);
      } else f.control();
      m.countLoopTurn();
    }
    return out.result(L);
  };

  const unpack: HostFunction = (L) => {
    const f = new Format(m, L);
    const data = m.stringArgument(L, 2);
    const start = m.bytesAt(data);
    const length = m.length(data);
    let at = ex.luaL_optinteger(L, 3, 1) - 1;
    if (at === -1) m.failArgument(L, 3, 'offset must be 1 or greater');
    const need = (size: number): void => {
      if (at < 0 || size > length || at > length - size) m.failArgument(L, 2, 'data string too short');
    };
    const args = m.count(L);
    while (f.next()) {
      const { option } = f;
      let { size } = f;
      at += f.padding(at);
      need(size);
      m.reserve(L, 2, 'too many results');
      if ('bBhHlLTiI'.includes(option)) {
        m.pushNumber(L, readInteger(start + at, size, f.isLittle, option === option.toLowerCase()));
      } else if (option === 'f') {
        m.pushNumber(L, f.isLittle ? m.u8.readFloatLE(start + at) : m.u8.readFloatBE(start + at));
      } else if (option === 'd') {
        m.pushNumber(L, f.isLittle ? m.u8.readDoubleLE(start + at) : m.u8.readDoubleBE(start + at));
      } else if (option === 'c') {
        if (size === 0) {
          const previous = m.count(L) === args ? Number.NaN : m.toNumber(m.at(L, -1));
          if (Number.isNaN(previous)) m.fail(L, "format 'c0' needs a previous size");
          size = Math.trunc(previous);
          ex.lua_settop(L, -2);
          if (size < 0) size = Number.POSITIVE_INFINITY;
          need(size);
        }
        ex.lua_pushlstring(L, start + at, size);
      } else if (option === 's') {
        const end = m.u8.indexOf(0, start + at);
        if (end < 0 || end >= start + length) m.fail(L, 'unfinished string in data');
        size = end - start - at + 1;
        ex.lua_pushlstring(L, start + at, size - 1);
      } else if (option !== 'x') f.control();
      at += size;
    }
    m.pushNumber(L, at + 1);
    return m.count(L) - args;
  };

  const size: HostFunction = (L) => {
    const f = new Format(m, L);
    let position = 0;
    while (f.next()) {
      position += f.padding(position);
      if (f.option === 's') m.failArgument(L, 1, "option 's' has no fixed size");
      if (f.option === 'c' && f.size === 0) m.failArgument(L, 1, "option 'c0' has no fixed size");
      if (!/[a-zA-Z0-9]/.test(f.option)) f.control();
      position += f.size;
    }
    m.pushNumber(L, position);
    return 1;
  };

  return { pack, unpack, size };
}
