/** Implements the `redis` table that scripts use: `redis.call`, `redis.pcall`, `redis.log` and the rest. */
import { createHash } from 'node:crypto';
import { LUA_LOG_BYTES } from '../base/limits.ts';
import { REDIS_VERSION } from '../base/version.ts';
import type { ScriptBytes, ScriptHost } from '../ports/script-vm.ts';
import { Argv } from '../resp/argv.ts';
import { NUMBER, STRING } from './layout.ts';
import type { Machine } from './machine.ts';
import { ERROR, errorText, type Replies } from './replies.ts';
import type { HostFunction } from './value-writer.ts';

const REPL_ALL = 3;
const LOG_WARNING = 3;

/** The name of the table in scripts that are written for Valkey. */
export const VALKEY_NAME = 'server';

export const REDIS_CONSTANTS = {
  LOG_DEBUG: 0,
  LOG_VERBOSE: 1,
  LOG_NOTICE: 2,
  LOG_WARNING,
  REPL_NONE: 0,
  REPL_AOF: 1,
  REPL_SLAVE: 2,
  REPL_REPLICA: 2,
  REPL_ALL,
  REDIS_VERSION,
  REDIS_VERSION_NUM: REDIS_VERSION.split('.').reduce((n, part) => n * 256 + Number(part), 0),
};

export class RedisApi {
  private readonly m: Machine;
  private readonly replies: Replies;
  private readonly args = new Argv();
  /** The host that runs the script's commands, or null while no script runs. */
  host: ScriptHost | null = null;
  resp3 = false;

  constructor(m: Machine, replies: Replies) {
    this.m = m;
    this.replies = replies;
  }

  private currentHost(L: number, name: string): ScriptHost {
    return this.host ?? this.replies.raise(L, `redis.${name} can only be called inside a script invocation`);
  }

  /**
   * Makes `args` refer to the command's arguments on the stack. Returns an error text if they are invalid, or else
   * null.
   */
  private command(L: number): string | null {
    const { m, args } = this;
    const argc = m.count(L);
    if (argc === 0) return 'Please specify at least one argument for this redis lib call';
    args.reserve(argc);
    for (let i = 0; i < argc; i++) {
      const value = m.at(L, i + 1);
      if (m.type(value) === NUMBER) {
        // Lua's own conversion would give only 14 digits. Adding 0 turns -0 into 0.
        m.pushString(L, this.replies.doubleText(m.number(value) + 0));
        m.ex.lua_replace(L, i + 1);
      } else if (m.type(value) !== STRING) return 'Lua redis lib command arguments must be strings or integers';
    }
    for (let i = 0; i < argc; i++) {
      const value = m.at(L, i + 1);
      const from = m.bytesAt(value);
      args.offsets[2 * i] = from;
      args.offsets[2 * i + 1] = from + m.length(value);
    }
    args.buf = m.u8;
    args.argc = argc;
    return null;
  }

  private call(L: number, raise: boolean): number {
    const { m, replies } = this;
    const host = this.currentHost(L, 'call/pcall');
    const wrong = this.command(L);
    if (wrong !== null) {
      if (raise) replies.raise(L, wrong);
      replies.pushError(L, errorText(wrong));
      return 1;
    }
    const reply: ScriptBytes = m.leave(() => host.call(this.args, this.resp3));
    m.clear(L);
    const failed = reply.buf[reply.start] === ERROR;
    replies.push(L, reply, this.resp3);
    return failed && raise ? m.raise(L) : 1;
  }

  readonly functions: Record<string, HostFunction> = {
    call: (L) => this.call(L, true),
    pcall: (L) => this.call(L, false),

    sha1hex: (L) => {
      const { m } = this;
      if (m.count(L) !== 1) this.replies.raise(L, 'wrong number of arguments');
      const hash = createHash('sha1');
      if (m.isString(m.at(L, 1))) {
        const value = m.stringArgument(L, 1);
        const at = m.bytesAt(value);
        hash.update(m.u8.subarray(at, at + m.length(value)));
        m.countCopiedBytes(m.length(value));
      }
      m.pushString(L, hash.digest('hex'));
      return 1;
    },

    error_reply: (L) =>
      this.single(L, (text) => this.replies.pushError(L, errorText(text[0] === '-' ? text : `-${text}`))),
    status_reply: (L) =>
      this.single(L, () => {
        const { m } = this;
        m.ex.lua_createtable(L, 0, 1);
        m.ex.lua_pushvalue(L, 1);
        m.ex.lua_setfield(L, -2, m.text('ok'));
      }),

    log: (L) => {
      const { m } = this;
      const argc = m.count(L);
      if (argc < 2) this.replies.raise(L, 'redis.log() requires two arguments or more.');
      const level = Math.trunc(m.toNumber(m.at(L, 1)));
      if (Number.isNaN(level)) this.replies.raise(L, 'First argument must be a number (log level).');
      if (level < 0 || level > LOG_WARNING) this.replies.raise(L, 'Invalid log level.');
      const words: string[] = [];
      for (let i = 2, left = LUA_LOG_BYTES; i <= argc && left > 0; i++) {
        if (!m.isString(m.at(L, i))) continue;
        const word = m.string(m.stringArgument(L, i)).slice(0, left);
        words.push(word);
        left -= word.length;
      }
      this.host?.log(level, words.join(' '));
      return 0;
    },

    setresp: (L) => {
      const { m } = this;
      this.currentHost(L, 'setresp');
      if (m.count(L) !== 1) this.replies.raise(L, 'redis.setresp() requires one argument.');
      const version = Math.trunc(m.toNumber(m.at(L, 1)));
      if (version !== 2 && version !== 3) this.replies.raise(L, 'RESP version must be 2 or 3.');
      this.resp3 = version === 3;
      return 0;
    },

    // All writes of a script are replicated, so `replicate_commands` and `set_repl` have no effect.
    replicate_commands: (L) => {
      this.m.pushBoolean(L, true);
      return 1;
    },
    set_repl: (L) => {
      const { m } = this;
      this.currentHost(L, 'set_repl');
      if (m.count(L) !== 1) this.replies.raise(L, 'redis.set_repl() requires one argument.');
      if ((Math.trunc(m.toNumber(m.at(L, 1))) & ~REPL_ALL) !== 0)
        this.replies.raise(L, 'Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.');
      return 0;
    },

    // Gramme has no script debugger, so `breakpoint` and `debug` do nothing.
    breakpoint: (L) => {
      this.m.pushBoolean(L, false);
      return 1;
    },
    debug: () => 0,

    acl_check_cmd: (L) => {
      const host = this.currentHost(L, 'acl_check_cmd');
      const wrong = this.command(L);
      if (wrong !== null) this.replies.raise(L, wrong);
      const may = this.m.leave(() => host.mayCall(this.args));
      if (may === 'arity') this.replies.raise(L, 'Wrong number of args for redis.acl_check_cmd()');
      if (may === 'unknown') this.replies.raise(L, 'Invalid command passed to redis.acl_check_cmd()');
      this.m.pushBoolean(L, may === true);
      return 1;
    },
  };

  private single(L: number, push: (text: string) => void): number {
    const { m } = this;
    if (m.count(L) === 1 && m.argType(L, 1) === STRING) push(m.string(m.at(L, 1)));
    else this.replies.pushError(L, errorText('wrong number or type of arguments'));
    return 1;
  }
}
