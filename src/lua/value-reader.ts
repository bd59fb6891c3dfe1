/**
 * Reads Lua's values directly from a machine's memory, which is faster than calls of Lua's C API. A `value` is the
 * address of a value on a stack or in a table, a `table` is that of a table itself, and `L` is that of a Lua state.
 */
import {
  ARRAY,
  ARRAY_LENGTH,
  BASE,
  C_FUNCTION,
  MARKED,
  METATABLE,
  NIL,
  NODE,
  NODE_KEY,
  NODE_NEXT,
  NODES,
  NODES_LOG2,
  NUMBER,
  STRING,
  STRING_BYTES,
  STRING_HASH,
  STRING_LENGTH,
  TOP,
  TYPE,
  VALUE,
} from './layout.ts';
import { parsed, parseNumber } from './numbers.ts';
import { READ_ONLY_BIT } from './wasm-patch.ts';

const DOUBLE = new Float64Array(1);
const WORDS = new Uint32Array(DOUBLE.buffer);

export abstract class ValueReader {
  /** Views of the memory. They are replaced whenever the memory grows. */
  u8!: Buffer;
  u32!: Uint32Array;
  i32!: Int32Array;
  f64!: Float64Array;
  /** The addresses of the string objects for names of fields. Equal strings are one object in Lua, and never move. */
  protected readonly names = new Map<string, number>();

  /** Makes the string object for a name, enters it in `names`, and returns its address. */
  protected abstract intern(name: string): number;

  /** Returns the address of a value on the stack. Index 1 is the first argument, and -1 is the top. */
  at(L: number, i: number): number {
    return i > 0 ? this.u32[(L + BASE) >> 2] + VALUE * (i - 1) : this.u32[(L + TOP) >> 2] + VALUE * i;
  }

  count(L: number): number {
    return ((this.u32[(L + TOP) >> 2] - this.u32[(L + BASE) >> 2]) / VALUE) | 0;
  }

  /** Removes all values of the running function from the stack. */
  clear(L: number): void {
    this.u32[(L + TOP) >> 2] = this.u32[(L + BASE) >> 2];
  }

  type(value: number): number {
    return this.u32[(value + TYPE) >> 2];
  }

  /** Returns the type of argument `i`, or -1 if the argument is missing. */
  argType(L: number, i: number): number {
    return i > this.count(L) ? -1 : this.type(this.at(L, i));
  }

  number(value: number): number {
    return this.f64[value >> 3];
  }

  /** Returns a value's first word, which is a boolean or the address of an object. */
  word(value: number): number {
    return this.u32[value >> 2];
  }

  /** Returns the address of a string's first byte. */
  bytesAt(value: number): number {
    return this.u32[value >> 2] + STRING_BYTES;
  }
  length(value: number): number {
    return this.u32[(this.u32[value >> 2] + STRING_LENGTH) >> 2];
  }

  /** Returns a string's bytes, decoded as latin1. */
  string(value: number): string {
    const at = this.bytesAt(value);
    return this.u8.latin1Slice(at, at + this.length(value));
  }

  isString(value: number): boolean {
    return this.type(value) === STRING || this.type(value) === NUMBER;
  }

  /** Converts a number or a numeric string to a number. Returns NaN for any other value. */
  toNumber(value: number): number {
    if (this.type(value) === NUMBER) return this.number(value);
    if (this.type(value) !== STRING) return Number.NaN;
    let at = this.bytesAt(value);
    const end = at + this.length(value);
    const taken = parseNumber(this.u8, at, end);
    const x = parsed;
    at += taken;
    while (at < end && (this.u8[at] === 32 || (this.u8[at] >= 9 && this.u8[at] <= 13))) at++;
    return taken > 0 && at === end ? x : Number.NaN;
  }

  /** Returns the address of a table's metatable, or 0 if the table has none. */
  metatable(table: number): number {
    return this.u32[(table + METATABLE) >> 2];
  }

  /** Returns the index in the module's function table of a C function of Lua's library. */
  libraryFunctionIndex(value: number): number {
    return this.u32[(this.word(value) + C_FUNCTION) >> 2];
  }

  /** Returns the address of a table's field, or 0 if the table has no such field. Metatables are ignored. */
  field(table: number, name: string): number {
    const key = this.names.get(name) ?? this.intern(name);
    const { u8, u32 } = this;
    let node = u32[(table + NODES) >> 2] + NODE * (u32[(key + STRING_HASH) >> 2] & ((1 << u8[table + NODES_LOG2]) - 1));
    while (node !== 0) {
      if (u32[(node + NODE_KEY) >> 2] === key && this.type(node + NODE_KEY) === STRING)
        return this.type(node) === NIL ? 0 : node;
      node = u32[(node + NODE_NEXT) >> 2];
    }
    return 0;
  }

  /** Returns the address of a table's element with the positive index `n`, or 0 if there is none. */
  element(table: number, n: number): number {
    const { u8, u32 } = this;
    let value = 0;
    if (n <= u32[(table + ARRAY_LENGTH) >> 2]) value = u32[(table + ARRAY) >> 2] + VALUE * (n - 1);
    else {
      // Lua's hash of a number is the sum of the double's two 32-bit halves.
      const size = 1 << u8[table + NODES_LOG2];
      DOUBLE[0] = n;
      const hash = (WORDS[0] + WORDS[1]) >>> 0;
      for (
        let at = u32[(table + NODES) >> 2] + NODE * (hash % ((size - 1) | 1));
        at !== 0;
        at = u32[(at + NODE_NEXT) >> 2]
      )
        if (this.type(at + NODE_KEY) === NUMBER && this.f64[(at + NODE_KEY) >> 3] === n) {
          value = at;
          break;
        }
    }
    return value === 0 || this.type(value) === NIL ? 0 : value;
  }

  /**
   * Visits the pairs of a table in the order of `next`, until `visit` returns false. In the array part keys are not
   * stored: `key` is 0 there, and `index` is the key.
   */
  pairs(table: number, visit: (index: number, key: number, value: number) => boolean): boolean {
    const array = this.u32[(table + ARRAY) >> 2];
    const length = this.u32[(table + ARRAY_LENGTH) >> 2];
    for (let i = 0; i < length; i++)
      if (this.type(array + VALUE * i) !== NIL && !visit(i + 1, 0, array + VALUE * i)) return false;
    const nodes = this.u32[(table + NODES) >> 2];
    const size = 1 << this.u8[table + NODES_LOG2];
    for (let i = 0; i < size; i++) {
      const node = nodes + NODE * i;
      if (this.type(node) !== NIL && !visit(0, node + NODE_KEY, node)) return false;
    }
    return true;
  }

  countPairs(table: number): number {
    let n = 0;
    this.pairs(table, () => {
      n++;
      return true;
    });
    return n;
  }

  /** True if all values of a table are in its array part, so that it has no named fields. */
  hasOnlyElements(table: number): boolean {
    return this.u8[table + NODES_LOG2] === 0 && this.type(this.u32[(table + NODES) >> 2]) === NIL;
  }

  readOnly(table: number, on: boolean): void {
    if (on) this.u8[table + MARKED] |= READ_ONLY_BIT;
    else this.u8[table + MARKED] &= ~READ_ONLY_BIT;
  }
  isReadOnly(table: number): boolean {
    return (this.u8[table + MARKED] & READ_ONLY_BIT) !== 0;
  }
}
