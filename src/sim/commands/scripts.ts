/**
 * The Lua code of random runs: one script that runs any list of commands, and the same code as a library of functions.
 */
import { hash } from 'node:crypto';

/**
 * The arguments are a token, the seconds to compute before and after the commands, and each command as its length and
 * its words. The reply begins with the token, so a reply that reaches the wrong client is noticed.
 */
const BODY = `
local function compute(seconds)
  if seconds == '0' then return end
  local ends = os.clock() + tonumber(seconds)
  while os.clock() < ends do for _ = 1, 25000 do end end
end
compute(ARGV[2])
local replies, at = {ARGV[1]}, 4
while ARGV[at] do
  local last = at + tonumber(ARGV[at])
  replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
  at = last + 1
end
compute(ARGV[3])
return replies`;

export const SCRIPT = BODY;
export const SCRIPT_SHA = hash('sha1', SCRIPT);
export const LIBRARY_NAME = 'runs';
export const LIBRARY = `#!lua name=${LIBRARY_NAME}
local function run(KEYS, ARGV) ${BODY} end
redis.register_function('run', run)
redis.register_function{function_name='read', callback=run, flags={'no-writes'}}`;

/** For each command that runs the code, how it names that code. */
export const CODE_BY_COMMAND: Readonly<Record<string, string>> = {
  eval: SCRIPT,
  eval_ro: SCRIPT,
  evalsha: SCRIPT_SHA,
  evalsha_ro: SCRIPT_SHA,
  fcall: 'run',
  fcall_ro: 'read',
};

export interface ScriptCall {
  /** A key of `CODE_BY_COMMAND`. */
  command: string;
  keys: readonly string[];
  token: string;
  commands: readonly (readonly string[])[];
  /** For how long the script computes before its commands and after them, in seconds. */
  seconds?: readonly [before: number, after: number];
}

export function scriptWords({ command, keys, token, commands, seconds = [0, 0] }: ScriptCall): string[] {
  const calls = commands.flatMap((words) => [String(words.length), ...words]);
  return [command, CODE_BY_COMMAND[command], String(keys.length), ...keys, token, ...seconds.map(String), ...calls];
}
