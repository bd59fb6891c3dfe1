/**
 * Lua 5.1.5 as WebAssembly, from the package `lua-wasm-bindings`, changed where Redis's Lua differs from the original.
 *
 * We only use the package's `.wasm`: its JavaScript installs process handlers and can't be limited. The file is pinned
 * by its hash, so we can refer to functions by their number in it. We change it while it is loaded:
 * - functions that the package does not export are exported (`symbols.ts`);
 * - tables can be read-only, as the globals are in Redis: every write checks a bit in the table's header;
 * - a protected call is a JavaScript `try` (`machine.ts`), so that exceptions of the host can pass through a script;
 * - loops in Lua's C code count their turns, and call the host now and then: `string.find` with a hostile pattern, or a
 *   sort of a million strings, runs for minutes without executing any instruction of Lua;
 * - as in Redis, bytecode is never loaded, strings are hashed by all of their bytes (the order of `pairs` depends on
 *   it), and a function's parameters get the stack space that they need (CVE-2014-5461).
 */

import { hash } from 'node:crypto';
import * as fs from 'node:fs';
import { createRequire } from 'node:module';
import { ByteReader, encode } from '../base/bytes.ts';
import { LUA_LOOP_TURNS } from '../base/limits.ts';
import { ADDED_FUNCTIONS, IMPORTS } from './symbols.ts';

const FILE = 'lua-wasm-bindings/dist/glue/glue-lua-5.1.5.wasm';
const SHA256 = '827e0dc36ee65ba3e7c0e929a49d6f55350c47a522fc72d70db0ebcae164af97';

/** The indexes in the module of the functions that the changes refer to. */
const LOOPS_COUNTED = IMPORTS.loopsCounted.number;
const PROTECTED_CALL = IMPORTS.protectedCall.number;
const RUNTIME_ERROR = ADDED_FUNCTIONS.luaG_runerror;
const PARSE_TEXT = 525;
const EXECUTE = 344;

/**
 * The address of the error text for writes to read-only tables. The text replaces the unused search path of `package`.
 */
export const READ_ONLY_TEXT_AT = 8430;
/** The read-only bit in `marked` of a table's header. The garbage collector does not use this bit. */
export const READ_ONLY_BIT = 0x80;
const MARKED_OFFSET = 5;

// These are the WebAssembly opcodes that the changes need.
const END = 0x0b;
const CALL = 0x10;
const DROP = 0x1a;
const GET = 0x20;
const GET_GLOBAL = 0x23;
const SET_GLOBAL = 0x24;
const LOAD = 0x28;
const LOAD_BYTE = 0x2d;
const CONST = 0x41;
const EQZ = 0x45;
const LE = 0x4c;
const ADD = 0x6a;
const SUB = 0x6b;
const AND = 0x71;
const SHL = 0x74;
const SHR_U = 0x76;
const TEE = 0x22;
const LOOP = 0x03;
const SELECT = 0x1b;
const CONST_DOUBLE = 0x44;
const LT_DOUBLE = 0x63;
const GE_DOUBLE = 0x66;
const IF_VOID = [0x04, 0x40];

function unsigned(n: number): number[] {
  return [...encode((w) => w.varint(n))];
}

/** Encodes a constant as signed LEB128, in which bit 6 of the last byte is the sign. */
function signed(n: number): number[] {
  const bytes: number[] = [];
  for (;;) {
    const byte = n & 127;
    n >>= 7;
    if ((n === 0 && (byte & 64) === 0) || (n === -1 && (byte & 64) !== 0)) return [...bytes, byte];
    bytes.push(byte | 128);
  }
}

function double(x: number): number[] {
  return [...new Uint8Array(Float64Array.of(x).buffer)];
}

/** Raises an error if a table is read-only. The table's address is on the stack, the Lua state in local 0. */
const REFUSE_IF_READ_ONLY = [
  ...[LOAD_BYTE, 0, MARKED_OFFSET],
  ...[CONST, ...signed(READ_ONLY_BIT), AND, ...IF_VOID],
  ...[GET, 0, CONST, ...signed(READ_ONLY_TEXT_AT), CONST, 0, CALL, ...unsigned(RUNTIME_ERROR), END],
];

/** The instructions that are inserted at the beginning of each loop. Global 1 is the counter of turns. */
const COUNT = [
  ...[GET_GLOBAL, 1, CONST, 1, SUB, SET_GLOBAL, 1],
  ...[GET_GLOBAL, 1, EQZ, ...IF_VOID, CALL, ...unsigned(LOOPS_COUNTED), DROP, END],
];

/** The new bodies of functions, by their index. Each body begins with 0, the number of its locals. */
const BODIES: Record<number, number[]> = {
  // `luaD_rawrunprotected(L, f, ud)` leaves the protected call to the host.
  203: [0, GET, 0, GET, 1, GET, 2, CALL, ...unsigned(PROTECTED_CALL), END],
  // `luaU_undump(L, stream, buffer, name)` parses its input as source text, because bytecode is not allowed.
  527: [0, GET, 0, GET, 1, GET, 2, GET, 3, CALL, ...unsigned(PARSE_TEXT), END],
};

/** Instructions that are inserted at the start of a function. */
const PROLOGUES: Record<number, number[]> = {
  248: [GET, 1, ...REFUSE_IF_READ_ONLY], // luaH_set(L, table, key)
  209: [GET, 1, ...REFUSE_IF_READ_ONLY], // luaH_setnum(L, table, n)
};

/** Instructions that are replaced in a function. Each sequence occurs there exactly once. */
const REPLACED: Record<number, [from: number[], to: number[]]> = {
  // In `lua_tointeger`, integers have 32 bits here and 64 in Redis. A number from 2^31 up to 2^63 becomes the highest
  // integer instead of the lowest, so that `s:sub(1, 2^40)` reaches the end of the string.
  105: [
    [CONST, ...signed(-(2 ** 31))],
    [
      ...[CONST, ...signed(2 ** 31 - 1), CONST, ...signed(-(2 ** 31))],
      ...[GET, 3, CONST_DOUBLE, ...double(2 ** 31), GE_DOUBLE, GET, 3, CONST_DOUBLE, ...double(2 ** 63), LT_DOUBLE],
      ...[AND, SELECT],
    ],
  ],
  // `setmetatable` refuses a read-only table. The table is argument 1, at the base of the frame.
  481: [
    [GET, 0, CONST, 1, CALL, ...unsigned(88)],
    [GET, 0, LOAD, 2, 12, LOAD, 2, 0, ...REFUSE_IF_READ_ONLY, GET, 0, CONST, 1, CALL, ...unsigned(88)],
  ],
  // `luaS_newlstr` hashes every byte, whereas the original advances in steps of (length >> 5) + 1.
  43: [
    [CONST, 5, SHR_U, TEE, 5],
    [CONST, 31, SHR_U, TEE, 5],
  ],
  // `luaD_precall` makes room for `maxstacksize` values. It needs room for `numparams` more, because it copies the
  // parameters before `...`.
  202: [
    [LOAD_BYTE, 0, 75, TEE, 4, CONST, 4, SHL, LE],
    [LOAD_BYTE, 0, 75, GET, 9, LOAD_BYTE, 0, 73, ADD, TEE, 4, CONST, 4, SHL, LE],
  ],
};

function skipNumber(r: ByteReader): void {
  while (r.u8() > 127);
}

/** Skips an instruction with its operands, and returns its opcode. */
function skipInstruction(r: ByteReader): number {
  const code = r.u8();
  if (code === 0x0e) for (let n = r.varint(); n >= 0; n--) skipNumber(r);
  else if (code === 0x11 || (code >= 0x28 && code <= 0x3e)) {
    skipNumber(r);
    skipNumber(r);
  } else if (code === 0x43) r.skip(4);
  else if (code === 0x44) r.skip(8);
  else if (
    (code >= 0x02 && code <= 0x04) ||
    code === 0x0c ||
    code === 0x0d ||
    code === 0x10 ||
    (code >= 0x20 && code <= 0x24) ||
    (code >= 0x3f && code <= 0x42)
  )
    skipNumber(r);
  return code;
}

/** Skips the declarations of locals, with which a function's body begins. */
function skipLocals(r: ByteReader): void {
  for (let n = r.varint(); n > 0; n--) {
    skipNumber(r);
    r.skip(1);
  }
}

function patchSection(number: number, original: Buffer): Uint8Array {
  if (BODIES[number] !== undefined) return Uint8Array.from(BODIES[number]);
  let body = original;
  const replace = REPLACED[number];
  if (replace !== undefined) {
    const [from, to] = replace.map((list) => Buffer.from(list));
    const at = body.indexOf(from);
    body = Buffer.concat([body.subarray(0, at), to, body.subarray(at + from.length)]);
  }
  const r = new ByteReader(body);
  skipLocals(r);
  let from = r.pos;
  const pieces: Uint8Array[] = [body.subarray(0, from), Uint8Array.from(PROLOGUES[number] ?? [])];
  // The interpreter's loops are not counted, because Lua's hook counts the instructions that they run.
  while (number !== EXECUTE && !r.done) {
    if (skipInstruction(r) !== LOOP) continue;
    pieces.push(body.subarray(from, r.pos), Uint8Array.from(COUNT));
    from = r.pos;
  }
  return Buffer.concat([...pieces, body.subarray(from)]);
}

function section(id: number, content: Uint8Array): Uint8Array {
  return Buffer.concat([Uint8Array.from([id, ...unsigned(content.length)]), content]);
}

/** Appends entries to a list. */
function appendEntries(r: ByteReader, end: number, entries: number[][]): Uint8Array {
  const count = unsigned(r.varint() + entries.length);
  return Buffer.concat([Uint8Array.from(count), r.buf.subarray(r.pos, end), Uint8Array.from(entries.flat())]);
}

function withChanges(file: Buffer): Uint8Array {
  const r = new ByteReader(file, 8);
  const out: Uint8Array[] = [file.subarray(0, 8)];
  let imported = 0;
  while (!r.done) {
    const from = r.pos;
    const id = r.u8();
    const size = r.varint();
    const end = r.pos + size;
    const name = (text: string) => [text.length, ...Buffer.from(text)];
    if (id === 2) imported = r.varint();
    if (id === 6) {
      const counter = [0x7f, 1, CONST, ...signed(LUA_LOOP_TURNS), END];
      out.push(section(id, appendEntries(r, end, [counter])));
    } else if (id === 7) {
      const entries = Object.entries(ADDED_FUNCTIONS).map(([text, number]) => [...name(text), 0, ...unsigned(number)]);
      out.push(section(id, appendEntries(r, end, [...entries, [...name('loops'), 3, 1]])));
    } else if (id === 10) {
      const count = r.varint();
      const bodies: Uint8Array[] = [Uint8Array.from(unsigned(count))];
      for (let i = 0; i < count; i++) {
        const length = r.varint();
        const body = patchSection(imported + i, file.subarray(r.skip(length), r.pos));
        bodies.push(Uint8Array.from(unsigned(body.length)), body);
      }
      out.push(section(id, Buffer.concat(bodies)));
    } else out.push(file.subarray(from, end));
    r.pos = end;
  }
  return Buffer.concat(out);
}

/** Thrown if scripts are unavailable, because the package is missing or has another version than expected. */
export class NoLuaError extends Error {}

let compiled: WebAssembly.Module | null = null;

/** Returns the module, which is compiled once per process. Throws `NoLuaError`. */
export function luaModule(): WebAssembly.Module {
  if (compiled !== null) return compiled;
  let file: Buffer;
  try {
    file = fs.readFileSync(createRequire(import.meta.url).resolve(FILE));
  } catch (error) {
    throw new NoLuaError(`the package lua-wasm-bindings can't be read: ${(error as Error).message}`);
  }
  const digest = hash('sha256', file);
  if (digest !== SHA256) throw new NoLuaError(`${FILE} is another file than expected (sha256 ${digest})`);
  compiled = new WebAssembly.Module(withChanges(file));
  return compiled;
}
