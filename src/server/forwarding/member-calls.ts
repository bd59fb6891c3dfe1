/**
 * Carries the requests that set a fence, which must reach every member that lives. If the direct link to a member is
 * down, a request is relayed by a node that reaches both sides (`cluster/readiness/dead-links`).
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Codec, Input, Output } from '../../base/codec.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { CallError } from '../../cluster/bus/rpc.ts';
import type { RelayedRpcType } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Timers } from '../../ports/clock.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'rpc' | 'ring' | 'deadLinks'>;

/**
 * How long a fence request waits for a member's response, in ms. The unresponsive coordinator may still reply during
 * this time. The wait ends early if two members are cut off, which suggests a network partition.
 */
export const FENCE_MS = 2000;
/** The interval at which a pending fence request checks for a timeout and retries an unreachable member, in ms. */
const POLL_MS = 20;

export class MemberCalls<Q extends Codec, A extends Codec> {
  private readonly cluster: ClusterView;
  private readonly timers: Timers;
  private readonly type: RelayedRpcType<Q, A>;

  /** @param answer answers a request that is meant for this node */
  constructor(
    cluster: ClusterView,
    timers: Timers,
    type: RelayedRpcType<Q, A>,
    answer: (question: Output<Q>) => Promise<Input<A>>,
  ) {
    this.cluster = cluster;
    this.timers = timers;
    this.type = type;
    cluster.rpc.onByHand(type.envelope, async (_, reader, writer) => {
      const memberId = reader.str();
      if (memberId === cluster.self)
        return type.answer.write(writer, await answer(type.question.read(reader) as Output<Q>));
      // A relay passes both directions on as bytes, so that it drops no field that it does not know.
      const request = Buffer.from(reader.buf.subarray(reader.pos, reader.end));
      const member = cluster.peers.byId.get(memberId);
      if (member === undefined) throw new Error('cannot relay a fence request to an unknown member');
      const response = await this.send(member, member, (rest) => rest.bytes(request));
      writer.copy(response.buf, response.pos, response.end);
    });
  }

  /** Sends one request for `member` to `via`, which is either the member itself or a relay. */
  callVia(via: Peer, member: Peer, question: Input<Q>): Promise<ByteReader> {
    return this.send(via, member, (writer) => this.type.question.write(writer, question));
  }

  private send(via: Peer, member: Peer, writeFields: (writer: ByteWriter) => void): Promise<ByteReader> {
    const request = (writer: ByteWriter) => {
      writer.str(member.id);
      writeFields(writer);
    };
    return this.cluster.rpc.call(via, this.type.envelope, request, FENCE_MS);
  }

  /**
   * Sends a request to a member, directly and through a relay if there is one, and retries until it gets a response.
   * Resolves with null if the member refuses the request or does not respond in time.
   * @param question returns the question, and is called for each attempt
   */
  async call(member: Peer, question: () => Input<Q>): Promise<Output<A> | null> {
    const { deadLinks, peers, ring } = this.cluster;
    // A peer whose host refuses connections (`isGone`) is down, which is no sign of a network partition.
    const isCutOff = (peer: Peer) => peer.isSilent && !peer.isGone && deadLinks.relayTo(peer.id) === undefined;
    const isPartitioned = () =>
      isCutOff(member) && ring.members.some((id) => id !== member.id && id !== peers.self && isCutOff(peers.get(id)));
    const reader = await new Promise<ByteReader | null>((resolve) => {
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
        this.callVia(via, member, question()).then(finish, onFailure);
      };
      const poll = (elapsedMs: number) => {
        if (isOver) return;
        if (elapsedMs >= FENCE_MS || (elapsedMs > 0 && isPartitioned())) return finish(null);
        tryVia(member);
        tryVia(deadLinks.relayTo(member.id));
        this.timers.after(POLL_MS, () => poll(elapsedMs + POLL_MS));
      };
      poll(0);
    });
    return reader && (this.type.answer.read(reader) as Output<A>);
  }
}
