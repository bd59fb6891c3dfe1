/**
 * Rewrites replicated commands that an ordinary client may not send. Servers replicate some stream commands in forms
 * that only a master may use, and these become ordinary commands that produce the same entries. What Redis 8.10 passes
 * on for `HIMPORT` and `LMOVEM` becomes commands that every target has. This file also recognises the module commands
 * that an import does not pass on as they are.
 */
import { nameOfContent } from '../../commands/streams/producers.ts';
import { FRAME_BYTES, framePayload, hasChecksum, isTooNew, verifyDump, versionOf } from '../../rdb/encoding.ts';
import { Argv } from '../../resp/argv.ts';
import { valueIn, versionToSend } from './later-formats.ts';

/** Returns the number of words in the option of `XADD` or `XTRIM` that begins at `i`. */
function wordsOfOption(args: readonly string[], i: number): number {
  if (/^(maxlen|minid)$/i.test(args[i])) return /^[=~]$/.test(args[i + 1]) ? 3 : 2;
  return /^idmp$/i.test(args[i]) ? 3 : /^(limit|idmpauto)$/i.test(args[i]) ? 2 : 1;
}

/**
 * Returns `XADD` without the options of idempotent producers. Returns null for a duplicate message, which has added
 * nothing, and is replicated without an id.
 */
function plainAdd(args: string[]): string[] | null {
  let plain = args;
  let i = 2;
  while (i < plain.length && !/^[\d*]/.test(plain[i])) {
    if (/^idmp(auto)?$/i.test(plain[i])) plain = plain.toSpliced(i, wordsOfOption(plain, i));
    else i += wordsOfOption(plain, i);
  }
  return plain !== args && plain[i] === '*' ? null : plain;
}

export interface PassedMessage {
  /** The `XIDMPRECORD` command that links the producer's message id to the entry. */
  record: string[];
  /** True if the message id is derived from the content (`IDMPAUTO`), which Redis does differently from Gramme. */
  isAuto: boolean;
}

/** Returns the producer's message that `plainAdd` removes from a command, or null if there is none. */
export function messageIn(args: string[]): PassedMessage | null {
  if (!/^xadd$/i.test(args[0])) return null;
  let [at, i] = [0, 2];
  for (; i < args.length && !/^[\d*]/.test(args[i]); i += wordsOfOption(args, i))
    if (/^idmp(auto)?$/i.test(args[i])) at = i;
  const parts = args.length - i - 1;
  if (at === 0 || parts <= 0 || parts % 2 === 1 || args[i] === '*') return null;
  const isAuto = /auto$/i.test(args[at]);
  const name = isAuto ? nameOfContent(Argv.from(args), i + 1) : args[at + 2];
  return { record: ['XIDMPRECORD', args[1], args[at + 1], name, args[i]], isAuto };
}

/**
 * Returns true if Valkey replicates a new Bloom filter by this command, either whole or with the seed of its hashes.
 */
export function makesValkeyFilter(args: readonly string[]): boolean {
  if (!/^bf\.insert$/i.test(args[0])) return /^bf\.load$/i.test(args[0]);
  return /^seed$/i.test(args.slice(2).find((word) => /^(seed|items)$/i.test(word)) ?? '');
}

/** Returns true for the search commands, which `index-writer` replays. */
export const isOfSearch = (args: readonly string[]) => /^_?ft\./i.test(args[0]);

/**
 * Removes `LIMIT` from an exact trim. Redis replicates `MAXLEN ~ n LIMIT m` as `MAXLEN = n LIMIT m`, with the length
 * that was left. A replica ignores that limit, but a client's command is refused with it.
 */
function withoutExactLimit(args: string[]): string[] {
  let isApproximate = false;
  const limits: number[] = [];
  for (let i = 2; i < args.length && !/^[\d*]/.test(args[i]); i += wordsOfOption(args, i)) {
    if (/^limit$/i.test(args[i])) limits.push(i, i + 1);
    else if (/^(maxlen|minid)$/i.test(args[i])) isApproximate = args[i + 1] === '~';
  }
  return isApproximate || limits.length === 0 ? args : args.filter((_, i) => !limits.includes(i));
}

/**
 * Returns true if the command may have removed more entries than it says. Redis passes `MINID ~` on as `MINID =` with
 * the first id of the stream's first node, although `DELREF` and `ACKED` also remove entries within that node.
 */
export function mayBeShortTrim(args: readonly string[]): boolean {
  if (!/^x(add|trim)$/i.test(args[0])) return false;
  let options = '';
  for (let i = 2; i < args.length && !/^[\d*]/.test(args[i]); i += wordsOfOption(args, i))
    options += ` ${args[i]}${args[i + 1] === '=' ? '=' : ''}`;
  return /minid=/i.test(options) && /delref|acked/i.test(options);
}

/**
 * Returns RESTORE with a payload that needs no more of the target than it must. Redis 8.10 passes `HIMPORT SET` on as
 * the RESTORE of a compact hash without a checksum. A payload that can't be read is left for the target to refuse.
 */
function plainRestore(args: string[]): string[] {
  const payload = Buffer.from(args[3] ?? '', 'latin1');
  if (payload.length <= FRAME_BYTES) return args;
  const version = versionOf(payload);
  if (hasChecksum(payload) && versionToSend(version) >= version) return args;
  if (!isTooNew(version) && !verifyDump(payload)) return args;
  const known = valueIn(payload);
  return known === null ? args : args.with(3, framePayload((w) => w.bytes(known.value), known.version).latin1Slice());
}

/**
 * The script that does what `LMOVEM` does. Its keys are the source and the destination, and its arguments are the rest.
 */
const MOVE_ELEMENTS = `
local from, to, how, order = ARGV[1], ARGV[2], ARGV[3] or 'COUNT', ARGV[5]
local count, length = tonumber(ARGV[4] or 1), redis.call('LLEN', KEYS[1])
redis.call('LLEN', KEYS[2])
if length == 0 or (how == 'EXACTLY' and length < count) then return 0 end
local deadline = redis.call('PEXPIRETIME', KEYS[2])
local moved = redis.call(from:sub(1, 1) .. 'POP', KEYS[1], math.min(count, length))
local turns = order == 'BULK' and from == to
for i = 1, #moved do redis.call(to:sub(1, 1) .. 'PUSH', KEYS[2], moved[turns and #moved + 1 - i or i]) end
if KEYS[1] == KEYS[2] and deadline > 0 then redis.call('PEXPIREAT', KEYS[2], deadline) end
return #moved`;

function scriptedMove(args: string[]): string[] {
  const words = args.slice(3).map((word) => word.toUpperCase());
  const isKnown = /^(LEFT|RIGHT) (LEFT|RIGHT)( (COUNT|EXACTLY) [1-9]\d* (OBO|BULK))?$/.test(words.join(' '));
  return isKnown ? ['EVAL', MOVE_ELEMENTS, '2', args[1], args[2], ...words] : args;
}

/** Returns the command that a client sends in place of this one, or null if nothing must be sent. */
export function forClients(args: string[]): string[] | null {
  if (/^xadd$/i.test(args[0])) return plainAdd(withoutExactLimit(args));
  if (/^restore(-asking)?$/i.test(args[0])) return plainRestore(args);
  if (/^lmovem$/i.test(args[0])) return scriptedMove(args);
  return /^xtrim$/i.test(args[0]) ? withoutExactLimit(args) : args;
}
