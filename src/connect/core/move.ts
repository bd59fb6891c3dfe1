/**
 * A planned move, which follows a node's stop, a cut, a new lead or the spreading of clients. The program first
 * finishes what needs the present upstream connection, such as a `WATCH` and its `EXEC`. Then new requests wait, and
 * the upstream connection ends when it has all its replies. So no request is in doubt.
 */

import type { Findings } from '../health/health-checker.ts';
import type { Host } from '../health/host.ts';
import type { Timer } from '../wire/ports.ts';
import type { CircuitState } from './state.ts';
import type { UpstreamConnection } from './upstream-connection.ts';
import { coversPops } from './upstream-session.ts';

/** The program has this many ms to finish, and more at a stopping node that waits for its clients. */
const FINISH_MS = 500;
const LONG_FINISH_MS = 4000;
/** A node that is unwell gets this many ms for its replies. */
const UNWELL_MS = 1500;
/** In a session it gets less, because another node can tell what it has not. */
const SESSION_UNWELL_MS = 300;

export type PlannedReason = 'stopping' | 'unwell' | 'better';

/**
 * Returns the reason for which an open upstream connection should be left, or null.
 * @param destination the host at which the circuit belongs if it is free to move
 * @param movesTogether true if it follows that host even while it is blocked, subscribed or tracking
 */
export function reasonToMove(
  { settings, tracking, options }: CircuitState,
  upstream: UpstreamConnection,
  findings: Findings,
  destination: Host | undefined,
  movesTogether: boolean,
): PlannedReason | null {
  const { host, blocker } = upstream;
  const health = findings.healthOf(host, options.silenceMs);
  if (health === 'unwell' || (health === 'stopping' && findings.good.length > 0)) return health;
  if (host.silentMs > 0) return null;
  // A pop that waits without a session could lose its item in silence, so it is sent again in one.
  const isUncovered = options.sessions && blocker?.sending && !coversPops(blocker.sending.session);
  if (isUncovered && upstream.watch !== 'active' && upstream.session.isDue(host.sessions)) return 'better';
  const { receiverHost } = tracking;
  if (receiverHost !== undefined)
    return receiverHost !== host && findings.good.includes(receiverHost) ? 'better' : null;
  const wouldLose = upstream.watch === 'active' || settings.isMonitor;
  const isPinned = blocker !== null || settings.subscribed > 0 || tracking.isOn;
  if (wouldLose || (isPinned && !movesTogether) || destination === undefined || destination === host) return null;
  // While a member is lost, the nodes may be unable to tell what a pop has taken as it was ended.
  if (blocker !== null && !isUncovered && [host, destination].some(({ report }) => report?.lost.length)) return null;
  // Two hosts may lead to one node.
  return destination.id === '' || destination.id !== host.id ? 'better' : null;
}

export class Move {
  readonly reason: PlannedReason;
  private readonly finishBy: number;
  private readonly leaveBy: number;
  private readonly timers: Timer[];
  private readonly state: CircuitState;
  private readonly upstream: UpstreamConnection;

  /** @param onTime called when one of the move's timeouts has passed */
  constructor(reason: PlannedReason, state: CircuitState, upstream: UpstreamConnection, onTime: () => void) {
    const { ports } = state;
    const finishMs = reason === 'stopping' && upstream.host.report?.saysGoodbye ? LONG_FINISH_MS : FINISH_MS;
    this.reason = reason;
    this.state = state;
    this.upstream = upstream;
    this.finishBy = ports.now() + finishMs;
    const unwellMs = upstream.session.current.token === null ? UNWELL_MS : SESSION_UNWELL_MS;
    this.leaveBy = reason === 'unwell' ? ports.now() + unwellMs : Number.POSITIVE_INFINITY;
    // A timer may fire a little before its time.
    this.timers = [finishMs, unwellMs].map((ms) => ports.after(ms + 2, onTime));
  }

  cancel(): void {
    for (const timer of this.timers) timer.cancel();
  }

  /** True if the next request waits for the next upstream connection. */
  get holdsRequests(): boolean {
    const { upstream } = this;
    const { queue, settings, confirmations, ports } = this.state;
    const isPinned = upstream.watch === 'active' || settings.transaction?.queued === null;
    if (!isPinned && !upstream.isCaching && !confirmations.expectsWait) return true;
    if (ports.now() < this.finishBy || (isPinned && this.reason === 'better')) return false;
    // The end of what the program has begun still passes, if it is there.
    const { next } = queue;
    return next === undefined || (next.transaction === null && next.kind !== 'wait');
  }

  /**
   * Says what to do with the upstream connection now. To *hang up* is to close this side and read on. The node then
   * ends a blocked command without losing an item, which only the node can do.
   */
  get step(): 'wait' | 'hang up' | 'leave' {
    const { upstream, reason, state } = this;
    const isOverdue = state.ports.now() >= this.leaveBy;
    if (isOverdue && upstream.session.current.token !== null && upstream.phase !== 'closed') return 'leave';
    if (upstream.phase !== 'open') return 'wait';
    if (isOverdue) return 'hang up';
    const isSubscriber = state.settings.subscribed > 0 && !state.settings.isMonitor && reason !== 'unwell';
    if (upstream.blocker !== null && isSubscriber) return state.queue.sentCount === 1 ? 'leave' : 'wait';
    // A stopping node closes the upstream connection of a blocked command by itself.
    if (upstream.blocker !== null) return reason === 'stopping' || upstream.watch === 'active' ? 'wait' : 'hang up';
    return state.queue.sentCount === 0 && this.holdsRequests ? 'leave' : 'wait';
  }
}
