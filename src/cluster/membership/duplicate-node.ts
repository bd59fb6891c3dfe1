/**
 * Handles two servers that run with the same node id, which happens when somebody copies a data directory. The server
 * that already has links to the peers keeps them. The peers refuse the other server, which then *gives way*: it closes
 * its links and serves nothing until it is restarted.
 *
 * Each start of a node is a numbered *generation*. A node is *superseded* when its peers know a later generation of it,
 * which means that either a duplicate is running or the node's disk was rolled back.
 */
import type { MembershipDeps } from './membership-deps.ts';

/** Two reports of a later generation count as the same incident if they are at most this many ms apart. */
const SUPERSEDED_MS = 60_000;
/**
 * A node gives way after this many reports of a later generation in one incident, because a duplicate must be
 * outbidding each of its new generations. A rolled-back disk causes only one report for each generation that peers
 * remember.
 */
const MAX_SUPERSEDED = 5;
/**
 * A node gives way after its peers have preferred another server with the same node id for this many ms. Until then,
 * the other server may just be this node's previous process, which is still shutting down.
 */
export const TWIN_TIMEOUT_MS = 5000;
/** The largest random increment of a new generation number. It keeps two duplicates from choosing the same number. */
const GENERATION_LEAP = 1000;

export class DuplicateNode {
  /** True if this server has stopped serving because another server runs with the same node id. */
  hasGivenWay = false;
  private readonly onGiveWay: () => void;
  private readonly deps: MembershipDeps;
  private supersededAt = Number.NEGATIVE_INFINITY;
  private timesSuperseded = 0;
  /** True while a new generation is being saved. */
  private isRenewing = false;
  /** The monotonic time in ms since which peers have preferred a duplicate to this server, or null if they do not. */
  private displacedSince: number | null = null;

  constructor(deps: MembershipDeps, onGiveWay: () => void) {
    this.onGiveWay = onGiveWay;
    this.deps = deps;
  }

  /** Handles a report that peers know a later generation of this node. Begins a higher generation, or gives way. */
  onSuperseded(generation: number): void {
    if (this.hasGivenWay || this.isRenewing) return;
    const { clock, log, random } = this.deps;
    const now = clock.monotonic();
    if (now - this.supersededAt > SUPERSEDED_MS) {
      this.timesSuperseded = 0;
      log.error(
        { generation },
        'peers know a later session of this node: its disk was rolled back, or another server runs with a copy of its data directory. ' +
          'This server continues with a new session; if there is another server, stop one of them and start it with an empty directory',
      );
    }
    this.supersededAt = now;
    if (++this.timesSuperseded < MAX_SUPERSEDED) this.renew(generation + Math.floor(random.next() * GENERATION_LEAP));
    else this.giveWay();
  }

  private renew(generation: number): void {
    this.isRenewing = true;
    this.deps.renewGeneration(generation).finally(() => {
      this.isRenewing = false;
    });
  }

  /** Handles a peer's refusal to link with this server because it is linked to another one with the same node id. */
  onTwinFound(generation: number): void {
    // Both servers may be writing under the same actor id. A new generation gives this server an actor of its own.
    if (this.displacedSince === null && !this.isRenewing) this.renew(generation);
    this.displacedSince ??= this.deps.clock.monotonic();
  }

  step(isLinked: boolean): void {
    if (this.displacedSince === null || this.hasGivenWay) return;
    if (isLinked) this.displacedSince = null;
    else if (this.deps.clock.monotonic() - this.displacedSince > TWIN_TIMEOUT_MS) this.giveWay();
  }

  private giveWay(): void {
    this.hasGivenWay = true;
    this.deps.log.error(
      {},
      'another server runs with the identity of this node: one of them has a copy of the data directory. ' +
        'This server has stopped serving. Stop it, and start it with an empty directory',
    );
    this.deps.bus.retire();
    this.onGiveWay();
  }
}
