/** The numbers of Lua 5.1's types, and the offsets in its structures on 32 bits, by which the host reads its memory. */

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

/** A value takes 16 bytes: 8 for the value, then its type. The offsets below are in the headers of objects. */
export const VALUE = 16;
export const TYPE = 8;
export const STRING_HASH = 8;
export const STRING_LENGTH = 12;
export const STRING_BYTES = 16;
// These offsets are in a table and in the nodes of its hash part.
export const MARKED = 5;
export const NODES_LOG2 = 7;
export const METATABLE = 8;
export const ARRAY = 12;
export const NODES = 16;
export const ARRAY_LENGTH = 28;
export const NODE = 32;
export const NODE_KEY = 16;
export const NODE_NEXT = 28;
// These offsets are in a `lua_State`, which is a coroutine or the main state.
export const STATUS = 6;
export const TOP = 8;
export const BASE = 12;
export const CALL_INFO = 20;
export const C_CALLS = 52;
export const BASE_C_CALLS = 54;
export const HOOK_MASK = 56;
export const HOOK_PERIOD = 60;
export const HOOK_COUNT = 64;
export const HOOK = 68;
export const ERROR_JUMP = 112;
/** The offset in a call's record (`CallInfo`) of the end of the stack space that the call may use. */
export const CALL_TOP = 8;
/**
 * The offset of the called function in a call's record, and those of the code and the upvalues in a C closure. The
 * first upvalue of a host function is its index in `ValueWriter.functions`.
 */
export const CALLED = 4;
export const C_FUNCTION = 16;
export const UPVALUES = 24;

export const YIELDED = 1;
export const HOOK_BY_COUNT = 8;
/** The offset at which `luaD_throw` stores the status in the buffer that it passes to `longjmp`. */
export const JUMP_STATUS = 160;
export const JUMP_BYTES = 256;
/** The index in the module's function table of the C function that starts a coroutine. */
export const RESUME = 5;

/** The size of Lua's debug record of a call (`lua_Debug`), and the offsets in it. */
export const DEBUG_BYTES = 128;
export const DEBUG_SOURCE = 16;
export const DEBUG_LINE = 20;
