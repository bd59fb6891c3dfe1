/** A *link* is one socket of a circuit to a node, with the state that ends together with that socket. */

import type { Host } from '../watch/host.ts';
import { Framer, Parts } from '../wire/framer.ts';
import type { Ports, Socket, Timer } from '../wire/ports.ts';
import { decode, NodeError, type Value } from '../wire/values.ts';
import { LinkSession } from './link-session.ts';
import type { Request } from './request.ts';
import type { WatchState } from './settings.ts';

/** After this side has closed, the link ends when it has read nothing for this many ms. */
const LINGER_MS = 1500;

/** A hidden command that prepares a link. */
export interface Step {
  readonly bytes: Buffer;
  /** Looks at the reply. An error ends the link, unless this returns true. */
  readonly accepts?: (reply: Value, bytes: Buffer) => boolean;
}

export interface LinkListener {
  onLinkOpen(link: Link): void;
  onLinkData(link: Link, chunk: Buffer): void;
  onLinkClose(link: Link): void;
}

export class Link {
  /**
   * - `dialing`: the socket has not opened.
   * - `restoring`: the link gets the program's settings.
   * - `overlapping`: it has them, and waits until the subscriber's old link has closed.
   * - `open`: it takes requests.
   * - `ending`: this side has closed, and the last replies may still come.
   * - `leaving`: its circuit has a new link, and this one only delivers messages until that has taken over.
   * - `closed`: nothing further is read.
   */
  phase: 'dialing' | 'restoring' | 'overlapping' | 'open' | 'ending' | 'leaving' | 'closed' = 'dialing';
  readonly host: Host;
  readonly socket: Socket;
  readonly framer = new Framer('replies');
  readonly parts = new Parts();
  /** The first byte of the reply in `parts`, or 0 between two replies. */
  firstByte = 0;
  /** When the link first took requests, or -1. */
  openedAt = -1;
  /** True if it has received anything since the last review, and the time of the last review that has found so. */
  hasHeard = false;
  heardAt: number;
  /** True if the node has answered any command. */
  hasAnswered = false;
  /** True if the node has said that no command without a reply has run, by a goodbye or by refusing the link. */
  isSettled = false;
  error: Error | null = null;
  /** The node's id for this connection, or null if it is unknown. */
  id: number | null = null;
  /** The id that the node has announced for the next message, or ''. */
  messageId = '';
  /** Whether the node has been asked for a goodbye. A node refuses that before the login. */
  greeting: 'due' | 'sent' | 'refused' = 'due';
  /** `watch`, `isCaching` and `blocker` follow the requests as they are sent, and not as they are answered. */
  watch: WatchState = 'none';
  /** True between `CLIENT CACHING` and the command that it applies to. */
  isCaching = false;
  /** The blocking command that has no reply. The node would run nothing behind it, so nothing is sent. */
  blocker: Request | null = null;
  /** The SHA1s whose text this link has sent. It is null for a circuit's first link, where the program loads them. */
  loaded: Set<string> | null = null;
  readonly session = new LinkSession();
  /** True if the link has told the nodes that its subscriber is moving. */
  isMarked = false;
  /** True if the link has been written to since its process last read its sockets after a stall. */
  hasWrittenBlind = false;
  private isPaused = false;
  private reads = 0;
  private steps: readonly Step[] = [];
  private stepAt = 0;
  private afterSteps = () => {};
  private timer: Timer | null = null;
  private readonly ports: Ports;

  constructor(host: Host, ports: Ports, listener: LinkListener) {
    this.host = host;
    this.ports = ports;
    this.heardAt = ports.now();
    host.links++;
    host.dials.begin();
    const handler = {
      onOpen: () => {
        if (this.phase === 'closed') return;
        this.phase = 'restoring';
        host.dials.end();
        listener.onLinkOpen(this);
      },
      onData: (chunk: Buffer) => {
        this.hasHeard = host.hasHeard = true;
        this.reads++;
        if (this.phase !== 'closed') listener.onLinkData(this, chunk);
      },
      onClose: (error: Error | null) => {
        this.close(error);
        listener.onLinkClose(this);
      },
    };
    this.socket = ports.dial(host.address, handler, 'link');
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

  /** Closes the link at once. Its listener is told later. */
  close(error: Error | null = null): void {
    if (this.phase === 'closed') return;
    if (this.phase === 'dialing') this.host.dials.end();
    this.phase = 'closed';
    this.error = error;
    this.host.links--;
    this.timer?.cancel();
    this.socket.destroy();
  }
}
