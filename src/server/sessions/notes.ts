/**
 * A script or transaction may publish a message or flush a database without writing a key. No replica then learns of it,
 * so it would count as not run, and would have its effect twice. Such a command first leaves a *note* with a majority of
 * the members. So does a write that is about to be committed with one copy, because its other replicas are down. A
 * command with a note and without a recorded reply is in doubt.
 */
import { TELL_BEGUN } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { BEGUN, UNSURE } from '../../cluster/replication/reply-cache.ts';
import type { Stamp } from '../../connection/stamp.ts';

const TELL_MS = 1000;

export class Notes {
  private readonly cluster: Cluster;

  constructor(cluster: Cluster) {
    this.cluster = cluster;
    cluster.rpc.on(TELL_BEGUN, (_, { tag, serial, sequence }) => this.take(tag, serial, sequence));
  }

  private take(tag: number, serial: number, sequence: number): void {
    if (this.cluster.fences.hasSession(tag, serial)) throw new Error('the session is fenced');
    this.cluster.replyCache.record(tag, serial, sequence, BEGUN, UNSURE);
  }

  /** Resolves with true once a majority has the note, and with false if that has failed. */
  leave({ tag, serial, sequence }: Stamp): Promise<boolean> {
    const { ring, peers, rpc, self } = this.cluster;
    const tell = async (id: string) => {
      if (id === self) return this.take(tag, serial, sequence);
      await rpc.call(peers.get(id), TELL_BEGUN, { tag, serial, sequence }, TELL_MS);
    };
    let missing = (ring.members.length >> 1) + 1;
    return new Promise((resolve) => {
      const told = ring.members.map((id) => tell(id).then(() => --missing === 0 && resolve(true)));
      void Promise.allSettled(told).then(() => resolve(false));
    });
  }
}
