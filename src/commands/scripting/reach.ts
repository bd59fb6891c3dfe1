/**
 * Analyses a script's source to find out which keys and effects it can have at most. A script that can use only the
 * keys that it names is ordered like the commands in it, and does not stall a pipeline
 * (`server/routing/connection-order`).
 *
 * A script qualifies if each call has a literal command name and `KEYS[n]` for its keys. Anything that could evade the
 * analysis counts as using any key: an alias of `redis` or its functions, a change of `KEYS`, access to the table of
 * globals, or dynamically loaded code.
 */

import { ANY_KEY, NAMED_KEYS, type Reach, SIGNALS, widerOf } from '../../connection/transaction.ts';
import { Argv } from '../../resp/argv.ts';
import type { KnownScript } from '../../services/scripting/script-store.ts';
import type { Command, CommandTable } from '../core/table.ts';

/** A source of more than this many bytes is not analysed, and counts as using any key. */
const MAX_SOURCE_BYTES = 16 * 1024;
/**
 * Matches Lua's tokens: comments, strings, names, numbers, `==`, `..` and single characters. An unterminated comment or
 * string extends to the end of the source.
 */
const TOKEN =
  /^#.*|--\[(=*)\[[\s\S]*?(?:\]\1\]|$)|--.*|\[(=*)\[[\s\S]*?(?:\]\2\]|$)|"(?:\\[\s\S]|[^"\\])*"?|'(?:\\[\s\S]|[^'\\])*'?|\w+|==|\.\.+|\S/g;
/** Matches an argument that is certainly one value. A call or `...` may expand to several. */
const ONE_VALUE = /^(\w+( \[ \w+ \])*|"[^"]*"|'[^']*')$/;
const WAYS_ROUND = new Set(['_G', 'getfenv', 'setfenv', 'load', 'loadstring', 'getmetatable']);
/** After one of these tokens, `KEYS[n]` is read and not assigned. */
const BEFORE_VALUE = new Set(['=', '==', '..', 'return']);
const NAMED_KEY = /^KEYS \[ \d+ \]$/;
const [OPENING, CLOSING] = [new Set('([{'), new Set(')]}')];

const known = new WeakMap<KnownScript, Reach>();

export function reachOf({ follows, publishes, signal, spec }: Command): Reach {
  if (follows || publishes || spec.findsKeys) return ANY_KEY;
  return signal ? SIGNALS : NAMED_KEYS;
}

export function reachOfScript(script: KnownScript, table: CommandTable): Reach {
  return known.getOrInsertComputed(script, () => reachOfSource(script.source.latin1Slice(), table));
}

export function reachOfSource(source: string, table: CommandTable): Reach {
  if (source.length > MAX_SOURCE_BYTES) return ANY_KEY;
  const tokens = (source.match(TOKEN) ?? []).filter((token) => !token.startsWith('--'));
  /** The indexes of the tokens at which the arguments of calls begin. */
  const starts = new Set<number>();
  let reach: Reach = NAMED_KEYS;
  for (const [i, token] of tokens.entries()) {
    if (WAYS_ROUND.has(token)) return ANY_KEY;
    if (token === 'KEYS') {
      const isRead = starts.has(i) || BEFORE_VALUE.has(tokens[i - 1]);
      if (!isRead || !NAMED_KEY.test(tokens.slice(i, i + 4).join(' '))) return ANY_KEY;
    }
    if (token !== 'redis' && token !== 'server') continue;
    if (tokens[i + 1] !== '.') return ANY_KEY;
    if (tokens[i + 2] !== 'call' && tokens[i + 2] !== 'pcall') continue;
    if (tokens[i + 3] !== '(') return ANY_KEY;
    reach = widerOf(reach, reachOfCall(argumentsAt(tokens, i + 4, starts), table));
  }
  return reach;
}

/**
 * Returns the arguments of a call, each as its tokens joined by spaces. Adds the index of each argument to `starts`.
 */
function argumentsAt(tokens: readonly string[], from: number, starts: Set<number>): string[] {
  const args: string[] = [];
  let [start, depth] = [from, 0];
  for (let i = from; i < tokens.length && depth >= 0; i++) {
    if (OPENING.has(tokens[i])) depth++;
    else if (CLOSING.has(tokens[i])) depth--;
    if (depth > 0 || (depth === 0 && tokens[i] !== ',')) continue;
    starts.add(start);
    args.push(tokens.slice(start, i).join(' '));
    start = i + 1;
  }
  return args;
}

function reachOfCall([name, ...args]: readonly string[], table: CommandTable): Reach {
  const command = /^(['"])\w+\1$/.test(name) ? table.command(name.slice(1, -1)) : undefined;
  if (command === undefined || command.subcommands !== null) return ANY_KEY;
  if (!command.keyed) return command.name === 'time' ? NAMED_KEYS : ANY_KEY;
  const { keys = [], getKeys } = command.spec;
  // Key positions are not fixed if they depend on other arguments, or if the last argument may expand to several.
  const isFixed = getKeys === undefined && keys.every((k) => typeof k.begin === 'number' && k.range !== undefined);
  if (!isFixed || (command.onlyKey === 0 && !ONE_VALUE.test(args.at(-1) ?? ''))) return ANY_KEY;
  // `argumentsAt` would mistake the commas in a function's body for separators of arguments.
  if (args.some((arg) => /\bfunction\b/.test(arg))) return ANY_KEY;
  const positions = table.keyPositions(command.spec, Argv.from([command.name, ...args])) ?? [];
  return positions.length > 0 && positions.every((i) => NAMED_KEY.test(args[i - 1])) ? reachOf(command) : ANY_KEY;
}
