/**
 * Reads the limits of the server that the tool writes to. A server gives the client no error when it closes a
 * connection that exceeds a limit, or when it evicts keys. Knowing the limits lets the tool explain why keys are
 * missing.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { COMMAND_SHARE, MIN_COMMAND_BYTES } from '../../base/limits.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { connectTo, infoFields, listOf, pairs, type Target } from '../client/node-options.ts';

/** The most bytes that the tool can send in one command, because it builds each command as one JavaScript string. */
const MAX_TOOL_BYTES = 511 * 1024 * 1024;
/**
 * The timeout for a node's reply, the time that it has to evict keys above its limit, and the polling interval, in ms.
 */
const ANSWER_MS = 5000;
const SETTLE_MS = 30_000;
const LOOK_MS = 200;
/** The most bytes that the protocol adds to a command for each of its arguments. */
export const WORD_BYTES = 16;
/** The most elements that one command adds to a large key. */
const MAX_ELEMENTS = 2000;
/** While Gramme renames a key, its memory holds the staging key, the copy, and the value that is replaced. */
const RENAME_COPIES = 3;
/** Gramme keeps at most half of its heap for keys, and that must hold those copies of a key of this size. */
const MAX_RENAMED_BYTES = 512 * 1024 * 1024;

export interface Limit {
  bytes: number;
  /** The name of the setting or rule that sets the limit. */
  name: string;
}

export interface TargetLimits {
  /** The limit for one argument, and for the length of a string. */
  argument: Limit;
  /** The limit for the commands that a client has sent and the server has not run yet. */
  input: Limit;
  /** The limit for a key that `RENAME` moves, or null if the key's size does not matter. */
  rename: Limit | null;
}

export const NO_LIMITS: TargetLimits = {
  argument: { bytes: Number.POSITIVE_INFINITY, name: '' },
  input: { bytes: MAX_TOOL_BYTES, name: 'what the tool can send at once' },
  rename: null,
};

export const bytesOfCommand = (args: readonly string[]) =>
  args.reduce((sum, a) => sum + a.length + WORD_BYTES, WORD_BYTES);

/** Divides elements among commands of about `partBytes`. A longer element gets a command of its own. */
export function* inBatches<T>(
  elements: Iterable<T>,
  bytesOf: (element: T) => number,
  partBytes: number,
): Generator<T[]> {
  let batch: T[] = [];
  let bytes = 0;
  for (const element of elements) {
    const size = bytesOf(element);
    if (batch.length === MAX_ELEMENTS || (batch.length > 0 && bytes + size > partBytes)) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(element);
    bytes += size;
  }
  if (batch.length > 0) yield batch;
}

const lowestOf = (limits: Limit[]) => limits.reduce((a, b) => (b.bytes < a.bytes ? b : a));

/** Returns the limit for renaming a key. Redis has none, but Gramme copies the value and needs memory for that. */
async function renameLimitOf(node: Pick<ToolConnection, 'call'>): Promise<Limit | null> {
  const info = infoFields(String(await node.call('INFO').catch(() => '')));
  if (info['gramme_version'] === undefined) return null;
  const share = Math.floor(Number(info['total_system_memory']) * COMMAND_SHARE);
  const maxmemory = Number(info['maxmemory']) || Number.POSITIVE_INFINITY;
  return lowestOf([
    { bytes: MAX_RENAMED_BYTES, name: 'the most for any Gramme server' },
    { bytes: Math.max(MIN_COMMAND_BYTES, share), name: "a share of the target's memory" },
    { bytes: Math.floor(maxmemory / RENAME_COPIES), name: "a share of the target's maxmemory" },
  ]);
}

/** Returns a server's limits. A limit that the server does not report counts as unlimited. */
export async function limitsOf(node: Pick<ToolConnection, 'call'>): Promise<TargetLimits> {
  const textOf = (name: string) =>
    node.call('CONFIG', 'GET', name).then(
      (reply) => String((reply as Reply[])[1] ?? ''),
      () => '',
    );
  const limitOf = async (name: string): Promise<Limit> => {
    const text = await textOf(name);
    const bytes = text.endsWith('%') ? (Number(await textOf('maxmemory')) * Number.parseInt(text, 10)) / 100 : +text;
    return { bytes: bytes > 0 ? Math.floor(bytes) : Number.POSITIVE_INFINITY, name: `the target's ${name}` };
  };
  const inputs = [NO_LIMITS.input, await limitOf('client-query-buffer-limit'), await limitOf('maxmemory-clients')];
  return {
    argument: await limitOf('proto-max-bulk-len'),
    input: lowestOf(inputs),
    rename: await renameLimitOf(node),
  };
}

export const exceeds = (what: string, bytes: number, limit: Limit) =>
  `${what} has ${bytes} bytes, and ${limit.name} is ${limit.bytes}`;

type Info = Record<string, string>;

const mayEvict = (info: Info) => Number(info['maxmemory']) > 0 && info['maxmemory_policy'] !== 'noeviction';
/** Returns true if the server is about to evict keys. Gramme evicts in the background. */
const isOver = (info: Info) => mayEvict(info) && Number(info['used_memory_dataset']) > Number(info['maxmemory']);

/** Returns the `INFO` of each reachable member, by its id. If the server does not evict, only its own is returned. */
async function infosOf(node: ToolConnection, target: Target): Promise<Map<string, Info>> {
  const infoOf = async (one: ToolConnection) => infoFields(String(await one.call('INFO', 'everything')));
  const own = await infoOf(node).catch((): Info => ({}));
  const all = new Map([['', own]]);
  if (!mayEvict(own) || own['gramme_version'] === undefined) return all;
  const ring = pairs(await node.call('DYNAMO', 'RING').catch(() => []));
  for (const { id, address, state, member } of listOf(ring['nodes'] ?? null)) {
    if (state === 'self' || member !== 1) continue;
    const other = await connectTo(target, String(address)).catch(() => null);
    const text = await other?.ask(ANSWER_MS, 'INFO', 'everything').catch(() => null);
    other?.close();
    if (typeof text === 'string') all.set(String(id), infoFields(text));
  }
  return all;
}

/**
 * Resolves to a function that reports, after all writes, whether the target evicted keys. That function gives null if
 * no key was evicted.
 */
export async function watchEvictions(node: ToolConnection, target: Target): Promise<() => Promise<string | null>> {
  const before = await infosOf(node, target);
  return async () => {
    for (const until = Date.now() + SETTLE_MS; ; await sleep(LOOK_MS)) {
      const after = await infosOf(node, target);
      const evictedAt = (id: string, info: Info) =>
        Math.max(0, Number(info['evicted_keys']) - Number(before.get(id)?.['evicted_keys'])) || 0;
      const evicted = [...after].reduce((sum, [id, info]) => sum + evictedAt(id, info), 0);
      if (evicted === 0 && ![...after.values()].some(isOver)) return null;
      if (evicted === 0 && Date.now() < until) continue;
      const what = evicted > 0 ? `has evicted ${evicted} keys meanwhile` : 'is about to evict keys';
      return `it ${what}, so some may be missing: raise its maxmemory, or set maxmemory-policy noeviction`;
    }
  };
}
