/**
 * Accepts client connections, and ends them. Every end passes `Connections.end`, which finds out what the connection
 * waits for, and does what the table in `connection/connection-ends` says. `input-flow.ts` reads and runs the input.
 */

import { MAX_STRING_BYTES } from '../../base/limits.ts';
import { trimSpareBuffers } from '../../base/spare-buffers.ts';
import { Client } from '../../connection/client.ts';
import { actionOf, type End, type Wait } from '../../connection/connection-ends.ts';
import { HOLD, STOPPED } from '../../connection/connection-state.ts';
import type { Connection } from '../../ports/transport.ts';
import type { Server } from '../../services/context.ts';
import type { Dispatch } from '../execution/dispatch.ts';
import type { Output } from '../execution/output.ts';
import type { ClusterRouting } from '../routing/cluster-routing.ts';
import { ClientIds } from './client-ids.ts';
import { ClientLimits } from './client-limits.ts';
import { InputFlow } from './input-flow.ts';
import { NO_SLOT, RefusalWarnings, refusalOf, refuse } from './refusals.ts';

export class Connections {
  /** Clients by id, in order of arrival. */
  readonly clients = new Map<number, Client>();
  readonly limits: ClientLimits;
  readonly input: InputFlow;
  private readonly ids: ClientIds;
  private readonly warnings: RefusalWarnings;
  /** The number of clients with TLS that fit into the memory, and of those that are connected. */
  maxTlsClients = Number.POSITIVE_INFINITY;
  private tlsClients = 0;
  private lastSerial = 0;
  private readonly server: Server;
  private readonly output: Output;
  private readonly dispatch: Dispatch;
  private readonly onGone: (client: Client) => void;

  /** @param onGone Called once for each client that has been closed. */
  constructor(dispatch: Dispatch<ClusterRouting>, onGone: (client: Client) => void) {
    this.server = dispatch.server;
    this.limits = new ClientLimits(dispatch.server, dispatch.output);
    this.ids = new ClientIds(dispatch.server.nodeId);
    this.warnings = new RefusalWarnings(dispatch.server);
    this.output = dispatch.output;
    this.dispatch = dispatch;
    this.onGone = onGone;
    this.input = new InputFlow(dispatch, this);
  }

  /** The number of further clients that `maxclients` allows. Unless the operator has set it, so must the memory. */
  get freeClientSlots(): number {
    const { config } = this.server;
    const free = config.num('maxclients') - this.clients.size;
    return config.isGiven('maxclients') ? free : Math.min(free, this.maxTlsClients - this.tlsClients);
  }

  /** @param isSentinel true if the client has connected to `sentinel-port` */
  accept(connection: Connection, isSentinel = false): void {
    const { server, input } = this;
    server.stats.connectionsReceived++;
    const refusal = refusalOf(server, connection, this.freeClientSlots);
    if (refusal !== null) {
      server.stats.connectionsRejected++;
      if (this.freeClientSlots <= 0) this.warnings.warnOfLimit(connection.remote);
      refuse(connection, refusal);
      return;
    }
    const now = server.clock.now();
    const client = new Client(this.nextId(now), connection, now, ++this.lastSerial);
    client.isSentinel = isSentinel;
    server.users.beginAsDefault(client);
    client.input.parser.maxBulkBytes = Math.min(server.config.num('proto-max-bulk-len'), MAX_STRING_BYTES);
    this.clients.set(client.id, client);
    if (connection.isTls) this.tlsClients++;
    if (input.isThrottled) client.state.hold(HOLD.throttle);
    connection.handler = {
      onData: (buf, start, end) => input.onData(client, buf, start, end),
      onEnd: () => this.end(client, 'fin'),
      onDrain: () => input.onDrain(client),
      onClose: () => this.end(client, client.state.end === 'fin' ? 'finThenReset' : 'reset'),
    };
  }

  private nextId(now: number): number {
    return this.ids.next(now, this.server.routing?.cluster.ring.members ?? null);
  }

  /**
   * Lets a connection that has been reset pass for a new one. Whatever names its former id, such as a tracked key or a
   * `REDIRECT`, then finds no client. Returns false if a new connection would be refused, and then ends this one.
   */
  renew(client: Client): boolean {
    const { server, clients } = this;
    const refusal = refusalOf(server, client.connection, 1);
    if (refusal !== null) {
      server.push(client, (out) => out.raw(refusal));
      this.end(client, 'quit');
      return false;
    }
    clients.delete(client.id);
    client.renew(this.nextId(server.clock.now()), server.clock.now());
    clients.set(client.id, client);
    server.users.beginAsDefault(client);
    return true;
  }

  /** Counts and logs a connection for which its listener has found no free slot, and refuses it unless it is closed. */
  onNoRoom(host: string, connection: Connection | null): void {
    if (connection !== null) refuse(connection, NO_SLOT);
    this.server.stats.connectionsReceived++;
    this.server.stats.connectionsRejected++;
    this.warnings.warnOfLimit(host);
  }

  /** Lets a connection meet an end. */
  end(client: Client, end: End): void {
    const { state } = client;
    if (client.isClosed) return;
    state.meet(end);
    if (!state.isConnected) this.input.stopAwaitingOutput(client);
    if (!client.isClosed) this.carryOut(client, end);
  }

  /** Applies the end that a connection has met to its present wait. Call it whenever its commands have moved on. */
  review(client: Client): void {
    const { end } = client.state;
    if (end !== null && !client.isClosed) this.carryOut(client, end);
  }

  private carryOut(client: Client, end: End): void {
    const wait = this.waitOf(client);
    const action = actionOf(end, wait);
    if (action === 'drop the rest') {
      client.input.buffer = null;
      this.carryOut(client, end);
    } else if (action === 'close at once') {
      if (wait === 'freeze' && end !== 'kill') this.input.thaw!.countDropped(client);
      client.connection.destroy();
      this.forget(client);
    } else if (action === 'close after replies') {
      if (wait === 'blocked') this.dispatch.blocking.dismiss(client);
      else this.closeAfterReplies(client);
    }
  }

  /**
   * Returns the row of the table that applies to a connection. `WAIT` and forwarded commands have rows of their own,
   * which they look up themselves when they have waited for a while.
   */
  private waitOf(client: Client): Wait {
    const { state, suspension } = client;
    const hasInput = client.input.buffer !== null;
    if (state.isHeld(HOLD.freeze) && (hasInput || suspension.isWaiting)) return 'freeze';
    if (suspension.wait?.reason === 'pause') return 'pause';
    if (state.isHeld(STOPPED) && hasInput) return 'stopped';
    if (state.isHeld(HOLD.turn)) return 'turn';
    if (suspension.isWaiting) return this.dispatch.blocking.waitOf(client) ?? 'command';
    if (state.isHeld(HOLD.backpressure)) return 'backpressure';
    return state.isHeld(HOLD.output) && hasInput ? 'output' : 'nothing';
  }

  /** `Output` closes the socket behind the client's last reply, and then calls `forget`. */
  private closeAfterReplies(client: Client): void {
    if (!client.state.takesCommands) return;
    client.state.moveTo('closing');
    this.output.select(client);
    this.dispatch.select();
  }

  /** Removes a client whose socket is closed, or is being closed by the caller. */
  forget(client: Client): void {
    if (client.isClosed) return;
    client.state.moveTo('closed');
    this.clients.delete(client.id);
    if (client.connection.isTls) this.tlsClients--;
    this.input.onClientGone(client);
    this.output.queues.onClientGone(client);
    this.onGone(client);
  }

  /**
   * Frees unused buffers, enforces the limits on client buffers, and closes clients that have been idle for `timeout`
   * seconds. The server calls this periodically.
   */
  cron(now: number, periodMs: number): void {
    trimSpareBuffers();
    this.input.admitWaiting(periodMs);
    this.limits.enforce(now);
    for (const client of this.clients.values()) this.input.readOnIfStuck(client);
    const timeoutMs = this.server.config.num('timeout') * 1000;
    if (timeoutMs > 0) this.closeIdle(now, timeoutMs);
  }

  /** Closes idle clients. A client is not idle while it listens, or waits for the server to read, run or answer. */
  private closeIdle(now: number, timeoutMs: number): void {
    const withHeldOutput = this.output.clientsWithHeldOutput();
    for (const client of this.clients.values()) {
      if (client.isMonitor || client.subscriptions !== null) continue;
      const { input, output, suspension, state } = client;
      // The other holds last for as long as the client itself reads nothing.
      const isHeld = state.isHeld(HOLD.throttle | HOLD.backpressure | HOLD.turn | STOPPED);
      const awaitsRun = suspension.isWaiting || (isHeld && state.takesCommands);
      if (awaitsRun || withHeldOutput.has(client) || output.isWaiting || client.isBehind) input.waitedMs = now;
      else if (now - Math.max(client.lastMs, input.waitedMs) > timeoutMs) this.end(client, 'kill');
    }
  }
}
