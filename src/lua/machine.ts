/**
 * A machine is one instance of the Lua module with its memory. The host uses this class to work with the values in it.
 *
 * Values are read directly from memory, in the layout of Lua 5.1 on 32 bits, and made by Lua's own functions. A Lua
 * error is a JavaScript exception (`LUA_ERROR`) until a protected call catches it. Any other exception passes through
 * all protected calls and ends the run.
 *
 * A safe point is a call of Lua's instruction hook. If the exception was thrown there or by a host function (`leave`),
 * the machine can be used again. An exception from the middle of Lua's own code (stack overflow, or no memory outside
 * of protected calls) leaves the machine `broken`, and it is discarded.
 */
import { copyBytes, moveBytes, putText, withWords } from '../base/bytes.ts';
import { LUA_CALL_MS, LUA_LOOP_TURNS, LUA_MEMORY_BYTES } from '../base/limits.ts';
import { parsed, parseNumber } from './numbers.ts';
import { IMPORT_MODULE, IMPORTS, type LuaExports, namedExports } from './symbols.ts';
import { luaModule, READ_ONLY_BIT, READ_ONLY_TEXT_AT } from './wasm-patch.ts';

export const NIL = 0;
export const BOOLEAN = 1;
export const POINTER = 2;
export const NUMBER = 3;
export const STRING = 4;
export const TABLE = 5;
export const FUNCTION = 6;
export const THREAD = 8;

export const REGISTRY = -10000;
export const GLOBALS = -10002;
/** The largest `int` of C. */
export const MAX_INT = 2 ** 31 - 1;

/** Registry indexes from here on hold names of fields. */
const NAMES = 2000;

/** A value takes 16 bytes: 8 for the value, then its type. The offsets below are in the headers of objects. */
const VALUE = 16;
const TYPE = 8;
const STRING_HASH = 8;
const STRING_LENGTH = 12;
const STRING_BYTES = 16;
// These offsets are in a table and in the nodes of its hash part.
const MARKED = 5;
const NODES_LOG2 = 7;
const METATABLE = 8;
const ARRAY = 12;
const NODES = 16;
const ARRAY_LENGTH = 28;
const NODE = 32;
const NODE_KEY = 16;
const NODE_NEXT = 28;
// These offsets are in a `lua_State`, which is a coroutine or the main state.
const STATUS = 6;
const TOP = 8;
const BASE = 12;
const CALL_INFO = 20;
const C_CALLS = 52;
const BASE_C_CALLS = 54;
const HOOK_MASK = 56;
const HOOK_PERIOD = 60;
const HOOK_COUNT = 64;
const HOOK = 68;
const ERROR_JUMP = 112;
/** The offset in a call's record (`CallInfo`) of the end of the stack space that the call may use. */
const CALL_TOP = 8;
/**
 * The offset of the called function in a call's record, and those of the code and the upvalues in a C closure. The
 * first upvalue of a host function is its index in `Machine.functions`.
 */
const CALLED = 4;
const C_FUNCTION = 16;
const UPVALUES = 24;

const YIELDED = 1;
const HOOK_BY_COUNT = 8;
/** The offset at which `luaD_throw` stores the status in the buffer that it passes to `longjmp`. */
const JUMP_STATUS = 160;
const JUMP_BYTES = 256;
/** The index in the module's function table of the C function that starts a coroutine. */
const RESUME = 5;

/** The size of Lua's debug record of a call (`lua_Debug`), and the offsets in it. */
const DEBUG_BYTES = 128;
const DEBUG_SOURCE = 16;
const DEBUG_LINE = 20;

const SCRATCH_BYTES = 64 * 1024;
/** The largest allocation on 32 bits, in bytes. */
const MAX_ALLOCATION = 2 ** 31;
/** The number of Lua instructions between two safe points. */
const HOOK_INSTRUCTIONS = 100_000;
/**
 * The value of `busySince` while no loop has been reported. It is no integer, because V8 would otherwise deoptimize all
 * code that uses the machine when the field first holds a fractional time.
 */
const NOT_BUSY = Number.NEGATIVE_INFINITY;

/** Thrown for a Lua error. The error's value is on top of the stack on which it was raised. */
export const LUA_ERROR = { name: 'a Lua error' };
/** Lua's message for a failed allocation. */
export const NO_MEMORY = 'not enough memory';

/** A function for scripts. It takes its arguments from the stack and returns how many results it has pushed. */
export type HostFunction = (L: number) => number;

export class Machine {
  /** The module's exports, which are mostly the functions of Lua's C API. */
  readonly ex: LuaExports;
  /** The main state, which the host uses. Scripts run in coroutines. */
  readonly L: number;
  u8!: Buffer;
  u32!: Uint32Array;
  i32!: Int32Array;
  f64!: Float64Array;
  /** True if the running script has been refused memory. */
  hasLackedMemory = false;
  /** True if Lua's own code was interrupted, so that the machine must be discarded. */
  broken = false;
  /** The callback for each safe point. It returns true to pause the script, and throws to end it. */
  atSafePoint: (mayPause: boolean) => boolean = () => false;
  paused = false;

  private readonly now: () => number;
  private readonly functions: HostFunction[] = [];
  private readonly texts = new Map<string, number>();
  private readonly entries: ((L: number, argument: number) => void)[] = [];
  private readonly jump: number;
  private scratch: number;
  private scratchBytes = SCRATCH_BYTES;
  /** The state that is running, and the coroutine of the script itself. */
  private running: number;
  private script = 0;
  /** When loops in C code were first reported since the last safe point, in ms. */
  private busySince = NOT_BUSY;
  private turns = 0;
  /** The exception that `leave` has let through. */
  private passingException: unknown = null;
  /** Returns the limit of the machine's memory, in bytes. */
  readonly maxBytes: () => number;

  constructor(now: () => number, maxBytes = () => LUA_MEMORY_BYTES) {
    this.maxBytes = maxBytes;
    this.now = now;
    const imports: Record<string, (...args: number[]) => number | undefined> = {};
    const module = luaModule();
    for (const i of WebAssembly.Module.imports(module)) imports[i.name] = () => -1;
    imports[IMPORTS.exit.name] = () => {
      throw new Error('Lua has given up');
    };
    imports[IMPORTS.errorOrHook.name] = (state) => {
      if (state === this.jump + 4) throw LUA_ERROR;
      this.hook(state);
      return undefined;
    };
    imports[IMPORTS.growMemory.name] = (bytes) => this.grow(bytes >>> 0);
    imports[IMPORTS.copyMemory.name] = (to, from, bytes) => {
      moveBytes(this.u8, to, from, from + bytes);
      this.countCopiedBytes(bytes);
      return to;
    };
    imports[IMPORTS.protectedCall.name] = (L, f, argument) => this.protectedCall(L, f, argument);
    imports[IMPORTS.loopsCounted.name] = () => this.loopsCounted();
    imports[IMPORTS.hostFunction.name] = (L) => this.functions[this.upvalue(L, 0)](L);
    this.ex = namedExports(new WebAssembly.Instance(module, { [IMPORT_MODULE]: imports }));
    this.view();
    this.ex.__wasm_call_ctors();
    this.jump = this.ex.malloc(JUMP_BYTES);
    this.scratch = this.ex.malloc(SCRATCH_BYTES);
    this.L = this.running = this.ex.luaL_newstate();
    const { L, u32, ex } = this;
    // With a jump buffer set, Lua throws an error outside of protected calls to the host, and does not call `exit`.
    u32[(L + ERROR_JUMP) >> 2] = this.jump;
    this.u8.latin1Write('Attempt to modify a readonly table\0', READ_ONLY_TEXT_AT);
    const first = ex.functionTable.grow(2);
    ex.functionTable.set(first, ex.hostFunction);
    ex.functionTable.set(first + 1, ex.hook);
    this.hostFunctionAt = first;
    // All coroutines inherit this hook from the main state.
    u32[(L + HOOK) >> 2] = first + 1;
    u32[(L + HOOK_PERIOD) >> 2] = HOOK_INSTRUCTIONS;
    u32[(L + HOOK_COUNT) >> 2] = HOOK_INSTRUCTIONS;
    this.u8[L + HOOK_MASK] = HOOK_BY_COUNT;
  }
  private readonly hostFunctionAt: number;

  private view(): void {
    const { buffer } = this.ex.memory;
    this.u8 = withWords(Buffer.from(buffer));
    this.u32 = new Uint32Array(buffer);
    this.i32 = new Int32Array(buffer);
    this.f64 = new Float64Array(buffer);
  }

  private grow(bytes: number): number {
    if (bytes > this.maxBytes()) {
      this.hasLackedMemory = true;
      return 0;
    }
    try {
      this.ex.memory.grow((bytes - this.u8.length + 65535) >>> 16);
    } catch {
      return 0;
    }
    this.view();
    return 1;
  }

  /** The size of the machine's memory, in bytes. It never shrinks. */
  get size(): number {
    return this.u8.length;
  }

  // Running

  private protectedCall(L: number, f: number, argument: number): number {
    const { ex, running } = this;
    const stack = ex.stackSave();
    const jump = this.u32[(L + ERROR_JUMP) >> 2];
    this.u32[(L + ERROR_JUMP) >> 2] = this.jump;
    this.running = L;
    if (f === RESUME && L === this.script) {
      // In Redis a script is no coroutine, so `coroutine.yield` fails there. Lowering the base count of C calls makes
      // it fail here too, because Lua refuses to yield across a C call.
      this.u8.writeUInt16LE(this.u8.readUInt16LE(L + BASE_C_CALLS) - 1, L + BASE_C_CALLS);
    }
    try {
      this.entries[f] ??= ex.functionTable.get(f);
      this.entries[f](L, argument);
      return 0;
    } catch (error) {
      ex.stackRestore(stack);
      if (error !== LUA_ERROR) throw error;
      return this.u32[(this.jump + JUMP_STATUS) >> 2];
    } finally {
      this.running = running;
      this.u32[(L + ERROR_JUMP) >> 2] = jump;
    }
  }

  private hook(L: number): void {
    this.busySince = NOT_BUSY;
    const { u8, u32 } = this;
    const mayPause = L === this.script && u8.readUInt16LE(L + C_CALLS) === u8.readUInt16LE(L + BASE_C_CALLS) + 1;
    const pause = this.leave(() => this.atSafePoint(mayPause));
    if (!pause || !mayPause) return;
    u8[L + STATUS] = YIELDED;
    u32[(L + BASE) >> 2] = u32[(L + TOP) >> 2];
    this.paused = true;
  }

  /**
   * Handles a report from the loops in Lua's C code, and makes the next instruction a safe point. If no safe point
   * comes within `LUA_CALL_MS`, a single call is taking all the time, and the script is ended.
   */
  private loopsCounted(): number {
    this.ex.loops.value = LUA_LOOP_TURNS;
    const now = this.now();
    if (this.busySince === NOT_BUSY) this.busySince = now;
    else if (now - this.busySince > LUA_CALL_MS) {
      this.broken = true;
      throw new StuckCallError();
    }
    this.i32[(this.running + HOOK_COUNT) >> 2] = 1;
    return 0;
  }

  /** Counts a turn of a host loop over a script's values. */
  countLoopTurn(): void {
    if ((++this.turns & 1023) === 0) this.loopsCounted();
  }

  /** Counts bytes that the host has copied for a script. 64 bytes count as one turn of a loop. */
  countCopiedBytes(bytes: number): void {
    if (bytes < SCRATCH_BYTES) return;
    const left = this.ex.loops.value - (bytes >> 6);
    if (left > 0) this.ex.loops.value = left;
    else this.loopsCounted();
  }

  /** Runs host code whose exceptions may pass through the script without breaking the machine. */
  leave<T>(run: () => T): T {
    try {
      return run();
    } catch (error) {
      this.passingException = error;
      throw error;
    }
  }

  /**
   * Starts the function on the stack of coroutine `thread`, or continues it after a pause. It takes `args` arguments
   * from the main stack and leaves its results there, or the value of an error. Returns the number of results, -1 for
   * an error.
   */
  resume(thread: number, args: number): number {
    this.paused = false;
    this.busySince = NOT_BUSY;
    this.script = thread;
    this.passingException = null;
    this.ex.loops.value = LUA_LOOP_TURNS;
    try {
      return this.ex.auxresume(this.L, thread, args);
    } catch (error) {
      if (this.passingException === null || error !== this.passingException) this.broken = true;
      this.running = this.L;
      throw error;
    }
  }

  /** Makes a coroutine with an empty stack. The registry keeps it under `n`. */
  newThread(n: number): number {
    const { ex, L } = this;
    ex.lua_settop(L, 0);
    this.load(Buffer.from(''), 'thread');
    ex.luaB_cocreate(L);
    // The memory may have grown, so a view that was taken before the call would be detached.
    const thread = this.word(this.at(L, -1));
    ex.lua_rawseti(L, REGISTRY, n);
    ex.lua_settop(thread, 0);
    ex.lua_settop(L, 0);
    return thread;
  }

  /**
   * Returns the place of the error that ended `thread`. It is in the innermost function, or in that function's caller
   * if the innermost one is a C function.
   */
  errorPlace(thread: number): { source: string; line: number } | null {
    const { ex } = this;
    const info = this.scratchAddress(DEBUG_BYTES);
    for (let level = 0; level < 2; level++) {
      if (ex.lua_getstack(thread, level, info) !== 1) return null;
      ex.lua_getinfo(thread, this.text('Sl'), info);
      const line = this.i32[(info + DEBUG_LINE) >> 2];
      const source = this.u32[(info + DEBUG_SOURCE) >> 2];
      if (line >= 0 || level === 1) return { source: this.u8.latin1Slice(source, this.u8.indexOf(0, source)), line };
    }
    return null;
  }

  /** Compiles source text and pushes the function. On an error it returns false and pushes the message. */
  load(source: Uint8Array, name: string): boolean {
    const at = this.scratchAddress(source.length + 1);
    this.u8.set(source, at);
    this.ex.loops.value = LUA_LOOP_TURNS;
    this.busySince = NOT_BUSY;
    const ok = this.ex.luaL_loadbuffer(this.L, at, source.length, this.text(name)) === 0;
    this.freeScratch();
    return ok;
  }

  // Reading values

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

  /** Converts argument `i` to a string in place, and returns its address. Raises an error if it can't be converted. */
  stringArgument(L: number, i: number): number {
    this.ex.luaL_checklstring(L, i, 0);
    return this.at(L, i);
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
  private readonly names = new Map<string, number>();

  /**
   * Returns the address of the string object for a name. Equal strings are one object in Lua, and objects never move.
   */
  private intern(name: string): number {
    const { ex, L } = this;
    this.pushString(L, name);
    const key = this.word(this.at(L, -1));
    ex.lua_rawseti(L, REGISTRY, NAMES + this.names.size);
    this.names.set(name, key);
    return key;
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

  // Making values. A host function may push twenty values, and must call `reserve` before it pushes more.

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
  private scratchAddress(bytes: number): number {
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

const DOUBLE = new Float64Array(1);
const WORDS = new Uint32Array(DOUBLE.buffer);

/** Thrown when a single call of a library function takes too long, as with a hostile pattern or a large sort. */
export class StuckCallError extends Error {
  constructor() {
    super('Script stopped: a single function call took too long');
  }
}
