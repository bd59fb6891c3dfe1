/**
 * Announces to the nodes with subscribers that a command has written keys and will publish messages. The receivers use
 * the announcement to deliver messages in the order of the writes (`message-order.ts`). This file has both the sending
 * and the receiving side.
 *
 * The announcement is sent while the write is in flight to the replicas, and no reply waits for it. A link keeps one
 * node's announcements in order. A lease on a key is granted or returned only after they have arrived, so the
 * announcements of the key's next writer arrive later.
 */
import { TELL_PUBLISHING } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { positionOf } from '../../ring/position.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import type { MessageOrder } from './message-order.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'rpc' | 'leases'>;

/** The timeout of an announcement, in ms. Leases wait for it, so it is well below the timeout for granting a lease. */
const ANSWER_MS = 500;

const nameOf = (node: string, timestamp: number) => `${node}/${timestamp}`;

export class Announcer {
  private readonly cluster: ClusterView;
  private readonly order: MessageOrder;
  private readonly now: () => number;

  /** @param now returns the time on the clock of `Peers.commandTime`, in ms */
  constructor(cluster: ClusterView, order: MessageOrder, now: () => number) {
    this.cluster = cluster;
    this.order = order;
    this.now = now;
    cluster.rpc.on(TELL_PUBLISHING, (peer, { timestamp, origin, keys }) =>
      this.take(peer.id, origin, timestamp, new Set(keys)),
    );
  }

  /**
   * Announces a command to the listening nodes, and returns the name to use in its begin and end markers.
   * @param origin the id of the node that the command's client is connected to
   */
  announce(changes: UndoRecord, origin: string, listeners: Iterable<string>): string {
    const { self, peers, rpc, leases } = this.cluster;
    const keys = new Set<number>();
    for (let c: UndoRecord | null = changes; c !== null; c = c.next) keys.add(positionOf(c.o.slot, c.o.key));
    for (const id of listeners) {
      if (id === self) {
        this.take(self, origin, changes.to, keys);
        continue;
      }
      const peer = peers.get(id);
      const told = rpc.call(peer, TELL_PUBLISHING, { timestamp: changes.to, origin, keys }, ANSWER_MS).catch(() => {});
      if (peer.isHealthy) leases.keepKeysUntil(peer, told);
    }
    return nameOf(self, changes.to);
  }

  private take(node: string, origin: string, timestamp: number, keys: Set<number>): void {
    const isLost = () => !this.isLinked(node) || !this.isLinked(origin);
    this.order.announce({ name: nameOf(node, timestamp), timestamp, keys: [...keys], at: this.now(), isLost });
  }

  private isLinked(id: string): boolean {
    return id === this.cluster.self || Boolean(this.cluster.peers.byId.get(id)?.link);
  }
}
