/**
 * Builds the slot map that Redis Cluster clients receive.
 *
 * Redis has masters and replicas, whereas here every node coordinates some partitions and replicates others. A client
 * adds up what all masters of its map reply to `DBSIZE`, `KEYS` and `SCAN`. By default each node replies for the whole
 * cluster, so the map names one master. With `cluster-enabled` or `cluster-redirects`, the map names a slot's current
 * coordinator as its master.
 *
 * The map is this node's view, and changes as soon as a peer's health does. Clients with a stale map are still served,
 * because every node forwards commands. A node that is stopping is left out, unless no other node can coordinate its
 * slots.
 */
import type { Cluster } from '../../cluster/cluster.ts';
import type { Config } from '../../config/config.ts';
import { SLOTS } from '../../ring/slots.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'ring' | 'routes' | 'stopping'>;

/** A range of slots with the same nodes. */
export interface SlotRange {
  start: number;
  end: number;
  /** The current coordinator, followed by the other healthy home replicas. */
  nodes: readonly string[];
}

/** Appends a range, or extends the last one if that ends just before it and has the same nodes. */
export function addRange(ranges: SlotRange[], start: number, end: number, nodes: readonly string[]): void {
  const last = ranges.at(-1);
  if (last?.end === start - 1 && last.nodes.join() === nodes.join()) last.end = end;
  else if (start <= end) ranges.push({ start, end, nodes });
}

const views = new WeakMap<ClusterView, { epoch: number; ranges: SlotRange[] }>();

/**
 * Returns all slots that can be served, each with its coordinator and its other healthy home replicas. Neighbouring
 * slots with the same nodes form one range.
 */
export function slotRanges(cluster: ClusterView): SlotRange[] {
  const epoch = cluster.peers.epoch + cluster.ring.epoch;
  const known = views.get(cluster);
  if (known !== undefined && known.epoch === epoch) return known.ranges;
  const { ring, self } = cluster;
  const q = ring.partitions;
  const ranges: SlotRange[] = [];
  for (let p = 0; p < q; p++) {
    const route = cluster.routes.of(p);
    if (route.isUnreachable) continue;
    const coordinator = route.coordinator?.id ?? self;
    // sorted, so that partitions of the same nodes form one range
    const others = ring.homes(p).filter((id) => id !== coordinator && isServing(cluster, id));
    addRange(ranges, (p * SLOTS) / q, ((p + 1) * SLOTS) / q - 1, [coordinator, ...others.sort()]);
  }
  views.set(cluster, { epoch, ranges });
  return ranges;
}

/** Returns a different slot for each member, in increasing order. It lies in a partition that the member is to lead. */
function anchorsOf({ ring }: ClusterView): { id: string; slot: number }[] {
  const bySlot = new Map<number, string>();
  const partitions = Array.from({ length: ring.partitions }, (_, p) => p);
  for (const id of ring.members) {
    const led =
      partitions.find((p) => ring.targetHomes(p)[0] === id) ?? partitions.find((p) => ring.homes(p)[0] === id);
    let slot = led === undefined ? SLOTS - 1 : (led * SLOTS) / ring.partitions;
    while (bySlot.has(slot)) slot = (slot + SLOTS - 1) % SLOTS;
    bySlot.set(slot, id);
  }
  return [...bySlot].map(([slot, id]) => ({ id, slot })).sort((a, b) => a.slot - b.slot);
}

const isServing = ({ peers, stopping }: ClusterView, id: string) => peers.isHealthy(id) && !stopping.has(id);

/** Returns true if the slot map names a single master. */
export function hasOneMaster(config: Config): boolean {
  return !config.bool('cluster-enabled') && !config.bool('cluster-redirects');
}

/**
 * Returns the map with a single master. That is the coordinator of the first slot, and so the lead if there is one. All
 * other members are its replicas, so that a client knows whom to ask when the master fails.
 */
function rangesOfOneMaster(cluster: ClusterView): SlotRange[] {
  const master = slotRanges(cluster)[0]?.nodes[0];
  if (master === undefined) return [];
  const others = cluster.ring.members.filter((id) => id !== master && isServing(cluster, id));
  return [{ start: 0, end: SLOTS - 1, nodes: [master, ...others.sort()] }];
}

/** Returns the slot map that the directives ask for. */
export function clientRanges(cluster: ClusterView, config: Config): SlotRange[] {
  if (hasOneMaster(config)) return rangesOfOneMaster(cluster);
  return config.bool('cluster-enabled') ? masterRanges(cluster) : slotRanges(cluster);
}

const masterViews = new WeakMap<SlotRange[], SlotRange[]>();

/**
 * Returns the slot map for clients that query every master and combine the replies (`cluster-enabled`). Such a client
 * must see every healthy member as a master. It gives each node only one role, so the map lists no replicas. It also
 * ignores masters without slots, so each member is always the master of its *anchor* slot, and forwards the commands if
 * it does not coordinate that slot. Two maps in a row then give a master a slot in common, without which Redisson drops
 * it.
 */
export function masterRanges(cluster: ClusterView): SlotRange[] {
  const served = slotRanges(cluster);
  const known = masterViews.get(served);
  if (known !== undefined) return known;
  const ranges = withAnchors(cluster, served, (id) => isServing(cluster, id));
  masterViews.set(served, ranges);
  return ranges;
}

/** Returns the ranges without their replicas, and gives each of the named members its anchor slot. */
function withAnchors(
  cluster: ClusterView,
  served: readonly SlotRange[],
  isNamed: (id: string) => boolean,
): SlotRange[] {
  const anchors = anchorsOf(cluster).filter(({ id }) => isNamed(id));
  const ranges: SlotRange[] = [];
  for (const { start, end, nodes } of served) {
    let from = start;
    for (const { slot, id } of anchors.filter(({ slot }) => start <= slot && slot <= end)) {
      addRange(ranges, from, slot - 1, [nodes[0]]);
      addRange(ranges, slot, slot, [id]);
      from = slot + 1;
    }
    addRange(ranges, from, end, [nodes[0]]);
  }
  return ranges;
}

/**
 * Returns the node that probably coordinates a partition on the other side of a network partition: the first node of
 * its preference list that this node can't reach.
 */
export function masterBeyondCut(cluster: ClusterView, partition: number): string | undefined {
  return cluster.ring.preferenceList(partition).find((id) => isBeyondCut(cluster, id));
}

const isBeyondCut = ({ peers, stopping }: ClusterView, id: string) => !peers.isHealthy(id) && !stopping.has(id);

/**
 * Returns the slot map with which a node that is cut off sends its clients away (`services/failover/referral`). It names
 * every member beyond the cut, because a client such as redis-py forgets all nodes that its latest map lacks.
 */
export function rangesBeyondCut(cluster: ClusterView, config: Config): SlotRange[] {
  const width = SLOTS / cluster.ring.partitions;
  const beyond = cluster.ring.members.filter((id) => isBeyondCut(cluster, id)).sort();
  const ranges: SlotRange[] = [];
  for (let p = 0; p < cluster.ring.partitions; p++) {
    const master = masterBeyondCut(cluster, hasOneMaster(config) ? 0 : p) ?? cluster.self;
    addRange(ranges, p * width, (p + 1) * width - 1, [master, ...beyond.filter((id) => id !== master)]);
  }
  return config.bool('cluster-enabled') ? withAnchors(cluster, ranges, (id) => beyond.includes(id)) : ranges;
}

/** Returns true if `masterRanges` names this node as the slot's master. */
export function isMasterOf(cluster: ClusterView, slot: number): boolean {
  return masterRanges(cluster).some((r) => r.start <= slot && slot <= r.end && r.nodes[0] === cluster.self);
}
