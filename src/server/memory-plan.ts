/**
 * Computes the server's memory budgets (for keys, SQLite's cache, replies, scripts, clients, and the tables that can't
 * move to disk) from the memory of its machine or container and from V8's heap limit. Keys that exceed their budget are
 * kept on disk only, so a small machine can serve more data than it has memory.
 */
import { GrammeError } from '../base/errors.ts';
import {
  COMMAND_SHARE,
  LUA_MEMORY_BYTES,
  LUA_SHARE,
  MAX_COMMAND_BYTES,
  MAX_SHARDS,
  MIN_COMMAND_BYTES,
  SHARD_BYTES,
  SHARDS_SHARE,
} from '../base/limits.ts';
import type { Config } from '../config/config.ts';
import type { Host } from '../ports/host.ts';
import type { Log } from '../ports/log.ts';
import { fewerPartitions } from '../store/memory/shard.ts';

const MB = 1024 * 1024;
/** The memory that the program needs without any keys or clients, in bytes. */
export const OWN_BYTES = 128 * MB;
/**
 * The share of the memory beyond `OWN_BYTES` that is budgeted for keys. Keys can use 1.5 times their budget while
 * writes arrive faster than the disk stores them.
 */
export const KEYS_SHARE = 1 / 3;
/** The share of V8's heap limit that keys may use. The margin is large because reaching the limit ends the process. */
export const HEAP_SHARE = 1 / 2;
/** The smallest useful budget for keys, in bytes. */
const MIN_KEYS_BYTES = 16 * MB;
/** If the budget for keys is below this many bytes, the heap is kept close to the size of its live data. */
const TIGHT_BELOW_BYTES = 1024 * MB;
/**
 * The size of SQLite's page cache, as a share of the budget for keys, and its bounds in bytes. The cache needs to hold
 * only the pages of one transaction, because the system caches the whole file. A larger cache would stay with the
 * process for good, since `malloc` can't return such small blocks.
 */
const CACHE_SHARE = 1 / 8;
const MAX_CACHE_BYTES = 32 * MB;
const MIN_CACHE_BYTES = 8 * MB;
/** The share of the total memory that one command's reply may use. A reply exists twice while its buffer grows. */
export const REPLY_SHARE = 1 / 8;
/**
 * The upper limit for one reply, in bytes, because no other client is served while a reply is built. A reply that
 * consists of a single value is exempt.
 */
export const MAX_REPLY_BYTES = 256 * MB;
export const MIN_REPLY_BYTES = 32 * MB;
/** The share of the total memory for each queue of data for one peer. A write waits in two queues for each replica. */
export const QUEUE_SHARE = 1 / 32;
/** The share of the total memory above which a value is huge (`store/keyspace/key-accounts.ts`). */
export const HUGE_SHARE = 1 / 128;

export interface MemoryPlan {
  /** The budget for keys, in bytes. `objects` is the budget for keys that are stored as objects on the heap. */
  keys: number;
  objects: number;
  /** The size of SQLite's page cache, in bytes. */
  cache: number;
  /** The size limit for the reply to one command, in bytes. */
  reply: number;
  /** The size limit for a command, for a string, and for all writes of one transaction or script, in bytes. */
  command: number;
  /** The memory beyond what the program itself needs, in bytes. A tiny machine counts as one of 256 MB. */
  spare: number;
  /** The memory that a script may allocate, in bytes. */
  script: number;
  /** The limit for the buffers and state of all clients together, in bytes (`maxmemory-clients`). */
  clients: number;
  /** The number of clients with TLS beyond which connections are refused, unless `maxclients` is set. */
  tlsClients: number;
  /** The limit for what all connections hold between commands, such as subscriptions and watched keys, in bytes. */
  connections: number;
  /** The limit for each of these, in bytes: cached scripts, libraries of functions, users, and tracked keys. */
  table: number;
  /** The limit for each of these, in bytes: a link's queue, a replica's unacknowledged writes, and cached replies. */
  queue: number;
  /** The size above which a value is huge, in bytes. */
  huge: number;
  /** True if a `maxmemory-policy` deletes keys to make room. */
  evicts: boolean;
  isTight: boolean;
}

/** The share of the total memory for clients' input and output buffers, unless `maxmemory-clients` is set. */
export const CLIENTS_SHARE = 1 / 4;
/** The lower limit for the default budget of all clients' buffers, in bytes. */
export const MIN_CLIENTS_BYTES = 64 * MB;

/** A connection with TLS takes this many bytes under a light load. All of them may take this share of the total memory. */
export const TLS_CLIENT_BYTES = 64 * 1024;
export const TLS_CLIENTS_SHARE = 1 / 3;

/** The share of the total memory, and of V8's heap limit, that each table which can't move to disk may use. */
export const TABLE_SHARE = 1 / 16;
export const TABLE_HEAP_SHARE = 1 / 8;

type Sizes = Pick<Host, 'heapLimitBytes' | 'totalMemoryBytes'>;

/** Returns `maxmemory-clients` in bytes, or 0 if it is not set. A percentage refers to `keys`, the budget for keys. */
function clientBytes(config: Config, keys: number): number {
  const text = config.get('maxmemory-clients');
  return text.endsWith('%') ? (keys * Number.parseInt(text, 10)) / 100 : Number(text);
}

/** Returns the memory budgets. Keys get `maxmemory` if the operator has set it, and otherwise as much as fits. */
export function planMemory(config: Config, host: Sizes): MemoryPlan {
  const total = host.totalMemoryBytes();
  const heap = host.heapLimitBytes() * HEAP_SHARE;
  const room = Math.max(MIN_KEYS_BYTES, (total - OWN_BYTES) * KEYS_SHARE);
  const asked = config.num('maxmemory');
  const keys = asked > 0 ? asked : Math.min(heap, room);
  // A cache whose keys left for the disk would never be full, and so would never evict.
  const evicts = asked > 0 && config.get('maxmemory-policy') !== 'noeviction';
  const table = Math.min(total * TABLE_SHARE, host.heapLimitBytes() * TABLE_HEAP_SHARE);
  return {
    keys,
    objects: Math.min(heap, Math.max(room, MIN_KEYS_BYTES)),
    cache: Math.min(MAX_CACHE_BYTES, Math.max(MIN_CACHE_BYTES, Math.min(keys, room) * CACHE_SHARE)),
    reply: Math.min(MAX_REPLY_BYTES, Math.max(MIN_REPLY_BYTES, total * REPLY_SHARE)),
    command: Math.min(MAX_COMMAND_BYTES, Math.max(MIN_COMMAND_BYTES, (total - OWN_BYTES) * COMMAND_SHARE)),
    spare: Math.max(OWN_BYTES, total - OWN_BYTES),
    script: Math.min(LUA_MEMORY_BYTES, total * LUA_SHARE),
    clients: clientBytes(config, keys) || Math.max(MIN_CLIENTS_BYTES, total * CLIENTS_SHARE),
    tlsClients: Math.floor((total * TLS_CLIENTS_SHARE) / TLS_CLIENT_BYTES),
    connections: 2 * table,
    table,
    queue: total * QUEUE_SHARE,
    huge: total * HUGE_SHARE,
    evicts,
    isTight: Math.min(keys, room) < TIGHT_BELOW_BYTES,
  };
}

/**
 * Returns the number of partitions to use. Each partition of each database costs memory even when it is empty. A single
 * node lowers the configured number if memory is short, which is safe because stored rows do not depend on the number.
 * The nodes of a cluster must agree on the number, so a cluster node throws instead.
 */
export function planPartitions(config: Config, host: Sizes, hasPeers: boolean): number {
  const [databases, partitions] = [config.num('databases'), config.num('cluster-partitions')];
  const memory = Math.min(host.totalMemoryBytes(), host.heapLimitBytes());
  if (!hasPeers)
    return fewerPartitions(databases, partitions, Math.min(MAX_SHARDS, (memory * SHARDS_SHARE) / SHARD_BYTES));
  const bytes = databases * partitions * SHARD_BYTES;
  if (bytes > memory)
    throw new GrammeError(
      'CONFIG',
      `databases: ${databases} databases with ${partitions} partitions each need ${mb(bytes)} even when empty, but only ${mb(memory)} are available; lower 'databases'`,
    );
  return partitions;
}

function mb(bytes: number): string {
  return `${Math.floor(bytes / MB)} MB`;
}

/** Logs the budget for keys if `maxmemory` is not set, and warns if `maxmemory` exceeds the available memory. */
export function logMemoryPlan(config: Config, host: Sizes, log: Log): void {
  const { keys } = planMemory(config, host);
  const total = host.totalMemoryBytes();
  if (config.num('maxmemory') === 0)
    log.info(
      { memory: total, heap: host.heapLimitBytes(), keys: Math.floor(keys) },
      `maxmemory is not set: ${mb(keys)} of the ${mb(total)} that the server may use are for keys; those that do not fit are on disk only`,
    );
  else if (keys > total - OWN_BYTES)
    log.warn(
      { memory: total, maxmemory: keys },
      `maxmemory is ${mb(keys)}, and the server may have ${mb(total)} for everything: the system may kill it. Lower maxmemory, or unset it so that the server chooses a limit that fits`,
    );
}
