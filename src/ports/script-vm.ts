/**
 * The interface of the Lua 5.1 VM that runs Redis scripts. Arguments and replies cross it as bytes.
 *
 * The host supplies everything that a script calls and everything that could differ between two runs, so a script that
 * is rolled back can run again with the same result. The only exception is `os.clock`, which measures the run itself.
 */

/** A command's arguments: argument i is buf[offsets[2i], offsets[2i + 1]). */
export interface ScriptArguments {
  buf: Buffer;
  offsets: Int32Array;
  argc: number;
}

/** The bytes buf[start, end). They are valid only until the next call of the method that returned them. */
export interface ScriptBytes {
  buf: Buffer;
  start: number;
  end: number;
}

export interface ScriptHost {
  /**
   * Implements `redis.call`: runs a command and returns its reply as RESP. `args` is valid only during the call. The
   * script can't catch an exception from here, which propagates out of `ScriptVM.run`.
   */
  call(args: ScriptArguments, resp3: boolean): ScriptBytes;
  /** Returns whether the user may run the command, or 'unknown' or 'arity' if its name or argument count is wrong. */
  mayCall(args: ScriptArguments): boolean | 'unknown' | 'arity';
  /** Implements `redis.log`. Levels run from 0 (debug) to 3 (warning). */
  log(level: number, message: string): void;
  /**
   * Called repeatedly while a script runs for longer than about a millisecond. Returning true pauses the script if
   * `mayPause` is true, which it is not within a `pcall` or a coroutine. An exception ends the script.
   */
  interrupt(mayPause: boolean): boolean;
  /**
   * Called at the end of a script that has met a limit of the VM, such as its memory, even if the script has caught
   * that error. An exception propagates out of `ScriptVM.run`.
   */
  onLimit?(error: string): void;
}

export interface ScriptRun {
  /** The script's name in errors: its SHA1, or a function's name. */
  name: string;
  /** Keys are args[firstKey, firstArg), and `ARGV` is the rest. */
  args: ScriptArguments;
  firstKey: number;
  firstArg: number;
  /** The seed of `math.random`: up to 53 bits. */
  seed: number;
  /** True if the client uses RESP3. */
  resp3: boolean;
  /** True if numbers that leave the script are printed with as few digits as possible, instead of 17. */
  shortestDoubles?: boolean;
}

/** Thrown for a script that does not compile, with Lua's error message. */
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
  /** The function's code. It receives keys and arguments as parameters, instead of in `KEYS` and `ARGV`. */
  readonly script: Script;
}

export interface ScriptVM {
  /** Limits a script's memory and the size of its reply, in bytes. A run with a longer reply throws `TooLargeError`. */
  limit(memory: number, reply: number): void;
  /** Runs a library that registers functions. Throws `ScriptError`. */
  library(source: Uint8Array): ScriptFunction[];
  /** Compiles a script. Throws `ScriptError` if the source is invalid. */
  compile(source: Uint8Array): Script;
  /** Forgets a script. For a function it forgets the variables of its library, which the next call loads anew. */
  drop(script: Script): void;
  /** Returns the reply as RESP, including errors; null if the script was paused. One script runs at a time. */
  run(script: Script, run: ScriptRun, host: ScriptHost): ScriptBytes | null;
  /** Continues the paused script. */
  resume(): ScriptBytes | null;
  /** Ends the paused script. */
  abandon(): void;
}
