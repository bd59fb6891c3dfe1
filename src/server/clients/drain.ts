/**
 * Brings client connections to rest, in order to hold them for a moment or to close them (connection draining).
 *
 * Most clients send a command again if its connection ends before the reply. So the invariant is that a command either
 * does not run, or its reply leaves before the connection is closed. A client first finishes the pipeline or
 * transaction that it has begun, because clients also repeat or abort the whole of one that was cut short. Every wait
 * is bounded.
 *
 * A client that has sent `CLIENT CAPA goodbye` gets a *goodbye* before the close: a promise that no command without a
 * reply has run or ever will. The client then sends those commands again, so in any doubt the goodbye is left out.
 */

import { type Client, REPLY_ON } from '../../connection/client.ts';
import { traitsOf } from '../../connection/client-libraries.ts';
import { HOLD, STOPPED } from '../../connection/connection-state.ts';
import { sleep } from '../../ports/clock.ts';
import { NOBODY } from '../../ports/transport.ts';
import type { Server } from '../../services/context.ts';
import type { Output } from '../execution/output.ts';
import type { Connections } from './connections.ts';

/** The longest wait for the commands in flight of clients that are sent to another node, in ms. */
const FINISH_MS = 5000;
/** The same wait if no other node takes the clients over. */
const QUICK_FINISH_MS = 250;
/** After this many ms a client is stopped even in the middle of a pipeline or transaction. */
const PIPELINE_MS = 400;
/** The longest time for which clients wait until all of them have their replies, in ms. */
const SETTLE_MS = 500;
/** Clients get this many ms to read their last replies, before anything may make them drop their connections. */
const READ_MS = 50;
/** A connection is *active* if it has sent or received anything within this many ms. */
const ACTIVE_MS = 200;
/**
 * The longest wait for an active client to close its own end, in ms. Input that arrives at a closed socket causes a
 * reset, and the client could then lose replies that it has not read yet.
 */
const LINGER_MS = 1000;
const POLL_MS = 5;
/** The goodbye is a push in RESP2 too, because a script can return any reply of RESP2. */
const GOODBYE = Buffer.from('>1\r\n$7\r\ngoodbye\r\n');

/**
 * Returns true if the end of this connection may make its program drop its other connections at once, with their
 * commands in flight. That holds for some libraries, and for the subscription with which node-redis watches a Sentinel.
 */
function endsOthers(client: Client): boolean {
  return client.subscriptions !== null || traitsOf(client).endsOtherConnections === true;
}

/**
 * Returns true if every command that a client at rest has run has its reply in the socket.
 * @param unsent the clients with output that waits for the end of a tick, the journal or replicas
 */
function isFullyAnswered(client: Client, unsent: ReadonlySet<Client>): boolean {
  // A silent listener counts as at rest even with unsent output, among which there may be replies.
  return !client.output.isWaiting && !unsent.has(client) && repliesToAll(client);
}

/** Returns true if every command that has run for the client gets a reply. */
function repliesToAll({ progress, replyMode, state }: Client): boolean {
  // A parked script or transaction is undone, except for the steps whose replies it keeps for its next run.
  if (progress !== null && progress.lastingReplies.size + progress.replies.size > 0) return false;
  return replyMode === REPLY_ON && state.takesCommands;
}

/** One call of `Drain.closeAll` or `Drain.sendAway`. */
interface Closing {
  /** When the wait ends, in monotonic ms. */
  readonly until: number;
  /** For each connection that was ended, a promise that resolves when its socket is closed. */
  readonly sockets: Promise<void>[];
}

export class Drain {
  /** The checks that run at the end of each tick, so that a connection ends directly behind its last reply. */
  private readonly checks = new Set<() => void>();
  private readonly server: Server;
  private readonly connections: Connections;
  private readonly output: Output;

  constructor(server: Server, connections: Connections, output: Output) {
    this.server = server;
    this.connections = connections;
    this.output = output;
  }

  /**
   * Holds back the new commands of all clients. Resolves, with the function that ends the hold, when all are at rest.
   * The Sentinel port still answers, or a client would learn of a new master only after its held commands have run.
   */
  async hold(): Promise<() => void> {
    const release = this.connections.input.holdNewInput();
    const held = [...this.server.clients.values()].filter((client) => !client.isSentinel);
    await this.settle(held, HOLD.rest);
    await sleep(this.server.timers, READ_MS);
    return release;
  }

  /** Closes clients that have nowhere else to go, each as soon as it is at rest. */
  async closeAll(clients: readonly Client[]): Promise<void> {
    const closing: Closing = { until: this.server.clock.monotonic() + QUICK_FINISH_MS, sockets: [] };
    await this.closeEach(clients, closing, false);
    await Promise.all(closing.sockets);
  }

  /**
   * Closes clients that will connect to another node, each at the moment at which it is least likely to see an error.
   */
  async sendAway(clients: readonly Client[]): Promise<void> {
    const closing: Closing = { until: this.server.clock.monotonic() + FINISH_MS, sockets: [] };
    const last = clients.filter(endsOthers);
    for (const client of last) this.connections.end(client, 'dismissal');
    const first = this.closeEach(
      clients.filter((client) => !endsOthers(client)),
      closing,
      true,
    );
    if (last.length > 0) {
      await Promise.all([Promise.race([first, sleep(this.server.timers, SETTLE_MS)]), this.settle(last, HOLD.end)]);
      await sleep(this.server.timers, READ_MS);
      await this.closeEach(last, closing, false);
    }
    await first;
    await Promise.all(closing.sockets);
  }

  /** Closes a client behind its replies. Its command must be suspended for good, before it has changed anything. */
  dismiss(client: Client): void {
    if (client.wantsGoodbye && repliesToAll(client)) this.output.writeShared(client, GOODBYE);
    this.connections.end(client, 'quit');
  }

  onTickOver(): void {
    if (this.checks.size > 0) for (const check of this.checks) check();
  }

  /**
   * Ends each connection when it is at rest. A client that has not got that far in time is left to finish by itself,
   * and runs no further command.
   * @param awaitsRequest true if an active client is served once more. Directly after a reply no request can be on its
   *   way, and a client that checks a pooled connection before its next use sees the end in time.
   */
  private async closeEach(clients: readonly Client[], { until, sockets }: Closing, awaitsRequest: boolean) {
    const { clock } = this.server;
    const began = clock.monotonic();
    const isActive = (client: Client) => clock.now() - client.lastMs < ACTIVE_MS;
    const mayAsk = (client: Client) => isActive(client) && !client.suspension.isWaiting && !client.isBehind;
    const awaited = new Map((awaitsRequest ? clients.filter(mayAsk) : []).map((client) => [client, client.reads]));
    let open = clients;
    const check = () => {
      const now = clock.monotonic();
      const due = open.filter((client) => awaited.get(client) !== client.reads || now - began >= ACTIVE_MS);
      for (const client of due) this.connections.end(client, 'dismissal');
      const busy = new Set(this.notAtRest(due, HOLD.end, now - began >= PIPELINE_MS || now >= until));
      let unsent: Set<Client> | undefined;
      for (const client of due) {
        if (busy.has(client) || client.isClosed) continue;
        if (client.wantsGoodbye && isFullyAnswered(client, (unsent ??= this.output.clientsWithHeldOutput())))
          client.connection.write(GOODBYE, 0, GOODBYE.length);
        sockets.push(this.hangUp(client, isActive(client) ? Math.min(LINGER_MS, until - now) : 0));
      }
      open = open.filter((client) => !client.isClosed);
    };
    this.checks.add(check);
    for (check(); open.length > 0 && clock.monotonic() < until; check()) await sleep(this.server.timers, POLL_MS);
    this.checks.delete(check);
    for (const client of open) this.connections.end(client, 'overdue');
  }

  /** Waits until all these clients are at rest, or for `SETTLE_MS`. */
  private async settle(clients: readonly Client[], reason: number): Promise<void> {
    const { clock } = this.server;
    const began = clock.monotonic();
    for (let ms = 0; ms < SETTLE_MS; ms = clock.monotonic() - began) {
      if (this.notAtRest(clients, reason, ms >= PIPELINE_MS).length === 0) return;
      await sleep(this.server.timers, POLL_MS);
    }
  }

  /**
   * Stops the input of the clients that have got to a good place for that. Returns the clients that have a command in
   * progress or a reply that is not sent.
   * @param reason `HOLD.rest` if the clients go on afterwards, and `HOLD.end` if they are closed
   * @param stopsPipelines true if input that has not begun to run is held back, whatever it belongs to
   */
  private notAtRest(clients: readonly Client[], reason: number, stopsPipelines: boolean): Client[] {
    const { clock, scripts } = this.server;
    const unsent = this.output.clientsWithHeldOutput();
    return clients.filter((client) => {
      if (client.isClosed) return false;
      const { input, suspension, output, connection, state } = client;
      const isSilent = clock.now() - input.lastMs >= ACTIVE_MS;
      // These commands have changed nothing, and may wait for ever. A `WAIT` behind a write usually ends at once.
      const isParked =
        isSilent && (suspension.isBlocked || suspension.wait?.reason === 'pause' || scripts.busy?.client === client);
      // A client that has finished sending can't react to the reason for a rest, so its pipeline runs on.
      const mayStop = reason === HOLD.end || state.presence !== 'finished';
      const isDue = stopsPipelines || isParked || client.isBetweenRequests || state.isHeld(STOPPED);
      if (mayStop && isDue) state.hold(reason);
      if (!state.isHeld(STOPPED) || (suspension.isWaiting && !isParked) || client.isBehind) return true;
      if (output.gated !== null) return true;
      // A subscriber's messages never stop coming, and may be lost. Only after recent input can replies be among them.
      const isListening = client.subscriptions !== null || client.isMonitor;
      if (isListening && isSilent) return false;
      return output.queue !== null || unsent.has(client) || connection.pending() > 0;
    });
  }

  /** Ends a client that is at rest. Resolves when the client has closed its end too, or after `lingerMs`. */
  private hangUp(client: Client, lingerMs: number): Promise<void> {
    const { connection } = client;
    this.connections.forget(client);
    return new Promise((resolve) => {
      const end = () => {
        timer.cancel();
        connection.handler = NOBODY;
        connection.destroy();
        resolve();
      };
      const timer = this.server.timers.after(Math.max(0, lingerMs), end);
      connection.handler = { ...NOBODY, onEnd: end, onClose: end };
      connection.halfClose();
    });
  }
}
