/**
 * Turns what a client of a contest has sent and received into the steps that the checker `one-order` places. A request
 * is one command, a transaction or a script.
 *
 * This file holds all that a cluster may do differently from one node (guarantee 2 of CONSISTENCY.md), and tells the
 * model the choices that a server makes freely, such as the member that `SPOP` takes.
 */
import type { SideEffects } from '../checkers/effects.ts';
import type { Step } from '../checkers/one-order.ts';
import { ErrorReply, type Resp } from '../world/resp-reader.ts';
import type { Words } from '../world/strict-client.ts';
import type { Entry } from './catalog.ts';
import { keysOf } from './generator.ts';
import { comparable } from './replies.ts';
import { type ScriptCall, scriptWords } from './scripts.ts';

export interface Part {
  entry: Entry;
  words: Words;
}

export interface Request {
  /** The commands that go to the cluster. The reply to the last one counts. */
  sent: readonly Words[];
  /** The commands on keys: the request itself, or those within it. */
  parts: readonly Part[];
  container: 'transaction' | ScriptCall | null;
}

/** What differs between the steps of one request. */
export type Effect = Pick<Step, 'commands' | 'mayWrite' | 'seen' | 'compare' | 'translate'> & {
  keys: readonly string[];
};

export function single(part: Part): Request {
  return { sent: [part.words], parts: [part], container: null };
}

/** @param watched the keys to watch. The checker does not judge whether `EXEC` had to notice a change of them. */
export function transaction(parts: readonly Part[], watched: readonly string[]): Request {
  const watch = watched.length === 0 ? [] : [['watch', ...watched]];
  return { sent: [...watch, ['multi'], ...parts.map((part) => part.words), ['exec']], parts, container: 'transaction' };
}

export function script(parts: readonly Part[], call: Omit<ScriptCall, 'commands'>): Request {
  const container = { ...call, commands: parts.map((part) => part.words) };
  return { sent: [scriptWords(container)], parts, container };
}

/** Returns true if the server chooses what the command writes, so that only its reply tells the model what to do. */
export function choosesFreely({ entry, words }: Part): boolean {
  return entry.name === 'spop' || (entry.name === 'xadd' && words.some((word) => word.endsWith('*')));
}

/**
 * Returns the keys that a request only reads, if a client with `CLIENT TRACKING` may cache its reply. No server tracks
 * the pattern keys of `SORT_RO`, and a cluster may track only those keys of a script that the script names.
 */
export function cacheableKeys({ parts, container }: Request): string[] | null {
  if (!parts.every(({ entry: { spec } }) => spec.flags.includes('readonly') && !spec.findsKeys)) return null;
  const keys = parts.flatMap(({ words }) => keysOf(words));
  const isScript = container !== null && container !== 'transaction';
  return isScript && !keys.every((key) => container.keys.includes(key)) ? null : keys;
}

/** Returns the keys that a request may use, and that its node may therefore have to lease. */
export function usedKeys({ parts, container }: Request, allKeys: readonly string[]): Set<string> {
  const named = container === null || container === 'transaction' ? [] : container.keys;
  return new Set([...named, ...parts.flatMap(({ entry, words }) => (entry.spec.findsKeys ? allKeys : keysOf(words)))]);
}

/** The commands that run in parts if their keys have several coordinators. */
const KEY_BY_KEY = ['mget', 'exists', 'del', 'unlink', 'touch'];

/** Pops the members that the cluster has popped, if it might have. The arguments are the count and those members. */
const POP_THESE = `
local size = redis.pcall('scard', KEYS[1])
if type(size) == 'table' then return size end
if #ARGV - 1 ~= math.min(size, ARGV[1]) then return 0 end
if #ARGV > 1 and redis.call('srem', KEYS[1], unpack(ARGV, 2)) < #ARGV - 1 then return 0 end
return 1`;

function asPops({ events, invalidated }: SideEffects): SideEffects {
  return { events: events.map((x) => (x.message === 'srem' ? { ...x, message: 'spop' } : x)), invalidated };
}

/** No entry of a contest has a higher id. */
const LAST_ID = '9999999999999999-0';

const text = (value: unknown) => JSON.stringify(value);
const writes = ({ entry }: Part) => entry.spec.flags.includes('write');

/**
 * Returns the effects of a request, each of which must happen at one moment.
 * @param reply undefined if the request is in doubt. It must then have no part that `choosesFreely`.
 * @param allKeys the keys of the contest, which a pattern or a script may use without naming them
 * @param isSpread true if the keys may have several coordinators
 */
export function effectsOf(request: Request, reply: Resp | undefined, allKeys: string[], isSpread: boolean): Effect[] {
  const { parts, container } = request;
  const [part] = parts;
  const effect = (
    commands: readonly Words[],
    keys: string[],
    mask: (reply: Resp) => unknown,
    seen = reply,
  ): Effect => ({
    commands,
    keys,
    mayWrite: parts.some(writes),
    seen: seen === undefined ? null : text(mask(seen)),
    compare: (given) => text(mask(given)),
  });
  const keys = parts.flatMap(({ entry, words }) => (entry.spec.findsKeys ? allKeys : keysOf(words)));
  if (container !== null) {
    // A script's reply begins with its token.
    const first = container === 'transaction' ? 0 : 1;
    const mask = (all: Resp) =>
      Array.isArray(all)
        ? all.map((one, i) => (parts[i - first] ? comparable(parts[i - first].entry, one) : one))
        : all;
    if (container === 'transaction') return [effect(transaction(parts, []).sent, keys, mask)];
    return [effect([scriptWords({ ...container, seconds: [0, 0] })], keys, mask)];
  }
  const { entry, words } = part;
  const mask = (one: Resp) => comparable(entry, one);
  if (isSpread && KEY_BY_KEY.includes(entry.name) && keys.length > 1)
    return keys.map((key, i) => ({
      ...effect([[entry.name, key]], [key], mask),
      seen: shareOf(reply, i, keys),
    }));
  // As in Redis, a reader that blocks is created as a consumer when it begins to wait, and reads at a later moment.
  if (entry.name === 'xreadgroup' && words.includes('BLOCK') && words.slice(-keys.length).every((id) => id === '>')) {
    const readsNothing = words.map((word) => (word === '>' ? LAST_ID : word));
    return [{ ...effect([readsNothing], keys, mask), seen: null }, effect([words], keys, mask)];
  }
  if (!choosesFreely(part) || reply instanceof ErrorReply) return [effect([words], keys, mask)];
  if (entry.name === 'spop') {
    const popped = reply === null ? [] : ([reply].flat() as string[]);
    const pop = ['eval', POP_THESE, '1', words[1], words[2] ?? '1', ...popped];
    return [{ ...effect([pop], keys, (x) => x, 1), translate: asPops }];
  }
  const withId = reply === null ? words : words.map((word) => (word.endsWith('*') ? String(reply) : word));
  return [effect([withId], keys, mask)];
}

/**
 * Returns what the reply to a command that ran in parts says about the part for key `i`, or null if it says nothing.
 */
function shareOf(reply: Resp | undefined, i: number, keys: readonly string[]): string | null {
  if (Array.isArray(reply)) return text([reply[i]]);
  if (reply === 0) return '0';
  return reply === keys.length ? '1' : null;
}
