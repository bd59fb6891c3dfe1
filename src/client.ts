/**
 * The package's client, `gramme/client` (docs/CLIENTS.md). It loads no code of the server.
 *
 * Only what this file declares is a stable API. Its types therefore depend only on ioredis.
 */
import type { Redis, RedisOptions } from 'ioredis';
import { GrammeRedis } from './connect/gramme-redis.ts';

/** The options of ioredis, for all hosts. `port` applies to the hosts that name none. */
export interface ConnectOptions extends Omit<RedisOptions, 'host' | 'path' | 'sentinels' | 'Connector'> {
  /**
   * The client leaves a node that has been silent for this many ms, unless another node says that it is busy. The
   * default is 6000. If a node that reaches a majority has lost it too, the client leaves within about a second.
   */
  silenceTimeout?: number;
}

/** A key, a value, or a word of a command's options. */
export type Argument = string | number | Buffer;

/** An ioredis client that moves between nodes. A write that may have run fails with the `code` `INDOUBT`. */
export type GrammeClient<Mapping extends ReplyMapping = 'legacy'> = GrammeMethods<Mapping> & Redis<Mapping>;

type ReplyMapping = NonNullable<RedisOptions['replyMapping']>;

export interface GrammeMethods<Mapping extends ReplyMapping = 'legacy'> {
  /** Returns a further client, which starts at this client's node and shares its probes. */
  duplicate<Override extends Partial<RedisOptions> | undefined = undefined>(
    override?: Override,
  ): GrammeClient<Override extends { replyMapping: infer Other extends ReplyMapping } ? Other : Mapping>;
  /** Returns the context of a key and its siblings, the latest first. The options are `R n` and `TIMEOUT ms`. */
  dget(key: string | Buffer, ...options: Argument[]): Promise<[context: string, siblings: string[]]>;
  /**
   * Writes a version that replaces the siblings of `CONTEXT context`, and returns the new context. Without a context it
   * adds a sibling. The other options are `W n`, `TIMEOUT ms`, `EX seconds` and `PX ms`.
   */
  dset(key: string | Buffer, value: Argument, ...options: Argument[]): Promise<string>;
  /** Deletes the siblings of `CONTEXT context`, or without it the key, and returns the new context. */
  ddel(key: string | Buffer, ...options: Argument[]): Promise<string>;
  /**
   * Reads the siblings of a key, and replaces them by the result of `merge`, which it also returns. A result of null
   * deletes them. Versions that others write meanwhile stay as siblings. A write in doubt is not repeated.
   * @param options further options of `dset`, such as `'EX', 60`
   */
  update<T extends Argument | null>(
    key: string | Buffer,
    merge: (siblings: string[]) => T | Promise<T>,
    ...options: Argument[]
  ): Promise<T>;
}

/**
 * Returns a client for the cluster of these hosts at once. Each is a name or an address with an optional port, or a
 * `redis://` or `rediss://` URL, and must lead to one node. The client connects to no other hosts.
 */
export function connect<Mapping extends ReplyMapping = 'legacy'>(
  hosts: readonly string[],
  options: ConnectOptions & { replyMapping?: Mapping } = {},
): GrammeClient<Mapping> {
  return GrammeRedis.open(hosts, options) as unknown as GrammeClient<Mapping>;
}
