/**
 * Says what a client may conclude from a reply, and which parts of a reply two servers must agree on. The rest depends
 * on the time, on chance or on a node's memory.
 */
import { ErrorReply, type Resp } from '../world/resp-reader.ts';
import type { Entry } from './catalog.ts';

/** The TTLs of judged keys are different multiples of this many ms. That is far longer than any run. */
export const TTL_STEP_MS = 10_000_000;

/** The errors that a failure explains, and after which the command has changed nothing. */
const REFUSED = /^(TRYAGAIN|CLUSTERDOWN|LOADING|MISCONF|NOREPLICAS(?! [RW] \d+ asks)) /;
/** The errors after which the command may have changed something. */
const IN_DOUBT = /^(INDOUBT|ERR the script or transaction may have written)/;
/** The errors that other clients of a healthy cluster can cause, and after which the command has changed nothing. */
const TURNED_AWAY = /^(BUSY |NOSCRIPT|OOM|ERR Function not found|ERR Script killed|ERR the script took too long)/;

/**
 * Classifies a reply. An `answer` is what one Redis might have given, errors included. A command that was `turned-away`
 * or `refused` has changed nothing, and one that is `in-doubt` may have run. Only a failure explains the last two.
 */
export function kindOf(reply: Resp): 'answer' | 'turned-away' | 'refused' | 'in-doubt' {
  if (!(reply instanceof ErrorReply)) return 'answer';
  if (TURNED_AWAY.test(reply.message)) return 'turned-away';
  if (REFUSED.test(reply.message)) return 'refused';
  return IN_DOUBT.test(reply.message) ? 'in-doubt' : 'answer';
}

/** Returns all errors in a reply, including those in the arrays of scripts and transactions. */
export function errorsIn(reply: Resp): ErrorReply[] {
  if (Array.isArray(reply)) return reply.flatMap(errorsIn);
  return reply instanceof ErrorReply ? [reply] : [];
}

type Mask = (reply: Resp) => unknown;

const presence: Mask = (reply) => reply !== null;
const length: Mask = (reply) => (Array.isArray(reply) ? reply.length : presence(reply));
const sorted: Mask = (reply) => (Array.isArray(reply) ? reply.toSorted() : reply);
const pairs = (list: Resp[]) => list.flatMap((name, i) => (i % 2 === 0 ? [`${name}=${list[i + 1]}`] : []));

/** Rounds TTLs and expiry times to the step. The contests' absolute times begin at a multiple of the step. */
function inSteps(unitMs: number): Mask {
  const mask: Mask = (reply) => {
    if (Array.isArray(reply)) return reply.map(mask);
    return typeof reply === 'number' && reply > 0 ? `about ${Math.round((reply * unitMs) / TTL_STEP_MS)}` : reply;
  };
  return mask;
}

const VOLATILE_FIELD = /^(idle|inactive|seen-time|active-time|radix-tree-keys|radix-tree-nodes)$/;
/** Any larger number in a reply about a stream is a time of delivery. */
const MAX_COUNT = 1e9;

const streamInfo: Mask = (reply) => {
  if (!Array.isArray(reply)) return typeof reply === 'number' && reply > MAX_COUNT ? 'time' : reply;
  return reply.map((item, i) => (VOLATILE_FIELD.test(String(reply[i - 1])) ? 'volatile' : streamInfo(item)));
};

/** The third field of a pending entry is its idle time. */
const pending: Mask = (reply) =>
  Array.isArray(reply) && Array.isArray(reply[0]) ? reply.map((entry) => (entry as Resp[]).with(2, 0)) : reply;

function masks(names: string, mask: Mask): Record<string, Mask> {
  return Object.fromEntries(names.split(' ').map((name) => [name, mask]));
}

const MASKS: Readonly<Record<string, Mask>> = {
  ...masks('ttl expiretime httl hexpiretime', inSteps(1000)),
  ...masks('pttl pexpiretime hpttl hpexpiretime', inSteps(1)),
  ...masks('dump memory|usage json.debug|memory', presence),
  ...masks('object|encoding object|freq object|idletime object|refcount', presence),
  ...masks('srandmember hrandfield zrandmember hscan sscan zscan', length),
  ...masks('xinfo|stream xinfo|consumers', streamInfo),
  xpending: pending,
  hgetall: (reply) => pairs(reply as Resp[]).sort(),
};

/**
 * The cached count in a HyperLogLog's header, which `PFCOUNT` does not store in a cluster
 * (docs/MERGING.md).
 */
const CACHED_COUNT = /^(HYLL[\s\S]{4})[\s\S]{8}/;

/** Removes the cached count from each HyperLogLog in a reply. `SORT` can copy one into a list. */
function withoutCachedCounts(reply: Resp): Resp {
  if (Array.isArray(reply)) return reply.map(withoutCachedCounts);
  return typeof reply === 'string' ? reply.replace(CACHED_COUNT, '$1') : reply;
}

/** Returns the part of a command's reply that must be the same on every server. */
export function comparable({ name, spec }: Entry, reply: Resp): unknown {
  if (reply instanceof ErrorReply) return reply;
  const mask = MASKS[name] ?? (spec.tips?.includes('nondeterministic_output_order') ? sorted : null);
  return mask === null ? withoutCachedCounts(reply) : mask(reply);
}
