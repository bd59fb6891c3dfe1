/**
 * Takes in the writes of the other members for a node that has come back, and exchanges reports about that work.
 * `comeback.ts` decides when this is needed.
 *
 * The node compares the partitions that it shares with a member, and fetches the stray keys that the member holds for it.
 * Clients wait for the result, so the comparison is not throttled. What a node knows about a member holds for one link,
 * because a new link may lead to another process.
 */
import type { Output } from '../base/codec.ts';
import type { Store } from '../store/store.ts';
import type { Link } from './bus/link.ts';
import type { Peer, Peers } from './bus/peers.ts';
import { CallError, type Rpc } from './bus/rpc.ts';
import { ASK_COMEBACK, SETTLED } from './bus/rpc-types.ts';
import type { Membership } from './membership/membership.ts';
import type { Ring } from './membership/ring-state.ts';
import type { StartupGate } from './readiness/startup-gate.ts';
import type { AntiEntropy } from './repair/anti-entropy.ts';
import type { MerkleTrees } from './repair/merkle-trees.ts';

/** The part of `Cluster` that a comeback uses. */
export interface IntakeView {
  readonly self: string;
  readonly ring: Ring;
  readonly peers: Peers;
  readonly rpc: Rpc;
  readonly membership: Membership;
  readonly trees: MerkleTrees;
  readonly repair: AntiEntropy;
  readonly startupGate: StartupGate;
}

type Report = Output<typeof ASK_COMEBACK.answer>;

/** What this node knows about the member at the other end of a link. */
interface Partner {
  report: Report | null;
  /** When the member is asked for its next report, in monotonic ms. It is infinite while a request is in flight. */
  askAt: number;
  /** The digest of the ring under which this node has taken in all of the member's writes, or null. */
  takenUnder: number | null;
  isTaking: boolean;
  /** True if the last attempt to take in the member's writes has failed. */
  hasFailed: boolean;
}

/** The interval between two requests for a member's report, and their timeout, in ms. */
const POLL_MS = 100;
const REPORT_MS = 1000;

/** A member of the last release does not wait after any start, and has no report. */
const REPORT_OF_OLDER: Report = { past: SETTLED, hasTrees: true, strays: [], taken: 0, isStuck: false };

export class ComebackIntake {
  private readonly partners = new WeakMap<Link, Partner>();
  /** The members that were present at the last call of `advance`. */
  private present: readonly Peer[] = [];
  private readonly cluster: IntakeView;
  private readonly store: Store;

  /** @param past Returns what this node knows about its past, for its own reports. */
  constructor(cluster: IntakeView, store: Store, past: () => number) {
    this.cluster = cluster;
    this.store = store;
    cluster.rpc.on(ASK_COMEBACK, () => ({
      past: past(),
      hasTrees: cluster.trees.areAllReady,
      strays: cluster.repair.strays.heldPartitions,
      taken: this.present.filter((peer) => this.hasTaken(peer)).length,
      isStuck: this.isStuck,
    }));
  }

  private partnerOf({ link }: Peer): Partner {
    const fresh = { report: null, askAt: 0, takenUnder: null, isTaking: false, hasFailed: false };
    return link === null ? fresh : this.partners.getOrInsert(link, fresh);
  }

  /** Returns the member's latest report on its present link, or null if there has been none. */
  reportOf(peer: Peer): Report | null {
    return this.partnerOf(peer).report;
  }

  /** Returns true if the member should be asked for a new report. */
  isDue(peer: Peer, now: number): boolean {
    return now >= this.partnerOf(peer).askAt;
  }

  /** Resolves when the member has reported, or the request has failed. */
  async ask(peer: Peer, now: number): Promise<void> {
    const partner = this.partnerOf(peer);
    partner.askAt = Number.POSITIVE_INFINITY;
    partner.report = await this.cluster.rpc
      .call(peer, ASK_COMEBACK, null, REPORT_MS)
      .catch((error) => (error instanceof CallError && error.isUnknown ? REPORT_OF_OLDER : partner.report));
    partner.askAt = now + POLL_MS;
  }

  /**
   * Begins to take in the writes of the present members, and returns how far all of them have got:
   *
   * - `done`: this node has the writes of all of them, and so has each one that is not settled.
   * - `busy`: a node is still at work.
   * - `stuck`: all that is left has failed before.
   */
  advance(present: readonly Peer[]): 'done' | 'busy' | 'stuck' {
    const { trees, ring, self } = this.cluster;
    this.present = present;
    const hasTrees = trees.areAllReady || trees.hurry(this.partitions());
    for (const peer of present) if (hasTrees && peer.isHealthy) this.take(peer);
    const others = present.length - Number(!ring.isOwner(self));
    const unfinished = present
      .map((peer) => this.reportOf(peer))
      .filter((report) => report === null || (report.past !== SETTLED && report.taken < others));
    const hasAll = this.lacking(present).length === 0;
    if (hasAll && unfinished.length === 0) return 'done';
    return (hasAll || this.isStuck) && unfinished.every((report) => report?.isStuck) ? 'stuck' : 'busy';
  }

  /** Returns the ids of those of the members whose writes this node has not taken in. */
  lacking(present: readonly Peer[]): string[] {
    return present.filter((peer) => !this.hasTaken(peer)).map(({ id }) => id);
  }

  /** True if this node has taken in all that it can: each attempt has ended, perhaps with a failure. */
  private get isStuck(): boolean {
    return this.present.length > 0 && this.present.every((x) => this.hasTaken(x) || this.partnerOf(x).hasFailed);
  }

  private hasTaken(peer: Peer): boolean {
    return this.partnerOf(peer).takenUnder === this.cluster.ring.digest();
  }

  private partitions(): number[] {
    return Array.from({ length: this.cluster.ring.partitions }, (_, p) => p);
  }

  private take(peer: Peer): void {
    const partner = this.partnerOf(peer);
    if (partner.isTaking || !partner.report?.hasTrees || this.hasTaken(peer)) return;
    const digest = this.cluster.ring.digest();
    partner.isTaking = true;
    this.fetchFrom(peer, new Set(partner.report.strays))
      .then(() => {
        partner.takenUnder = digest;
        partner.hasFailed = false;
      })
      .catch(() => {
        partner.hasFailed = true;
      })
      .finally(() => {
        partner.isTaking = false;
      });
  }

  /** Resolves when this node has all that the member holds of this node's partitions. */
  private async fetchFrom(peer: Peer, strays: ReadonlySet<number>): Promise<void> {
    const { ring, repair, self } = this.cluster;
    const own = this.partitions().filter((p) => ring.homes(p).includes(self));
    const left = new Set(own.filter((p) => strays.has(p) || ring.homes(p).includes(peer.id)));
    // A round also fails if only the member can't take this node's keys, so the rest is fetched in one direction.
    const onSame = (p: number) => void left.delete(p);
    await repair.runRound(peer, (work) => work(), undefined, onSame).catch(() => {});
    // A node whose disk refuses writes can't fetch keys. The other members coordinate for it, and have its writes.
    for (const p of left) if (this.store.journal.failure === null) await repair.transfers.fetchAll(peer, p);
  }
}
