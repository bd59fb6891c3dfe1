/**
 * Fencing of forwarded commands: finds out whether the commands sent to an unresponsive coordinator have taken effect,
 * and makes sure that the others never will. This file has both the requesting and the responding side of the RPC.
 *
 * The forwarding node asks every other member to refuse that coordinator's writes for these commands from now on, and
 * to report which of them it has already accepted. A coordinator drops a forwarded write that no other node accepts
 * (`server/commit/replica-acks`). So if no member has accepted a write, the command has left no trace and never will.
 *
 * Invariant: only such a write is sent again, so a forwarded command takes effect at most once.
 *
 * If the direct link to a member is down, the request is relayed by a node that reaches both sides
 * (`cluster/readiness/dead-links`).
 */
import { assert } from '../../base/assert.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_FENCE, type CallError } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { FORGET_MS } from '../../cluster/replication/reply-cache.ts';
import type { Runner } from '../execution/runner.ts';

type RunnerView = Pick<Runner, 'store' | 'clock' | 'timers'>;

type ClusterView = Pick<
  Cluster,
  'self' | 'peers' | 'rpc' | 'membership' | 'ring' | 'deadLinks' | 'replyCache' | 'sleep'
>;

/**
 * How long a fence request waits for a member's response, in ms. The unresponsive coordinator may still reply during
 * this time. The wait ends early if two members are cut off, which suggests a network partition.
 */
export const FENCE_MS = 2000;
/** The interval at which a pending fence request checks for a timeout and retries an unreachable member, in ms. */
const POLL_MS = 20;

export interface FenceResult {
  /** For each command number, the command's reply as stored by each member that has accepted its write. */
  readonly replies: Map<number, Buffer[]>;
  /** For each command number, the id of one member that has accepted the write. This node is preferred. */
  readonly takers: Map<number, string>;
  /**
   * The monotonic time in ms since which all members' records are complete. If a command was sent after this time and
   * has no entry in `replies`, no member has accepted it. Infinite if a member did not respond.
   */
  completeSince: number;
}

export class Fencing {
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView;

  constructor(runner: RunnerView, cluster: ClusterView) {
    this.runner = runner;
    this.cluster = cluster;
    const startedAt = runner.clock.monotonic();
    cluster.rpc.on(ASK_FENCE, async (_, reader, writer) => {
      const memberId = reader.str();
      if (memberId !== cluster.self) {
        const request = Buffer.from(reader.buf.subarray(reader.pos, reader.end));
        const member = cluster.peers.byId.get(memberId);
        if (member === undefined) throw new Error('cannot relay a fence request to an unknown member');
        const response = await this.callVia(member, member, (rest) => rest.bytes(request));
        writer.copy(response.buf, response.pos, response.end);
        return;
      }
      const coordinatorId = reader.str();
      const tag = reader.u32();
      const ids: number[] = [];
      while (!reader.done) ids.push(reader.u53());
      const found = await this.fenceHere(coordinatorId, tag, ids);
      // Report how many ms this node's records reach back. It may have forgotten writes that it accepted earlier.
      writer.f64(Math.min(runner.clock.monotonic() - startedAt, FORGET_MS));
      for (const [id, reply] of found) {
        writer.u53(id);
        writer.varint(reply.length);
        writer.bytes(reply);
      }
    });
  }

  /**
   * Fences commands at all members, and returns which of their writes the members had already accepted.
   * @param lost The unresponsive coordinator to which the commands were sent.
   * @param ids The commands' numbers in ascending order. The fence covers every number up to the last.
   * @param sentAt The time at which the first command was sent, in monotonic ms.
   */
  async ask(lost: Peer, tag: number, ids: readonly number[], sentAt: number): Promise<FenceResult> {
    assert(
      ids.every((id, index) => index === 0 || id > ids[index - 1]),
      'the commands to fence are in ascending order',
    );
    const { peers, ring, self } = this.cluster;
    const writeFields = (writer: ByteWriter) => {
      writer.str(lost.id);
      writer.u32(tag);
      for (const id of ids) writer.u53(id);
    };
    const found: FenceResult = { replies: new Map(), takers: new Map(), completeSince: 0 };
    const add = (memberId: string, id: number, reply: Buffer) => {
      found.replies.set(id, [...(found.replies.get(id) ?? []), reply]);
      if (found.takers.get(id) !== self) found.takers.set(id, memberId);
    };
    // Also send the fence to the coordinator itself, so that it does not start or rerun these commands.
    this.callVia(lost, lost, writeFields).catch(() => {});
    const others = [...ring.owners].filter(
      (id) => id !== self && id !== lost.id && !this.cluster.membership.hasExpelled(id),
    );
    const responses = others.map(async (id) => {
      const reader = await this.callMember(peers.get(id), writeFields);
      if (reader === null) {
        found.completeSince = Number.POSITIVE_INFINITY;
        return;
      }
      const since = this.runner.clock.monotonic() - reader.f64();
      found.completeSince = Math.max(found.completeSince, since);
      while (!reader.done) add(id, reader.u53(), Buffer.from(reader.rawStr(reader.varint()), 'latin1'));
    });
    for (const [id, reply] of await this.fenceHere(lost.id, tag, ids)) add(self, id, reply);
    await Promise.all(responses);
    // A member's records do not reach back far enough, for example because it has restarted. Only the coordinator knows
    // the outcome then, so give it time to reply.
    if (Number.isFinite(found.completeSince) && found.completeSince > sentAt) await this.cluster.sleep(FENCE_MS);
    return found;
  }

  /** Sends one fence request for `member` to `via`, which is either the member itself or a relay. */
  private callVia(via: Peer, member: Peer, writeFields: (writer: ByteWriter) => void): Promise<ByteReader> {
    const request = (writer: ByteWriter) => {
      writer.str(member.id);
      writeFields(writer);
    };
    return this.cluster.rpc.call(via, ASK_FENCE, request, FENCE_MS);
  }

  /**
   * Sends a fence request to a member, directly and through a relay if there is one, and retries until it gets a
   * response. Resolves with null if the member refuses the request or does not respond in time.
   */
  private callMember(member: Peer, writeFields: (writer: ByteWriter) => void): Promise<ByteReader | null> {
    const { deadLinks, peers, ring } = this.cluster;
    // A peer whose host refuses connections (`isGone`) is down, which is no sign of a network partition.
    const isCutOff = (peer: Peer) => peer.isSilent && !peer.isGone && deadLinks.relayTo(peer.id) === undefined;
    const isPartitioned = () =>
      isCutOff(member) && ring.members.some((id) => id !== member.id && id !== peers.self && isCutOff(peers.get(id)));
    return new Promise((resolve) => {
      const tried = new Set<Peer>();
      let isOver = false;
      const finish = (reader: ByteReader | null) => {
        isOver = true;
        resolve(reader);
      };
      const tryVia = (via: Peer | undefined) => {
        if (via === undefined || tried.has(via)) return;
        tried.add(via);
        const onFailure = (error: CallError) => {
          if (via === member && error.isRefused) finish(null);
          else tried.delete(via);
        };
        this.callVia(via, member, writeFields).then(finish, onFailure);
      };
      const poll = (elapsedMs: number) => {
        if (isOver) return;
        if (elapsedMs >= FENCE_MS || (elapsedMs > 0 && isPartitioned())) return finish(null);
        tryVia(member);
        tryVia(deadLinks.relayTo(member.id));
        this.runner.timers.after(POLL_MS, () => poll(elapsedMs + POLL_MS));
      };
      poll(0);
    });
  }

  /**
   * Makes this node refuse a coordinator's further writes for the given commands. Resolves with the number and reply of
   * each command whose write this node has already accepted.
   */
  private async fenceHere(coordinatorId: string, tag: number, ids: readonly number[]): Promise<[number, Buffer][]> {
    const { replyCache } = this.cluster;
    const { journal } = this.runner.store;
    replyCache.fence(coordinatorId, tag, ids.at(-1) ?? 0);
    const found: [number, Buffer][] = [];
    for (const id of ids) {
      const reply = replyCache.get(tag, id);
      if (reply !== undefined) found.push([id, reply]);
    }
    // Write the journal before reporting these writes. The coordinator may drop them, which leaves only this copy.
    if (found.length > 0 && journal.failure === null) await journal.flush();
    return found;
  }
}
