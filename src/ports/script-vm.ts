/**
 * The script port: a Lua 5.1 machine as Redis has it. It takes and returns bytes. Everything that a script calls, and
 * everything that could differ between two runs of it, comes from the host: so a script can run again with the same
 * result. Only `os.clock` is the machine's own, since it measures the run itself.
 */

/** A command's arguments: argument i is buf[offsets[2i], offsets[2i + 1]). */
export interface ScriptArguments {
  buf: Buffer;
  offsets: Int32Array;
  argc: number;
}

/** buf[start, end), until the next call. */
export interface ScriptBytes {
  buf: Buffer;
  start: number;
  end: number;
}

export interface ScriptHost {
  /**
   * `redis.call`: runs a command and returns its reply as RESP. The arguments are valid until then. An exception passes
   * through the script, which can't catch it, and comes out of `run`.
   */
  call(args: ScriptArguments, resp3: boolean): ScriptBytes;
  /** Whether the user may run a command, unless there is no such command or it has another number of arguments. */
  mayCall(args: ScriptArguments): boolean | 'unknown' | 'arity';
  /** `redis.log`: 0 is debug, 3 is a warning. */
  log(level: number, message: string): void;
  /**
   * A script that takes longer than a millisecond or so calls this again and again. True pauses it, if it may be
   * paused: not within a `pcall` or a coroutine. An exception ends the script.
   */
  interrupt(mayPause: boolean): boolean;
}

export interface ScriptRun {
  /** The script's name in errors: its SHA1, or a function's name. */
  name: string;
  /** Keys are args[firstKey, firstArg), and `ARGV` is the rest. */
  args: ScriptArguments;
  firstKey: number;
  firstArg: number;
  /** The seed of `math.random`: 32 bits. */
  seed: number;
  /** The client's protocol. */
  resp3: boolean;
  /** Numbers that leave the script have as few digits as possible, and not 17. */
  shortestDoubles?: boolean;
}

/** A script that does not compile, with Lua's message. */
export class ScriptError {
  readonly message: string;
  constructor(message: string) {
    this.message = message;
  }
}

export interface Script {
  readonly source: Uint8Array;
}

/** A function that a library has registered. */
export interface ScriptFunction {
  readonly name: string;
  readonly description: string | null;
  readonly flags: readonly string[];
  /** It is called with its keys and arguments, without KEYS and ARGV. */
  readonly script: Script;
}

export interface ScriptVM {
  /** Sets the bytes that a script may fill, and those of its reply. A run with a longer reply throws `TooMuch`. */
  limit(memory: number, reply: number): void;
  /** Runs a library that registers functions. Throws `ScriptError`. */
  library(source: Uint8Array): ScriptFunction[];
  /** Throws `ScriptError`. */
  compile(source: Uint8Array): Script;
  /** Forgets a script. */
  drop(script: Script): void;
  /** Returns the reply as RESP, including errors; null if the script was paused. One script runs at a time. */
  run(script: Script, run: ScriptRun, host: ScriptHost): ScriptBytes | null;
  /** Continues the paused script. */
  resume(): ScriptBytes | null;
  /** Ends the paused script. */
  abandon(): void;
}
