/**
 * The package's client, `gramme/client` (docs/CLIENTS.md). It loads no code of the server.
 *
 * Only what this file declares is a stable API. Its types therefore depend only on ioredis.
 */
import type { ChainableCommander, Redis, RedisOptions } from 'ioredis';
import { open } from './connect/gramme-redis.ts';

/** The options of ioredis, for all hosts. `port` applies to the hosts that name none. */
export interface ConnectOptions extends Omit<RedisOptions, 'host' | 'path' | 'sentinels' | 'Connector'> {
  /**
   * The client leaves a node that has been silent for this many ms, unless another node says that it is busy. The
   * default is 6000. If a node that reaches a majority has lost it too, the client leaves within about a second.
   */
  silenceTimeout?: number;
  /** With false, the client does not ask what has become of a write that has lost its node. That write is then in doubt. */
  sessions?: boolean;
}

/** A key, a value, or a word of a command's options. */
export type Argument = string | number | Buffer;

/**
 * A client of the project's own ioredis that moves between nodes. The `code` of an error reply is its first word, and a
 * write that may have run fails with the code `INDOUBT`.
 */
export type GrammeClient<Mapping extends ReplyMapping = 'legacy'> = GrammeMethods<Mapping> & Base<Mapping>;

type ReplyMapping = 'legacy' | 'resp3';
// biome-ignore lint/suspicious/noTsIgnore: only ioredis 5 has an error here
/** @ts-ignore `Redis` has no type parameter in ioredis 5, where that branch is not taken. */
type Base<Mapping extends ReplyMapping> = 'replyMapping' extends keyof RedisOptions ? Redis<Mapping> : Redis;

type Key = string | Buffer;

/** A pipeline or a transaction, which also has Dynamo's commands. */
export interface GrammePipeline extends ChainableCommander {
  dget(key: Key, ...options: Argument[]): this;
  dgetBuffer(key: Key, ...options: Argument[]): this;
  dset(key: Key, value: Argument, ...options: Argument[]): this;
  ddel(key: Key, ...options: Argument[]): this;
}

export interface GrammeMethods<Mapping extends ReplyMapping = 'legacy'> {
  /** Returns a further client, which starts at this client's node. */
  duplicate<Override extends Partial<RedisOptions> | undefined = undefined>(
    override?: Override,
  ): GrammeClient<Override extends { replyMapping: infer Other extends ReplyMapping } ? Other : Mapping>;
  pipeline(commands?: unknown[][]): GrammePipeline;
  multi(commands?: unknown[][]): GrammePipeline;
  /** Returns the context of a key and its siblings, the latest first. The options are `R n` and `TIMEOUT ms`. */
  dget(key: Key, ...options: Argument[]): Promise<[context: string, siblings: string[]]>;
  dgetBuffer(key: Key, ...options: Argument[]): Promise<[context: Buffer, siblings: Buffer[]]>;
  /**
   * Writes a version that replaces the siblings of `CONTEXT context`, and returns the new context. Without a context it
   * adds a sibling. The other options are `W n`, `TIMEOUT ms`, and one of `EX seconds`, `PX ms` and `KEEPTTL`.
   */
  dset(key: Key, value: Argument, ...options: Argument[]): Promise<string>;
  /** Deletes the siblings of `CONTEXT context`, or without it the key, and returns the new context. */
  ddel(key: Key, ...options: Argument[]): Promise<string>;
  /**
   * Reads the siblings of a key, and replaces them by the result of `merge`, which it also returns. A result of null
   * deletes them. The key keeps its TTL unless the options give one. Versions that others write meanwhile stay as
   * siblings, and if those are too many, `merge` is called again. A write in doubt is not repeated.
   * @param options those of `dget` and `dset`, such as `'R', 3, 'EX', 60`
   */
  update<T extends Argument | null>(
    key: Key,
    merge: (siblings: string[]) => T | Promise<T>,
    ...options: Argument[]
  ): Promise<T>;
  /** Does the same as `update`, with the siblings as bytes. */
  updateBuffer<T extends Argument | null>(
    key: Key,
    merge: (siblings: Buffer[]) => T | Promise<T>,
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
  return open(hosts, options) as unknown as GrammeClient<Mapping>;
}
