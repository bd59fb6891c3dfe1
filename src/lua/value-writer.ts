/**
 * Pushes values on the stacks of a machine, and raises Lua errors. Whatever needs memory is made by Lua's own
 * functions. A host function may push twenty values, and must call `reserve` before it pushes more.
 */

import { copyBytes, putText } from '../base/bytes.ts';
import {
  BOOLEAN,
  CALL_INFO,
  CALL_TOP,
  CALLED,
  NIL,
  NUMBER,
  POINTER,
  REGISTRY,
  TOP,
  TYPE,
  UPVALUES,
  VALUE,
} from './layout.ts';
import type { LuaExports } from './symbols.ts';
import { ValueReader } from './value-reader.ts';

/** Registry indexes from here on hold names of fields. */
const NAMES = 2000;
/** The usual size of the buffer through which the host passes bytes to Lua. */
export const SCRATCH_BYTES = 64 * 1024;
/** The largest allocation on 32 bits, in bytes. */
const MAX_ALLOCATION = 2 ** 31;

/** Thrown for a Lua error. The error's value is on top of the stack on which it was raised. */
export const LUA_ERROR = { name: 'a Lua error' };
/** Lua's message for a failed allocation. */
export const NO_MEMORY = 'not enough memory';

/** A function for scripts. It takes its arguments from the stack and returns how many results it has pushed. */
export type HostFunction = (L: number) => number;

export abstract class ValueWriter extends ValueReader {
  /** The module's exports, which are mostly the functions of Lua's C API. */
  abstract readonly ex: LuaExports;
  /** The main state, which the host uses. Scripts run in coroutines. */
  abstract readonly L: number;
  /** True if the running script has been refused memory. */
  hasLackedMemory = false;

  /** The state that is running. */
  protected abstract running: number;
  /** The index in the module's function table of the C function that calls host functions. */
  protected abstract readonly hostFunctionAt: number;
  protected readonly functions: HostFunction[] = [];
  protected abstract scratch: number;
  private scratchBytes = SCRATCH_BYTES;
  private readonly texts = new Map<string, number>();

  abstract countCopiedBytes(bytes: number): void;

  protected intern(name: string): number {
    const { ex, L } = this;
    this.pushString(L, name);
    const key = this.word(this.at(L, -1));
    ex.lua_rawseti(L, REGISTRY, NAMES + this.names.size);
    this.names.set(name, key);
    return key;
  }

  /** Converts argument `i` to a string in place, and returns its address. Raises an error if it can't be converted. */
  stringArgument(L: number, i: number): number {
    this.ex.luaL_checklstring(L, i, 0);
    return this.at(L, i);
  }

  private push(L: number, type: number): number {
    const top = this.u32[(L + TOP) >> 2];
    this.u32[(top + TYPE) >> 2] = type;
    this.u32[(L + TOP) >> 2] = top + VALUE;
    return top;
  }
  pushNumber(L: number, x: number): void {
    this.f64[this.push(L, NUMBER) >> 3] = x;
  }
  pushBoolean(L: number, x: boolean): void {
    this.u32[this.push(L, BOOLEAN) >> 2] = x ? 1 : 0;
  }
  pushNil(L: number): void {
    this.push(L, NIL);
  }
  /** Pushes `cjson.null`, a null pointer. */
  pushNull(L: number): void {
    this.u32[this.push(L, POINTER) >> 2] = 0;
  }
  pushObject(L: number, type: number, address: number): void {
    this.u32[this.push(L, type) >> 2] = address;
  }
  /** Pushes a string in which each character stands for one byte. */
  pushString(L: number, s: string): void {
    const at = this.scratchAddress(s.length);
    putText(this.u8, at, s);
    this.ex.lua_pushlstring(L, at, s.length);
  }
  pushBytes(L: number, bytes: Uint8Array, from: number, to: number): void {
    const at = this.scratchAddress(to - from);
    copyBytes(this.u8, at, bytes, from, to);
    this.ex.lua_pushlstring(L, at, to - from);
  }
  /** Pushes a string repeated `n` times. */
  pushRepeated(L: number, value: number, n: number): void {
    const length = this.length(value);
    const all = length * n;
    const at = this.scratchAddress(all);
    this.u8.copyWithin(at, this.bytesAt(value), this.bytesAt(value) + length);
    for (let done = length; done < all; done *= 2) this.u8.copyWithin(at + done, at, at + Math.min(done, all - done));
    this.ex.lua_pushlstring(L, at, all);
  }
  pushFunction(L: number, run: HostFunction, ...upvalues: number[]): void {
    let n = this.functions.indexOf(run);
    if (n < 0) n = this.functions.push(run) - 1;
    this.pushNumber(L, n);
    for (const x of upvalues) this.pushNumber(L, x);
    this.ex.lua_pushcclosure(L, this.hostFunctionAt, 1 + upvalues.length);
  }
  /** Returns an upvalue of the running host function. Upvalue 0 is the function's index in `functions`. */
  upvalue(L: number, i: number): number {
    const called = this.u32[(this.u32[(L + CALL_INFO) >> 2] + CALLED) >> 2];
    return this.f64[(this.u32[called >> 2] + UPVALUES + VALUE * i) >> 3];
  }
  reserve(L: number, values: number, what = 'too many values'): void {
    const { u32 } = this;
    if (u32[(L + TOP) >> 2] + VALUE * values <= u32[(u32[(L + CALL_INFO) >> 2] + CALL_TOP) >> 2]) return;
    if (this.ex.lua_checkstack(L, values) === 0) this.fail(L, `stack overflow (${what})`);
  }

  /** Returns the address of a C string with this text. The string is never freed, so the text must be a constant. */
  text(s: string): number {
    let at = this.texts.get(s);
    if (at === undefined) {
      at = this.ex.malloc(s.length + 1);
      this.u8.latin1Write(`${s}\0`, at);
      this.texts.set(s, at);
    }
    return at;
  }

  /** Returns the address of a scratch buffer of `bytes` bytes, which is valid until the next call. */
  protected scratchAddress(bytes: number): number {
    if (bytes <= this.scratchBytes) return this.scratch;
    this.countCopiedBytes(bytes);
    this.ex.free(this.scratch);
    this.scratchBytes = 0;
    this.scratch = bytes < MAX_ALLOCATION ? this.ex.malloc(bytes) : 0;
    if (this.scratch === 0) {
      this.scratch = this.ex.malloc(SCRATCH_BYTES);
      if (this.scratch === 0) throw new Error('no memory left');
      this.scratchBytes = SCRATCH_BYTES;
      this.failForMemory(this.running);
    }
    this.scratchBytes = bytes;
    return this.scratch;
  }

  /** Raises Lua's error for a lack of memory. */
  failForMemory(L: number): void {
    this.hasLackedMemory = true;
    this.fail(L, NO_MEMORY);
  }

  /** Frees the memory that `scratchAddress` took for a long string. */
  freeScratch(): void {
    if (this.scratchBytes === SCRATCH_BYTES) return;
    this.ex.free(this.scratch);
    this.scratchBytes = SCRATCH_BYTES;
    this.scratch = this.ex.malloc(SCRATCH_BYTES);
  }

  // Errors

  /** Raises an error whose message begins with the place in the script, like `luaL_error`. */
  fail(L: number, message: string): never {
    const at = this.scratchAddress(message.length + 1 + 16);
    const text = (at + 16) & ~7;
    this.u8.latin1Write(`${message}\0`, text);
    this.u32[at >> 2] = text;
    this.ex.luaL_error(L, this.text('%s'), at);
    throw LUA_ERROR;
  }

  /** Raises an error like `bad argument #1 to 'pack' (...)`. */
  failArgument(L: number, i: number, message: string): never {
    const at = this.scratchAddress(message.length + 1);
    this.u8.latin1Write(`${message}\0`, at);
    this.ex.luaL_argerror(L, i, at);
    throw LUA_ERROR;
  }

  /** Raises the value on top of the stack as an error. */
  raise(L: number): never {
    this.ex.lua_error(L);
    throw LUA_ERROR;
  }
}
