/** Turns away the connections that a node does not serve: those beyond a limit, and those that speak another protocol. */

import { hostAndPort, isLoopback } from '../../base/address.ts';
import { FRAME_HEADER_BYTES, writeFrame } from '../../cluster/bus/frames.ts';
import { CLOSE_CODES, KIND_CLOSE } from '../../cluster/bus/handshake.ts';
import type { Client } from '../../connection/client.ts';
import { RareWarnings } from '../../ports/rare-warnings.ts';
import type { Connection } from '../../ports/transport.ts';
import { HTTP } from '../../resp/parser.ts';
import type { Server } from '../../services/context.ts';

const DENIED =
  '-DENIED Gramme is running in protected mode because protected mode is enabled and no password is set for the default user. ' +
  'In this mode connections are only accepted from the loopback interface. To connect from other computers, either set a password ' +
  "with 'requirepass', bind to trusted addresses only, or turn protected mode off with CONFIG SET protected-mode no.\r\n";

/** The cluster bus frame that is sent to a node which has connected to the client port by mistake. */
export const TO_THE_BUS = Buffer.alloc(FRAME_HEADER_BYTES + 1);
writeFrame(TO_THE_BUS, 0, KIND_CLOSE, Buffer.of(CLOSE_CODES.clientPort), 0, 1);

const ATTACK =
  'possible SECURITY ATTACK: an HTTP request arrived at the client port, perhaps sent by a web page through a browser. ' +
  'The connection was closed, and no command was run. Point HTTP health checks at metrics-port';
const WRONG_PORT = 'a client speaks TLS at a port without it, and was disconnected. Point TLS clients at tls-port';
const PLAIN_SENTINEL =
  'a client speaks TLS at sentinel-port, and was disconnected. Set sentinel-tls yes for such clients';
const TOO_MANY =
  'a client was refused, because maxclients is reached, or the memory holds no more clients with TLS. Raise either, or look for idle connections in CLIENT LIST';
export const NO_SLOT = '-ERR max number of clients reached\r\n';
/** The minimum interval between two of these warnings with the same text, in ms. */
const WARNING_MS = 60_000;

/** Returns the error with which a new connection is refused, or null if it is accepted. */
export function refusalOf({ config, users }: Server, connection: Connection, freeSlots: number): string | null {
  if (freeSlots <= 0) return NO_SLOT;
  return config.bool('protected-mode') && users.default.noPass && !isLocal(connection.remote) ? DENIED : null;
}

/** Returns true if a connection comes from this machine: through a loopback address, a Unix socket or no network. */
function isLocal(remote: string): boolean {
  return remote.startsWith('/') || !remote.includes(':') || isLoopback(hostAndPort(remote).host);
}

export function refuse(connection: Connection, why: string | Buffer): void {
  const bytes = typeof why === 'string' ? Buffer.from(why, 'latin1') : why;
  connection.write(bytes, 0, bytes.length);
  connection.end();
}

/** Logs that clients speak HTTP or TLS at a port for plain RESP, or that `maxclients` is reached. */
export class RefusalWarnings {
  private readonly warnings = new RareWarnings(WARNING_MS);
  private readonly server: Server;

  constructor(server: Server) {
    this.server = server;
  }

  /** @param kind the parser's result */
  warn(client: Client, kind: number): void {
    this.log(client.connection.remote, kind === HTTP ? ATTACK : client.isSentinel ? PLAIN_SENTINEL : WRONG_PORT);
  }

  warnOfLimit(remote: string): void {
    this.log(remote, TOO_MANY);
  }

  private log(remote: string, why: string): void {
    if (this.warnings.isDue(this.server.clock.monotonic(), why)) this.server.log.warn({ client: remote }, why);
  }
}
