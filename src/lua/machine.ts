/**
 * A machine is one instance of the Lua module with its memory. This file runs code in it. The methods for its values
 * are inherited from `ValueReader` and `ValueWriter`, so that a call of one goes through no second object.
 *
 * A Lua error is a JavaScript exception (`LUA_ERROR`) until a protected call catches it. Any other exception passes
 * through all protected calls and ends the run.
 *
 * A safe point is a call of Lua's instruction hook. If the exception was thrown there or by a host function (`leave`),
 * the machine can be used again. An exception from the middle of Lua's own code (stack overflow, or no memory outside
 * of protected calls) leaves the machine `broken`, and it is discarded.
 */

import { moveBytes, withWords } from '../base/bytes.ts';
import { LUA_CALL_MS, LUA_LOOP_TURNS, LUA_MEMORY_BYTES } from '../base/limits.ts';
import {
  BASE,
  BASE_C_CALLS,
  C_CALLS,
  DEBUG_BYTES,
  DEBUG_LINE,
  DEBUG_SOURCE,
  ERROR_JUMP,
  HOOK,
  HOOK_BY_COUNT,
  HOOK_COUNT,
  HOOK_MASK,
  HOOK_PERIOD,
  JUMP_BYTES,
  JUMP_STATUS,
  REGISTRY,
  RESUME,
  STATUS,
  TOP,
  YIELDED,
} from './layout.ts';
import { IMPORT_MODULE, IMPORTS, type LuaExports, namedExports } from './symbols.ts';
import { LUA_ERROR, SCRATCH_BYTES, ValueWriter } from './value-writer.ts';
import { luaModule, READ_ONLY_TEXT_AT } from './wasm-patch.ts';

/** The number of Lua instructions between two safe points. */
const HOOK_INSTRUCTIONS = 100_000;
/**
 * The value of `busySince` while no loop has been reported. It is no integer, because V8 would otherwise deoptimize all
 * code that uses the machine when the field first holds a fractional time.
 */
const NOT_BUSY = Number.NEGATIVE_INFINITY;

export class Machine extends ValueWriter {
  readonly ex: LuaExports;
  readonly L: number;
  /** True if Lua's own code was interrupted, so that the machine must be discarded. */
  broken = false;
  /** The callback for each safe point. It returns true to pause the script, and throws to end it. */
  atSafePoint: (mayPause: boolean) => boolean = () => false;
  paused = false;

  private readonly now: () => number;
  private readonly entries: ((L: number, argument: number) => void)[] = [];
  private readonly jump: number;
  protected scratch: number;
  protected readonly hostFunctionAt: number;
  protected running: number;
  /** The coroutine of the script itself. */
  private script = 0;
  /** When loops in C code were first reported since the last safe point, in ms. */
  private busySince = NOT_BUSY;
  private turns = 0;
  /** The exception that `leave` has let through. */
  private passingException: unknown = null;
  /** Returns the limit of the machine's memory, in bytes. */
  readonly maxBytes: () => number;

  constructor(now: () => number, maxBytes = () => LUA_MEMORY_BYTES) {
    super();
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
}

/** Thrown when a single call of a library function takes too long, as with a hostile pattern or a large sort. */
export class StuckCallError extends Error {
  constructor() {
    super('Script stopped: a single function call took too long');
  }
}
