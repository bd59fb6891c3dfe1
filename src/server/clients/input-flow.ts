/**
 * Parses the clients' input into commands and runs them, and holds the input that can't run yet. The reasons for a hold
 * are in `connection/connection-state`.
 *
 * Input is parsed in place in the socket's read buffer, and is copied only if a command is incomplete or must wait.
 * Backpressure works by not reading from sockets. Reading stops for all clients when the disk falls behind, and for
 * clients that send more while too many commands or replies are in flight. For fairness, a long pipeline gets only a
 * share of each turn of the event loop (`background/turns`).
 *
 * A client's commands also stop running while too many of its replies are unread. If the client is reading them, TCP
 * slows it down. If it is not, it may be waiting for its own write to finish, as most synchronous libraries do. Its
 * input is then buffered, until the client reads or exceeds a limit.
 */

import { MAX_COMMAND_BYTES, OUTPUT_PAUSE_BYTES } from '../../base/limits.ts';
import { recycleBuffer } from '../../base/spare-buffers.ts';
import { describeClient } from '../../commands/core/client-line.ts';
import { Arrivals } from '../../connection/arrivals.ts';
import type { Client } from '../../connection/client.ts';
import type { End } from '../../connection/connection-ends.ts';
import { HOLD, STOPPED } from '../../connection/connection-state.ts';
import { Argv, EMPTY } from '../../resp/argv.ts';
import { BUS, INCOMPLETE, INVALID } from '../../resp/parser.ts';
import type { Server } from '../../services/context.ts';
import { weightOf } from '../execution/backpressure.ts';
import type { Dispatch } from '../execution/dispatch.ts';
import { endLoans } from '../execution/lent-buffers.ts';
import type { Output } from '../execution/output.ts';
import type { ClusterRouting } from '../routing/cluster-routing.ts';
import type { ClientLimits } from './client-limits.ts';
import { appendInput, MAX_TRUSTED_BYTES } from './input-buffer.ts';
import { LargeCommands } from './large-commands.ts';
import { Prefetch } from './prefetch.ts';
import { RefusalWarnings, refuse, TO_THE_BUS } from './refusals.ts';
import { Thaw } from './thaw.ts';

/** Beyond this many bytes in the journal's open batch, each command first checks whether the store is overloaded. */
const LONG_BATCH_BYTES = 1024 * 1024;
const LF = 10;
/** Under these holds the client has its place in a queue, and needs no second one. */
const QUEUED = HOLD.backpressure | HOLD.turn;

/** What the input needs of `Connections`. */
interface Connections {
  readonly clients: ReadonlyMap<number, Client>;
  readonly limits: ClientLimits;
  end(client: Client, end: End): void;
  review(client: Client): void;
}

export class InputFlow {
  /** Null on a node without peers. */
  readonly thaw: Thaw | null;
  private awaitsUsers = false;
  /** The number of calls of `holdNewInput` that are not released yet. */
  private rests = 0;
  private overloadedAt: number | null = null;
  /** The queue of the clients under `HOLD.backpressure`. */
  private readonly heldClients = new Set<Client>();
  private readonly parsed = new Argv(1024);
  private readonly largeCommands = new LargeCommands();
  private readonly warnings: RefusalWarnings;
  private readonly prefetch: Prefetch;
  private readonly server: Server;
  private readonly output: Output;
  private readonly dispatch: Dispatch;
  /** The parts that route commands in a cluster. Null on a node without peers. */
  private readonly routing: ClusterRouting | null;
  private readonly connections: Connections;

  constructor(dispatch: Dispatch<ClusterRouting>, connections: Connections) {
    this.server = dispatch.server;
    this.warnings = new RefusalWarnings(dispatch.server);
    this.prefetch = new Prefetch(dispatch.keys.packed);
    this.output = dispatch.output;
    this.dispatch = dispatch;
    this.routing = dispatch.routing;
    this.connections = connections;
    this.thaw = this.routing && new Thaw(this.server, this.routing.cluster, () => this.releaseAll(HOLD.freeze));
  }

  // ------------------------------------------------------------------ running input

  onData(client: Client, buf: Buffer, start: number, end: number): void {
    const { input, state } = client;
    const { limits } = this.connections;
    this.dispatch.beginTick();
    this.server.stats.netIn += end - start;
    client.netIn += end - start;
    // An empty line is no command, and would pile up behind a blocked one (`execution/wait-notices`).
    if (end - start === 1 && buf[start] === LF && client.suspension.blockId !== 0 && input.buffer === null) return;
    if (client.reads++ === 0) this.logInByCertificate(client);
    client.lastMs = input.lastMs = this.dispatch.now;
    if (limits.isDue) limits.enforce(this.dispatch.now);
    if (!state.takesCommands) return;
    if (this.thaw?.stops(client, buf, start, end)) state.hold(HOLD.freeze);
    const mustRest = this.rests > 0 && !client.isSentinel;
    if ((mustRest || state.phase === 'dismissed') && client.isBetweenRequests)
      state.hold(mustRest ? HOLD.rest : HOLD.end);
    if (!state.isHeld(QUEUED) && this.output.holdsTooMuchFor(client)) this.holdBack(client);
    if (input.buffer === null && state.mayRun && !client.suspension.isWaiting) {
      const at = this.execute(client, buf, start, end);
      if (at < end) {
        input.arrivals = new Arrivals(client.netIn, this.server.sla.now());
        this.keep(client, buf, at, end);
      }
    } else {
      if (input.buffer === null) input.arrivals = new Arrivals(client.netIn, this.server.sla.now());
      else input.arrivals!.add(client.netIn, this.server.sla.now());
      this.keep(client, buf, start, end);
      this.runKept(client);
    }
    // A starved process may be stopped again before this tick ends, so its refusals leave at once.
    if (this.routing?.cluster.readiness.node() === 'starved') this.output.flush();
  }

  /**
   * Authenticates a client as the user that its TLS certificate names. This happens at the first input and not at
   * accept, because a node that has just started accepts connections before it knows the cluster's users.
   */
  private logInByCertificate(client: Client): void {
    const { config, users, aclLog } = this.server;
    const user = client.connection.commonName;
    if (user === undefined || config.get('tls-auth-clients-user') === 'off' || users.loginAs(client, user)) return;
    const line = describeClient(this.dispatch, client);
    aclLog.add({ reason: 'tls-cert', context: 'toplevel', object: user, user, client: line }, this.dispatch.now);
  }

  /** Appends input that can't be executed yet to the client's own buffer. */
  private keep(client: Client, buf: Buffer, start: number, end: number): void {
    const { input, state } = client;
    if (!state.takesCommands) return;
    this.holdBackIfLarge(client);
    const bytes = input.unreadBytes + end - start;
    const own = Math.min(this.server.config.num('client-query-buffer-limit'), MAX_COMMAND_BYTES);
    if (bytes > Math.min(own, this.connections.limits.maxBytes)) {
      const limit = bytes > own ? 'client-query-buffer-limit' : 'maxmemory-clients';
      this.server.stats.inputLimitDisconnections++;
      this.server.log.warn({ client: client.id, bytes }, `closing a client that reached ${limit}`);
      this.connections.end(client, 'kill');
      return;
    }
    appendInput(input, buf, start, end, !state.isHeld(QUEUED));
    // Stop reading from a client that keeps pipelining while its command waits, so that its buffer stays bounded.
    if ((client.suspension.isWaiting || state.isHeld(STOPPED)) && OUTPUT_PAUSE_BYTES.isExceededBy(bytes))
      this.leaveInSocket(client);
  }

  /** Runs the input in the client's buffer, unless it must still wait. */
  private runKept(client: Client): void {
    const { input } = client;
    const { limits } = this.connections;
    // Pipelines that have been read already make output without any further input.
    if (input.buffer !== null && limits.isDue) limits.enforce(this.dispatch.now);
    if (input.buffer === null || client.suspension.isWaiting || !client.state.mayRun) return;
    const { buffer: pending, start: pendingStart, end: pendingEnd } = input;
    if (pendingEnd - pendingStart < input.parser.bytesWanted()) return;
    if (this.holdsForOutput(client)) return;
    const at = this.execute(client, pending, pendingStart, pendingEnd);
    if (input.buffer === null) return;
    // A short rest may wait for long, and must not keep the buffer of a large command meanwhile.
    if (at >= pendingEnd || MAX_TRUSTED_BYTES.isExceededBy(at - 4 * (pendingEnd - at))) {
      input.buffer = null;
      if (this.parsed.buf === pending) this.parsed.buf = EMPTY;
      if (at < pendingEnd) this.keep(client, pending, at, pendingEnd);
      recycleBuffer(pending);
    } else input.start = at;
  }

  /** Executes the commands in buf[start, end), and returns the position of the first byte that was not consumed. */
  private execute(client: Client, buf: Buffer, start: number, end: number): number {
    const { parser } = client.input;
    const argv = this.parsed;
    let at = start;
    let warm = start;
    const { journal, keyCache } = this.server.store;
    while (at < end) {
      // A short command can make a large value, so input that has already been read must wait too.
      if ((keyCache.isOverfull || journal.w.pos > LONG_BATCH_BYTES) && this.holdsForDisk(client)) break;
      const next = parser.next(argv, buf, at, end);
      if (next === INCOMPLETE) {
        if (parser.hasDropped || parser.bytesWanted() > this.server.memory.command) at += parser.drop(end - at);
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
      if (this.routing !== null) this.routing.backpressure.admitted += 1 + weightOf(bytes);
      if (client.input.buffer !== null) client.input.arrivals!.moveTo(client.netIn - (end - at));
      this.dispatch.receive(client, argv);
      if (client.suspension.isWaiting || !client.state.takesCommands) {
        this.dispatch.keyLoader.prefetchPipeline(buf, at, end);
        break;
      }
      if (this.routing !== null) {
        this.routing.commit.pushIfLarge();
        if (this.routing.backpressure.isFull && !this.routing.cluster.status.isAlone) {
          this.holdBack(client);
          break;
        }
      }
      // A reply that comes later has no bytes in the tick's output.
      if ((this.output.w.pos > 65536 || client.output.placeholders > 0) && this.holdsForOutput(client)) break;
      if (at < end && this.yieldsTurn(client)) break;
      if (at >= warm && at < end) warm = this.prefetch.scanAhead(buf, at, end);
    }
    return at;
  }

  /**
   * Closes a client whose input is not RESP. `kind` is the parser's result: malformed RESP, the cluster bus protocol,
   * HTTP or TLS.
   */
  private refuseInput(client: Client, kind: number): void {
    if (kind === INVALID) {
      const { error } = client.input.parser;
      this.output.select(client).error(error);
      this.server.stats.countErrorReply(error);
      this.connections.end(client, 'quit');
    } else if (kind === BUS) {
      client.state.moveTo('closing');
      refuse(client.connection, TO_THE_BUS);
    } else {
      // HTTP and TLS get no reply. HTTP may come from a browser that a malicious web page has pointed at this port.
      this.warnings.warn(client, kind);
      this.connections.end(client, 'kill');
    }
  }

  /** Continues with a client's buffered input after its suspended command has finished. */
  onClientResumed(client: Client): void {
    if (client.isClosed) return;
    if (!client.state.isHeld(HOLD.output)) this.readAgain(client);
    // Retried commands can follow one another within a single turn of the event loop, so the client's share of the turn
    // is checked here too.
    if (client.input.buffer !== null && !client.state.isHeld(QUEUED)) this.yieldsTurn(client);
    this.runKept(client);
    this.connections.review(client);
    const { onResume } = client.suspension;
    client.suspension.onResume = null;
    onResume?.();
  }

  onClientGone(client: Client): void {
    client.input.buffer = null;
    this.heldClients.delete(client);
  }

  /** Clears a hold, and goes on with the client's input. */
  private release(client: Client, reason: number): void {
    client.state.release(reason, () => {
      this.dispatch.beginTick();
      this.runKept(client);
      this.connections.review(client);
    });
  }

  // ------------------------------------------------------------------ HOLD.turn

  /**
   * Defers the client's remaining input to the next turn of the event loop, if the client has used up its share of the
   * current turn. Returns true if the input was deferred.
   */
  private yieldsTurn(client: Client): boolean {
    if (!this.dispatch.turns.mustYield(client)) return false;
    client.state.hold(HOLD.turn);
    this.server.timers.endOfTick(() => this.release(client, HOLD.turn));
    return true;
  }

  // ------------------------------------------------------------------ HOLD.output and HOLD.backlog

  /** Holds a client's input if too many replies are unsent: its own, or those that the node holds. Returns true if so. */
  private holdsForOutput(client: Client): boolean {
    this.output.flushIfLarge();
    if (this.output.holdsTooMuchFor(client)) this.holdBack(client);
    else if (client.isSlowReader && client.state.isConnected) {
      client.state.hold(HOLD.output);
      this.leaveInSocket(client);
    } else return false;
    return true;
  }

  onDrain(client: Client): void {
    client.lastMs = this.server.clock.now();
    endLoans(client);
    if (client.connection.pending() <= OUTPUT_PAUSE_BYTES.value / 2) this.stopAwaitingOutput(client);
  }

  stopAwaitingOutput(client: Client): void {
    if (!client.state.isHeld(HOLD.output)) return;
    this.readAgain(client);
    this.release(client, HOLD.output);
  }

  /** Stops reading from a client whose commands wait, unless `readOnIfStuck` has decided against that. */
  private leaveInSocket({ input, state }: Client): void {
    if (state.isHeld(HOLD.backlog) || input.isStuck) return;
    input.takenBytes = -1;
    state.hold(HOLD.backlog);
  }

  private readAgain({ input, state }: Client): void {
    input.isStuck = false;
    state.release(HOLD.backlog);
  }

  /**
   * Resumes reading from a client whose wait may never end by itself: the client is blocked, is held by CLIENT PAUSE, or
   * has read none of its replies since the last call. Only by reading can the node see such a client close.
   */
  readOnIfStuck(client: Client): void {
    const { input, state, suspension } = client;
    if (!state.isHeld(HOLD.backlog)) return;
    const unsent = client.connection.pending();
    const taken = client.netOut - unsent;
    const isHeldByPause = suspension.wait?.reason === 'pause' || client.underWay.pausedCount > 0;
    input.isStuck = suspension.isBlocked || isHeldByPause || (unsent > 0 && taken === input.takenBytes);
    input.takenBytes = taken;
    if (input.isStuck) state.release(HOLD.backlog);
  }

  // ------------------------------------------------------------------ HOLD.backpressure

  private holdBack(client: Client): void {
    client.state.hold(HOLD.backpressure);
    this.heldClients.add(client);
    if (this.routing !== null) this.routing.backpressure.timesHeld++;
  }

  /** Holds a client's input and returns true if the store is overloaded. A client that has left can't wait. */
  private holdsForDisk(client: Client): boolean {
    if (!client.state.isConnected || !this.throttleIfOverloaded()) return false;
    this.holdBack(client);
    return true;
  }

  /** Holds the input of a client that has begun a large command, if that must wait for room or for earlier clients. */
  private holdBackIfLarge(client: Client): void {
    if (client.state.isHeld(QUEUED) || !this.largeCommands.isNew(client)) return;
    if (this.heldClients.size === 0 && !this.routing?.backpressure.isFull && this.admitLarge(client)) return;
    this.holdBack(client);
    this.output.wake();
  }

  private admitLarge(client: Client): boolean {
    if (this.throttleIfOverloaded() || this.isThrottled) return false;
    return this.largeCommands.admit(client, this.connections.limits.maxBytes);
  }

  /** Lets large commands age by the time since the last call, and admits the clients for which there is room then. */
  admitWaiting(periodMs: number): void {
    this.largeCommands.age(this.isThrottled ? 0 : periodMs);
    this.releaseHeldInput();
  }

  /** Resumes the clients in the queue, until a limit on what is in flight is reached again. */
  releaseHeldInput(): void {
    if (this.heldClients.size === 0 || this.routing?.backpressure.hasRoom === false) return;
    for (const client of [...this.heldClients]) {
      if (this.routing?.backpressure.isFull || this.waitsForDisk) return;
      if (this.output.holdsTooMuchFor(client) || (this.largeCommands.isNew(client) && !this.admitLarge(client)))
        continue;
      if (this.heldClients.delete(client)) this.release(client, HOLD.backpressure);
    }
  }

  // ------------------------------------------------------------------ HOLD.throttle

  /** True if reading from clients is paused because writes have arrived faster than the disk stores them. */
  get waitsForDisk(): boolean {
    return this.overloadedAt !== null;
  }

  get isThrottled(): boolean {
    return this.waitsForDisk || this.awaitsUsers;
  }

  /** Returns true if the store is overloaded. A few large values can cause that long before the next periodic check. */
  private throttleIfOverloaded(): boolean {
    if (this.server.store.isOverloaded()) this.throttle(true, this.awaitsUsers);
    return this.waitsForDisk;
  }

  /**
   * Pauses or resumes reading from all clients.
   * @param isOverloaded True if writes arrive faster than the disk can store them.
   * @param awaitsUsers True if this node has not yet received the cluster's ACL users.
   */
  throttle(isOverloaded: boolean, awaitsUsers: boolean): void {
    const { delays, log, store, users } = this.server;
    const { clients } = this.connections;
    const wasThrottled = this.isThrottled;
    if (isOverloaded) this.overloadedAt ??= delays.now();
    else if (this.overloadedAt !== null) {
      if (clients.size > 0) delays.waited(delays.disk, this.overloadedAt, clients.size);
      this.overloadedAt = null;
    }
    // The clients that have connected meanwhile were judged by an outdated default user.
    if (this.awaitsUsers && !awaitsUsers)
      for (const client of clients.values()) if (client.reads === 0) users.beginAsDefault(client);
    this.awaitsUsers = awaitsUsers;
    if (this.isThrottled === wasThrottled) return;
    for (const { state } of clients.values()) {
      if (wasThrottled) state.release(HOLD.throttle);
      else state.hold(HOLD.throttle);
    }
    if (this.heldClients.size > 0) this.output.wake();
    log.debug(
      { backlog: store.journal.backlogBytes },
      wasThrottled ? 'reading from clients is resumed' : 'reading from clients is paused',
    );
  }

  // ------------------------------------------------------------------ HOLD.rest and HOLD.freeze

  /** Stops the input of each client of the ports for data at its next request. Returns the function that ends that. */
  holdNewInput(): () => void {
    this.rests++;
    return () => {
      if (--this.rests === 0) this.releaseAll(HOLD.rest);
    };
  }

  private releaseAll(reason: number): void {
    this.dispatch.beginTick();
    for (const client of [...this.connections.clients.values()]) {
      if (!client.state.isHeld(reason)) continue;
      client.state.release(reason);
      if (!client.state.isHeld(STOPPED) && !client.suspension.isWaiting) this.onClientResumed(client);
    }
  }
}
