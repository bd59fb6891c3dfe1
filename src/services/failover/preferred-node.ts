/**
 * Names the node that clients should use while the cluster has a lead (`cluster/replication/single-coordinator`). Any
 * other node must forward their commands.
 *
 * The *preferred node* is the one that coordinates, but it changes more slowly, because each change moves all clients.
 * A node that fails is replaced at once. A node that returns is preferred again only after a delay, which doubles with
 * each failure (flap damping). Each node decides for itself, and nothing about data depends on the result.
 */
import type { Cluster } from '../../cluster/cluster.ts';

/** The first and the longest time in ms for which a node that has returned must coordinate before it is preferred. */
export const FIRST_DELAY_MS = 10_000;
export const MAX_DELAY_MS = 40_000;
/** The delay is the first one again after this many ms without a failure. */
export const CALM_MS = 600_000;
/** A preferred node that runs, but has not coordinated for this many ms, has failed too. */
export const ABSENCE_MS = 2000;

export type ClusterView = Pick<Cluster, 'self' | 'ring' | 'routes' | 'peers' | 'stopping' | 'readiness'>;

/** Returns true if one node coordinates the keys of all members. */
export function hasLead({ ring }: Pick<Cluster, 'ring'>): boolean {
  return ring.hasLead && ring.members.length > 1 && ring.members.length <= ring.n;
}

/** Returns the node that coordinates all keys at the moment, or null if the cluster has no lead. */
export function leadOf(cluster: ClusterView): string | null {
  const route = hasLead(cluster) ? cluster.routes.of(0) : null;
  return route === null || route.isUnreachable ? null : (route.coordinator?.id ?? cluster.self);
}

export class PreferredNode {
  id: string | null = null;
  /** The fit node that coordinates, and the monotonic time in ms since which it has done so. */
  private candidate: string | null = null;
  private candidateSince = 0;
  /** For each node that has failed while it was preferred or about to be, its delay and the time of that failure. */
  private readonly failures = new Map<string, { delayMs: number; at: number }>();
  private readonly cluster: ClusterView;

  constructor(cluster: ClusterView) {
    this.cluster = cluster;
  }

  /** The server calls this every `CRON_MS`, with the monotonic time. */
  update(now: number): void {
    const { cluster } = this;
    if (!hasLead(cluster)) this.id = this.candidate = null;
    // After a start or a stall, a node knows nothing about its peers.
    if (!hasLead(cluster) || cluster.readiness.isStarting) return;
    const lead = leadOf(cluster);
    const candidate = lead !== null && this.isRunning(lead) ? lead : null;
    if (candidate !== this.candidate) {
      if (this.candidate !== null && this.candidate !== this.id && !this.precedes(candidate, this.candidate))
        this.noteFailure(this.candidate, now);
      [this.candidate, this.candidateSince] = [candidate, now];
    }
    const { id } = this;
    if (id === null || id === candidate) this.id = candidate;
    else if (!this.isRunning(id)) this.replace(id, now);
    else if (candidate !== null) {
      const ms = now - this.candidateSince;
      if (this.precedes(candidate, id)) this.id = ms >= this.delayOf(candidate) ? candidate : id;
      else if (ms >= ABSENCE_MS) this.replace(id, now);
    }
  }

  private isRunning(id: string): boolean {
    const { ring, peers, stopping } = this.cluster;
    return ring.isMember(id) && peers.isHealthy(id) && !stopping.has(id);
  }

  /** Returns true if `id` coordinates rather than `other` while both are fit. */
  private precedes(id: string | null, other: string): boolean {
    const order = this.cluster.ring.preferenceList(0);
    return id !== null && order.indexOf(id) < order.indexOf(other);
  }

  private delayOf(id: string): number {
    return this.failures.get(id)?.delayMs ?? FIRST_DELAY_MS;
  }

  private replace(failed: string, now: number): void {
    this.noteFailure(failed, now);
    this.id = this.candidate;
  }

  private noteFailure(id: string, now: number): void {
    for (const [other, { at }] of this.failures) if (now - at >= CALM_MS) this.failures.delete(other);
    const delayMs = this.failures.has(id) ? Math.min(MAX_DELAY_MS, 2 * this.delayOf(id)) : FIRST_DELAY_MS;
    this.failures.set(id, { delayMs, at: now });
  }
}
