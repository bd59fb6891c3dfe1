/**
 * Implements `ScriptVM` (`ports/script-vm`) with PUC Lua in WebAssembly. It provides a Lua instance (a `Machine`) for
 * each run, passes the arguments, and converts the result into a reply.
 *
 * A machine that is broken or has grown too large is discarded. The next script gets a new one, and scripts are
 * compiled again when they are called.
 */
import { workBuffer } from '../base/bytes.ts';
import { longReply } from '../base/errors.ts';
import { LIBRARY_LOAD_MS, LUA_KEPT_BYTES, LUA_MEMORY_BYTES } from '../base/limits.ts';
import type { Clock } from '../ports/clock.ts';
import {
  type Script,
  type ScriptBytes,
  ScriptError,
  type ScriptFunction,
  type ScriptHost,
  type ScriptRun,
  type ScriptVM,
} from '../ports/script-vm.ts';
import { ReplyWriter } from '../resp/reply.ts';
import { bitLibrary } from './bit.ts';
import { Cjson } from './cjson.ts';
import { cmsgpackLibrary } from './cmsgpack.ts';
import { FunctionLibraries, type RegisteredFunction } from './function-libraries.ts';
import { BOOLEAN, NIL, REGISTRY, STRING, TABLE } from './layout.ts';
import { Machine, StuckCallError } from './machine.ts';
import { KEPT_BYTES, Output } from './output.ts';
import { REDIS_CONSTANTS, RedisApi, VALKEY_NAME } from './redis-api.ts';
import { Replies } from './replies.ts';
import { Random, Sandbox } from './sandbox.ts';
import { structLibrary } from './struct.ts';
import { type HostFunction, LUA_ERROR, NO_MEMORY } from './value-writer.ts';

/** The registry indexes of the script's coroutine and of the compiled scripts. */
const THREAD = 1;
const FIRST_SCRIPT = 1_000_000;
/** The buffer for replies begins with this size. One that has grown beyond KEPT_BYTES is not used again. */
const REPLY_BYTES = 16 * 1024;

/** Creates `os.clock`, which gives seconds for measuring durations. Unlike `TIME`, it advances while a script runs. */
function osClock(m: Machine, clock: Clock): HostFunction {
  const began = clock.monotonic();
  return (L) => {
    m.pushNumber(L, (clock.monotonic() - began) / 1000);
    return 1;
  };
}

/** A machine with everything that scripts use. */
class Interpreter {
  readonly m: Machine;
  readonly replies: Replies;
  readonly api: RedisApi;
  readonly random = new Random();
  readonly cjson: Cjson;
  readonly sandbox: Sandbox;
  readonly libraries: FunctionLibraries;
  /** The number that distinguishes this machine from the earlier ones of its VM. The first machine has 1. */
  readonly generation: number;
  private lastNumber = FIRST_SCRIPT;

  constructor(clock: Clock, maxBytes: () => number, generation: number) {
    this.generation = generation;
    const m = (this.m = new Machine(() => clock.monotonic(), maxBytes));
    this.replies = new Replies(m);
    this.api = new RedisApi(m, this.replies);
    const out = new Output(m);
    this.cjson = new Cjson(m, out);
    this.sandbox = new Sandbox(
      m,
      this.random,
      {
        bit: bitLibrary(m),
        struct: structLibrary(m, out),
        cmsgpack: cmsgpackLibrary(m, out),
        os: { clock: osClock(m, clock) },
        redis: this.api.functions,
      },
      this.cjson,
    );
    this.sandbox.constants('redis', REDIS_CONSTANTS);
    this.sandbox.alias('redis', VALKEY_NAME);
    this.sandbox.constants('cmsgpack', {
      _NAME: 'cmsgpack',
      _VERSION: 'lua-cmsgpack 0.4.0',
      _COPYRIGHT: 'Copyright (C) 2012, Salvatore Sanfilippo',
      _DESCRIPTION: 'MessagePack C implementation for Lua',
    });
    this.sandbox.lock();
    this.libraries = new FunctionLibraries(m, this.replies, this.api, this.sandbox, () => this.nextNumber());
  }

  /** Returns a free registry index for a script or a function. */
  nextNumber(): number {
    return ++this.lastNumber;
  }
}

/** A library, with the functions that it registered in the machine that loaded it last. */
interface Library {
  readonly source: Uint8Array;
  /** The `generation` of that machine, or 0. A reference to it would keep a discarded machine's memory alive. */
  place: number;
  numbers: Map<string, number>;
}

interface CompiledScript extends Script {
  /** The `generation` of the machine that has compiled it, or 0, and its number there. */
  place: number;
  number: number;
  /** The library of a function, and the function's name there. A script has no library. */
  library: Library | null;
  name: string;
}

export class LuaVM implements ScriptVM {
  private place: Interpreter | null = null;
  private readonly out = new ReplyWriter(REPLY_BYTES);
  private readonly reply: ScriptBytes = { buf: this.out.buf, start: 0, end: 0 };
  private generations = 0;
  private name = '';
  private memory = LUA_MEMORY_BYTES;
  private readonly clock: Clock;

  constructor(clock: Clock) {
    this.clock = clock;
    this.out.limit = LUA_MEMORY_BYTES;
    this.out.onLong = () => {
      throw longReply(this.out.limit);
    };
  }

  limit(memory: number, reply: number): void {
    this.memory = memory;
    this.out.limit = reply;
  }

  private ready(): Interpreter {
    this.place ??= new Interpreter(this.clock, () => this.memory, ++this.generations);
    return this.place;
  }

  compile(source: Uint8Array): Script {
    const script: CompiledScript = { source, place: 0, number: 0, library: null, name: '' };
    const { m } = this.load(script);
    if (!m.paused && m.size > LUA_KEPT_BYTES) this.place = null;
    return script;
  }

  drop(script: Script): void {
    const { place } = this;
    const { library, number } = script as CompiledScript;
    const loaded = library ?? (script as CompiledScript);
    if (place?.generation !== loaded.place) return;
    loaded.place = 0;
    for (const index of library?.numbers.values() ?? [number]) {
      place.m.pushNil(place.m.L);
      place.m.ex.lua_rawseti(place.m.L, REGISTRY, index);
    }
  }

  library(source: Uint8Array): ScriptFunction[] {
    const library: Library = { source, place: 0, numbers: new Map() };
    return this.register(library).map(({ name, description, flags }) => {
      const script: CompiledScript = { source, place: 0, number: 0, library, name };
      return { name, description, flags, script };
    });
  }

  private register(library: Library): RegisteredFunction[] {
    const place = this.ready();
    const { m, sandbox, libraries } = place;
    const until = this.clock.monotonic() + LIBRARY_LOAD_MS;
    m.atSafePoint = () => {
      if (this.clock.monotonic() > until) throw new ScriptError('FUNCTION LOAD timeout');
      return false;
    };
    let ended = false;
    try {
      if (sandbox.thread === 0) sandbox.thread = m.newThread(THREAD);
      const registered = libraries.load(library.source, sandbox.thread, () => this.reason(m));
      library.place = place.generation;
      library.numbers = new Map(registered.map((f) => [f.name, f.number]));
      ended = true;
      return registered;
    } catch (error) {
      if (error instanceof ScriptError) throw error;
      throw new ScriptError(crashReason(error) ?? String(error));
    } finally {
      this.end(place, !ended);
    }
  }

  private load(script: CompiledScript): Interpreter {
    const { library } = script;
    if (library !== null && library.place !== this.place?.generation) this.register(library);
    const place = this.ready();
    if (library !== null) {
      script.number = library.numbers.get(script.name)!;
      return place;
    }
    if (script.place === place.generation) return place;
    const { m } = place;
    try {
      const ok = m.load(script.source, '@user_script');
      if (!ok) throw new ScriptError(m.string(m.at(m.L, -1)));
      script.number = place.nextNumber();
      m.ex.lua_rawseti(m.L, REGISTRY, script.number);
      script.place = place.generation;
    } catch (error) {
      if (error instanceof ScriptError) throw error;
      this.place = null;
      throw new ScriptError(crashReason(error) ?? String(error));
    } finally {
      m.ex.lua_settop(m.L, 0);
    }
    return place;
  }

  run(script: Script, run: ScriptRun, host: ScriptHost): ScriptBytes | null {
    const place = this.load(script as CompiledScript);
    const { m, api, sandbox } = place;
    this.name = run.name;
    this.out.resp3 = run.resp3;
    api.host = host;
    place.replies.shortestDoubles = run.shortestDoubles === true;
    api.resp3 = false;
    place.random.begin(run.seed);
    m.hasLackedMemory = false;
    place.cjson.begin();
    m.atSafePoint = (mayPause) => host.interrupt(mayPause);
    return this.finish(place, () => {
      const isFunction = (script as CompiledScript).library !== null;
      if (sandbox.thread === 0) sandbox.thread = m.newThread(THREAD);
      for (const name of ['KEYS', 'ARGV']) {
        if (isFunction) m.pushNil(m.L);
        else if (name === 'KEYS') this.list(m, run, run.firstKey, run.firstArg);
        else this.list(m, run, run.firstArg, run.args.argc);
        sandbox.setGlobal(name);
      }
      m.ex.lua_rawgeti(sandbox.thread, REGISTRY, (script as CompiledScript).number);
      if (!isFunction) return m.resume(sandbox.thread, 0);
      this.list(m, run, run.firstKey, run.firstArg);
      this.list(m, run, run.firstArg, run.args.argc);
      return m.resume(sandbox.thread, 2);
    });
  }

  resume(): ScriptBytes | null {
    const place = this.place!;
    return this.finish(place, () => place.m.resume(place.sandbox.thread, 0));
  }

  abandon(): void {
    if (this.place !== null) this.end(this.place, true);
  }

  private list(m: Machine, { args }: ScriptRun, from: number, to: number): void {
    const { ex, L } = m;
    ex.lua_createtable(L, to - from, 0);
    for (let i = from; i < to; i++) {
      m.pushBytes(L, args.buf, args.offsets[2 * i], args.offsets[2 * i + 1]);
      ex.lua_rawseti(L, -2, i - from + 1);
    }
  }

  /** Runs the script, and turns its result into a reply. Returns null if the script has paused. */
  private finish(place: Interpreter, go: () => number): ScriptBytes | null {
    const { m, sandbox } = place;
    const { out } = this;
    const { host } = place.api;
    let ended = false;
    let reason: string | null = null;
    out.pos = 0;
    if (out.buf.length > KEPT_BYTES) out.buf = workBuffer(REPLY_BYTES);
    try {
      const results = go();
      if (m.paused) return null;
      ended = results >= 0;
      if (ended) place.replies.write(out, results === 0 ? 0 : m.at(m.L, 1), place.api.resp3);
      else out.error(this.failure(m, sandbox.thread));
    } catch (error) {
      reason = m.broken ? crashReason(error) : null;
      if (reason === null) throw error;
      out.pos = 0;
      out.error(`ERR ${reason} script: ${this.name}`);
    } finally {
      if (!m.paused) this.end(place, !ended);
    }
    if (m.hasLackedMemory) reason ??= NO_MEMORY;
    if (reason !== null) host?.onLimit?.(`ERR ${reason} script: ${this.name}`);
    this.reply.buf = out.buf;
    this.reply.end = out.pos;
    return this.reply;
  }

  /**
   * Cleans up after a run.
   * @param broken true if the coroutine did not reach its end, so that it can't be used again
   */
  private end(place: Interpreter, broken: boolean): void {
    const { m, sandbox, api } = place;
    api.host = null;
    m.paused = false;
    if (broken) sandbox.thread = 0;
    if (m.broken || m.size > LUA_KEPT_BYTES) {
      this.place = null;
      return;
    }
    m.clear(m.L);
    m.freeScratch();
  }

  /** Returns the text of the error on top of the stack, with the place where the error was raised. */
  private failure(m: Machine, thread: number): string {
    const text = this.reason(m);
    const place = m.errorPlace(thread);
    if (place === null) return text;
    return `${text} script: ${this.name}, on ${place.source}:${place.line}.`;
  }

  private reason(m: Machine): string {
    const value = m.at(m.L, -1);
    if (m.type(value) === TABLE) {
      const field = m.field(m.word(value), 'err');
      if (field === 0 || !m.isString(field)) return '';
      return m.type(field) === STRING ? m.string(field) : String(m.number(field));
    }
    if (m.type(value) === NIL) return 'ERR nil';
    if (m.type(value) === BOOLEAN) return `ERR ${m.word(value) !== 0}`;
    return `ERR ${m.isString(value) ? m.string(value) : '(error object)'}`;
  }
}

/** Returns how a script has broken its machine. Returns null for any other error, which is a bug in the host. */
function crashReason(error: unknown): string | null {
  if (error instanceof StuckCallError) return error.message;
  if (error === LUA_ERROR) return NO_MEMORY;
  if (error instanceof RangeError || error instanceof WebAssembly.RuntimeError) return 'stack overflow';
  return null;
}
