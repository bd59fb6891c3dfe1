/**
 * Brings client connections to rest, in order to hold them for a moment or to close them (connection draining).
 *
 * Most clients send a command again if its connection ends before the reply. So the invariant is that a command either
 * does not run, or its reply leaves before the connection is closed. A client first finishes the pipeline or transaction
 * that it has begun, because clients also repeat or abort the whole of one that was cut short. Every wait is bounded.
 */
import { NOBODY } from '../../ports/transport.ts';
import type { Server } from '../../services/context.ts';
import type { Client } from '../../session/client.ts';
import type { Output } from '../execution/output.ts';
import type { Connections } from './connections.ts';

/** The longest wait for the commands in flight of clients that are sent to another node, in ms. */
export const FINISH_MS = 5000;
/** After this many ms a client is stopped even in the middle of a pipeline or transaction. */
const PIPELINE_MS = 250;
/** The longest time for which clients wait until all of them have their replies, in ms. */
const SETTLE_MS = 500;
/**
 * Clients get this many ms to read their last replies. A client with a pool may drop all its connections as soon as
 * one of them ends, and unread replies would be lost.
 */
const READ_MS = 50;
/** A connection is *active* if it has sent or received anything within this many ms. */
const ACTIVE_MS = 250;
/**
 * The longest wait for an active client to close its own end, in ms. Input that arrives at a closed socket causes a
 * reset, and the client could then lose replies that it has not read yet.
 */
const LINGER_MS = 1000;
const POLL_MS = 5;

export class Drain {
  private readonly server: Server;
  private readonly connections: Connections;
  private readonly output: Output;

  constructor(server: Server, connections: Connections, output: Output) {
    this.server = server;
    this.connections = connections;
    this.output = output;
  }

  /** Holds back the new commands of all clients. Resolves, with the function that ends the hold, when all are at rest. */
  async hold(): Promise<() => void> {
    const release = this.connections.holdNewInput();
    await this.settle([...this.server.clients.values()], SETTLE_MS);
    await this.sleep(READ_MS);
    return release;
  }

  /**
   * Closes each of these clients between two commands, when all its replies are sent. A client that has not got that
   * far after `patienceMs` is left to finish by itself, and runs no further command.
   */
  async close(clients: readonly Client[], patienceMs: number): Promise<void> {
    const { clock } = this.server;
    const until = clock.monotonic() + patienceMs;
    for (const client of clients) client.input.isDismissed = true;
    await this.settle(clients, Math.min(SETTLE_MS, patienceMs));
    const active = new Set(clients.filter((client) => !client.isClosed && clock.now() - client.lastMs < ACTIVE_MS));
    if (active.size > 0) await this.sleep(READ_MS);
    const ends: Promise<void>[] = [];
    let busy = clients;
    for (;;) {
      const rest = new Set(this.notAtRest(busy, true));
      const lingerMs = Math.min(LINGER_MS, until - clock.monotonic());
      for (const client of busy)
        if (!rest.has(client) && !client.isClosed)
          ends.push(this.hangUp(client, active.has(client) || busy !== clients ? lingerMs : 0));
      busy = [...rest];
      if (busy.length === 0 || clock.monotonic() >= until) break;
      await this.sleep(POLL_MS);
    }
    for (const client of busy) this.connections.closeWhenAnswered(client);
    await Promise.all(ends);
  }

  /** Waits until all these clients are at rest, or for `limitMs`. */
  private async settle(clients: readonly Client[], limitMs: number): Promise<void> {
    const { clock } = this.server;
    const began = clock.monotonic();
    for (let ms = 0; ms < limitMs; ms = clock.monotonic() - began) {
      if (this.notAtRest(clients, ms >= PIPELINE_MS).length === 0) return;
      await this.sleep(POLL_MS);
    }
  }

  /**
   * Returns the clients that have a command in progress or a reply that is not sent.
   * @param stopsPipelines true if input that has not begun to run is held back, whatever it belongs to
   */
  private notAtRest(clients: readonly Client[], stopsPipelines: boolean): Client[] {
    const { clock, pausedClients, scripts } = this.server;
    const unsent = this.output.clientsWithHeldOutput();
    return clients.filter((client) => {
      if (client.isClosed) return false;
      const { input, suspension, output, connection } = client;
      // These commands have changed nothing, and may wait for ever.
      const isParked = suspension.isBlocked || pausedClients.has(client) || scripts.busy?.client === client;
      input.isStopped ||= stopsPipelines || isParked || client.isBetweenRequests;
      if (!input.isStopped || (suspension.isWaiting && !isParked) || client.isBehind) return true;
      // A subscriber's messages never stop coming, and may be lost. Only after recent input can replies be among them.
      const isListening = client.subscriptions !== null || client.isMonitor;
      if (isListening && clock.now() - input.lastMs >= ACTIVE_MS) return false;
      return output.queue !== null || unsent.has(client) || connection.pending() > 0;
    });
  }

  /** Ends a client that is at rest. Resolves when the client has closed its end too, or after `lingerMs`. */
  private hangUp(client: Client, lingerMs: number): Promise<void> {
    const { connection } = client;
    this.connections.onClose(client);
    return new Promise((resolve) => {
      const end = () => {
        timer.cancel();
        connection.handler = NOBODY;
        connection.destroy();
        resolve();
      };
      const timer = this.server.timers.after(Math.max(0, lingerMs), end);
      connection.handler = { ...NOBODY, onEnd: end, onClose: end };
      connection.resume();
      connection.halfClose();
    });
  }

  private sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.server.timers.after(ms, resolve));
  }
}
