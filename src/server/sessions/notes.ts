/**
 * Some effects of a command reach no replica, so it would count as not run, and would have them twice. Such a command
 * first leaves a *note* with a majority of the members.
 *
 * - A script or transaction that publishes without writing a key runs first. Its note has its reply and its messages,
 *   so that `DYNAMO RESOLVE` can give both.
 * - One that flushes a database leaves an empty note before it runs. So does a write that is about to be committed with
 *   one copy, because its other replicas are down. With such a note and without a recorded reply, it is in doubt.
 */
import type { Output } from '../../base/codec.ts';
import { TELL_BEGUN } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { BEGUN, NOTED, UNSURE } from '../../cluster/replication/reply-cache.ts';
import type { Stamp } from '../../connection/stamp.ts';

const TELL_MS = 1000;

export class Notes {
  private readonly cluster: Cluster;

  constructor(cluster: Cluster) {
    this.cluster = cluster;
    cluster.rpc.on(TELL_BEGUN, (_, note) => this.take(note));
  }

  private take({ tag, serial, sequence, reply }: Output<typeof TELL_BEGUN.question>): void {
    if (this.cluster.fences.hasSession(tag, serial)) throw new Error('the session is fenced');
    this.cluster.replyCache.record(tag, serial, sequence, reply.length > 0 ? NOTED : BEGUN, reply);
  }

  /** Resolves with true once a majority has the note, and with false if that has failed. */
  leave({ tag, serial, sequence }: Stamp, reply: Buffer = UNSURE): Promise<boolean> {
    const note = { tag, serial, sequence, reply };
    const { ring, peers, rpc, self } = this.cluster;
    const tell = async (id: string) => {
      if (id === self) return this.take(note);
      await rpc.call(peers.get(id), TELL_BEGUN, note, TELL_MS);
    };
    let missing = (ring.members.length >> 1) + 1;
    return new Promise((resolve) => {
      const told = ring.members.map((id) => tell(id).then(() => --missing === 0 && resolve(true)));
      void Promise.allSettled(told).then(() => resolve(false));
    });
  }
}
