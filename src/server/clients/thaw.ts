/**
 * Keeps a node that wakes from a freeze from running commands that their clients have given up. Such a client has
 * closed its connection and sent the commands to another node, so they would run twice, and after newer writes.
 *
 * The end of a connection lies behind its unread input. So the node reads for a moment without running anything, and
 * drops the input of the connections that end meanwhile. A client under `CLIENT REPLY OFF` expects no reply and repeats
 * nothing, so it is served as usual.
 *
 * Connections from the time of the freeze wait in the listener's queue. A client that connects after that queue has
 * been empty has not met the freeze. It is served as usual too, and does not prolong the wait.
 */
import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import { HOLD } from '../../connection/connection-state.ts';
import { Argv } from '../../resp/argv.ts';
import { RequestParser } from '../../resp/parser.ts';
import type { Server } from '../../services/context.ts';

/**
 * Each pause lets the event loop poll the sockets, and a poll may accept only one connection. The listener's queue
 * counts as emptied after `QUIET_PAUSES` without a new connection, which need not follow one another. The pauses are
 * short, so that a starved node gets through them in the little time that it runs.
 */
const QUIET_PAUSES = 4;
const PAUSE_MS = 1;
/** The node reads for `READ_MS` after the last connection from that queue, but for `MAX_MS` at most in all. */
const READ_MS = 100;
const MAX_MS = 2000;
/** An idle connection is exempt if `CLIENT REPLY OFF` lies within this many bytes from the start of its new input. */
const GREETING_BYTES = 512;
const TURNS_REPLIES_OFF = /client\r\n\$5\r\nreply\r\n\$3\r\noff\r\n|^client reply off\r?$/im;

/** Returns true if the client has commands that wait, and would close its connection when it gives them up. */
function mayHaveGivenUp(client: Client): boolean {
  if (client.isMuted || client.presence === 'finished') return false;
  return !client.isBetweenRequests || client.suspension.isWaiting;
}

export class Thaw {
  /** What has been dropped since the present wait began, or null if the node does not wait. */
  private dropped: { connections: number; commands: number } | null = null;
  /** The clients that may have met the freeze. It is null until the listener's queue is emptied, and between waits. */
  private earlyClients: Set<Client> | null = null;
  private handledFreeze: number | null = null;
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly onOver: () => void;

  /** @param onOver called when the stopped input may run */
  constructor(server: Server, cluster: Cluster, onOver: () => void) {
    this.server = server;
    this.cluster = cluster;
    this.onOver = onOver;
    cluster.events.sweep.add(() => this.beginAfterFreeze());
  }

  get isWaiting(): boolean {
    return this.dropped !== null;
  }

  /** Returns true if this input of a client must not run until the wait is over. */
  stops(client: Client, buf: Buffer, start: number, end: number): boolean {
    this.beginAfterFreeze();
    if (!this.isWaiting || client.isMuted || this.hasComeAfterFreeze(client)) return false;
    return !TURNS_REPLIES_OFF.test(buf.latin1Slice(start, Math.min(end, start + GREETING_BYTES)));
  }

  private hasComeAfterFreeze(client: Client): boolean {
    return this.earlyClients?.has(client) === false && this.latestFreeze() === this.handledFreeze;
  }

  private beginAfterFreeze(): void {
    if (!this.isWaiting && this.takeFreeze()) void this.wait();
  }

  private latestFreeze(): number | null {
    return this.cluster.peers.clocks.latestFreeze(this.server.clock.monotonic());
  }

  /** Returns true once for each freeze that needs a wait. */
  private takeFreeze(): boolean {
    const handled = this.handledFreeze;
    this.handledFreeze = this.latestFreeze();
    return this.handledFreeze !== handled && !this.cluster.status.isAlone;
  }

  private async wait(): Promise<void> {
    const dropped = (this.dropped = { connections: 0, commands: 0 });
    // A further freeze repeats the wait. A starved node would never finish, so it lets its input through to refuse it.
    do {
      // The input of an idle client is stopped when it arrives, unless it is exempt.
      for (const client of this.server.clients.values()) if (mayHaveGivenUp(client)) client.state.hold(HOLD.freeze);
      const until = await this.acceptQueued();
      this.earlyClients = new Set(this.server.clients.values());
      while (this.server.clock.monotonic() < until) await this.cluster.sleep(PAUSE_MS);
      await this.server.transport.awaitThreads?.();
      this.earlyClients = null;
    } while (this.cluster.readiness.node() !== 'starved' && this.takeFreeze());
    this.dropped = null;
    this.onOver();
    if (dropped.commands > 0)
      this.server.log.warn(
        dropped,
        'this node was frozen, and has dropped the commands of clients that left meanwhile',
      );
  }

  /** Waits until the listener's queue is emptied. Resolves with the monotonic time until which the node reads on. */
  private async acceptQueued(): Promise<number> {
    const { clock, stats, timers, transport } = this.server;
    const latest = clock.monotonic() + MAX_MS;
    let acceptedAt = clock.monotonic();
    for (let quiet = 0; quiet < QUIET_PAUSES;) {
      const seen = stats.connectionsReceived;
      await this.cluster.sleep(PAUSE_MS);
      // A slow process may run one timer after another without a poll, but it polls before the end of the tick.
      await new Promise<void>((resolve) => timers.endOfTick(resolve));
      await transport.awaitThreads?.();
      if (stats.connectionsReceived === seen || clock.monotonic() >= latest) quiet++;
      else acceptedAt = clock.monotonic();
    }
    return Math.min(latest, acceptedAt + READ_MS);
  }

  /** Counts the commands of a connection that has ended under `HOLD.freeze`, for the warning at the end of the wait. */
  countDropped({ input }: Client): void {
    if (this.dropped === null) return;
    const [parser, argv] = [new RequestParser(), new Argv()];
    for (let at = input.start; input.buffer !== null && (at = parser.next(argv, input.buffer, at, input.end)) >= 0;)
      this.dropped.commands++;
    this.dropped.connections++;
  }
}
