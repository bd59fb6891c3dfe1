/** The sockets on which a server accepts clients: the plain, TLS and Sentinel ports, and the Unix socket. */
import type { Config } from '../config/config.ts';
import { tlsOptions } from '../config/tls-options.ts';
import type { Log } from '../ports/log.ts';
import type { Connection, Listener, Transport } from '../ports/transport.ts';

/**
 * Parses the `bind` directive. An address with a leading `-` is optional: the server starts even if it can't listen
 * there.
 */
export function bindsOf(config: Config): { host: string; isOptional: boolean }[] {
  return config.list('bind').map((bind) => {
    const address = bind.replace(/^-/, '');
    return { host: address === '*' ? '0.0.0.0' : address === '::*' ? '::' : address, isOptional: address !== bind };
  });
}

/** The receiver of new connections. */
interface Acceptor {
  readonly freeClientSlots: number;
  accept(connection: Connection, isSentinel?: boolean): void;
  onNoRoom(host: string, connection: Connection | null): void;
}

type Listening = Pick<Transport, 'listen'>;

export class ClientPorts {
  private readonly listeners: Listener[] = [];
  private readonly config: Config;
  private readonly transport: Listening;
  private readonly tlsPorts: Listening;
  private readonly log: Log;

  constructor(config: Config, transport: Listening, tlsPorts: Listening, log: Log) {
    this.config = config;
    this.transport = transport;
    this.tlsPorts = tlsPorts;
    this.log = log;
  }

  get addresses(): string[] {
    return this.listeners.map((l) => l.address);
  }

  async open(connections: Acceptor): Promise<void> {
    const port = this.config.num('port');
    const backlog = this.config.num('tcp-backlog');
    const accept = (connection: Connection) => connections.accept(connection);
    const keepAliveSeconds = this.config.num('tcp-keepalive');
    const limit = { room: () => connections.freeClientSlots, onNoRoom: connections.onNoRoom.bind(connections) };
    const tlsPort = this.config.num('tls-port');
    const ports = [
      { port, hasTls: false, accept },
      { port: tlsPort, hasTls: true, accept },
      {
        port: this.config.num('sentinel-port'),
        hasTls: this.config.bool('sentinel-tls'),
        accept: (connection: Connection) => connections.accept(connection, true),
      },
    ];
    for (const { port, hasTls, accept } of ports.filter(({ port }) => port > 0)) {
      const tls = hasTls ? tlsOptions(this.config) : undefined;
      for (const { host, isOptional } of bindsOf(this.config)) {
        try {
          const options = { host, port, backlog, keepAliveSeconds, tls, isForClients: true, ...limit };
          this.listeners.push(await (tls === undefined ? this.transport : this.tlsPorts).listen(options, accept));
        } catch (error) {
          if (!isOptional) throw error;
          this.log.debug(
            { address: host, error: String(error) },
            'an optional bind address is not available, and is skipped',
          );
        }
      }
    }
    const path = this.config.get('unixsocket');
    if (path !== '') {
      const mode = Number.parseInt(this.config.get('unixsocketperm'), 8) || 0;
      this.listeners.push(await this.transport.listen({ path, mode, backlog }, accept));
    }
  }

  /** Stops accepting clients. Their open connections stay. */
  close(): void {
    for (const l of this.listeners) void l.close();
  }
}
