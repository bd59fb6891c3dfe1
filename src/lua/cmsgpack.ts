/** Implements the Lua library `cmsgpack`, which encodes and decodes MessagePack like lua-cmsgpack 0.4.0. */
import { BOOLEAN, MAX_INT, NUMBER, STRING, TABLE } from './layout.ts';
import type { Machine } from './machine.ts';
import type { Output } from './output.ts';
import type { HostFunction } from './value-writer.ts';

/** A table nested deeper than this is written as nil, as there may be a cycle. */
export const MAX_NESTING = 16;
/** The deepest nesting that is read. Redis stops at the end of Lua's stack, at about 4000. */
export const MAX_READ_NESTING = 1000;

export function cmsgpackLibrary(m: Machine, out: Output): Record<string, HostFunction> {
  const { ex } = m;

  const head = (n: number, few: number, max: number, types: [one: number, two: number, four: number]): void => {
    out.ensure(5);
    const { buf } = out;
    if (n <= max) buf[out.pos++] = few | n;
    else if (n <= 0xff && types[0] !== 0) {
      buf[out.pos++] = types[0];
      buf[out.pos++] = n;
    } else if (n <= 0xffff) {
      buf[out.pos++] = types[1];
      out.pos = buf.writeUInt16BE(n, out.pos);
    } else {
      buf[out.pos++] = types[2];
      out.pos = buf.writeUInt32BE(n, out.pos);
    }
  };

  const writeNumber = (x: number): void => {
    out.ensure(9);
    const { buf } = out;
    const put = (type: number, write: () => number): void => {
      buf[out.pos++] = type;
      out.pos = write();
    };
    if (!Number.isInteger(x) || x < -(2 ** 63) || x >= 2 ** 63) {
      if (Math.fround(x) === x) put(0xca, () => buf.writeFloatBE(x, out.pos));
      else put(0xcb, () => buf.writeDoubleBE(x, out.pos));
    } else if (x >= 0) {
      if (x <= 0x7f) buf[out.pos++] = x;
      else if (x <= 0xff) put(0xcc, () => buf.writeUInt8(x, out.pos));
      else if (x <= 0xffff) put(0xcd, () => buf.writeUInt16BE(x, out.pos));
      else if (x <= 0xffffffff) put(0xce, () => buf.writeUInt32BE(x, out.pos));
      else put(0xcf, () => buf.writeBigInt64BE(BigInt(x), out.pos));
    } else if (x >= -32) buf[out.pos++] = x & 0xff;
    else if (x >= -128) put(0xd0, () => buf.writeInt8(x, out.pos));
    else if (x >= -32768) put(0xd1, () => buf.writeInt16BE(x, out.pos));
    else if (x >= -(2 ** 31)) put(0xd2, () => buf.writeInt32BE(x, out.pos));
    else put(0xd3, () => buf.writeBigInt64BE(BigInt(x), out.pos));
  };

  /** Returns the length of a table whose keys are exactly 1 to n, and -1 for any other table. */
  const arrayLength = (table: number): number => {
    let count = 0;
    let max = 0;
    const whole = m.pairs(table, (index, key) => {
      const n = key === 0 ? index : m.type(key) === NUMBER ? m.number(key) : 0;
      if (n <= 0 || n > MAX_INT || !Number.isInteger(n)) return false;
      if (n > max) max = n;
      count++;
      return true;
    });
    return whole && max === count ? count : -1;
  };

  const write = (value: number, level: number): void => {
    const type = value === 0 ? 0 : m.type(value);
    if (type === STRING) {
      const n = m.length(value);
      head(n, 0xa0, 31, [0xd9, 0xda, 0xdb]);
      const from = m.bytesAt(value);
      out.copy(m.u8, from, from + n);
    } else if (type === NUMBER) writeNumber(m.number(value));
    else if (type === BOOLEAN) out.u8(m.word(value) === 0 ? 0xc2 : 0xc3);
    else if (type === TABLE && level < MAX_NESTING) {
      m.countLoopTurn();
      const table = m.word(value);
      const n = arrayLength(table);
      if (n >= 0) {
        head(n, 0x90, 15, [0, 0xdc, 0xdd]);
        for (let i = 1; i <= n; i++) write(m.element(table, i), level + 1);
        return;
      }
      head(m.countPairs(table), 0x80, 15, [0, 0xde, 0xdf]);
      m.pairs(table, (index, key, at) => {
        if (key === 0) writeNumber(index);
        else write(key, level + 1);
        write(at, level + 1);
        return true;
      });
    } else out.u8(0xc0);
  };

  const pack: HostFunction = (L) => {
    const n = m.count(L);
    if (n === 0) m.failArgument(L, 0, 'MessagePack pack needs input.');
    out.begin(L);
    for (let i = 1; i <= n; i++) write(m.at(L, i), 0);
    return out.result(L);
  };

  let at = 0;
  let end = 0;
  const need = (L: number, n: number): void => {
    if (end - at < n) m.fail(L, 'Missing bytes in input.');
  };
  /** Reads a number of `n` bytes, and moves `at` past it. */
  const length = (L: number, n: number): number => {
    need(L, 1 + n);
    at += 1 + n;
    return m.u8.readUIntBE(at - n, n);
  };
  const readString = (L: number, n: number): void => {
    need(L, n);
    at += n;
    ex.lua_pushlstring(L, at - n, n);
  };
  let depth = 0;
  const table = (L: number): void => {
    if (++depth > MAX_READ_NESTING) m.fail(L, 'stack overflow (in function mp_decode_to_lua_array)');
    ex.lua_createtable(L, 0, 0);
    m.reserve(L, 2, 'in function mp_decode_to_lua_array');
  };
  const readArray = (L: number, n: number): void => {
    table(L);
    for (let i = 1; i <= n; i++) {
      read(L);
      ex.lua_rawseti(L, -2, i);
    }
    depth--;
  };
  const readMap = (L: number, n: number): void => {
    table(L);
    for (let i = 0; i < n; i++) {
      read(L);
      read(L);
      ex.lua_rawset(L, -3);
    }
    depth--;
  };

  const read = (L: number): void => {
    need(L, 1);
    m.reserve(L, 1, 'too many return values at once; use unpack_one or unpack_limit instead.');
    const type = m.u8[at];
    if (type < 0x80 || type >= 0xe0) {
      at++;
      m.pushNumber(L, type < 0x80 ? type : type - 256);
    } else if (type < 0xc0) {
      at++;
      if (type < 0x90) readMap(L, type & 15);
      else if (type < 0xa0) readArray(L, type & 15);
      else readString(L, type & 31);
    } else readTyped(L, type);
  };

  const readTyped = (L: number, type: number): void => {
    const fixed = type >= 0xca && type <= 0xd3 ? FIXED_BYTES[type - 0xca] : 0;
    if (fixed > 0) {
      need(L, 1 + fixed);
      at += 1 + fixed;
      const from = at - fixed;
      const { u8 } = m;
      if (type === 0xca) m.pushNumber(L, u8.readFloatBE(from));
      else if (type === 0xcb) m.pushNumber(L, u8.readDoubleBE(from));
      // Unsigned 64-bit numbers are read as signed ones, because Lua's integers are signed.
      else if (fixed === 8) m.pushNumber(L, Number(u8.readBigInt64BE(from)));
      else m.pushNumber(L, type < 0xd0 ? u8.readUIntBE(from, fixed) : u8.readIntBE(from, fixed));
      return;
    }
    if (type >= 0xd9 && type <= 0xdf) {
      // These types are strings, whose length takes 1, 2 or 4 bytes, and arrays and maps, whose length takes 2 or 4.
      const n = length(L, [1, 2, 4, 2, 4, 2, 4][type - 0xd9]);
      if (type <= 0xdb) readString(L, n);
      else if (type <= 0xdd) readArray(L, n);
      else readMap(L, n);
      return;
    }
    at++;
    if (type === 0xc0) m.pushNil(L);
    else if (type === 0xc2 || type === 0xc3) m.pushBoolean(L, type === 0xc3);
    else m.fail(L, 'Bad data format in input.');
  };

  const unpackSome = (L: number, limit: number, offset: number): number => {
    const data = m.stringArgument(L, 1);
    const start = m.bytesAt(data);
    const n = m.length(data);
    const all = limit === 0 && offset === 0;
    if (offset < 0 || limit < 0) m.fail(L, `Invalid request to unpack with offset of ${offset} and limit of ${n}.`);
    if (offset > n) m.fail(L, `Start offset ${offset} greater than input length ${n}.`);
    at = start + offset;
    end = start + n;
    depth = 0;
    let count = 0;
    for (; at < end && (all || count < limit); count++) read(L);
    if (all) return count;
    m.reserve(L, 1, 'in function mp_unpack_full');
    m.pushNumber(L, at === end ? -1 : at - start);
    ex.lua_insert(L, 2);
    return count + 1;
  };

  return {
    pack,
    unpack: (L) => unpackSome(L, 0, 0),
    unpack_one: (L) => {
      const offset = ex.luaL_optinteger(L, 2, 0);
      ex.lua_settop(L, 1);
      return unpackSome(L, 1, offset);
    },
    unpack_limit: (L) => {
      const limit = ex.luaL_checkinteger(L, 2);
      const offset = ex.luaL_optinteger(L, 3, 0);
      ex.lua_settop(L, 1);
      return unpackSome(L, limit, offset);
    },
  };
}

/** The sizes in bytes of the types 0xca to 0xd3, which are floats, unsigned integers and signed integers. */
const FIXED_BYTES = [4, 8, 1, 2, 4, 8, 1, 2, 4, 8];
