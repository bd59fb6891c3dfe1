/**
 * Connections: takes in what clients send as far as there is room for it, and keeps it while they have to wait.
 *
 * Bytes are parsed where the socket has put them; only an incomplete command is copied. Reading stops for a client that
 * does not read its replies, for all clients when the disk falls behind, and when more is under way than the cluster
 * can do.
 */
import { MAX_STRING_BYTES, OUTPUT_PAUSE_BYTES } from '../../base/limits.ts';
import { FRAME_HEADER_BYTES, writeFrame } from '../../cluster/bus/frames.ts';
import { CLOSE_CODES, KIND_CLOSE } from '../../cluster/bus/handshake.ts';
import type { Connection } from '../../ports/transport.ts';
import { Argv } from '../../resp/argv.ts';
import { BUS, HTTP, INCOMPLETE, INVALID } from '../../resp/parser.ts';
import { Client } from '../../session/client.ts';
import { isTooSlow } from '../../session/output-limit.ts';
import type { Server } from '../../session/server-context.ts';
import { weightOf } from '../execution/backpressure.ts';
import type { Dispatch } from '../execution/dispatch.ts';
import type { Output } from '../execution/output.ts';
import type { Router } from '../routing/router.ts';
import { InputBuffers } from './input-buffers.ts';
import { Prefetch } from './prefetch.ts';

const DENIED =
  '-DENIED Gramme is running in protected mode because protected mode is enabled and no password is set for the default user. ' +
  'In this mode connections are only accepted from the loopback interface. To connect from other computers, either set a password ' +
  "with 'requirepass', bind to trusted addresses only, or turn protected mode off with CONFIG SET protected-mode no.\r\n";

/** Another node is told in the bus's own protocol that this is the wrong port. */
const TO_THE_BUS = Buffer.alloc(FRAME_HEADER_BYTES + 1);
writeFrame(TO_THE_BUS, 0, KIND_CLOSE, Buffer.of(CLOSE_CODES.clientPort), 0, 1);

const ATTACK =
  'possible SECURITY ATTACK: somebody speaks HTTP at the port for commands, as a web page can make a browser do. ' +
  'The connection is closed, and nothing of it was run';
const WRONG_PORT = 'somebody speaks TLS at a port without it: the connection is closed. tls-port is the one for TLS';
/** How often either is logged, in ms. */
const WARNING_MS = 60_000;

export class Connections {
  /** Clients by id, in order of arrival. */
  readonly clients = new Map<number, Client>();
  /** Called for each client that is gone. */
  onGone: (client: Client) => void = () => {};
  /** Set in a cluster. */
  router: Router | null = null;
  /** Most memory that clients may take together with what they have sent and not taken, in bytes. */
  mostBytes = Number.POSITIVE_INFINITY;
  private nextClientId = 1;
  private throttled = false;
  /** Clients whose input waits until there is room. */
  private readonly held = new Set<Client>();
  /** When each message about a connection that is no client was last logged. */
  private readonly warned = new Map<string, number>();
  private readonly parsed = new Argv(1024);
  private readonly inputs = new InputBuffers();
  private readonly prefetch: Prefetch;
  private readonly server: Server;
  private readonly output: Output;
  private readonly dispatch: Dispatch;

  constructor(server: Server, output: Output, dispatch: Dispatch) {
    this.server = server;
    this.prefetch = new Prefetch(dispatch.keys.packed);
    this.output = output;
    this.dispatch = dispatch;
    this.dispatch.suspension.onFree = (client) => this.goOn(client);
    this.output.onEnded = (client) => this.gone(client);
  }

  /** How many more clients there may be. */
  get room(): number {
    return this.server.config.num('maxclients') - this.clients.size;
  }

  accept(connection: Connection): void {
    this.server.stats.connectionsReceived++;
    if (this.room <= 0) {
      this.server.stats.connectionsRejected++;
      this.refuse(connection, '-ERR max number of clients reached\r\n');
      return;
    }
    if (
      this.server.config.bool('protected-mode') &&
      this.server.users.default.noPass &&
      !isLoopback(connection.remote)
    ) {
      this.server.stats.connectionsRejected++;
      this.refuse(connection, DENIED);
      return;
    }
    const client = new Client(this.nextClientId++, connection, this.server.clock.now());
    this.server.users.begin(client);
    client.parser.maxBulkBytes = Math.min(this.server.config.num('proto-max-bulk-len'), MAX_STRING_BYTES);
    this.clients.set(client.id, client);
    if (this.throttled) connection.pause();
    connection.handler = {
      onData: (buf, start, end) => this.input(client, buf, start, end),
      onEnd: () => this.inputEnded(client),
      onDrain: () => this.drained(client),
      onClose: () => this.gone(client),
    };
  }

  private refuse(connection: Connection, why: string | Buffer): void {
    const bytes = typeof why === 'string' ? Buffer.from(why, 'latin1') : why;
    connection.write(bytes, 0, bytes.length);
    connection.end();
  }

  private gone(client: Client): void {
    if (client.closed) return;
    client.closed = true;
    client.pending = null;
    this.clients.delete(client.id);
    this.held.delete(client);
    this.onGone(client);
  }

  /** The other end has finished sending: it still gets its replies. */
  private inputEnded(client: Client): void {
    if (client.closed) return;
    // nobody is left to receive what it waits for; and a command that it has given up must not run after the pause
    if (client.blocked !== 0 || this.dispatch.clientPause.waiting.has(client)) {
      this.close(client, false);
    } else if (client.waiting || client.held) client.endAfterWaiting = true;
    else this.close(client, true);
  }

  /**
   * Closes a client. When this returns, or after the last reply, the client can't be found any more, although its
   * socket may take longer to close.
   */
  close(client: Client, afterReply: boolean): void {
    if (client.closed || (client.closing && afterReply)) return;
    if (!afterReply) {
      client.connection.destroy();
      this.gone(client);
      return;
    }
    client.closing = true;
    this.output.select(client);
    this.dispatch.select();
  }

  private drained(client: Client): void {
    client.lastMs = this.server.clock.now();
    if (!client.paused || client.connection.pending() > OUTPUT_PAUSE_BYTES / 2) return;
    client.paused = false;
    this.readOn(client);
    this.resumeInput(client);
  }

  /** Reads from a client again, unless there is another reason not to. */
  private readOn(client: Client): void {
    if (!this.throttled && !client.paused && !client.held) client.connection.resume();
  }

  /** Too much is under way: the client's input waits. */
  private hold(client: Client): void {
    client.held = true;
    this.held.add(client);
    this.router!.backpressure.held++;
    client.connection.pause();
  }

  /** Continues with waiting input, as far as there is room. */
  letIn(): void {
    if (this.held.size === 0 || !this.router!.backpressure.hasRoom) return;
    const clients = [...this.held];
    for (const client of clients) {
      if (this.router!.backpressure.isFull) return;
      if (!client.held) continue;
      client.held = false;
      this.held.delete(client);
      this.dispatch.beginTick();
      this.resumeInput(client);
      if (client.endAfterWaiting && !client.waiting && !client.held) this.close(client, true);
      else this.readOn(client);
    }
  }

  /** Writes arrive faster than the disk takes them: clients are not read from until it has caught up. */
  throttle(isOverloaded: boolean): void {
    if (isOverloaded === this.throttled) return;
    this.throttled = isOverloaded;
    for (const client of this.clients.values()) {
      if (isOverloaded) client.connection.pause();
      else this.readOn(client);
    }
    const { log, store } = this.server;
    log.debug({ backlog: store.journal.backlogBytes }, isOverloaded ? 'input waits for the fold' : 'input goes on');
  }

  /**
   * Called each CRON_MS. Closes clients that have sent and taken nothing for `timeout` seconds, unless they wait for
   * something.
   */
  cron(now: number): void {
    this.inputs.trim();
    this.endGreedy(now);
    const timeoutMs = this.server.config.num('timeout') * 1000;
    if (timeoutMs === 0) return;
    for (const client of this.clients.values()) {
      const waits = client.waiting || client.monitor || client.subscriptions !== null;
      if (!waits && now - client.lastMs > timeoutMs) this.close(client, false);
    }
  }

  /** Closes clients with more unsent output than allowed; and if all together take too much, those that take most. */
  private endGreedy(now: number): void {
    const { config, log, stats } = this.server;
    let bytes = 0;
    for (const client of this.clients.values()) {
      bytes += client.bytes;
      if (!isTooSlow(client, config, now)) continue;
      const unsent = client.connection.pending();
      stats.outputLimitDisconnections++;
      log.warn({ client: client.id, bytes: unsent }, 'closing a client that reached client-output-buffer-limit');
      this.close(client, false);
    }
    if (bytes <= this.mostBytes) return;
    const all = [...this.clients.values()].filter((client) => !client.noEvict).sort((a, b) => b.bytes - a.bytes);
    for (const client of all) {
      if (bytes <= this.mostBytes) return;
      const own = client.bytes;
      bytes -= own;
      stats.evictedClients++;
      log.warn(
        { client: client.id, bytes: own },
        'closing the client that takes most: all take more than maxmemory-clients',
      );
      this.close(client, false);
    }
  }

  // ------------------------------------------------------------------ input

  private input(client: Client, buf: Buffer, start: number, end: number): void {
    this.dispatch.beginTick();
    this.server.stats.netIn += end - start;
    client.lastMs = this.dispatch.now;
    if (client.closing) return;
    if (client.pending === null && !client.waiting && !client.held) {
      const at = this.run(client, buf, start, end);
      if (at < end) this.keep(client, buf, at, end);
      return;
    }
    this.keep(client, buf, start, end);
    this.resumeInput(client);
  }

  /** Copies input that can't be executed yet. */
  private keep(client: Client, buf: Buffer, start: number, end: number): void {
    if (client.closed || client.closing) return;
    const n = end - start;
    let used = client.pendingEnd - client.pendingStart;
    if (client.pending === null) {
      client.pending = this.inputs.acquire(n, client.parser.wanted());
      client.pendingStart = client.pendingEnd = used = 0;
    }
    if (used + n > Math.min(this.mostBytes, this.server.config.num('client-query-buffer-limit'))) {
      this.server.stats.inputLimitDisconnections++;
      this.server.log.warn(
        { client: client.id, bytes: used + n },
        'closing a client that reached client-query-buffer-limit',
      );
      this.close(client, false);
      return;
    }
    if (client.pendingEnd + n > client.pending.length) {
      let target = client.pending;
      if (used + n > client.pending.length || client.pendingStart < client.pending.length / 2)
        target = this.inputs.acquire(Math.max(used + n, client.pending.length), 0);
      client.pending.copy(target, 0, client.pendingStart, client.pendingEnd);
      if (target !== client.pending) this.inputs.give(client.pending);
      client.pending = target;
      client.pendingStart = 0;
      client.pendingEnd = used;
    }
    buf.copy(client.pending, client.pendingEnd, start, end);
    client.pendingEnd += n;
    // a client that pipelines while it waits is not read from without limit
    if (client.waiting && client.pendingEnd - client.pendingStart > OUTPUT_PAUSE_BYTES && !client.paused) {
      client.paused = true;
      client.connection.pause();
    }
  }

  private resumeInput(client: Client): void {
    if (client.pending === null || client.waiting || client.closing || client.closed || client.paused || client.held)
      return;
    const { pending, pendingStart, pendingEnd } = client;
    if (pendingEnd - pendingStart < client.parser.wanted()) return;
    if (this.isUnread(client)) return;
    const at = this.run(client, pending, pendingStart, pendingEnd);
    if (client.pending === null) return;
    if (at >= client.pendingEnd) {
      client.pending = null;
      this.inputs.give(pending);
    } else client.pendingStart = at;
  }

  /** Executes the commands in buf[start, end); returns where it stopped. */
  private run(client: Client, buf: Buffer, start: number, end: number): number {
    const { parser } = client;
    const argv = this.parsed;
    let at = start;
    let warm = start;
    while (at < end) {
      const next = parser.next(argv, buf, at, end);
      if (next === INCOMPLETE) {
        if (parser.hasDropped || parser.wanted() > this.server.memory.command) at += parser.drop(end - at);
        break;
      }
      if (next < 0) {
        this.refuseInput(client, next);
        return end;
      }
      const bytes = next - at;
      at = next;
      if (parser.hasDropped) {
        parser.reset();
        this.dispatch.refuseDropped(client);
        continue;
      }
      if (argv.argc === 0) continue;
      if (this.router !== null) this.router.backpressure.taken += 1 + weightOf(bytes);
      this.dispatch.receive(client, argv);
      if (client.waiting || client.closing || client.closed) {
        this.dispatch.keyLoader.fetchBehind(buf, at, end);
        break;
      }
      if (this.router !== null) {
        this.router.pushIfLarge();
        if (this.router.backpressure.isFull && !this.router.cluster.isAlone) {
          this.hold(client);
          break;
        }
      }
      if (this.output.w.pos > 65536) {
        if (this.isUnread(client)) break;
      }
      if (at >= warm && at < end) warm = this.prefetch.ahead(buf, at, end);
    }
    return at;
  }

  /** Does the client not take its replies? Then its input waits until it does. */
  private isUnread(client: Client): boolean {
    this.output.flushIfLarge();
    if (client.connection.pending() <= OUTPUT_PAUSE_BYTES) return false;
    client.paused = true;
    client.connection.pause();
    return true;
  }

  /** The input is not a command; nothing after it is looked at. */
  private refuseInput(client: Client, kind: number): void {
    if (kind === INVALID) {
      const { error } = client.parser;
      this.output.select(client).error(error);
      this.server.stats.errorReply(error);
      this.close(client, true);
      return;
    }
    if (kind === BUS) {
      client.closing = true;
      this.refuse(client.connection, TO_THE_BUS);
      return;
    }
    // a browser, which sends whatever a page wants: it gets no answer
    const why = kind === HTTP ? ATTACK : WRONG_PORT;
    const now = this.server.clock.monotonic();
    if (now - (this.warned.get(why) ?? Number.NEGATIVE_INFINITY) > WARNING_MS) {
      this.warned.set(why, now);
      this.server.log.warn({ client: client.connection.remote }, why);
    }
    this.close(client, false);
  }

  /** The client no longer waits. */
  private goOn(client: Client): void {
    if (client.closed) return;
    if (client.paused && client.connection.pending() <= OUTPUT_PAUSE_BYTES) {
      client.paused = false;
      this.readOn(client);
    }
    this.resumeInput(client);
    if (client.endAfterWaiting && !client.waiting && !client.held) this.close(client, true);
    const { afterWaiting } = client;
    client.afterWaiting = null;
    afterWaiting?.();
  }
}

function isLoopback(remote: string): boolean {
  return remote.startsWith('127.') || remote.startsWith('[::1]') || remote.startsWith('/') || !remote.includes(':');
}
