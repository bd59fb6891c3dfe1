/**
 * Carries the requests that set a fence, which must reach every member that lives. If the direct link to a member is
 * down, a request is relayed by a node that reaches both sides (`cluster/readiness/dead-links`).
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { CallError } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Timers } from '../../ports/clock.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'rpc' | 'ring' | 'deadLinks'>;
type WriteFields = (writer: ByteWriter) => void;

/**
 * How long a fence request waits for a member's response, in ms. The unresponsive coordinator may still reply during
 * this time. The wait ends early if two members are cut off, which suggests a network partition.
 */
export const FENCE_MS = 2000;
/** The interval at which a pending fence request checks for a timeout and retries an unreachable member, in ms. */
const POLL_MS = 20;

export class MemberCalls {
  private readonly cluster: ClusterView;
  private readonly timers: Timers;
  private readonly what: number;

  /**
   * @param what the type of the request
   * @param answer answers a request that is meant for this node
   */
  constructor(
    cluster: ClusterView,
    timers: Timers,
    what: number,
    answer: (reader: ByteReader, writer: ByteWriter) => Promise<void>,
  ) {
    this.cluster = cluster;
    this.timers = timers;
    this.what = what;
    cluster.rpc.on(what, async (_, reader, writer) => {
      const memberId = reader.str();
      if (memberId === cluster.self) return answer(reader, writer);
      const request = Buffer.from(reader.buf.subarray(reader.pos, reader.end));
      const member = cluster.peers.byId.get(memberId);
      if (member === undefined) throw new Error('cannot relay a fence request to an unknown member');
      const response = await this.callVia(member, member, (rest) => rest.bytes(request));
      writer.copy(response.buf, response.pos, response.end);
    });
  }

  /** Sends one request for `member` to `via`, which is either the member itself or a relay. */
  callVia(via: Peer, member: Peer, writeFields: WriteFields): Promise<ByteReader> {
    const request = (writer: ByteWriter) => {
      writer.str(member.id);
      writeFields(writer);
    };
    return this.cluster.rpc.call(via, this.what, request, FENCE_MS);
  }

  /**
   * Sends a request to a member, directly and through a relay if there is one, and retries until it gets a response.
   * Resolves with null if the member refuses the request or does not respond in time.
   */
  call(member: Peer, writeFields: WriteFields): Promise<ByteReader | null> {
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
        this.timers.after(POLL_MS, () => poll(elapsedMs + POLL_MS));
      };
      poll(0);
    });
  }
}
