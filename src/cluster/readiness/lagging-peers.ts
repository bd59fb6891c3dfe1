/**
 * Tracks the nodes that should not coordinate, and shares that list with all peers.
 *
 * The typical case is a node that is reachable again after an outage. It lacks the writes made in the meantime and is
 * busy receiving them, so as a coordinator it would keep clients waiting and have most of its commands rolled back.
 * `AvoidReason` lists the other cases.
 *
 * Each node reports the nodes that it would avoid in a `LAGGING` message, which carries the ids but not the reasons.
 * While any healthy node reports a node, other replicas coordinate that node's keys if they can
 * (`cluster/replication/routes`).
 */

import { tunable } from '../../base/tunable.ts';
import { LAGGING } from '../bus/messages.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';
import { PeerFact } from '../events/peer-fact.ts';

/**
 * Why a node should not coordinate.
 *
 * - `many-hints`: this node holds many hints for it, so it lacks many writes and is busy receiving them.
 * - `starting`: it has started or stalled, and does not serve yet.
 * - `stopping`: it is about to stop.
 * - `slow-disk`: its journal is slow.
 * - `dead-link`: it is one end of a dead link (`dead-links`).
 */
export type AvoidReason = 'many-hints' | 'starting' | 'stopping' | 'slow-disk' | 'dead-link';

interface Deps {
  peers: Peers;
  messages: Pick<MessageHandlers, 'on'>;
  hints: { byOwner(): Iterable<[owner: string, count: number]> };
  readiness: { localReasonsToAvoid(): Map<string, AvoidReason>; invalidateRoutes(): void; expectHandover(): void };
}

/** A node is avoided once it is owed `MANY_HINTS` hints, and until it is owed fewer than `FEW_HINTS`. */
const MANY_HINTS = tunable('lagging-many-hints', 1000, 4);
const FEW_HINTS = tunable('lagging-few-hints', 100, 1);

export class LaggingPeers {
  private readonly deps: Deps;
  /** The nodes that this node reports, each with the reason that applied when the report was made. */
  private ownReport: ReadonlyMap<string, AvoidReason> = new Map();
  private hadDeadLinks = false;
  private readonly reports: PeerFact<typeof LAGGING.payload>;

  constructor(deps: Deps) {
    this.deps = deps;
    this.reports = new PeerFact(
      { messages: deps.messages, type: LAGGING },
      {
        peers: () => deps.peers.byId.values(),
        own: () => (this.ownReport.size > 0 ? [...this.ownReport.keys()] : undefined),
        onHeard: (peer, ids) => {
          if (ids.length === 0) this.reports.forget(peer);
          this.onChange();
        },
      },
    );
  }

  /** Returns true if this node or a healthy peer reports the node. */
  has(id: string): boolean {
    if (this.ownReport.has(id)) return true;
    for (const reporter of this.reports.heard.keys()) if (this.isReportedBy(reporter, id)) return true;
    return false;
  }

  /** Returns true if one node reports another. An unreachable peer can't retract its report, so that is ignored. */
  isReportedBy(reporter: string, id: string): boolean {
    const { peers } = this.deps;
    if (reporter === peers.self) return this.ownReport.has(id);
    return !!this.reports.heard.get(reporter)?.includes(id) && peers.isHealthy(reporter);
  }

  /** A dead link that comes or goes moves partitions between nodes that run, so they hand them over. */
  private onChange(): void {
    const { readiness } = this.deps;
    // An end of a dead link reports itself together with the other end.
    const hasDeadLinks =
      this.ownReport.values().some((reason) => reason === 'dead-link') ||
      this.reports.heard.entries().some(([reporter, ids]) => ids.length > 1 && ids.includes(reporter));
    if (hasDeadLinks || this.hadDeadLinks) readiness.expectHandover();
    this.hadDeadLinks = hasDeadLinks;
    readiness.invalidateRoutes();
  }

  get isEmpty(): boolean {
    return this.ownReport.size === 0 && this.reports.heard.size === 0;
  }

  /** Recomputes this node's report, and sends it to all peers if the set of nodes has changed. */
  sweep(): void {
    const { hints, readiness } = this.deps;
    const previous = this.ownReport;
    const report = readiness.localReasonsToAvoid();
    for (const [id, count] of hints.byOwner()) {
      const threshold = previous.has(id) ? FEW_HINTS : MANY_HINTS;
      if (threshold.isReachedBy(count) && !report.has(id)) report.set(id, 'many-hints');
    }
    const hasSameNodes = report.size === previous.size && [...report.keys()].every((id) => previous.has(id));
    if (hasSameNodes) return;
    this.ownReport = report;
    this.onChange();
    void this.reports.tell([...report.keys()]);
  }

  onLinkUp(peer: Peer): void {
    this.sweep();
    this.reports.onLinkUp(peer);
  }

  onLinkDown(peer: Peer): void {
    if (this.reports.forget(peer)) this.deps.readiness.invalidateRoutes();
  }
}
