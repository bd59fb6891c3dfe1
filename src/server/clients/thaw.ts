/**
 * Keeps a node that wakes from a freeze from running commands that their clients have given up. Such a client has
 * closed its connection and sent the commands to another node, so they would run twice, and after newer writes.
 *
 * The end of a connection lies behind its unread input. So the node reads for a moment without running anything, and
 * drops the input of the connections that end meanwhile. A client under `CLIENT REPLY OFF` expects no reply and repeats
 * nothing, so it is served as usual.
 */
import type { Cluster } from '../../cluster/cluster.ts';
import { Argv } from '../../resp/argv.ts';
import { RequestParser } from '../../resp/parser.ts';
import type { Server } from '../../services/context.ts';
import type { Client } from '../../session/client.ts';

/**
 * The node reads until no connection has arrived for `QUIET_MS` and for `QUIET_PAUSES`, but for `MAX_MS` at most. Each
 * pause lets the event loop poll the sockets, and a poll may accept only one connection. The pauses are short, so that
 * a starved node gets through them in the little time that it runs.
 */
const QUIET_MS = 100;
const QUIET_PAUSES = 4;
const PAUSE_MS = 1;
const MAX_MS = 2000;
/** An idle connection is exempt if `CLIENT REPLY OFF` lies within this many bytes from the start of its new input. */
const GREETING_BYTES = 512;
const TURNS_REPLIES_OFF = /client\r\n\$5\r\nreply\r\n\$3\r\noff\r\n|^client reply off\r?$/im;

export class Thaw {
  /** What has been dropped since the present wait began, or null if the node does not wait. */
  private dropped: { connections: number; commands: number } | null = null;
  private handledFreeze: number | null = null;
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly holdInput: () => () => void;

  /** @param holdInput returns the function that lets the stopped input run */
  constructor(server: Server, cluster: Cluster, holdInput: () => () => void) {
    this.server = server;
    this.cluster = cluster;
    this.holdInput = holdInput;
    cluster.events.sweep.add(() => this.isWaiting());
  }

  /** Returns true while no input may run. The wait begins at the first call after a freeze. */
  isWaiting(): boolean {
    if (this.dropped === null && this.takeFreeze()) void this.wait();
    return this.dropped !== null;
  }

  /** Returns true once for each freeze that needs a wait. */
  private takeFreeze(): boolean {
    const handled = this.handledFreeze;
    this.handledFreeze = this.cluster.peers.clocks.latestFreeze(this.server.clock.monotonic());
    return this.handledFreeze !== handled && !this.cluster.status.isAlone;
  }

  private async wait(): Promise<void> {
    const dropped = (this.dropped = { connections: 0, commands: 0 });
    const release = this.holdInput();
    const { clock, stats } = this.server;
    // A further freeze repeats the wait. A starved node would never finish, so it lets its input through to refuse it.
    do {
      // The input of an idle client is stopped when it arrives, unless it is exempt.
      for (const client of this.server.clients.values())
        client.input.isStopped ||= !client.isMuted && (!client.isBetweenRequests || client.suspension.isWaiting);
      const latest = clock.monotonic() + MAX_MS;
      for (let quiet = 0, until = 0, seen = -1; quiet < QUIET_PAUSES || clock.monotonic() < until; quiet++) {
        if (stats.connectionsReceived !== seen && clock.monotonic() < latest)
          [seen, quiet, until] = [stats.connectionsReceived, 0, Math.min(latest, clock.monotonic() + QUIET_MS)];
        await this.cluster.sleep(PAUSE_MS);
      }
    } while (this.cluster.readiness.node() !== 'starved' && this.takeFreeze());
    this.dropped = null;
    release();
    if (dropped.commands > 0)
      this.server.log.warn(
        dropped,
        'this node was frozen, and has dropped the commands of clients that left meanwhile',
      );
  }

  /** Returns true if this input of a client may run during the wait. */
  isExempt(client: Client, buf: Buffer, start: number, end: number): boolean {
    return client.isMuted || TURNS_REPLIES_OFF.test(buf.latin1Slice(start, Math.min(end, start + GREETING_BYTES)));
  }

  /** Handles the end of a connection. Returns true if its commands that have not begun are to be dropped. */
  drops({ input, suspension }: Client): boolean {
    if (this.dropped === null || !input.isStopped || (input.buffer === null && !suspension.isWaiting)) return false;
    const [parser, argv] = [new RequestParser(), new Argv()];
    for (let at = input.start; input.buffer !== null && (at = parser.next(argv, input.buffer, at, input.end)) >= 0; )
      this.dropped.commands++;
    this.dropped.connections++;
    return true;
  }
}
