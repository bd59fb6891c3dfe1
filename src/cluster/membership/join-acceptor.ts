/**
 * Handles JOIN requests from nodes that want to enter the cluster (Dynamo paper, 4.8); `join.ts` sends them. The
 * response carries the charter (the id and token key that all nodes share) and the layout (the assignment of partitions
 * to members). If the joining node has `cluster-auto-join yes`, this node also commits a layout that includes it. A
 * node that has lost its disk takes the place of the member that it used to be (see `member-replacement.ts`).
 */

import type { ByteWriter } from '../../base/bytes.ts';
import type { Timer } from '../../ports/clock.ts';
import { claiming } from '../../ring/claim.ts';
import type { Layout, Member } from '../../ring/layout.ts';
import { canonicalMembers } from '../../ring/layout.ts';
import { BUS_VERSION } from '../bus/handshake.ts';
import type { Peer } from '../bus/peers.ts';
import type { AddressBook } from '../discovery/address-book.ts';
import type { ClusterMerge } from './cluster-merge.ts';
import { type JoinRequest, writeAnswer } from './join-message.ts';
import type { LastHeard } from './last-heard.ts';
import { othersHaveAll, predecessorOf, SILENT_MS } from './member-replacement.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that the acceptor uses. */
export interface AcceptorView {
  readonly ring: Ring;
  readonly isExpelled: boolean;
  readonly clusterMerge: ClusterMerge;
  readonly isMember: boolean;
  readonly addressBook: AddressBook;
  readonly self: string;
  readonly lastHeard: LastHeard;
  hasExpelled(id: string): boolean;
  isLeaving(id: string): boolean;
  readonly requests: { lacksMajority(): boolean };
  memberOf(id: string): Member | null;
  expel(id: string, by: string): void;
  advance(layout: Layout, n?: number): void;
}

/** Nodes whose join requests arrive within this many ms are added in a single layout change. */
const JOIN_BATCH_MS = 150;

/** The refusal of a node that was started with the configuration of a running member. The node recognizes this text. */
export const ADDRESS_IN_USE = 'a running member announces the same name and address as this node';
/** Any node may announce this host before it has learned its address. */
const DEFAULT_HOST = /^(127\.0\.0\.1|\[::1\]):/;

export class JoinAcceptor {
  private readonly deps: MembershipDeps;
  private readonly membership: AcceptorView;
  private readonly joiners = new Map<string, JoinRequest>();
  /** For each joining node with the same stable name as a member: the monotonic time of its first request, in ms. */
  private readonly askedAt = new Map<string, number>();
  private isStopped = false;
  /** The timer for the next batch of joining nodes. It stays set until that batch's layout has been computed. */
  private timer: Timer | null = null;

  constructor(deps: MembershipDeps, membership: AcceptorView) {
    this.deps = deps;
    this.membership = membership;
  }

  stop(): void {
    this.isStopped = true;
    this.timer?.cancel();
  }

  onJoinRequest(peer: Peer, request: JoinRequest, w: ByteWriter): void {
    const { membership } = this;
    const { ring } = membership;
    const { id } = canonicalMembers([{ ...request.member, weight: 1 }])[0];
    if (id !== peer.id) throw new Error('the join request names a node other than its sender');
    if (ring.layout === null || membership.isExpelled) throw new Error('the contacted node belongs to no cluster');
    if (request.partitions !== ring.partitions)
      throw new Error(`the cluster has ${ring.partitions} partitions: set cluster-partitions ${ring.partitions}`);
    if (membership.hasExpelled(id))
      throw new Error('this node was expelled: it can join again with an empty directory');
    const { identity, keys } = this.deps.store;
    if (peer.link!.version < BUS_VERSION && !keys.groups.colocation.isEmpty)
      throw new Error('the cluster has colocated keys, which this release does not know: upgrade this node');
    if (membership.clusterMerge.isChanging)
      throw new Error('the contacted node is busy merging clusters or lifting its flush floors');
    if (request.databases.some((db) => (keys.databases[db]?.floor ?? 0) >= Math.max(1, request.since)))
      throw new Error(membership.clusterMerge.makeRoomFor(id));
    const isNew = request.wantsMembership && !ring.isMember(id) && !membership.isLeaving(id) && membership.isMember;
    const { replaces, delay } = isNew ? this.judgeReplacement(request) : { replaces: null, delay: '' };
    if (delay === ADDRESS_IN_USE) throw new Error(delay);
    if (isNew && replaces === null && membership.requests.lacksMajority())
      throw new Error('the contacted node reaches no majority of the members');
    const whyDelayed = isNew && replaces === null ? this.deps.whyGrowthWaits() : delay;
    if (isNew && whyDelayed === '') {
      this.joiners.set(id, request);
      this.admitSoon();
    }
    writeAnswer(w, ring, {
      charter: identity,
      replacesMember: replaces !== null,
      whyDelayed,
      names: membership.addressBook.names,
    });
  }

  /**
   * Decides whether the joining node replaces a member with the same stable name. Returns that member's id or null, and
   * in `delay` the reason why the replacement must wait, or '' if it need not.
   */
  private judgeReplacement({ member, name }: JoinRequest): { replaces: string | null; delay: string } {
    const { membership } = this;
    const { ring, addressBook } = membership;
    const members = ring.layout!.members.map((m) => ({
      ...(membership.memberOf(m.id) ?? m),
      name: addressBook.names.get(m.id) ?? '',
    }));
    const former = predecessorOf({ ...member, name: name || this.deps.seeds.nameOf(member.bus) }, members);
    if (former === null) return { replaces: null, delay: '' };
    // Nobody could dial a node that has the address of a running member.
    const hasItsAddress = members.find(({ id }) => id === former)!.bus === member.bus && !DEFAULT_HOST.test(member.bus);
    const besideRunningMember = { replaces: null, delay: hasItsAddress ? ADDRESS_IN_USE : '' };
    if (former === membership.self) return besideRunningMember;
    const now = this.deps.clock.monotonic();
    const askedAt = this.askedAt.get(member.id) ?? now;
    this.askedAt.set(member.id, askedAt);
    const silentMs = membership.lastHeard.silentMs(former);
    // A sign of life this long after the first join request cannot be a delayed message. The member is still running,
    // so the joining node is a different node and replaces nobody.
    if (now - silentMs > askedAt + SILENT_MS) return besideRunningMember;
    const who = `member ${former.slice(0, 8)} has the same stable name as this node`;
    if (silentMs < SILENT_MS) return { replaces: former, delay: `${who}, and was still alive a moment ago` };
    const isUp = (id: string) => this.deps.peers.isHealthy(id) && !membership.hasExpelled(id);
    if (othersHaveAll(former, ring, isUp, this.deps.writeMin())) return { replaces: former, delay: '' };
    const advice = `start the members with their data, or remove that member with gramme plan --remove ${former.slice(0, 8)}`;
    return {
      replaces: former,
      delay: `${who}, and some of its partitions have too few other replicas that are up: ${advice}`,
    };
  }

  private admitSoon(): void {
    this.timer ??= this.deps.timers.after(JOIN_BATCH_MS, async () => {
      await this.admitJoiners().catch((error) =>
        this.deps.log.warn(
          { error: String(error) },
          'no layout could be computed for the joining nodes; they will try again',
        ),
      );
      this.timer = null;
      if (this.joiners.size > 0 && !this.isStopped) this.admitSoon();
    });
  }

  /**
   * Commits a layout that adds the waiting nodes. If the membership changes while the layout is being computed, the
   * result is discarded and the nodes repeat their requests.
   */
  private async admitJoiners(): Promise<void> {
    const { membership } = this;
    const { layout, n } = membership.ring;
    // A request may be older than its node's admission and its wish to leave again.
    const asked = [...this.joiners.values()].filter(({ member }) => !membership.isLeaving(member.id));
    this.joiners.clear();
    if (layout === null || !membership.isMember) return;
    const admitted = asked
      .map((request) => ({ request, ...this.judgeReplacement(request) }))
      .filter(({ request, delay }) => delay === '' && !membership.ring.isMember(request.member.id));
    // Replace at most one member per layout, because expelling one member can make it unsafe to expel another.
    const replacing = admitted.find(({ replaces }) => replaces !== null);
    const joining = admitted.filter((x) => x.replaces === null || x === replacing).map(({ request }) => request.member);
    if (joining.length === 0) return;
    const members = [...layout.members.filter(({ id }) => id !== replacing?.replaces), ...joining];
    const next = await this.deps.store.scheduler.tasks.layout.runInSlices(claiming(layout, members, { n }));
    if (this.isStopped || membership.ring.layout !== layout || !membership.isMember) return;
    if (replacing !== undefined) {
      const { replaces, delay } = this.judgeReplacement(replacing.request);
      if (replaces !== replacing.replaces || delay !== '') return;
      membership.expel(replaces!, `node ${replacing.request.member.id.slice(0, 8)}, which replaces it`);
    }
    for (const { id } of joining) this.askedAt.delete(id);
    this.deps.log.info(
      { version: next.version, members: members.length },
      'publishing a new layout that adds the joining nodes',
    );
    membership.advance(next);
  }
}
