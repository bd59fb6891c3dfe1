/**
 * Settles the forwarded commands of a coordinator that is lost. Their outcome comes from the other members
 * (`fencing.ts`), and each command then gets its reply, is sent again, or fails.
 */
import { assert } from '../../base/assert.ts';
import { hash32 } from '../../base/hash.ts';
import { maxOf } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Route } from '../../cluster/replication/routes.ts';
import type { Client } from '../../connection/client.ts';
import { NO_READS, splitReads } from './backup-reply.ts';
import type { FenceResult, Fencing } from './fencing.ts';
import { MAY_BE_DONE, OVERTAKEN } from './forward-frame.ts';
import { FENCING, type PendingCommand, type PendingCommands, SENT } from './pending-commands.ts';
import { outcomeOf } from './retry-policy.ts';

/** A command that was fenced this many times is not fenced again on mere suspicion of its coordinator. */
const MAX_FENCES = 2;

/** The part of `ForwardSender` that holds the commands and acts on their outcomes. */
export interface Sender {
  readonly pending: PendingCommands;
  readonly stats: { inDoubt: number };
  readonly tag: number;
  readonly lastId: number;
  keysOf(forwarded: PendingCommand): Set<string>;
  routesOf(forwarded: PendingCommand): Route[];
  onRanAtPeer(forwarded: PendingCommand, reply: Buffer): void;
  deliverReply(forwarded: PendingCommand, reply: Buffer): void;
  requeue(forwarded: PendingCommand): void;
}

export class FencedCommands {
  private readonly sender: Sender;
  private readonly cluster: Pick<Cluster, 'readiness'>;
  private readonly fencing: Fencing;

  constructor(sender: Sender, cluster: Pick<Cluster, 'readiness'>, fencing: Fencing) {
    this.sender = sender;
    this.cluster = cluster;
    this.fencing = fencing;
  }

  /** Fences the commands that were sent to a peer, because its link has closed or it is suspected of having failed. */
  onPeerLost(peer: Peer): void {
    if (peer.link !== null) {
      // If this node has just stalled, the peer's replies may be waiting unread in the socket.
      if (this.cluster.readiness.isStarting) return;
      // A command that was already fenced twice may itself be what stalls its coordinators, so keep waiting for it.
      for (const forwarded of this.sender.pending.atPeers.values())
        if (forwarded.peer === peer && forwarded.fences >= MAX_FENCES) return;
    }
    this.fence(peer);
  }

  /**
   * Fences the commands that wait for a peer's reply, except commands on key groups. A reply from the peer is still
   * accepted until the other members have responded.
   * @param upTo The highest command number to fence.
   */
  fence(peer: Peer, upTo = this.sender.lastId): void {
    const isFenced = (forwarded: PendingCommand) =>
      forwarded.peer === peer && forwarded.state === SENT && forwarded.id <= upTo && forwarded.groupLink === null;
    const fenced = this.sender.pending.sent(isFenced);
    for (const forwarded of fenced) {
      this.sender.pending.transition(forwarded, FENCING);
      forwarded.fences++;
      if (forwarded.connection !== null) forwarded.connection.underWay.hasBarrier = true;
    }
    // A read can be retried at once, unless its connection has sent a later write, whose outcome must be known first.
    const lastWrite = new Map(
      fenced.filter((forwarded) => forwarded.isWrite).map((forwarded) => [forwarded.connection, forwarded.id]),
    );
    const needsOutcome = (forwarded: PendingCommand) =>
      forwarded.isWrite || (forwarded.connection !== null && forwarded.id < (lastWrite.get(forwarded.connection) ?? 0));
    const uncertain = fenced.filter(needsOutcome);
    const ids = uncertain.map((forwarded) => forwarded.id);
    const reads = fenced.filter((forwarded) => !needsOutcome(forwarded)).map((forwarded) => forwarded.id);
    const takers = new Map(uncertain.map((forwarded) => [forwarded.id, this.takersOf(forwarded)]));
    if (ids.length > 0)
      void this.fencing
        .ask(peer, this.sender.tag, ids, uncertain[0].at, (id) => takers.get(id)!)
        .then((result) => this.settleFenced(peer, ids, result));
    this.settleFenced(peer, reads, { replies: new Map(), takers: new Map(), completed: new Set(), completeSince: 0 });
  }

  /** Returns the number of members that must have a fenced write, so that its reply counts without a completion. */
  private takersOf(forwarded: PendingCommand): number {
    if (forwarded.isDropped) return Number.POSITIVE_INFINITY;
    return Math.max(
      forwarded.stamp === null ? 1 : 2,
      maxOf(this.sender.routesOf(forwarded).map((route) => route.write.min)),
    );
  }

  /**
   * Resolves fenced commands from the members' responses. Each command gets the reply of its run, is sent again, or
   * fails. The commands are visited newest first, because a command must not be retried after a later write of its
   * connection to the same key.
   */
  private settleFenced(
    peer: Peer,
    ids: readonly number[],
    { replies, takers, completed, completeSince }: FenceResult,
  ): void {
    /** The keys of later writes that have or may have taken effect, each prefixed with the connection's id. */
    const written = new Set<string>();
    /** The connections with a later script that has or may have taken effect, on keys that are not known. */
    const scripted = new Set<Client>();
    /** What the writes of sessions have taken along: the replies of earlier reads, and the hashes of their own keys. */
    const [told, hashes] = [new Map<string, Buffer>(), new Set<string>()];
    for (const id of ids.toReversed()) {
      const forwarded = this.sender.pending.findAt(peer, id);
      if (forwarded === undefined) continue;
      assert(forwarded.groupLink === null, 'a command on a key group is never fenced');
      // A command without a connection gets a prefix of its own, which no connection id can equal.
      const own = (name: string | number) => `${forwarded.connection?.serial ?? -id}:${name}`;
      const keys = [...this.sender.keysOf(forwarded)];
      const minTakers = completed.has(id) ? 0 : this.takersOf(forwarded);
      const hasWritten = forwarded.isWrite && !breaks.resendsBlindly;
      const outcome = hasWritten ? outcomeOf(forwarded, replies.get(id) ?? [], completeSince, minTakers) : 'again';
      assert(
        outcome !== 'again' || !hasWritten || !replies.get(id)?.length,
        'a write that a member has accepted is never sent again',
      );
      if (outcome !== 'again') {
        if (outcome === 'unknown') this.sender.stats.inDoubt++;
        const [earlier, backup] = outcome === 'unknown' ? [NO_READS, null] : splitReads(outcome);
        for (const { sequence, reply } of earlier.reads) told.set(own(sequence), reply);
        for (const hash of earlier.written) hashes.add(own(hash));
        for (const key of keys) written.add(own(key));
        const isUnlisted = forwarded.usesAnyKey && earlier.written.length === 0;
        if (isUnlisted && forwarded.connection !== null) scripted.add(forwarded.connection);
        // The coordinator may drop the write, so `WAIT` must also know a member that has accepted it.
        if (takers.has(id)) forwarded.written?.addHolder(takers.get(id)!, true);
        this.sender.onRanAtPeer(forwarded, backup === null ? MAY_BE_DONE : forwarded.adoptBackup(backup));
        continue;
      }
      const reply = forwarded.stamp?.isPart === false ? told.get(own(forwarded.stamp.sequence)) : undefined;
      const isWritten = (key: string) => written.has(own(key)) || hashes.has(own(hash32(key)));
      const isOvertaken = scripted.has(forwarded.connection!) || keys.some(isWritten);
      if (reply !== undefined) this.sender.deliverReply(forwarded, reply);
      else if (isOvertaken && forwarded.earlyReply === null) this.sender.deliverReply(forwarded, OVERTAKEN);
      else this.sender.requeue(forwarded);
    }
  }
}
