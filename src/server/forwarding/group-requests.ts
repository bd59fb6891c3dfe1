/**
 * The forwarding node's rules for commands on a key group (keys behind one replicated log): how each attempt is
 * identified, how long to wait for its reply, and when it is safe to repeat the command. `cluster/consensus/requests`
 * is the coordinator's side, which detects duplicates by *receipts*, the stored ids and replies of executed commands.
 *
 * A command is *in doubt* if an attempt has ended without a reply and may have run. A read is in doubt only if its
 * connection has sent a write after it, because a second run could see that write.
 */

import { transferMs } from '../../cluster/bus/fragments.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ANSWER_MS, STALLED_MS } from '../../cluster/consensus/deps.ts';
import { ANNOUNCEMENT_MS, type Group } from '../../cluster/consensus/group.ts';
import type { Groups } from '../../cluster/consensus/groups.ts';
import type { Route } from '../../cluster/replication/routes.ts';
import type { PendingCommand } from './pending-commands.ts';
import { isAnswering, type PendingCommands } from './pending-commands.ts';

export class GroupRequests {
  private readonly groups: Groups;
  private readonly tag: number;
  /** Sequence numbers begin at random, so that two processes with the same tag still have different ids. */
  private readonly firstSequence: number;
  /** When each peer last answered a command on a group, on the command clock. */
  private readonly answeredAt = new WeakMap<Peer, number>();

  constructor(groups: Groups, tag: number, firstSequence: number) {
    this.groups = groups;
    this.tag = tag;
    this.firstSequence = firstSequence;
  }

  /**
   * Prepares the next attempt to send a command to its key group. Sets the command's `request`, which lets the
   * coordinator detect a repeat. The request is null unless the command is on a group that a node serves.
   * @param number The number of this attempt, or 0 if this node is the coordinator.
   */
  address(command: PendingCommand, route: Route, number: number): void {
    const { connection, order, isInDoubt } = command;
    command.group = route.keyGroup === null ? null : this.groups.withRoute(route);
    const position = command.group?.position ?? null;
    if (command.group !== null && command.isWrite && connection !== null) {
      const { underWay } = connection;
      underWay.lastGroupWrite = Math.max(underWay.lastGroupWrite, order);
    }
    if (position === null) {
      command.request = null;
      return;
    }
    const { configuration, ballot } = position;
    const after = isInDoubt ? command.request!.after : position.after;
    const sequence = this.firstSequence + order;
    const connectionId = connection?.serial ?? 0;
    command.request = {
      tag: this.tag,
      sequence,
      connection: connectionId,
      configuration,
      ballot,
      after,
      number,
      isRepeat: isInDoubt,
    };
  }

  /** Notes that the command's latest attempt has ended without a reply, and may have run. */
  noteDoubt(command: PendingCommand): void {
    const isFollowedByWrite =
      command.request !== null && (command.connection?.underWay.lastGroupWrite ?? 0) > command.order;
    command.isInDoubt ||= command.isWrite || isFollowedByWrite;
    command.doubtedPeer = command.peer ?? command.doubtedPeer;
  }

  /**
   * Returns true if a command in doubt may be repeated on this route. Also returns true while the group has no
   * coordinator, because the check is made again before the command is sent.
   */
  mayRepeat({ request, group }: PendingCommand, route: Route): boolean {
    if (request === null || group?.route !== route) return false;
    return route.isUnreachable || group.position?.configuration === request.configuration;
  }

  /** Records that a peer has made progress: it sent a real reply, not a status code, to a command on a key group. */
  onAnswer(peer: Peer, commandTime: number): void {
    this.answeredAt.set(peer, commandTime);
  }

  /**
   * Restarts the timeout of a command that got no reply from its peer, counting from that peer's latest reply to any
   * command. Time spent in the queue of a working coordinator thus does not make the command late.
   */
  forgiveQueueing(command: PendingCommand): void {
    if (command.peer !== null) command.beganAt = Math.max(command.beganAt, this.answeredAt.get(command.peer) ?? 0);
  }

  /**
   * Returns true if no reply can be expected: the link that carried the command has closed, the peer is silent and no
   * longer coordinates the group, or another node serves in place of a peer whose disk hangs. Under `appendfsync
   * always`, such a peer holds back even the replies of decided commands.
   */
  isLost({ peer, groupLink, group }: PendingCommand): boolean {
    if (peer!.link !== groupLink) return true;
    if (group?.route.coordinator === peer) return false;
    return peer!.isSilent || (group?.route.isUnreachable === false && group.voterDisks.hangOf(peer!.id).part !== '');
  }

  /**
   * Returns true if the command's peer has made no progress for too long. A reply to any connection's command counts as
   * progress. A coordinator that waits for slow disks sends no replies, so it gets an extra `STALLED_MS` as long as its
   * periodic announcements keep arriving.
   * @param pendingBytes The total size of this node's unanswered forwarded commands.
   */
  isOverdue({ peer, sentAtCommandTime, group }: PendingCommand, commandTime: number, pendingBytes: number): boolean {
    const since = Math.max(sentAtCommandTime, this.answeredAt.get(peer!) ?? 0);
    const waitedMs = commandTime - since - transferMs(pendingBytes);
    if (waitedMs <= ANSWER_MS) return false;
    return waitedMs > STALLED_MS + ANSWER_MS || !isAtWork(group, peer!, since, commandTime);
  }

  /**
   * Returns the commands whose coordinators are lost, which must be repeated, and the overdue ones. An overdue command is
   * not repeated: its peer may still run later commands of its connection, and the repeat would then come after them.
   */
  failedAmong(pending: PendingCommands, commandTime: number): { lost: PendingCommand[]; overdue: PendingCommand[] } {
    const [lost, overdue]: PendingCommand[][] = [[], []];
    for (const forwarded of pending.sent(({ groupLink }) => groupLink !== null)) {
      if (this.isLost(forwarded)) lost.push(forwarded);
      else if (this.isOverdue(forwarded, commandTime, pending.bytes) && !isAnswering(forwarded.peer!))
        overdue.push(forwarded);
    }
    return { lost, overdue };
  }
}

/** Returns true if the peer has sent a coordinator's announcement after `since`, and the next one is not overdue. */
function isAtWork(group: Group | null, peer: Peer, since: number, commandTime: number): boolean {
  const lastAnnouncementAt = group?.lastAnnouncementAt(peer.id) ?? 0;
  return lastAnnouncementAt > since && commandTime - lastAnnouncementAt <= ANNOUNCEMENT_MS + ANSWER_MS;
}
