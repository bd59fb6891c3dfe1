/**
 * Recognises the connections of StackExchange.Redis, the client of .NET.
 *
 * A program uses that library through a *multiplexer*, which keeps a connection to every server that it has ever heard
 * of. Unless it routes by key, it sends its commands in turn to all servers that call themselves masters, and pipelined
 * commands then overtake each other. So such a multiplexer must see only one master. In plain mode it is refused
 * `CLUSTER`. In Sentinel mode all other nodes call themselves replicas (`server/failover/multiplexer-roles`).
 */

import type { Config } from '../../config/config.ts';
import type { Client } from '../../connection/client.ts';
import { traitsOf } from '../../connection/client-libraries.ts';

const ID_BYTES = 16;
/** The start of the command that ends each handshake. Its argument is the random id of the multiplexer. */
const ECHO_OF_ID = `*2\r\n$4\r\nECHO\r\n$${ID_BYTES}\r\n`;
const MAX_HANDSHAKE_BYTES = 4096;
/** The library itself subscribes to this channel at every server, behind the program's prefix for channels. */
const LIBRARY_CHANNEL = '__Booksleeve_MasterChanged';

/** Returns true if the client is a multiplexer that does not route by key. */
export function usesMastersInTurn(config: Config, client: Client): boolean {
  const { isMultiplexer, ignoresDatabases } = traitsOf(client);
  if (!isMultiplexer || config.bool('cluster-enabled')) return false;
  if (!config.bool('cluster-commands')) return true;
  return client.hasReadDatabases && config.num('databases') > 1 && !ignoresDatabases;
}

/** Returns true if the program has subscribed to anything over this connection. */
export function hasOwnSubscriptions({ subscriptions }: Client): boolean {
  return subscriptions?.names.some((names) => names.keys().some((name) => !name.endsWith(LIBRARY_CHANNEL))) ?? false;
}

export function isMultiplexerId(text: string): boolean {
  return text.length === ID_BYTES;
}

/**
 * Returns the multiplexer's id from the input that has not run yet, or null if the id has not arrived. The handshake is
 * one pipeline, which asks for the server's role before it gives the id.
 */
export function multiplexerIdAhead({ input: { buffer, start, end } }: Client): string | null {
  const unread = buffer?.toString('latin1', start, Math.min(end, start + MAX_HANDSHAKE_BYTES)) ?? '';
  const id = unread.split(ECHO_OF_ID)[1]?.slice(0, ID_BYTES) ?? '';
  return isMultiplexerId(id) ? id : null;
}
