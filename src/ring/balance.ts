/**
 * Measures how evenly a layout spreads the load (Dynamo paper, 6.2). A node is out of balance if it is more than 15 %
 * off its fair share.
 *
 * A node's load is the number of partition replicas that it holds, not the number of its tokens. Its fair share is
 * proportional to its weight, within two constraints of replica placement. A host holds at most one replica of a
 * partition if there are enough hosts. Each zone holds N / zones replicas of each partition, rounded down or up.
 */
import type { Layout, Member } from './layout.ts';
import { Preferences } from './preference.ts';

/** A node is out of balance if its load deviates from its fair share by more than this fraction (paper 6.2). */
export const IMBALANCE_LIMIT = 0.15;

/** Bisection steps in `splitByWeight`. This many are enough for the full precision of a double. */
const FILL_STEPS = 80;

/** Splits `total` as nearly in proportion to `weights` as possible while each share stays within its bounds. */
function splitByWeight(total: number, weights: number[], low: number[], high: number[]): number[] {
  const sum = (level: number) => weights.reduce((s, w, i) => s + Math.min(high[i], Math.max(low[i], w * level)), 0);
  let lo = 0;
  let hi = 1;
  while (hi < 1e18 && sum(hi) < total) hi *= 2;
  for (let i = 0; i < FILL_STEPS; i++) {
    const mid = (lo + hi) / 2;
    if (sum(mid) < total) lo = mid;
    else hi = mid;
  }
  return weights.map((w, i) => Math.min(high[i], Math.max(low[i], w * hi)));
}

function groupsOf(members: readonly Member[], indices: number[], field: 'host' | 'zone'): number[][] {
  return [...Map.groupBy(indices, (i) => members[i][field]).values()];
}

const weightOf = (members: readonly Member[], group: number[]) => group.reduce((s, i) => s + members[i].weight, 0);

/** Returns how many partition replicas each member should hold, if each partition has `n` replicas. */
export function fairShares(members: readonly Member[], partitions: number, n: number): number[] {
  const shares = members.map(() => 0);
  const weighted = members.map((_, i) => i).filter((i) => members[i].weight > 0);
  const copies = Math.min(n, weighted.length);
  const total = copies * partitions;
  const zones = groupsOf(members, weighted, 'zone');
  const hosts = groupsOf(members, weighted, 'host').length;
  // With fewer hosts than replicas, some hosts hold several replicas of a partition.
  const perHost = Math.max(1, Math.ceil(copies / hosts));
  const room = zones.map((z) =>
    groupsOf(members, z, 'host').reduce((s, h) => s + Math.min(h.length, perHost) * partitions, 0),
  );
  const low = room.map((r) => Math.min(r, Math.floor(copies / zones.length) * partitions));
  let high = room.map((r) => Math.min(r, Math.ceil(copies / zones.length) * partitions));
  if (high.reduce((a, b) => a + b, 0) < total) high = room;
  const zoneShares = splitByWeight(
    total,
    zones.map((z) => weightOf(members, z)),
    low,
    high,
  );
  zones.forEach((zone, z) => {
    const byHost = groupsOf(members, zone, 'host');
    const hostHigh = byHost.map((h) => Math.min(h.length, perHost) * partitions);
    const hostShares = splitByWeight(
      zoneShares[z],
      byHost.map((h) => weightOf(members, h)),
      byHost.map(() => 0),
      hostHigh,
    );
    byHost.forEach((host, h) => {
      const each = splitByWeight(
        hostShares[h],
        host.map((i) => members[i].weight),
        host.map(() => 0),
        host.map(() => partitions),
      );
      host.forEach((i, k) => {
        shares[i] = each[k];
      });
    });
  });
  return shares;
}

export interface Share {
  readonly tokens: number;
  readonly replicas: number;
  /** The relative deviation from the fair share: 0.1 means 10 % too many replicas, and -0.1 means 10 % too few. */
  readonly off: number;
}

export interface Balance {
  /** The share of each member, in the order of the layout's members. */
  readonly shares: readonly Share[];
  /** The largest `|off|`. */
  readonly imbalance: number;
}

export function balance(layout: Layout, n: number): Balance {
  const replicas = new Preferences(layout).counts(n);
  const fair = fairShares(layout.members, layout.partitions, n);
  const tokens = layout.members.map(() => 0);
  for (const o of layout.owners) tokens[o]++;
  const shares = layout.members.map((_, i) => ({
    tokens: tokens[i],
    replicas: replicas[i],
    off: fair[i] > 0 ? (replicas[i] - fair[i]) / fair[i] : replicas[i] > 0 ? 1 : 0,
  }));
  return { shares, imbalance: shares.reduce((m, s) => Math.max(m, Math.abs(s.off)), 0) };
}
