/**
 * A member's side of joining (paper 4.8): it gives the asker the charter and the layout, and with `cluster-auto-join
 * yes` commits a layout that has it in, in place of its former self if it has one (`member-replacement`).
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Timer } from '../../ports/clock.ts';
import { claiming } from '../../ring/claim.ts';
import { canonicalMembers } from '../../ring/layout.ts';
import type { Peer } from '../bus/peers.ts';
import { type JoinRequest, readRequest, writeAnswer } from './join-message.ts';
import { othersHaveAll, predecessorOf, SILENT_MS } from './member-replacement.ts';
import type { Membership, MembershipDeps } from './membership.ts';

/** Nodes that ask within this time join with one layout, in ms. */
const JOIN_BATCH_MS = 150;

export class JoinAcceptor {
  private readonly deps: MembershipDeps;
  private readonly membership: Membership;
  private readonly joiners = new Map<string, JoinRequest>();
  /** For joiners that have a namesake: since when they ask, in monotonic ms. */
  private readonly askedAt = new Map<string, number>();
  private isStopped = false;
  /** Set until the layout is worked out. */
  private timer: Timer | null = null;

  constructor(deps: MembershipDeps, membership: Membership) {
    this.deps = deps;
    this.membership = membership;
  }

  stop(): void {
    this.isStopped = true;
    this.timer?.cancel();
  }

  onJoinRequest(peer: Peer, r: ByteReader, w: ByteWriter): void {
    const { membership } = this;
    const { ring } = membership;
    const request = readRequest(r);
    const { id } = canonicalMembers([{ ...request.member, weight: 1 }])[0];
    if (id !== peer.id) throw new Error('a node asks for itself');
    if (ring.layout === null || membership.isExpelled) throw new Error('the node that was asked belongs to no cluster');
    if (request.partitions !== ring.partitions)
      throw new Error(`the cluster has ${ring.partitions} partitions: set cluster-partitions ${ring.partitions}`);
    if (membership.hasExpelled(id))
      throw new Error('this node was expelled: it can join again with an empty directory');
    const { identity, keys } = this.deps.store;
    if (membership.clusterMerge.isChanging) throw new Error('the node that was asked is busy with another one');
    if (request.databases.some((db) => (keys.databases[db]?.floor ?? 0) >= Math.max(1, request.since)))
      throw new Error(membership.clusterMerge.makeRoomFor(id));
    const isNew = request.wantsMembership && !ring.isMember(id) && !membership.isLeaving(id) && membership.isMember;
    const { replaces, delay } = isNew ? this.judgeReplacement(request) : { replaces: null, delay: '' };
    if (isNew && delay === '') {
      this.joiners.set(id, request);
      this.admitSoon();
    }
    writeAnswer(w, ring, {
      charter: identity,
      replacesMember: replaces !== null,
      whyDelayed: delay,
      names: membership.addressBook.names,
    });
  }

  /** Whose place the joiner takes, and why it has to wait for that. */
  private judgeReplacement({ member, name }: JoinRequest): { replaces: string | null; delay: string } {
    const { membership } = this;
    const { ring, addressBook } = membership;
    const members = ring.layout!.members.map((m) => ({
      ...(membership.memberOf(m.id) ?? m),
      name: addressBook.names.get(m.id) ?? '',
    }));
    const former = predecessorOf({ ...member, name: name || this.deps.seeds.nameOf(member.bus) }, members);
    if (former === null || former === membership.self) return { replaces: null, delay: '' };
    const now = this.deps.clock.monotonic();
    const askedAt = this.askedAt.get(member.id) ?? now;
    this.askedAt.set(member.id, askedAt);
    const silentMs = membership.lastHeard.silentMs(former);
    // what is heard of it later than this can't have been under way when the joiner came
    if (now - silentMs > askedAt + SILENT_MS) return { replaces: null, delay: '' };
    const who = `member ${former.slice(0, 8)} has the name of this node`;
    if (silentMs < SILENT_MS) return { replaces: former, delay: `${who}, and was heard of a moment ago` };
    if (othersHaveAll(former, ring, (id) => this.deps.peers.isHealthy(id) && !membership.hasExpelled(id)))
      return { replaces: former, delay: '' };
    const advice = `start the other members, or give it up with gramme plan --remove ${former.slice(0, 8)}`;
    return { replaces: former, delay: `${who}, and no other home of some of its partitions is up: ${advice}` };
  }

  private admitSoon(): void {
    this.timer ??= this.deps.timers.after(JOIN_BATCH_MS, async () => {
      await this.admitJoiners().catch((error) =>
        this.deps.log.warn({ error: String(error) }, 'no layout could be made'),
      );
      this.timer = null;
      if (this.joiners.size > 0 && !this.isStopped) this.admitSoon();
    });
  }

  /** Commits a layout with all nodes that have asked. If things change while it is worked out, they ask again. */
  private async admitJoiners(): Promise<void> {
    const { membership } = this;
    const { layout, n } = membership.ring;
    const asked = [...this.joiners.values()];
    this.joiners.clear();
    if (layout === null || !membership.isMember) return;
    const admitted = asked
      .map((request) => ({ request, ...this.judgeReplacement(request) }))
      .filter(({ request, delay }) => delay === '' && !membership.ring.isMember(request.member.id));
    // whether a second member may be given up depends on the first
    const replacing = admitted.find(({ replaces }) => replaces !== null);
    const joining = admitted.filter((x) => x.replaces === null || x === replacing).map(({ request }) => request.member);
    if (joining.length === 0) return;
    const members = [...layout.members.filter(({ id }) => id !== replacing?.replaces), ...joining];
    const next = await this.deps.store.scheduler.tasks.layout.runInSlices(claiming(layout, members, { n }));
    if (this.isStopped || membership.ring.layout !== layout || !membership.isMember) return;
    if (replacing !== undefined) {
      const { replaces, delay } = this.judgeReplacement(replacing.request);
      if (replaces !== replacing.replaces || delay !== '') return;
      membership.expel(replaces!, `node ${replacing.request.member.id.slice(0, 8)}, which has come in its place`);
    }
    for (const { id } of joining) this.askedAt.delete(id);
    this.deps.log.info({ version: next.version, members: members.length }, 'new members: a new layout');
    membership.advance(next);
  }
}
