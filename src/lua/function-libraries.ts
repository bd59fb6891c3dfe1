/**
 * Loads libraries of functions (`FUNCTION LOAD`). A library is a Lua chunk that registers its functions when it runs.
 *
 * A library's globals are an empty table that forwards reads to a second table. During the load, the second table has
 * only `redis` with `register_function`. Afterwards it has all the globals of scripts.
 */
import { ScriptError, type ScriptFunction } from '../ports/script-vm.ts';
import { FUNCTION, GLOBALS, REGISTRY, STRING, TABLE } from './layout.ts';
import type { Machine } from './machine.ts';
import { REDIS_CONSTANTS, type RedisApi, VALKEY_NAME } from './redis-api.ts';
import type { Replies } from './replies.ts';
import type { Sandbox } from './sandbox.ts';

/** The registry index of the functions' globals. */
const ENVIRONMENT = 10;
const METATABLE = 11;
const WHILE_LOADING = 12;
/** The offset in a Lua function's object at which the address of its globals is stored. */
const FUNCTION_GLOBALS = 12;
const FLAGS = ['no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys'];
const NAME = /^[a-zA-Z0-9_]+$/;
const BAD_NAME =
  'Library names can only contain letters, numbers, or underscores(_) and must be at least one character long';

/** A registered function, with its number in the registry. */
export interface RegisteredFunction extends Omit<ScriptFunction, 'script'> {
  readonly number: number;
}

export class FunctionLibraries {
  private readonly m: Machine;
  private readonly replies: Replies;
  private readonly nextNumber: () => number;
  private registered: RegisteredFunction[] | null = null;

  constructor(m: Machine, replies: Replies, api: RedisApi, sandbox: Sandbox, nextNumber: () => number) {
    this.m = m;
    this.replies = replies;
    this.nextNumber = nextNumber;
    const { ex, L } = m;
    const put = (table: number, name: string) => ex.lua_setfield(L, table, m.text(name));
    const lock = () => {
      sandbox.refuseUnknownNames();
      m.readOnly(m.word(m.at(L, -1)), true);
    };
    ex.lua_createtable(L, 0, 0);
    ex.lua_createtable(L, 0, 0);
    m.pushFunction(L, (state) => this.register(state));
    put(-2, 'register_function');
    m.pushFunction(L, api.functions['log']);
    put(-2, 'log');
    for (const [name, value] of Object.entries(REDIS_CONSTANTS)) {
      if (!/^LOG_|VERSION/.test(name)) continue;
      if (typeof value === 'number') m.pushNumber(L, value);
      else m.pushString(L, value);
      put(-2, name);
    }
    lock();
    ex.lua_pushvalue(L, -1);
    put(-3, VALKEY_NAME);
    put(-2, 'redis');
    lock();
    ex.lua_rawseti(L, REGISTRY, WHILE_LOADING);
    ex.lua_createtable(L, 0, 1);
    ex.lua_rawseti(L, REGISTRY, METATABLE);
    ex.lua_getfield(L, GLOBALS, m.text('setmetatable'));
    ex.lua_createtable(L, 0, 0);
    ex.lua_rawgeti(L, REGISTRY, METATABLE);
    ex.lua_pcall(L, 2, 1, 0);
    m.readOnly(m.word(m.at(L, -1)), true);
    ex.lua_rawseti(L, REGISTRY, ENVIRONMENT);
    this.readThrough(false);
    ex.lua_settop(L, 0);
  }

  private readThrough(loading: boolean): void {
    const { m } = this;
    const { ex, L } = m;
    ex.lua_rawgeti(L, REGISTRY, METATABLE);
    const metatable = m.word(m.at(L, -1));
    m.readOnly(metatable, false);
    if (loading) ex.lua_rawgeti(L, REGISTRY, WHILE_LOADING);
    else ex.lua_pushvalue(L, GLOBALS);
    ex.lua_setfield(L, -2, m.text('__index'));
    m.readOnly(metatable, true);
    ex.lua_settop(L, -2);
  }

  /** Runs a library's source in a coroutine, and returns the functions that it registers. Throws `ScriptError`. */
  load(source: Uint8Array, thread: number, failure: () => string): RegisteredFunction[] {
    const { m } = this;
    const { ex, L } = m;
    if (!m.load(source, '@user_function')) throw new ScriptError(`Error compiling function: ${m.string(m.at(L, -1))}`);
    const chunk = m.word(m.at(L, -1));
    ex.lua_rawgeti(L, REGISTRY, ENVIRONMENT);
    m.u32[(chunk + FUNCTION_GLOBALS) >> 2] = m.word(m.at(L, -1));
    ex.lua_settop(L, -2);
    const number = this.nextNumber();
    ex.lua_rawseti(L, REGISTRY, number);
    this.readThrough(true);
    const registered: RegisteredFunction[] = [];
    this.registered = registered;
    try {
      ex.lua_rawgeti(thread, REGISTRY, number);
      if (m.resume(thread, 0) < 0) throw new ScriptError(`Error registering functions: ${failure()}`);
    } finally {
      this.registered = null;
      if (!m.broken) {
        this.readThrough(false);
        m.pushNil(L);
        ex.lua_rawseti(L, REGISTRY, number);
      }
    }
    return registered;
  }

  private register(L: number): number {
    const { m, replies } = this;
    if (this.registered === null)
      replies.raise(L, 'redis.register_function can only be called on FUNCTION LOAD command');
    const args = m.count(L);
    if (args < 1 || args > 2) replies.raise(L, 'wrong number of arguments to redis.register_function');
    let name: string | null = null;
    let description: string | null = null;
    let flags: string[] = [];
    let callback = 0;
    if (args === 2) {
      if (!m.isString(m.at(L, 1))) replies.raise(L, 'first argument to redis.register_function must be a string');
      if (m.type(m.at(L, 2)) !== FUNCTION)
        replies.raise(L, 'second argument to redis.register_function must be a function');
      name = m.string(m.stringArgument(L, 1));
      callback = m.word(m.at(L, 2));
    } else {
      if (m.type(m.at(L, 1)) !== TABLE)
        replies.raise(
          L,
          'calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).',
        );
      m.pairs(m.word(m.at(L, 1)), (_index, key, value) => {
        if (key === 0 || m.type(key) !== STRING)
          replies.raise(L, 'named argument key given to redis.register_function is not a string');
        const option = m.string(key).toLowerCase();
        if (option === 'function_name' || option === 'description') {
          if (!m.isString(value))
            replies.raise(L, `${option} argument given to redis.register_function must be a string`);
          const text = m.type(value) === STRING ? m.string(value) : String(m.number(value));
          if (option === 'description') description = text;
          else name = text;
        } else if (option === 'callback') {
          if (m.type(value) !== FUNCTION)
            replies.raise(L, 'callback argument given to redis.register_function must be a function');
          callback = m.word(value);
        } else if (option === 'flags') flags = this.flags(L, value);
        else replies.raise(L, 'unknown argument given to redis.register_function');
        return true;
      });
      if (name === null) return replies.raise(L, 'redis.register_function must get a function name argument');
      if (callback === 0) replies.raise(L, 'redis.register_function must get a callback argument');
    }
    if (!NAME.test(name)) replies.raise(L, BAD_NAME);
    if (this.registered!.some((f) => f.name === name)) replies.raise(L, 'Function already exists in the library');
    const number = this.nextNumber();
    m.pushObject(L, FUNCTION, callback);
    m.ex.lua_rawseti(L, REGISTRY, number);
    this.registered!.push({ name, description, flags, number });
    return 0;
  }

  private flags(L: number, table: number): string[] {
    const { m, replies } = this;
    if (m.type(table) !== TABLE)
      replies.raise(L, 'flags argument to redis.register_function must be a table representing function flags');
    const list: string[] = [];
    for (let i = 1; ; i++) {
      const value = m.element(m.word(table), i);
      if (value === 0) break;
      const flag = m.type(value) === STRING ? m.string(value).toLowerCase() : '';
      if (!FLAGS.includes(flag)) replies.raise(L, 'unknown flag given');
      list.push(flag);
    }
    return FLAGS.filter((flag) => list.includes(flag));
  }
}
