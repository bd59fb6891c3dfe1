/**
 * Collects one node's view of the ring: the members, what each member owns, and each member's state. `DYNAMO RING` and
 * the status page (`status/ring-page`) show this view.
 */

import { addressOf } from '../../base/address.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Connection } from '../../ports/transport.ts';
import { type Balance, balance } from '../../ring/balance.ts';
import { type Layout, WEIGHT_UNIT } from '../../ring/layout.ts';
import type { Server } from '../../services/context.ts';
import { leadOf } from '../../services/failover/preferred-node.ts';
import { clusterSize, knownNodes } from './cluster.ts';

export interface RingNode {
  readonly id: string;
  /** The node's address for clients. It is the TLS address if the asking client uses TLS. */
  readonly address: string;
  readonly bus: string;
  readonly host: string;
  readonly zone: string;
  readonly weight: number;
  /** The number of partitions whose token the node owns. The next field counts those of which it is a home replica. */
  readonly partitions: number;
  readonly replicas: number;
  /** The node's share of all copies, from 0 to 1. `off` is the deviation from its fair share: 0.1 is 10 % too many. */
  readonly share: number;
  readonly off: number;
  /** One of `self`, `alive`, `suspect`, `down` and `cut`. */
  readonly state: string;
  /**
   * The reason why there is no link to the node, or '' if there is no trouble. For `self`, this is the bus address of
   * another server that runs with the same id.
   */
  readonly trouble: string;
  /** True if the node is in the layout. Other known nodes own nothing. */
  readonly member: boolean;
  readonly leaving: boolean;
  /** The number of partitions that the node has not fetched yet. */
  readonly moving: number;
  /** The seconds since the node's last message, or null if none has arrived since this node started. */
  readonly silent: number | null;
  /** The version of the node's layout. */
  readonly layout: number;
}

export interface RingFacts {
  readonly partitions: number;
  /** The version of the layout, or 0 if there is no layout yet. */
  readonly layout: number;
  readonly n: number;
  /** The number of partitions that are not yet complete on their new home replicas. */
  readonly moving: number;
  /** The largest absolute value of the nodes' `off`. */
  readonly imbalance: number;
  /** The number of members that own slots. */
  readonly size: number;
  /** The ids of the lead, of the preferred node, and of the master that the Sentinel ports name. Each may be ''. */
  readonly lead: string;
  readonly preferred: string;
  readonly master: string;
  readonly nodes: readonly RingNode[];
}

/** Returns this node's cluster, or null for a single node and for a node that has not joined yet. */
export function clusterOf(server: Server): Cluster | null {
  const cluster = server.routing?.cluster ?? null;
  return cluster === null || cluster.ring.layout === null ? null : cluster;
}

/** Returns the state of a node as this node sees it (`RingNode.state`). */
export function stateOf(cluster: Cluster, id: string): string {
  if (id === cluster.self) return 'self';
  const peer = cluster.peers.byId.get(id);
  if (peer === undefined || (peer.link === null && peer.state === 'alive')) return 'down';
  return cluster.bus.isCut(id) ? 'cut' : peer.state;
}

function troubleOf(cluster: Cluster, id: string, address: string): string {
  const { bus, self } = cluster;
  if (id === self) return bus.setup.twin ?? '';
  return bus.link(id) === null ? (bus.dialer.troubleWith(address) ?? '') : '';
}

function silence({ self, peers }: Cluster, now: number, id: string): number | null {
  const heardAt = id === self ? now : peers.detector.heardAt(id);
  return heardAt === null ? null : Math.round((now - heardAt) / 1000);
}

/** @param asker the connection of the client that asks, or null if no client does */
export function ringFacts(server: Server, asker: Connection | null = null): RingFacts {
  const cluster = clusterOf(server);
  return cluster === null ? alone(server, asker) : together(server, cluster, asker);
}

function alone(server: Server, asker: Connection | null): RingFacts {
  const { config } = server;
  const waiting = server.routing !== null;
  const { partitions } = server.keys;
  return {
    partitions,
    layout: waiting ? 0 : 1,
    n: config.num('cluster-n'),
    moving: 0,
    imbalance: 0,
    size: waiting ? 0 : 1,
    lead: '',
    preferred: '',
    master: '',
    nodes: [
      {
        id: server.nodeId,
        address: addressOf(server.endpoints.ofLoneNode(asker)),
        bus: '',
        host: config.get('cluster-host'),
        zone: config.get('cluster-zone'),
        weight: Number(config.get('cluster-weight')),
        partitions: waiting ? 0 : partitions,
        replicas: waiting ? 0 : partitions,
        share: waiting ? 0 : 1,
        off: 0,
        state: 'self',
        trouble: '',
        member: !waiting,
        leaving: false,
        moving: 0,
        silent: 0,
        layout: waiting ? 0 : 1,
      },
    ],
  };
}

/** The balance of each layout. Computing it walks the whole ring, and the status page asks every other second. */
const balances = new WeakMap<Layout, Balance>();

function together(server: Server, cluster: Cluster, asker: Connection | null): RingFacts {
  const now = server.clock.monotonic();
  const { ring, membership } = cluster;
  const layout = ring.layout!;
  const { shares, imbalance } = balances.getOrInsertComputed(layout, () => balance(layout, ring.n));
  const gaining = new Map<string, number>();
  const moving = ring.movingPartitions();
  for (const p of moving) {
    for (const id of ring.confirmingHomes(p))
      if (!ring.hasConfirmed(p, id)) gaining.set(id, (gaining.get(id) ?? 0) + 1);
  }
  const replicas = shares.reduce((sum, s) => sum + s.replicas, 0);
  return {
    partitions: layout.partitions,
    layout: layout.version,
    n: ring.n,
    moving: moving.length,
    imbalance,
    size: clusterSize(cluster),
    lead: leadOf(cluster) ?? '',
    preferred: server.preferredNode?.id ?? '',
    master: server.election?.master ?? '',
    nodes: knownNodes(cluster).map((id) => {
      const i = layout.members.findIndex((m) => m.id === id);
      const facts = membership.gossip.entry(id)?.facts;
      const about = i >= 0 ? layout.members[i] : facts;
      return {
        id,
        address: addressOf(server.endpoints.of(id, asker)),
        bus: facts?.bus ?? about?.bus ?? '',
        host: about?.host ?? '',
        zone: about?.zone ?? '',
        weight: (about?.weight ?? 0) / WEIGHT_UNIT,
        partitions: i >= 0 ? shares[i].tokens : 0,
        replicas: i >= 0 ? shares[i].replicas : 0,
        share: i >= 0 && replicas > 0 ? shares[i].replicas / replicas : 0,
        off: i >= 0 ? shares[i].off : 0,
        state: stateOf(cluster, id),
        trouble: troubleOf(cluster, id, facts?.bus ?? ''),
        member: i >= 0,
        leaving: membership.isLeaving(id),
        moving: gaining.get(id) ?? 0,
        silent: silence(cluster, now, id),
        layout: facts?.layoutVersion ?? 0,
      };
    }),
  };
}
