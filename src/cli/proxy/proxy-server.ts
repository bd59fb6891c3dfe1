/**
 * The proxy, which is the second front of the client core (`connect/core`). It gives each accepted socket a circuit.
 * All circuits form one party, so they use one node and move together.
 */
import net from 'node:net';
import type { ConnectionOptions } from 'node:tls';
import { formatAddress, isLoopback } from '../../base/address.ts';
import { Circuit } from '../../connect/circuit/circuit.ts';
import { errorReply } from '../../connect/core/answers.ts';
import { Backend } from '../../connect/core/backend.ts';
import type { CircuitOptions, Front, MoveReason } from '../../connect/core/front.ts';
import { IdlePool } from '../../connect/core/idle-pool.ts';
import { GapError } from '../../connect/core/lifecycle.ts';
import { Party } from '../../connect/health/choice.ts';
import type { Address } from '../../connect/wire/ports.ts';
import { type HttpPages, servePages } from '../../platform/net/http.ts';
import { openReadableLog } from '../../platform/os/log.ts';
import { openFilesLimit } from '../../platform/os/system.ts';
import { type Capacity, CLIENT_BYTES, capacityOf } from './capacity.ts';
import { readCertificates } from './certificates.ts';
import { Client, type Limit, type Owner } from './client-front.ts';
import { Clients } from './clients.ts';
import { Handshakes } from './handshakes.ts';
import { listenAtPath, listenAtPort } from './listening.ts';
import { masksFor } from './masks.ts';
import { pagesOf, type Readings } from './metrics.ts';
import { nameOf, Observer } from './observer.ts';
import type { Nodes, ProxyOptions } from './options.ts';
import { rareWarnings } from './warnings.ts';

/** How long connecting to a node may take, in ms. */
const CONNECT_MS = 2000;
/** TCP's keep-alive begins after this many ms, on both sides of the proxy. */
const KEEP_ALIVE_MS = 60_000;
/** A stop waits this many ms for outstanding replies, and then `ABORT_MS` for the errors of the rest to leave. */
const STOP_MS = 5000;
const ABORT_MS = 500;

const TOO_MANY = errorReply('ERR max number of clients reached');
const LIMITS: Record<Limit, string> = {
  output: 'its unread output exceeds --max-output-bytes',
  stranger: 'it has not logged in, and does not read its replies',
  memory: 'it is the largest client, and all together exceed --max-memory-bytes',
};

export class ProxyServer implements Owner {
  readonly maxOutputBytes: number;
  readonly clientBytes: number;
  private doubts = 0;
  private isStopping = false;
  private readonly dropped = { clients: 0, output: 0, stranger: 0, memory: 0, gap: 0, node: 0 };
  private readonly listeners: net.Server[] = [];
  private pages: HttpPages | null = null;
  /** `NodePorts` reads this object for each new socket. */
  private readonly dial: { tls?: ConnectionOptions; connectTimeout: number; keepAlive: number };
  private readonly log = openReadableLog();
  private readonly warn = rareWarnings(this.log);
  private readonly capacity: Capacity;
  private readonly pool: IdlePool;
  private readonly party = new Party(true);
  private readonly ports: Handshakes;
  private readonly backend: Backend;
  private readonly observer: Observer;
  private readonly clients: Clients;
  private readonly circuitOptions: Record<'local' | 'remote', CircuitOptions>;
  private readonly options: ProxyOptions;

  constructor({ addresses, login, isSecure }: Nodes, options: ProxyOptions) {
    this.options = options;
    this.maxOutputBytes = options.maxOutputBytes;
    this.clientBytes = CLIENT_BYTES[isSecure ? 'secure' : 'plain'];
    this.capacity = capacityOf(options, this.clientBytes, addresses.length, openFilesLimit());
    const tls = isSecure ? readCertificates(options) : undefined;
    this.dial = { tls, connectTimeout: CONNECT_MS, keepAlive: KEEP_ALIVE_MS };
    this.ports = new Handshakes(this.dial, this.warn);
    this.pool = new IdlePool(this.ports);
    this.backend = new Backend(addresses, this.ports, login, this.pool);
    this.observer = new Observer(this.backend.health, this.party, this.ports, this.log, this.warn);
    this.clients = new Clients(options.maxMemoryBytes);
    const common: CircuitOptions = {
      patienceMs: options.waitMs,
      silenceMs: options.silenceMs,
      resends: true,
      sessions: options.sessions,
      afterGap: options.resubscribe ? 'resubscribe' : 'close',
      maxRequestBytes: options.maxRequestBytes,
      maxPendingBytes: options.maxPendingBytes,
      masks: masksFor(options.defaultUser),
      showsCertificate: options.cert !== undefined,
    };
    this.circuitOptions = { local: { ...common, guard: 'local' }, remote: { ...common, guard: 'remote' } };
  }

  async start(): Promise<void> {
    const { bind, port, unixsocket, metricsPort, metricsBind = bind } = this.options;
    const { log, backend, capacity } = this;
    const places = [await listenAtPort(this.listener(guardOf), bind, port)];
    if (unixsocket !== undefined) {
      const listener = this.listener(() => 'local');
      places.push(await listenAtPath(listener, unixsocket));
    }
    if (metricsPort !== undefined) {
      this.pages = await servePages(
        pagesOf(() => this.readings()),
        metricsBind,
        metricsPort,
      );
      log.info({}, `metrics are at http://${formatAddress(metricsBind, this.pages.port)}/metrics`);
    }
    const onError = (error: Error) => this.warn('accept', `a connection was not accepted: ${error.message}`);
    for (const server of this.listeners) server.on('error', onError);
    log.info({}, `ready at ${places.join(' and ')}, for ${backend.health.hosts.map(nameOf).sort().join(' ')}`);
    if (capacity.warning !== null) log.warn({}, capacity.warning);
    backend.health.join(this.observer);
  }

  private listener(guard: typeof guardOf): net.Server {
    const server = net.createServer(
      { noDelay: true, allowHalfOpen: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS },
      (socket) => this.accept(socket, this.circuitOptions[guard(socket)]),
    );
    this.listeners.push(server);
    return server;
  }

  private accept(socket: net.Socket, options: CircuitOptions): void {
    const { all } = this.clients;
    if (all.size < this.capacity.maxClients) {
      all.add(
        new Client(socket, this, (front: Front) => new Circuit(this.backend, this.party, this.ports, front, options)),
      );
      return;
    }
    this.dropped.clients++;
    this.warn('clients', `a client was refused, because ${all.size} are connected (--max-clients)`);
    // As in Redis, the socket does not wait for the program's close, because it holds an open file.
    socket.on('error', () => {}).end(TOO_MANY, () => socket.destroy());
  }

  /** Reads the certificates again. They apply to all later sockets. */
  reload(): void {
    if (this.dial.tls === undefined) return;
    try {
      this.dial.tls = readCertificates(this.options);
      this.pool.clear();
      this.log.info({}, 'the certificates were reloaded');
    } catch (error) {
      this.log.warn({}, `the old certificates stay in use, because ${(error as Error).message}`);
    }
  }

  /** Stops accepting, and resolves when the requests that have arrived have their replies. */
  async stop(): Promise<void> {
    const { clients } = this;
    this.isStopping = true;
    for (const listener of this.listeners) listener.close();
    for (const client of clients.all) client.finish();
    await clients.emptied(STOP_MS);
    for (const client of clients.all) client.abort();
    await clients.emptied(ABORT_MS);
    for (const client of clients.all) client.destroy();
    this.backend.health.leave(this.observer);
    this.pool.clear();
    this.pages?.close();
  }

  private readings(): Readings {
    const { clients, observer } = this;
    return {
      ready: Number(observer.hasNode && !this.isStopping),
      clients: clients.all.size,
      buffer_bytes: clients.bytes,
      node_links: Object.fromEntries(this.backend.health.hosts.map((host) => [nameOf(host), host.upstreams])),
      moves_total: observer.moves,
      in_doubt_total: this.doubts,
      dropped_clients_total: this.dropped,
    };
  }

  // ------------------------------------------------------------------ for the clients

  onGrowth(bytes: number): void {
    this.clients.grow(bytes);
  }

  onUpstream(address: Address, reason: MoveReason | null): void {
    this.observer.onUpstream(address, reason);
  }

  onDoubts(count: number): void {
    this.doubts += count;
  }

  onFailure(error: Error): void {
    const reason = error instanceof GapError ? 'gap' : 'node';
    this.dropped[reason]++;
    this.warn(reason, `a client was closed: ${error.message}`);
  }

  onWarning(error: Error): void {
    this.warn('rights', `a client has lost a subscription or its tracking: ${error.message}`);
  }

  onLimit(client: Client, limit: Limit): void {
    this.dropped[limit]++;
    this.warn(limit, `a client at ${client.peer} was closed, because ${LIMITS[limit]}`);
  }

  onGone(client: Client): void {
    this.clients.remove(client);
  }
}

/** A listener at `::` sees the address of an IPv4 peer behind a prefix. */
function guardOf({ remoteAddress = '' }: net.Socket): 'local' | 'remote' {
  return net.isIP(remoteAddress) !== 0 && isLoopback(remoteAddress.replace(/^::ffff:/, '')) ? 'local' : 'remote';
}
