/**
 * The symbols of the Lua module, which the package `lua-wasm-bindings` has minified or left out.
 *
 * This file gives them their C names, so that no other file needs a minified name. `symbols.test.ts` compares the
 * minified names with the package's own glue code.
 */

/** The functions that the package exports: their C names, and their minified names in the module. */
export const PACKAGE_FUNCTIONS = {
  lua_settop: 'I',
  lua_remove: 'J',
  lua_insert: 'K',
  lua_replace: 'L',
  lua_pushvalue: 'M',
  lua_getfield: 'T',
  lua_setfield: 'V',
  lua_pcall: 'X',
  luaL_loadbuffer: 'Z',
  luaL_newstate: '$',
  luaopen_base: 'aa',
  luaopen_math: 'da',
  luaopen_table: 'ea',
  luaopen_string: 'fa',
  malloc: 'pa',
  /** Runs the constructors of the C library. */
  __wasm_call_ctors: 'G',
  /** Emscripten's functions that read and set the pointer of the C stack. */
  stackSave: 'la',
  stackRestore: 'ma',
} as const;

/** The minified names of the module's memory and of its table of function pointers. */
export const MEMORY = 'F';
export const FUNCTION_TABLE = 'qa';

/** The minified name of the object from which the module takes its imports. */
export const IMPORT_MODULE = 'a';

/**
 * The imports that the host implements, each named after its purpose here. Scripts can't reach files or clocks, so the
 * imports for those serve other purposes. `original` is the import's name in the glue code, and `number` is its
 * function index in the module.
 */
export const IMPORTS = {
  /** Raises a Lua error. This import has the type of a Lua hook, so it also serves as the hook. */
  errorOrHook: { name: 'g', original: 'emscripten_longjmp', number: 6 },
  exit: { name: 'j', original: 'exit', number: 9 },
  growMemory: { name: 'n', original: 'emscripten_resize_heap', number: 13 },
  copyMemory: { name: 'E', original: 'emscripten_memcpy_big', number: 30 },
  /** Takes a state, a function and its argument, runs the function, and returns Lua's status. */
  protectedCall: { name: 'D', original: '__sys_ioctl', number: 29 },
  /** Tells the host that the loops in Lua's C code have made `LUA_LOOP_TURNS` turns. */
  loopsCounted: { name: 'x', original: 'clock', number: 23 },
  /** Stands behind every function of the host that scripts may call. */
  hostFunction: { name: 'a', original: 'fd_close', number: 0 },
} as const;

/** The functions that `wasm-patch.ts` exports in addition: their names, and their function indexes in the module. */
export const ADDED_FUNCTIONS = {
  lua_rawgeti: 58,
  lua_rawset: 199,
  lua_rawseti: 71,
  lua_pushlstring: 46,
  lua_pushcclosure: 64,
  lua_createtable: 92,
  lua_checkstack: 201,
  lua_gc: 229,
  lua_getstack: 87,
  lua_getinfo: 140,
  lua_error: 196,
  luaL_error: 34,
  luaL_argerror: 56,
  luaL_checknumber: 48,
  luaL_checkinteger: 73,
  luaL_optinteger: 83,
  luaL_checklstring: 49,
  luaG_runerror: 57,
  /** The part of `coroutine.resume` that moves the arguments and results, and that contains `lua_resume`. */
  auxresume: 299,
  /** The C function of `coroutine.create`. */
  luaB_cocreate: 300,
  free: 135,
  /** Two imports are exported again, because the function table takes only WebAssembly functions. */
  hostFunction: IMPORTS.hostFunction.number,
  hook: IMPORTS.errorOrHook.number,
} as const;

type CFunction = (...args: number[]) => number;

/** The exports of an instance of the module, under their readable names. */
export type LuaExports = Record<keyof typeof PACKAGE_FUNCTIONS | keyof typeof ADDED_FUNCTIONS, CFunction> & {
  memory: WebAssembly.Memory;
  functionTable: WebAssembly.Table;
  /** The turns that the loops in Lua's C code may still make before they call `loopsCounted`. */
  loops: WebAssembly.Global;
};

/**
 * Returns the exports of an instance under their readable names. The values are the instance's own functions, without
 * wrappers. All results have one hidden class, whereas V8 keeps `instance.exports` as a hash table, which each call
 * would have to search.
 */
export function namedExports(instance: WebAssembly.Instance): LuaExports {
  const { exports } = instance;
  return Object.fromEntries([
    ...Object.entries(PACKAGE_FUNCTIONS).map(([name, minified]) => [name, exports[minified]]),
    ...Object.keys(ADDED_FUNCTIONS).map((name) => [name, exports[name]]),
    ['memory', exports[MEMORY]],
    ['functionTable', exports[FUNCTION_TABLE]],
    ['loops', exports.loops],
  ]);
}
