/**
 * Accepts client connections, parses their input into commands, and buffers input that can't run yet.
 *
 * Input is parsed in place in the socket's read buffer, and is copied only if a command is incomplete or must wait.
 * Backpressure works by not reading from sockets. Reading stops for all clients when the disk falls behind, and for
 * clients that send more while too many commands or replies are in flight. For fairness, a long pipeline gets only a
 * share of each turn of the event loop (`background/turns`).
 *
 * A client's commands also stop running while too many of its replies are unread. If the client is reading them, TCP
 * slows it down. If it is not, it may be waiting for its own write to finish, as most synchronous libraries do. Its
 * input is then buffered, until the client reads or exceeds a limit.
 *
 * `drain.ts` can also *stop* a client's input. Such input is still read, so that the end of the connection is noticed,
 * and it is dropped unrun if the connection ends.
 */

import { MAX_COMMAND_BYTES, MAX_STRING_BYTES, OUTPUT_PAUSE_BYTES } from '../../base/limits.ts';
import { recycleBuffer, takeBuffer, trimSpareBuffers } from '../../base/spare-buffers.ts';
import { tunable } from '../../base/tunable.ts';
import { FRAME_HEADER_BYTES, writeFrame } from '../../cluster/bus/frames.ts';
import { CLOSE_CODES, KIND_CLOSE } from '../../cluster/bus/handshake.ts';
import { describeClient } from '../../commands/core/client-line.ts';
import type { Connection } from '../../ports/transport.ts';
import { Argv, EMPTY } from '../../resp/argv.ts';
import { BUS, HTTP, INCOMPLETE, INVALID } from '../../resp/parser.ts';
import type { Server } from '../../services/context.ts';
import { Client } from '../../session/client.ts';
import { weightOf } from '../execution/backpressure.ts';
import type { Dispatch } from '../execution/dispatch.ts';
import type { Output } from '../execution/output.ts';
import type { ClusterRouting } from '../routing/cluster-routing.ts';
import { ClientLimits } from './client-limits.ts';
import { LargeCommands } from './large-commands.ts';
import { Prefetch } from './prefetch.ts';
import { Thaw } from './thaw.ts';

const MIN_INPUT_BYTES = tunable('input-buffer-least-bytes', 4096, 8);
/**
 * The most memory that is allocated for a command on the basis of its declared length, in bytes. A longer command's
 * buffer grows as the bytes arrive, so that a RESP header alone can't reserve much memory.
 */
const MAX_TRUSTED_BYTES = tunable('input-trusted-bytes', 1280 * 1024, 16);
/** Beyond this many bytes in the journal's open batch, each command first checks whether the store is overloaded. */
const LONG_BATCH_BYTES = 1024 * 1024;

const DENIED =
  '-DENIED Gramme is running in protected mode because protected mode is enabled and no password is set for the default user. ' +
  'In this mode connections are only accepted from the loopback interface. To connect from other computers, either set a password ' +
  "with 'requirepass', bind to trusted addresses only, or turn protected mode off with CONFIG SET protected-mode no.\r\n";

/** The cluster bus frame that is sent to a node which has connected to the client port by mistake. */
const TO_THE_BUS = Buffer.alloc(FRAME_HEADER_BYTES + 1);
writeFrame(TO_THE_BUS, 0, KIND_CLOSE, Buffer.of(CLOSE_CODES.clientPort), 0, 1);

const ATTACK =
  'possible SECURITY ATTACK: an HTTP request arrived at the client port, perhaps sent by a web page through a browser. ' +
  'The connection was closed, and no command was run. Point HTTP health checks at metrics-port';
const WRONG_PORT = 'a client speaks TLS at a port without it, and was disconnected. Point TLS clients at tls-port';
const PLAIN_SENTINEL =
  'a client speaks TLS at sentinel-port, and was disconnected. Set sentinel-tls yes for such clients';
/** The minimum interval between two of these warnings with the same text, in ms. */
const WARNING_MS = 60_000;

export class Connections {
  /** Clients by id, in order of arrival. */
  readonly clients = new Map<number, Client>();
  readonly limits: ClientLimits;
  private nextClientId = 1;
  private isThrottled = false;
  private awaitsUsers = false;
  /** The number of calls of `holdNewInput` that are not released yet. */
  private holds = 0;
  private overloadedAt: number | null = null;
  /** Clients whose input is held back until fewer commands or replies are in flight. */
  private readonly heldClients = new Set<Client>();
  /** Clients whose remaining input waits for the next turn of the event loop. */
  private readonly yieldedClients = new Set<Client>();
  /** Clients whose socket has closed, and whose remaining input still runs. */
  private readonly disconnectedClients = new Set<Client>();
  /** The time at which each warning about HTTP or TLS traffic on the client port was last logged, in monotonic ms. */
  private readonly warnedAt = new Map<string, number>();
  private readonly parsed = new Argv(1024);
  private readonly largeCommands = new LargeCommands();
  /** Null on a node without peers. */
  private readonly thaw: Thaw | null;
  private readonly prefetch: Prefetch;
  private readonly server: Server;
  private readonly output: Output;
  private readonly dispatch: Dispatch;
  /** The parts that route commands in a cluster. Null on a node without peers. */
  private readonly routing: ClusterRouting | null;
  private readonly onGone: (client: Client) => void;

  /** @param onGone Called once for each client that has been closed. */
  constructor(dispatch: Dispatch<ClusterRouting>, onGone: (client: Client) => void) {
    this.server = dispatch.server;
    this.limits = new ClientLimits(dispatch.server);
    this.prefetch = new Prefetch(dispatch.keys.packed);
    this.output = dispatch.output;
    this.dispatch = dispatch;
    this.routing = dispatch.routing;
    this.onGone = onGone;
    this.thaw = this.routing && new Thaw(this.server, this.routing.cluster, () => this.resumeStoppedInput());
  }

  /** The number of further clients that `maxclients` allows. */
  get freeClientSlots(): number {
    return this.server.config.num('maxclients') - this.clients.size;
  }

  /** @param isSentinel true if the client has connected to `sentinel-port` */
  accept(connection: Connection, isSentinel = false): void {
    this.server.stats.connectionsReceived++;
    if (this.freeClientSlots <= 0) {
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
    client.isSentinel = isSentinel;
    this.server.users.beginAsDefault(client);
    client.input.parser.maxBulkBytes = Math.min(this.server.config.num('proto-max-bulk-len'), MAX_STRING_BYTES);
    this.clients.set(client.id, client);
    if (this.isThrottled) connection.pause();
    connection.handler = {
      onData: (buf, start, end) => this.onInput(client, buf, start, end),
      onEnd: () => this.onInputEnd(client),
      onDrain: () => this.onDrain(client),
      onClose: () => this.onDisconnect(client),
    };
  }

  private refuse(connection: Connection, why: string | Buffer): void {
    const bytes = typeof why === 'string' ? Buffer.from(why, 'latin1') : why;
    connection.write(bytes, 0, bytes.length);
    connection.end();
  }

  /** Forgets a client whose connection has ended. */
  onClose(client: Client): void {
    if (client.isClosed) return;
    client.isClosed = true;
    client.input.buffer = null;
    this.clients.delete(client.id);
    this.heldClients.delete(client);
    this.disconnectedClients.delete(client);
    this.output.queues.onClientGone(client);
    this.onGone(client);
  }

  /** Handles a half-close: the client has finished sending, but still gets its pending replies. */
  private onInputEnd(client: Client): void {
    if (client.isClosed) return;
    const isAbandoned = this.thaw?.drops(client) ?? false;
    client.input.hasEnded = true;
    if (client.input.isStopped) client.input.buffer = null;
    if (isAbandoned) this.close(client, false);
    else {
      this.dispatch.blocking.dismiss(client);
      this.closeWhenAnswered(client);
    }
  }

  /** Closes a client when the commands that it has begun have their replies. */
  closeWhenAnswered(client: Client): void {
    client.suspension.closesAfterReply = true;
    this.closeIfAnswered(client);
  }

  private closeIfAnswered(client: Client): void {
    const { suspension, input } = client;
    const hasMore = suspension.isWaiting || input.isHeld || (input.awaitsOutput && input.buffer !== null);
    // An abandoned command must not run after a pause.
    if (input.hasEnded && this.dispatch.clientPause.waiting.has(client)) this.close(client, false);
    else if (this.disconnectedClients.has(client)) {
      const goesOn = this.yieldedClients.has(client) || (input.hasEnded && hasMore && suspension.blockId === 0);
      if (!goesOn) this.onClose(client);
    } else if (suspension.closesAfterReply && !hasMore) this.close(client, true);
  }

  /** Stops each client's input at its next request. Returns the function that lets the input run. */
  holdNewInput(): () => void {
    this.holds++;
    return () => {
      this.holds--;
      this.resumeStoppedInput();
    };
  }

  /** Lets stopped input run, unless a hold or the wait after a freeze still stops it. */
  private resumeStoppedInput(): void {
    if (this.holds > 0 || this.thaw?.isWaiting) return;
    this.dispatch.beginTick();
    for (const client of [...this.clients.values()]) {
      if (!client.input.isStopped || client.input.isDismissed) continue;
      client.input.isStopped = false;
      if (!client.suspension.isWaiting) this.onClientResumed(client);
    }
  }

  /**
   * Closes a client at once or, if `afterReply` is set, after its last reply has been sent. At that moment the client
   * is removed from `clients`, although its socket may take longer to close.
   */
  close(client: Client, afterReply: boolean): void {
    if (client.isClosed || (client.isClosing && afterReply)) return;
    if (!afterReply) {
      client.connection.destroy();
      this.onClose(client);
      return;
    }
    client.isClosing = true;
    this.output.select(client);
    this.dispatch.select();
  }

  private onDrain(client: Client): void {
    client.lastMs = this.server.clock.now();
    this.output.onDrain(client);
    if (!client.input.awaitsOutput || client.connection.pending() > OUTPUT_PAUSE_BYTES.value / 2) return;
    client.input.awaitsOutput = false;
    this.dispatch.beginTick();
    this.endPause(client);
    this.resumeInput(client);
    this.closeIfAnswered(client);
  }

  /** Stops reading from a client whose commands wait, so that its input stays in its socket. */
  private pauseReading(client: Client): void {
    if (client.input.isPaused || client.input.readsOn) return;
    client.input.isPaused = true;
    client.input.takenBytes = -1;
    client.connection.pause();
  }

  private endPause(client: Client): void {
    client.input.readsOn = false;
    if (!client.input.isPaused) return;
    client.input.isPaused = false;
    this.resumeReading(client);
  }

  /**
   * Resumes reading from a paused client whose wait may never end by itself: the client is blocked, is held by CLIENT
   * PAUSE, or has read none of its replies since the last call. Only by reading can the node see such a client close.
   */
  private readOnIfStuck(client: Client): void {
    const { input } = client;
    const unsent = client.connection.pending();
    const taken = client.netOut - unsent;
    const isHeldByPause = this.dispatch.clientPause.waiting.has(client) || client.underWay.pausedCount > 0;
    const isStuck = client.suspension.isBlocked || isHeldByPause || (unsent > 0 && taken === input.takenBytes);
    input.takenBytes = taken;
    if (!isStuck) return;
    this.endPause(client);
    input.readsOn = true;
  }

  /** Resumes reading from a client's socket, unless another reason for pausing it still applies. */
  private resumeReading(client: Client): void {
    if (!this.isThrottled && !client.input.isPaused && !client.input.isHeld) client.connection.resume();
  }

  /** Stops reading from a client because too many commands or replies are in flight. */
  private holdInput(client: Client): void {
    client.input.isHeld = true;
    this.heldClients.add(client);
    if (this.routing !== null) this.routing.backpressure.timesHeld++;
    client.connection.pause();
  }

  /** Resumes the clients that `holdInput` has stopped, until a limit on what is in flight is reached again. */
  releaseHeldInput(): void {
    if (this.heldClients.size === 0 || this.routing?.backpressure.hasRoom === false) return;
    const clients = [...this.heldClients];
    for (const client of clients) {
      if (this.routing?.backpressure.isFull || this.waitsForDisk) return;
      if (this.output.holdsTooMuchFor(client) || (this.largeCommands.isNew(client) && !this.admitLarge(client)))
        continue;
      if (this.heldClients.delete(client)) this.releaseInput(client);
    }
  }

  private admitLarge(client: Client): boolean {
    if (this.throttleIfOverloaded() || this.isThrottled) return false;
    return this.largeCommands.admit(client, this.limits.maxBytes);
  }

  /** Returns true if the store is overloaded. A few large values can cause that long before the next periodic check. */
  private throttleIfOverloaded(): boolean {
    if (this.server.store.isOverloaded()) this.throttle(true, this.awaitsUsers);
    return this.waitsForDisk;
  }

  /** Holds the input of a client that has begun a large command, if that must wait for room or for earlier clients. */
  private holdIfLarge(client: Client): void {
    if (client.input.isHeld || !this.largeCommands.isNew(client)) return;
    if (this.heldClients.size === 0 && !this.routing?.backpressure.isFull && this.admitLarge(client)) return;
    this.holdInput(client);
    this.output.wake();
  }

  /**
   * Defers the client's remaining input to the next turn of the event loop, if the client has used up its share of the
   * current turn. Returns true if the input was deferred.
   */
  private yieldsTurn(client: Client): boolean {
    if (!this.dispatch.turns.mustYield(client)) return false;
    client.input.isHeld = true;
    client.connection.pause();
    this.yieldedClients.add(client);
    this.server.timers.endOfTick(() => {
      this.yieldedClients.delete(client);
      if (!client.isClosed) this.releaseInput(client);
    });
    return true;
  }

  /**
   * Handles a closed socket. As in Redis, commands that were already read still run if their client disconnects without
   * waiting for the replies. They may wait on the way only if the client had closed its side in order. A client whose
   * connection has broken will send them again, so they must not run later.
   */
  private onDisconnect(client: Client): void {
    if (!client.isClosed && this.thaw?.drops(client)) this.onClose(client);
    if (client.isClosed) return;
    this.disconnectedClients.add(client);
    if (client.input.awaitsOutput) {
      client.input.awaitsOutput = false;
      this.dispatch.beginTick();
      this.resumeInput(client);
    }
    this.closeIfAnswered(client);
  }

  private releaseInput(client: Client): void {
    client.input.isHeld = false;
    this.dispatch.beginTick();
    this.resumeInput(client);
    this.closeIfAnswered(client);
    if (!client.isClosing) this.resumeReading(client);
  }

  /** True if reading from clients is paused because writes have arrived faster than the disk stores them. */
  get waitsForDisk(): boolean {
    return this.overloadedAt !== null;
  }

  /**
   * Pauses or resumes reading from all clients.
   * @param isOverloaded True if writes arrive faster than the disk can store them.
   * @param awaitsUsers True if this node has not yet received the cluster's ACL users.
   */
  throttle(isOverloaded: boolean, awaitsUsers: boolean): void {
    const { delays } = this.server;
    if (isOverloaded) this.overloadedAt ??= delays.now();
    else if (this.overloadedAt !== null) {
      if (this.clients.size > 0) delays.waited(delays.disk, this.overloadedAt, this.clients.size);
      this.overloadedAt = null;
    }
    // The clients that have connected meanwhile were judged by an outdated default user.
    if (this.awaitsUsers && !awaitsUsers)
      for (const client of this.clients.values())
        if (client.origin === 'connection' && client.reads === 0) this.server.users.beginAsDefault(client);
    this.awaitsUsers = awaitsUsers;
    const isThrottled = isOverloaded || awaitsUsers;
    if (isThrottled === this.isThrottled) return;
    this.isThrottled = isThrottled;
    for (const client of this.clients.values()) {
      if (isThrottled) client.connection.pause();
      else this.resumeReading(client);
    }
    if (this.heldClients.size > 0) this.output.wake();
    const { log, store } = this.server;
    log.debug(
      { backlog: store.journal.backlogBytes },
      isThrottled ? 'reading from clients is paused' : 'reading from clients is resumed',
    );
  }

  /**
   * Frees unused buffers, enforces the limits on client buffers, and closes clients that have been idle for `timeout`
   * seconds. The server calls this periodically.
   */
  cron(now: number, periodMs: number): void {
    trimSpareBuffers();
    this.largeCommands.age(this.isThrottled ? 0 : periodMs);
    this.releaseHeldInput();
    this.limits.enforce(now);
    for (const client of this.clients.values()) if (client.input.isPaused) this.readOnIfStuck(client);
    const timeoutMs = this.server.config.num('timeout') * 1000;
    if (timeoutMs > 0) this.closeIdle(now, timeoutMs);
  }

  /** Closes idle clients. A client is not idle while it listens, or waits for the server to read, run or answer. */
  private closeIdle(now: number, timeoutMs: number): void {
    const withHeldOutput = this.output.clientsWithHeldOutput();
    for (const client of this.clients.values()) {
      if (client.isMonitor || client.subscriptions !== null) continue;
      const { input, output, suspension } = client;
      const awaitsRun = suspension.isWaiting || input.isHeld || input.isStopped || this.isThrottled;
      if (awaitsRun || withHeldOutput.has(client) || output.isWaiting || client.isBehind) input.waitedMs = now;
      else if (now - Math.max(client.lastMs, input.waitedMs) > timeoutMs) this.close(client, false);
    }
  }

  // ------------------------------------------------------------------ input

  private onInput(client: Client, buf: Buffer, start: number, end: number): void {
    this.dispatch.beginTick();
    this.server.stats.netIn += end - start;
    client.netIn += end - start;
    if (client.reads++ === 0) this.logInByCertificate(client);
    const { input } = client;
    client.lastMs = input.lastMs = this.dispatch.now;
    if (this.limits.isDue) this.limits.enforce(this.dispatch.now);
    if (client.isClosing || client.isClosed) return;
    if (this.thaw?.stops(client, buf, start, end)) input.isStopped = true;
    else if (this.holds > 0 || input.isDismissed) input.isStopped ||= client.isBetweenRequests;
    if (!input.isHeld && this.output.holdsTooMuchFor(client)) this.holdInput(client);
    const mustWait = client.suspension.isWaiting || input.isHeld || input.isStopped || input.awaitsOutput;
    if (input.buffer === null && !mustWait) {
      const at = this.executeInput(client, buf, start, end);
      if (at < end) this.bufferInput(client, buf, at, end);
    } else {
      this.bufferInput(client, buf, start, end);
      this.resumeInput(client);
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
  private bufferInput(client: Client, buf: Buffer, start: number, end: number): void {
    if (client.isClosed || client.isClosing) return;
    const n = end - start;
    let used = client.input.end - client.input.start;
    this.holdIfLarge(client);
    if (client.input.buffer === null) {
      const declared = client.input.isHeld ? 0 : MAX_TRUSTED_BYTES.cap(client.input.parser.bytesWanted());
      client.input.buffer = takeBuffer(Math.max(declared, MIN_INPUT_BYTES.isExceededBy(n) ? n : MIN_INPUT_BYTES.value));
      client.input.start = client.input.end = used = 0;
    }
    const own = Math.min(this.server.config.num('client-query-buffer-limit'), MAX_COMMAND_BYTES);
    if (used + n > Math.min(own, this.limits.maxBytes)) {
      const limit = used + n > own ? 'client-query-buffer-limit' : 'maxmemory-clients';
      this.server.stats.inputLimitDisconnections++;
      this.server.log.warn({ client: client.id, bytes: used + n }, `closing a client that reached ${limit}`);
      this.close(client, false);
      return;
    }
    if (client.input.end + n > client.input.buffer.length) {
      let target = client.input.buffer;
      // Moving the input to the front must free a good part of the buffer, or a long pipeline would be moved each time.
      if (used + n > target.length || client.input.start < target.length / 4)
        target = takeBuffer(nextInputBytes(target.length, used + n, client.input.parser.bytesWanted()));
      client.input.buffer.copy(target, 0, client.input.start, client.input.end);
      if (target !== client.input.buffer) recycleBuffer(client.input.buffer);
      client.input.buffer = target;
      client.input.start = 0;
      client.input.end = used;
    }
    buf.copy(client.input.buffer, client.input.end, start, end);
    client.input.end += n;
    // Stop reading from a client that keeps pipelining while its command waits, so that its buffer stays bounded.
    if ((client.suspension.isWaiting || client.input.isStopped) && OUTPUT_PAUSE_BYTES.isExceededBy(used + n))
      this.pauseReading(client);
  }

  private resumeInput(client: Client): void {
    if (
      client.input.buffer === null ||
      client.suspension.isWaiting ||
      client.isClosing ||
      client.isClosed ||
      client.input.awaitsOutput ||
      client.input.isHeld ||
      client.input.isStopped
    )
      return;
    const { buffer: pending, start: pendingStart, end: pendingEnd } = client.input;
    if (pendingEnd - pendingStart < client.input.parser.bytesWanted()) return;
    if (this.pausesForOutput(client)) return;
    const at = this.executeInput(client, pending, pendingStart, pendingEnd);
    if (client.input.buffer === null) return;
    // A short rest may wait for long, and must not keep the buffer of a large command meanwhile.
    if (at >= pendingEnd || MAX_TRUSTED_BYTES.isExceededBy(at - 4 * (pendingEnd - at))) {
      client.input.buffer = null;
      if (this.parsed.buf === pending) this.parsed.buf = EMPTY;
      if (at < pendingEnd) this.bufferInput(client, pending, at, pendingEnd);
      recycleBuffer(pending);
    } else client.input.start = at;
  }

  /** Executes the commands in buf[start, end), and returns the position of the first byte that was not consumed. */
  private executeInput(client: Client, buf: Buffer, start: number, end: number): number {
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
      this.dispatch.receive(client, argv);
      if (client.suspension.isWaiting || client.isClosing || client.isClosed) {
        this.dispatch.keyLoader.prefetchPipeline(buf, at, end);
        break;
      }
      if (this.routing !== null) {
        this.routing.commit.pushIfLarge();
        if (this.routing.backpressure.isFull && !this.routing.cluster.status.isAlone) {
          this.holdInput(client);
          break;
        }
      }
      // A reply that comes later has no bytes in the tick's output.
      if ((this.output.w.pos > 65536 || client.output.placeholders > 0) && this.pausesForOutput(client)) break;
      if (at < end && this.yieldsTurn(client)) break;
      if (at >= warm && at < end) warm = this.prefetch.scanAhead(buf, at, end);
    }
    return at;
  }

  /** Stops a client's input and returns true if the store is overloaded. A client that has left can't wait. */
  private holdsForDisk(client: Client): boolean {
    if (this.disconnectedClients.has(client) || !this.throttleIfOverloaded()) return false;
    this.holdInput(client);
    return true;
  }

  /**
   * Stops a client's input if too many replies are unsent: its own, or those that the node holds. Returns true if so.
   */
  private pausesForOutput(client: Client): boolean {
    this.output.flushIfLarge();
    if (this.output.holdsTooMuchFor(client)) this.holdInput(client);
    else if (client.isSlowReader && !this.disconnectedClients.has(client)) {
      client.input.awaitsOutput = true;
      this.pauseReading(client);
    } else return false;
    return true;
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
      this.close(client, true);
      return;
    }
    if (kind === BUS) {
      client.isClosing = true;
      this.refuse(client.connection, TO_THE_BUS);
      return;
    }
    // HTTP and TLS get no reply. HTTP may come from a browser that a malicious web page has pointed at this port.
    const why = kind === HTTP ? ATTACK : client.isSentinel ? PLAIN_SENTINEL : WRONG_PORT;
    const now = this.server.clock.monotonic();
    if (now - (this.warnedAt.get(why) ?? Number.NEGATIVE_INFINITY) > WARNING_MS) {
      this.warnedAt.set(why, now);
      this.server.log.warn({ client: client.connection.remote }, why);
    }
    this.close(client, false);
  }

  /** Continues with a client's buffered input after its suspended command has finished. */
  onClientResumed(client: Client): void {
    if (client.isClosed) return;
    if (!client.input.awaitsOutput) this.endPause(client);
    // Retried commands can follow one another within a single turn of the event loop, so the client's share of the turn
    // is checked here too.
    if (client.input.buffer !== null && !client.input.isHeld) this.yieldsTurn(client);
    this.resumeInput(client);
    this.closeIfAnswered(client);
    const { onResume } = client.suspension;
    client.suspension.onResume = null;
    onResume?.();
  }
}

/**
 * Returns the size of the buffer that follows a full input buffer. It is the declared length of the incomplete command,
 * once a quarter of that has arrived. Otherwise the buffer doubles.
 */
function nextInputBytes(size: number, needed: number, declared: number): number {
  if (declared >= needed && declared <= 4 * needed) return declared;
  return Math.max(needed, Math.min(2 * size, MAX_COMMAND_BYTES));
}

function isLoopback(remote: string): boolean {
  return remote.startsWith('127.') || remote.startsWith('[::1]') || remote.startsWith('/') || !remote.includes(':');
}
