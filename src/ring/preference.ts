/**
 * Computes preference lists (Dynamo paper, 4.3): the order in which members are responsible for a partition.
 *
 * A list names every member. The first N are the partition's *home replicas*. The others are *fallback nodes*, which
 * accept hinted writes when a home replica is unreachable (paper 4.6).
 *
 * A list is built by walking the ring from the partition's token. Each step picks the first member on the walk whose
 * host is least used in the list so far, and among equals the one whose zone is least used. So distinct hosts take
 * priority over distinct zones. If there are more members than tokens, the walk continues over the members without a
 * token, starting at a different one for each partition. Members of weight 0 come last and are never home replicas.
 */
import { assert } from '../base/assert.ts';
import type { Layout, Member } from './layout.ts';

/** The members' hosts and zones as small integers, which keeps the many thousands of ring walks fast. */
export interface RingShape {
  readonly members: number;
  readonly hostOf: readonly number[];
  readonly zoneOf: readonly number[];
  readonly hosts: number;
  readonly zones: number;
  /** Number of members with a weight above 0. Only those can be home replicas. */
  readonly weighted: number;
  /** The members that have a weight but own no token, because there are more members than tokens. */
  readonly tokenless: readonly number[];
  /** Number of hosts in each zone, and of members on each host. Members of weight 0 are not counted. */
  readonly hostsInZone: readonly number[];
  readonly membersOnHost: readonly number[];
}

/** @param ownsTokens for each member, true if it owns a token; a member of weight 0 never does */
export function ringShape(members: readonly Member[], ownsTokens: readonly boolean[]): RingShape {
  const hostNumbers = new Map<string, number>();
  const zoneNumbers = new Map<string, number>();
  const hostOf = members.map((m) => numberOf(hostNumbers, m.host));
  const zoneOf = members.map((m) => numberOf(zoneNumbers, m.zone));
  const hostsByZone = Array.from(zoneNumbers, () => new Set<number>());
  const membersOnHost = Array.from(hostNumbers, () => 0);
  members.forEach((m, i) => {
    if (m.weight === 0) return;
    hostsByZone[zoneOf[i]].add(hostOf[i]);
    membersOnHost[hostOf[i]]++;
  });
  return {
    members: members.length,
    hostOf,
    zoneOf,
    hosts: membersOnHost.filter((n) => n > 0).length,
    zones: hostsByZone.filter((s) => s.size > 0).length,
    weighted: members.filter((m) => m.weight > 0).length,
    tokenless: members.map((_, i) => i).filter((i) => members[i].weight > 0 && !ownsTokens[i]),
    hostsInZone: hostsByZone.map((s) => s.size),
    membersOnHost,
  };
}

function numberOf(numbers: Map<string, number>, name: string): number {
  return numbers.getOrInsertComputed(name, () => numbers.size);
}

/**
 * Walks the ring to build a preference list. `claim` evaluates layouts with the same code that routes requests, so it
 * balances the replicas that nodes will really hold. Tokens without an owner (-1) are skipped.
 */
export class RingWalk {
  private readonly shape: RingShape;
  private readonly hostCount: Int32Array;
  private readonly zoneCount: Int32Array;
  private readonly zoneHostsUsed: Int32Array;
  private readonly chosen: Uint8Array;
  private hostsUsed = 0;

  constructor(shape: RingShape) {
    this.shape = shape;
    this.hostCount = new Int32Array(shape.membersOnHost.length);
    this.zoneCount = new Int32Array(shape.hostsInZone.length);
    this.zoneHostsUsed = new Int32Array(shape.hostsInZone.length);
    this.chosen = new Uint8Array(shape.members);
  }

  /** Returns the lowest rank that any unchosen member can have, so that a walk can stop at the first such member. */
  private bestPossibleRank(): number {
    const { shape, hostCount, zoneCount } = this;
    let host = 0;
    if (this.hostsUsed >= shape.hosts) {
      host = Number.MAX_SAFE_INTEGER;
      for (let h = 0; h < hostCount.length; h++) {
        if (hostCount[h] < shape.membersOnHost[h] && hostCount[h] < host) host = hostCount[h];
      }
    }
    let zone = Number.MAX_SAFE_INTEGER;
    for (let z = 0; z < zoneCount.length; z++) {
      const open = shape.hostsInZone[z] > 0 && (host > 0 || this.zoneHostsUsed[z] < shape.hostsInZone[z]);
      if (open && zoneCount[z] < zone) zone = zoneCount[z];
    }
    return host * RANK + zone;
  }

  private chooseMember(member: number): void {
    const h = this.shape.hostOf[member];
    const z = this.shape.zoneOf[member];
    this.chosen[member] = 1;
    if (this.hostCount[h]++ === 0) {
      this.hostsUsed++;
      this.zoneHostsUsed[z]++;
    }
    this.zoneCount[z]++;
  }

  /**
   * Writes the first `n` members of partition `p`'s preference list to `out`.
   * @param reach most tokens to visit; if too few members are found within them, the rest is filled with -1
   * @returns the number of tokens visited
   */
  fill(owners: ArrayLike<number>, p: number, n: number, out: Int32Array, reach: number): number {
    const { shape, chosen } = this;
    const { tokenless } = shape;
    const q = owners.length;
    const wanted = Math.min(n, shape.weighted);
    const length = Math.min(reach, q + tokenless.length);
    let looked = 0;
    let found = 0;
    for (; found < wanted; found++) {
      const best = this.bestPossibleRank();
      let pick = -1;
      let pickRank = Number.MAX_SAFE_INTEGER;
      let i = 0;
      for (; i < length; i++) {
        const member = i < q ? owners[(p + i) % q] : tokenless[(p + i) % tokenless.length];
        if (member < 0 || chosen[member] === 1) continue;
        const rank = this.hostCount[shape.hostOf[member]] * RANK + this.zoneCount[shape.zoneOf[member]];
        if (rank < pickRank) {
          pick = member;
          pickRank = rank;
          if (rank <= best) break;
        }
      }
      if (i + 1 > looked) looked = Math.min(i + 1, length);
      if (pick < 0) break;
      out[found] = pick;
      this.chooseMember(pick);
    }
    for (let k = 0; k < found; k++) {
      const m = out[k];
      chosen[m] = 0;
      this.hostCount[shape.hostOf[m]] = 0;
      this.zoneCount[shape.zoneOf[m]] = 0;
      this.zoneHostsUsed[shape.zoneOf[m]] = 0;
    }
    this.hostsUsed = 0;
    for (let k = found; k < n; k++) out[k] = -1;
    return looked;
  }
}

/** A member's rank is the uses of its host times `RANK`, plus the uses of its zone. So hosts always outweigh zones. */
const RANK = 65536;

/** The preference lists of one layout. Each list is computed on first use and then cached. */
export class Preferences {
  readonly layout: Layout;
  private readonly shape: RingShape;
  private readonly walk: RingWalk;
  private readonly lists: (readonly number[] | undefined)[];
  /** The cached home replicas of each partition, for each value of N that has been requested. */
  private readonly homeLists = new Map<number, (readonly number[] | undefined)[]>();

  constructor(layout: Layout) {
    this.layout = layout;
    const ownsTokens = layout.members.map(() => false);
    for (const o of layout.owners) ownsTokens[o] = true;
    this.shape = ringShape(layout.members, ownsTokens);
    this.walk = new RingWalk(this.shape);
    this.lists = new Array(layout.partitions);
  }

  /** Returns the partition's whole preference list, as indexes into the layout's members. */
  list(partition: number): readonly number[] {
    let list = this.lists[partition];
    if (list === undefined) {
      const all = this.walkFor(partition, this.shape.weighted);
      this.layout.members.forEach((m, i) => {
        if (m.weight === 0) all.push(i);
      });
      this.lists[partition] = list = all;
    }
    return list;
  }

  /** Returns the home replicas: the first `n` members of the list, or fewer if fewer members have a weight. */
  homes(partition: number, n: number): readonly number[] {
    const lists = this.homeLists.getOrInsertComputed(n, () => new Array(this.layout.partitions));
    return (lists[partition] ??= this.walkFor(partition, this.replicas(n)));
  }

  private walkFor(partition: number, n: number): number[] {
    const out = new Int32Array(n);
    this.walk.fill(this.layout.owners, partition, n, out, Number.MAX_SAFE_INTEGER);
    assert(!out.includes(-1), 'a walk around the whole ring finds every member that has a weight');
    return Array.from(out);
  }

  /** Returns how many home replicas a partition really has in this layout if the replication factor is `n`. */
  replicas(n: number): number {
    return Math.min(n, this.shape.weighted);
  }

  /** Returns for each member the number of partitions of which it is a home replica. */
  counts(n: number): number[] {
    const counts = this.layout.members.map(() => 0);
    for (let p = 0; p < this.layout.partitions; p++) for (const m of this.homes(p, n)) counts[m]++;
    return counts;
  }
}
