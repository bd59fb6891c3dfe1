/** Implements the Lua library `bit`, which has the 32-bit operations of LuaBitOp 1.0.2. */

import type { Machine } from './machine.ts';
import type { HostFunction } from './value-writer.ts';

export function bitLibrary(m: Machine): Record<string, HostFunction> {
  /** Returns argument `i` modulo 2^32, rounded to the nearest integer. Ties are rounded to even. */
  const word = (L: number, i: number): number => {
    DOUBLE[0] = m.ex.luaL_checknumber(L, i) + ROUND;
    return WORDS[0];
  };
  const give = (L: number, x: number): number => {
    m.pushNumber(L, x | 0);
    return 1;
  };
  const all =
    (step: (a: number, b: number) => number): HostFunction =>
    (L) => {
      let x = word(L, 1);
      for (let i = m.count(L); i > 1; i--) x = step(x, word(L, i));
      return give(L, x);
    };
  const shift =
    (by: (x: number, n: number) => number): HostFunction =>
    (L) =>
      give(L, by(word(L, 1), word(L, 2) & 31));
  return {
    tobit: (L) => give(L, word(L, 1)),
    bnot: (L) => give(L, ~word(L, 1)),
    band: all((a, b) => a & b),
    bor: all((a, b) => a | b),
    bxor: all((a, b) => a ^ b),
    lshift: shift((x, n) => x << n),
    rshift: shift((x, n) => x >>> n),
    arshift: shift((x, n) => x >> n),
    rol: shift((x, n) => (x << n) | (x >>> ((32 - n) & 31))),
    ror: shift((x, n) => (x << ((32 - n) & 31)) | (x >>> n)),
    bswap: (L) => {
      const x = word(L, 1);
      return give(L, (x >>> 24) | ((x >>> 8) & 0xff00) | ((x & 0xff00) << 8) | (x << 24));
    },
    tohex: (L) => {
      const x = word(L, 1) >>> 0;
      const n = m.count(L) < 2 ? 8 : word(L, 2);
      const digits = x
        .toString(16)
        .padStart(8, '0')
        .slice(8 - Math.min(8, Math.abs(n)));
      m.pushString(L, n === 0 ? '' : n < 0 ? digits.toUpperCase() : digits);
      return 1;
    },
  };
}

/** Adding this to a double puts the lowest 32 bits of its integer part into the lower word. */
const ROUND = 2 ** 52 + 2 ** 51;
const DOUBLE = new Float64Array(1);
const WORDS = new Int32Array(DOUBLE.buffer);
