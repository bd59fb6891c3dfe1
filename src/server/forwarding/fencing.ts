/**
 * Fencing of forwarded commands: finds out whether the commands sent to an unresponsive coordinator have taken effect,
 * and makes sure that the others never will. This file has both the requesting and the responding side of the RPC.
 *
 * The forwarding node asks every other member to refuse that coordinator's writes for these commands from now on, and
 * to report which of them it has already accepted. A coordinator drops a forwarded write that no other node accepts
 * (`server/commit/replica-acks`). So if no member has accepted a write, the command has left no trace and never will.
 *
 * Invariant: only such a write is sent again, so a forwarded command takes effect at most once.
 */
import { assert } from '../../base/assert.ts';
import { pushAt } from '../../base/lists.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_FENCE } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { FORGET_MS } from '../../cluster/replication/fences.ts';
import { provenReply, SPREAD, TAKEN } from '../../cluster/replication/reply-cache.ts';
import type { Runner } from '../execution/runner.ts';
import { Completion } from './completion.ts';
import { FENCE_MS, MemberCalls } from './member-calls.ts';

type RunnerView = Pick<Runner, 'store' | 'clock' | 'timers'>;

export interface FenceResult {
  /** For each command number, the command's reply as stored by each member that has accepted its write. */
  readonly replies: Map<number, Buffer[]>;
  /** For each command number, the id of one member that has accepted the write. This node is preferred. */
  readonly takers: Map<number, string>;
  /** The numbers of the writes that too few members had accepted, and that they have completed (`completion.ts`). */
  completed: ReadonlySet<number>;
  /**
   * The monotonic time in ms since which all members' records are complete. If a command was sent after this time and
   * has no entry in `replies`, no member has accepted it. Infinite if a member did not respond.
   */
  completeSince: number;
}

export class Fencing {
  readonly completion: Completion;
  private readonly runner: RunnerView;
  private readonly cluster: Cluster;
  private readonly calls: MemberCalls<typeof ASK_FENCE.question, typeof ASK_FENCE.answer>;

  constructor(runner: RunnerView, cluster: Cluster) {
    this.runner = runner;
    this.cluster = cluster;
    this.completion = new Completion(runner, cluster);
    this.calls = new MemberCalls(cluster, runner.timers, ASK_FENCE, async ({ lost, tag, ids }) => {
      const { found, completeSince } = await this.fenceHere(lost, tag, ids);
      // Report how many ms this node's records reach back. It may have forgotten writes that it accepted earlier.
      return { completeForMs: Math.min(runner.clock.monotonic() - completeSince, FORGET_MS), found };
    });
  }

  /**
   * Fences commands at all members, and returns which of their writes the members had already accepted.
   * @param lost The unresponsive coordinator to which the commands were sent.
   * @param ids The commands' numbers in ascending order. The fence covers every number up to the last.
   * @param sentAt The time at which the first command was sent, in monotonic ms.
   * @param takersOf Returns the number of members that must have the write of a command, so that its reply counts.
   */
  async ask(
    lost: Peer,
    tag: number,
    ids: readonly number[],
    sentAt: number,
    takersOf: (id: number) => number,
  ): Promise<FenceResult> {
    assert(
      ids.every((id, index) => index === 0 || id > ids[index - 1]),
      'the commands to fence are in ascending order',
    );
    const { peers, ring, self } = this.cluster;
    const question = { lost: lost.id, tag, ids };
    const found: FenceResult = { replies: new Map(), takers: new Map(), completed: new Set(), completeSince: 0 };
    const taken = new Map<string, number[]>();
    const add = (memberId: string, id: number, reply: Buffer) => {
      pushAt(taken, memberId, id);
      found.replies.getOrInsertComputed(id, () => []).push(reply);
      if (found.takers.get(id) !== self) found.takers.set(id, memberId);
    };
    // Also send the fence to the coordinator itself, so that it does not start or rerun these commands.
    this.calls.callVia(lost, lost, question).catch(() => {});
    const others = [...ring.owners].filter(
      (id) => id !== self && id !== lost.id && !this.cluster.membership.hasExpelled(id),
    );
    const responses = others.map(async (id) => {
      const answer = await this.calls.call(peers.get(id), () => question);
      if (answer === null) {
        found.completeSince = Number.POSITIVE_INFINITY;
        return;
      }
      const since = this.runner.clock.monotonic() - answer.completeForMs;
      found.completeSince = Math.max(found.completeSince, since);
      for (const write of answer.found) add(id, write.id, write.reply);
    });
    const own = await this.fenceHere(lost.id, tag, ids);
    for (const { id, reply } of own.found) add(self, id, reply);
    found.completeSince = Math.max(found.completeSince, own.completeSince);
    await Promise.all(responses);
    const isShort = (id: number) => {
      const replies = found.replies.get(id)!;
      return replies.some(({ length }) => length > 0) && (replies.length < takersOf(id) || replies[0][0] === SPREAD);
    };
    const short = [...taken].map(([taker, ids]) => [taker, ids.filter(isShort)] as const);
    found.completed = await this.completion.complete({ lost: lost.id, tag, serial: 0 }, new Map(short));
    for (const [id, replies] of found.replies)
      found.replies.set(
        id,
        replies.map((reply) => provenReply(reply, found.completed.has(id))),
      );
    // A member's records do not reach back far enough, for example because it has restarted. Only the coordinator knows
    // the outcome then, so give it time to reply.
    if (Number.isFinite(found.completeSince) && found.completeSince > sentAt) await this.cluster.sleep(FENCE_MS);
    return found;
  }

  /**
   * Makes this node refuse a coordinator's further writes for the given commands. Resolves with the records of the
   * writes that this node has already accepted.
   */
  private async fenceHere(coordinatorId: string, tag: number, ids: readonly number[]) {
    const { replyCache, fences } = this.cluster;
    const { journal } = this.runner.store;
    fences.addForwarded(coordinatorId, tag, ids.at(-1) ?? 0);
    const wanted = new Set(ids);
    const { completeSince } = replyCache;
    const found = replyCache.find(tag, 0, ids[0]).filter(({ id, kind }) => kind === TAKEN && wanted.delete(id));
    // Write the journal before reporting these writes. The coordinator may drop them, which leaves only this copy.
    if (found.length > 0 && journal.failure === null) await journal.flush();
    return { found, completeSince };
  }
}
