/**
 * An *upstream connection* is one socket of a circuit to a node, with the state that ends together with that socket.
 */

import type { Host } from '../health/host.ts';
import { Framer, Parts } from '../wire/framer.ts';
import type { Ports, Socket, SocketHandler, Timer } from '../wire/ports.ts';
import { decode, ERROR, NodeError, type Value } from '../wire/values.ts';
import { NO_LABEL } from './heard.ts';
import type { Request } from './request.ts';
import type { WatchState } from './settings.ts';
import { type Moment, UpstreamSession } from './upstream-session.ts';

/** After this side has closed, the upstream connection ends when it has read nothing for this many ms. */
const LINGER_MS = 1500;

/** An upstream connection that has been open for this many ms has worked, even if it had no request. */
const SETTLED_IN_MS = 100;

/** The error of an upstream connection that the health checker has given up. */
export class SilenceError extends Error {}

/** A socket whose handler can be replaced, so that it can serve one upstream connection after another. */
export interface Channel {
  readonly socket: Socket;
  handler: SocketHandler;
  /** The bytes of a reply that the handler must not see. An error in its place is a refusal of the connection. */
  hiddenBytes: number;
}

function dialChannel(host: Host, ports: Ports, handler: SocketHandler): Channel {
  const passOn = {
    onOpen: () => channel.handler.onOpen(),
    onData: (chunk: Buffer) => {
      const hidden = chunk[0] === ERROR ? 0 : Math.min(channel.hiddenBytes, chunk.length);
      channel.hiddenBytes = hidden === 0 ? 0 : channel.hiddenBytes - hidden;
      if (hidden < chunk.length) channel.handler.onData(hidden === 0 ? chunk : chunk.subarray(hidden));
    },
    onClose: (error: Error | null) => channel.handler.onClose(error),
  };
  const channel: Channel = { socket: ports.dial(host.address, passOn, 'upstream'), handler, hiddenBytes: 0 };
  return channel;
}

/** A hidden command that prepares an upstream connection. */
export interface Step {
  readonly bytes: Buffer;
  /** Looks at the reply. An error ends the upstream connection, unless this returns true. */
  readonly accepts?: (reply: Value, bytes: Buffer) => boolean;
}

export interface UpstreamListener {
  onUpstreamOpen(upstream: UpstreamConnection): void;
  onUpstreamData(upstream: UpstreamConnection, chunk: Buffer): void;
  onUpstreamClose(upstream: UpstreamConnection): void;
}

export class UpstreamConnection {
  /**
   * - `dialing`: the socket has not opened.
   * - `restoring`: the upstream connection gets the program's settings.
   * - `overlapping`: it has them, and waits until the subscriber's old upstream connection has closed.
   * - `open`: it takes requests.
   * - `ending`: this side has closed, and the last replies may still come.
   * - `leaving`: its circuit has a new upstream connection, and this one only delivers messages until that has taken
   *   over.
   * - `closed`: nothing further is read.
   */
  phase: 'dialing' | 'restoring' | 'overlapping' | 'open' | 'ending' | 'leaving' | 'closed' = 'dialing';
  readonly host: Host;
  readonly socket: Socket;
  readonly framer = new Framer('replies');
  readonly parts = new Parts();
  /** The first byte of the reply in `parts`, or 0 between two replies. */
  firstByte = 0;
  /** When the upstream connection first took requests, or -1. */
  openedAt = -1;
  /** True if it has received anything since the last review, and the time of the last review that has found so. */
  hasHeard = false;
  heardAt: number;
  /** True if the socket has served another program before. */
  readonly isReused: boolean;
  /**
   * True if the upstream connection finds out for all circuits whether its host accepts connections again
   * (`health/dials.ts`).
   */
  readonly isTrial: boolean;
  /** True if the node has answered any command. */
  hasAnswered = false;
  /**
   * True if the node has said that no command without a reply has run, by a goodbye or by refusing the upstream
   * connection.
   */
  isSettled = false;
  error: Error | null = null;
  /** The node's id for this connection, or null if it is unknown. */
  id: number | null = null;
  /** What the node has said about the next message. */
  label = NO_LABEL;
  /**
   * - `asked`: `DYNAMO RESUME` has no reply yet. The kept messages and the positions before that reply are dropped.
   * - `complete`: the node replays every message that the subscriber has missed.
   */
  resumption: 'none' | 'asked' | 'complete' = 'none';
  /** The position that the node has given while the messages of this upstream connection had to wait, or null. */
  position: string | null = null;
  /** True if `GREETING` has left since the last login. A node refuses it before a login. */
  isGreeted = false;
  /** True if the program has changed the node's connection in a way that the pool does not undo. */
  isSpoiled = false;
  /** `watch`, `isCaching` and `blocker` follow the requests as they are sent, and not as they are answered. */
  watch: WatchState = 'none';
  /** True between `CLIENT CACHING` and the command that it applies to. */
  isCaching = false;
  /** The blocking command that has no reply. The node would run nothing behind it, so nothing is sent. */
  blocker: Request | null = null;
  /** When the node was last sent anything for the blocker, or null if that was the command itself. */
  remindedAt: Moment | null = null;
  /**
   * The SHA1s whose text this upstream connection has sent. It is null for a circuit's first upstream connection, where
   * the program loads them.
   */
  loaded: Set<string> | null = null;
  readonly session = new UpstreamSession();
  /** True if the upstream connection has told the nodes that its subscriber is moving. */
  isMarked = false;
  /** True if the upstream connection has been written to since its process last read its sockets after a stall. */
  hasWrittenBlind = false;
  /** True while the upstream connection counts as one of its host's dials. */
  private isDialing: boolean;
  private isPaused = false;
  private reads = 0;
  private steps: readonly Step[] = [];
  private stepAt = 0;
  private afterSteps = () => {};
  private timer: Timer | null = null;
  private readonly channel: Channel;
  private readonly ports: Ports;

  /** @param idle an open socket to the host, or null for a new one */
  constructor(host: Host, ports: Ports, listener: UpstreamListener, idle: Channel | null) {
    this.host = host;
    this.ports = ports;
    this.heardAt = ports.now();
    this.isReused = idle !== null;
    this.isDialing = idle === null;
    this.isTrial = this.isDialing && host.dials.isFailing;
    host.upstreams++;
    if (this.isDialing) host.dials.begin();
    const handler = {
      onOpen: () => {
        if (this.phase === 'closed') return;
        this.phase = 'restoring';
        if (!this.isTrial) this.endDial();
        listener.onUpstreamOpen(this);
      },
      onData: (chunk: Buffer) => {
        this.hasHeard = host.hasHeard = true;
        this.reads++;
        if (this.phase !== 'closed') listener.onUpstreamData(this, chunk);
      },
      onClose: (error: Error | null) => {
        this.close(error, true);
        listener.onUpstreamClose(this);
      },
    };
    this.channel = idle === null ? dialChannel(host, ports, handler) : Object.assign(idle, { handler });
    this.socket = this.channel.socket;
    if (idle !== null) ports.soon(handler.onOpen);
  }

  private endDial(): void {
    if (this.isDialing) this.host.dials.end();
    this.isDialing = false;
  }

  /** Notes a reply that is no refusal of the connection. */
  noteAnswer(): void {
    if (this.hasAnswered) return;
    this.hasAnswered = true;
    this.endDial();
    if (!this.isReused) this.host.dials.onSuccess();
  }

  /** True if the upstream connection has taken requests, and its node has not turned it away. */
  get hasWorked(): boolean {
    return (
      this.openedAt >= 0 && (this.hasAnswered || (!this.isSettled && this.ports.now() - this.openedAt > SETTLED_IN_MS))
    );
  }

  /** True if nothing but the requests without a reply keeps the socket from serving another program. */
  get isReusable(): boolean {
    return this.phase === 'open' && !this.isSettled && !this.isSpoiled && this.firstByte === 0;
  }

  /** Ends the upstream connection without closing its socket, which it returns. The listener is not told. */
  release(): Channel {
    this.setPaused(false);
    this.phase = 'closed';
    this.host.upstreams--;
    return this.channel;
  }

  get hasSteps(): boolean {
    return this.stepAt < this.steps.length;
  }

  /** Sends hidden commands, and calls `then` when all have succeeded. No request of the program may await a reply. */
  ask(steps: readonly Step[], then: () => void): void {
    [this.steps, this.stepAt, this.afterSteps] = [steps, 0, then];
    this.session.count += steps.length;
    if (steps.length === 0) then();
    else this.socket.write(steps.map(({ bytes }) => bytes));
  }

  onStepReply(bytes: Buffer): void {
    const reply = decode(bytes);
    const isAccepted = this.steps[this.stepAt++].accepts?.(reply, bytes);
    if (reply instanceof NodeError && !isAccepted) this.close(reply);
    else if (!this.hasSteps && this.phase !== 'closed') this.afterSteps();
  }

  /** Closes this side, and reads until the node has closed its own. */
  hangUp(): void {
    if (this.timer !== null || this.phase === 'closed') return;
    if (this.phase !== 'leaving') this.phase = 'ending';
    this.linger();
    this.socket.end();
  }

  private linger(): void {
    const { reads } = this;
    this.timer = this.ports.after(LINGER_MS, () => {
      if (this.reads > reads) this.linger();
      else this.close(new Error('the node has not closed the connection'));
    });
  }

  setPaused(isPaused: boolean): void {
    if (isPaused === this.isPaused) return;
    this.isPaused = isPaused;
    if (isPaused) this.socket.pause();
    else this.socket.resume();
  }

  /**
   * Closes the upstream connection at once. Its listener is told later.
   * @param isFailure false if the circuit merely has no further use for the upstream connection
   */
  close(error: Error | null = null, isFailure = error !== null): void {
    if (this.phase === 'closed') return;
    this.endDial();
    if (isFailure && !this.hasAnswered && !this.hasWorked && !this.isReused) this.host.dials.onFailure(error);
    this.phase = 'closed';
    this.error = error;
    this.host.upstreams--;
    this.timer?.cancel();
    this.socket.destroy();
  }
}
