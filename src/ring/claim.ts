/**
 * Assigns the ring's tokens (one for each partition) to members after a change of membership, and moves as few tokens
 * as possible (Dynamo paper, 4.2 and 6.2). Riak also calls this the *claim* algorithm.
 *
 * All three steps are deterministic, so every node that starts from the same layout computes the same result:
 *
 * 1. Quotas. Each member gets a number of tokens in proportion to its weight, rounded by the largest remainder method.
 *    Ties go to the member that holds more tokens now.
 * 2. Moves. Only tokens of members that have left or exceed their quota change owner. A receiving member prefers tokens
 *    that are evenly spaced and not within N of another token of its host or zone. If any N consecutive tokens are on
 *    distinct hosts, their owners are exactly the home replicas, and replicas are as balanced as tokens.
 * 3. Spreading. A local search swaps pairs of tokens to reduce a cost, which measures the imbalance of replicas and how
 *    far preference lists must walk along the ring. Swaps that move no additional tokens are tried first, and other
 *    swaps only while some node is still out of balance.
 */
import { assert } from '../base/assert.ts';
import { atOnce, type Work } from '../base/time-slices.ts';
import { fairShares } from './balance.ts';
import { canonicalMembers, checkPartitions, DEFAULT_PARTITIONS, type Layout, type Member } from './layout.ts';
import { type RingShape, RingWalk, ringShape } from './preference.ts';

export interface ClaimOptions {
  /** The replication factor N for which the layout is balanced. */
  n?: number;
  /** The number of partitions of a cluster's first layout. Later layouts keep the number of the previous one. */
  partitions?: number;
}

/** The default replication factor (the paper's usual N, R, W are 3, 2, 2; section 6). */
const DEFAULT_N = 3;
/** Most tokens that the walk for one preference list visits while the cost of a layout is computed. */
const MAX_REACH = 128;
/** After a token changes owner, the search for affected partitions before it stops at this many unaffected in a row. */
const BACK_SLACK = 4;
/** The work limit of spreading, in visited tokens: for each partition, and in total. A million take about 40 ms. */
const SPREAD_STEPS_PER_PARTITION = 8000;
const MAX_SPREAD_STEPS = 8_000_000;
const MAX_PASSES = 8;
/** Most swap partners that are tried for one token, and how many are tried between two yields. */
const MAX_PARTNERS = 96;
const PARTNERS_A_STEP = 16;
/** Spreading moves additional tokens only while some node is off its fair share by more than this fraction. */
const SPREAD_ABOVE = 0.1;
/** A swap must lower the cost by at least this much for each additional token that it moves. */
const MOVE_COST = 0.02;
/**
 * The cost of each token that a preference list's walk visits beyond N. For comparison, a member's imbalance costs its
 * squared deviation in replicas, divided by its fair share.
 */
const WALK_COST = 0.05;

/**
 * Returns each member's number of tokens, in proportion to its weight and rounded by the largest remainder method. Ties
 * go to the member that already holds more tokens, and then to the lower id.
 */
function quotas(members: readonly Member[], partitions: number, held: readonly number[]): number[] {
  const total = members.reduce((s, m) => s + m.weight, 0);
  const exact = members.map((m) => (partitions * m.weight) / total);
  const quota = exact.map(Math.floor);
  const order = members
    .map((_, i) => i)
    .filter((i) => members[i].weight > 0)
    .sort((a, b) => exact[b] - quota[b] - (exact[a] - quota[a]) || held[b] - held[a] || a - b);
  let left = partitions - quota.reduce((s, x) => s + x, 0);
  for (let k = 0; left > 0; k = (k + 1) % order.length) {
    quota[order[k]]++;
    left--;
  }
  return quota;
}

/** A ring that is being optimised. It updates each member's load and the total cost whenever a token changes owner. */
class DraftRing {
  readonly owners: Int32Array;
  readonly load: Float64Array;
  private readonly shape: RingShape;
  private readonly fair: readonly number[];
  private readonly n: number;
  private readonly walk: RingWalk;
  private readonly homes: Int32Array;
  private readonly looked: Int32Array;
  private readonly scratch: Int32Array;
  private maxLooked = 1;
  cost = 0;
  /** Number of tokens visited so far, as a measure of the work done. */
  steps = 0;

  constructor(owners: Int32Array, shape: RingShape, fair: readonly number[], n: number) {
    this.owners = owners;
    this.shape = shape;
    this.fair = fair;
    this.n = n;
    this.walk = new RingWalk(shape);
    this.load = new Float64Array(shape.members);
    this.homes = new Int32Array(owners.length * n).fill(-1);
    this.looked = new Int32Array(owners.length);
    this.scratch = new Int32Array(n);
    this.recount();
  }

  /** Recomputes all preference lists, loads and the cost from scratch. */
  recount(): void {
    this.homes.fill(-1);
    this.looked.fill(0);
    this.load.fill(0);
    this.maxLooked = 1;
    this.cost = 0;
    for (const f of this.fair) this.cost += f;
    for (let p = 0; p < this.owners.length; p++) this.rewalk(p);
  }

  private shift(member: number, by: number): void {
    const fair = this.fair[member];
    const before = this.load[member] - fair;
    this.load[member] += by;
    const after = before + by;
    this.cost += (after * after - before * before) / (fair > 0 ? fair : 1);
  }

  private excess(looked: number): number {
    return looked > this.n ? (looked - this.n) * WALK_COST : 0;
  }

  private rewalk(p: number): void {
    const { n, homes, scratch } = this;
    const looked = this.walk.fill(this.owners, p, n, scratch, MAX_REACH);
    this.steps += looked + n;
    for (let k = 0; k < n; k++) {
      const was = homes[p * n + k];
      const is = scratch[k];
      if (was === is) continue;
      if (was >= 0) this.shift(was, -1);
      if (is >= 0) this.shift(is, 1);
      homes[p * n + k] = is;
    }
    this.cost += this.excess(looked) - this.excess(this.looked[p]);
    this.looked[p] = looked;
    if (looked > this.maxLooked) this.maxLooked = looked;
  }

  giveToken(token: number, owner: number): void {
    this.owners[token] = owner;
    const q = this.owners.length;
    let misses = 0;
    for (let back = 0; back < this.maxLooked && back < q && misses < BACK_SLACK; back++) {
      const p = (token - back + q) % q;
      if (this.looked[p] > back) {
        misses = 0;
        this.rewalk(p);
      } else misses++;
    }
  }

  exchange(s: number, t: number): void {
    const owner = this.owners[s];
    this.giveToken(s, this.owners[t]);
    this.giveToken(t, owner);
  }

  /**
   * Returns true if a walk across this token is longer than N tokens, or if the token's owner is off its fair share.
   */
  needsExchange(token: number): boolean {
    const q = this.owners.length;
    for (let back = 0; back < this.n && back < q; back++) {
      if (this.looked[(token - back + q) % q] > this.n) return true;
    }
    const m = this.owners[token];
    return Math.abs(this.load[m] - this.fair[m]) > Math.max(1, this.fair[m] * (SPREAD_ABOVE / 2));
  }

  /**
   * Returns true if some member is so far off its fair share that moving additional tokens is worthwhile. The deviation
   * must exceed both `SPREAD_ABOVE` and the N replicas that one token brings.
   */
  isUneven(): boolean {
    for (let m = 0; m < this.shape.members; m++) {
      if (Math.abs(this.load[m] - this.fair[m]) > Math.max(this.n, this.fair[m] * SPREAD_ABOVE)) return true;
    }
    return false;
  }
}

/** Returns a penalty for giving `token` to `member`, which counts tokens within N of it in the same host or zone. */
function crowding(owners: Int32Array, shape: RingShape, n: number, token: number, member: number): number {
  const q = owners.length;
  const hostSpan = Math.min(n, shape.hosts);
  const zoneSpan = Math.min(n, shape.zones);
  let sum = 0;
  for (let k = 1; k < hostSpan && k < q; k++) {
    for (const other of [owners[(token + k) % q], owners[(token - k + q) % q]]) {
      if (other < 0) continue;
      if (shape.hostOf[other] === shape.hostOf[member]) sum += 2;
      else if (k < zoneSpan && shape.zoneOf[other] === shape.zoneOf[member]) sum += 1;
    }
  }
  return sum;
}

/**
 * Fills a cluster's first ring. Each token goes to the member with the lowest `crowding`, and among equals to the
 * member that is furthest behind its quota.
 */
function layFirstRing(owners: Int32Array, shape: RingShape, quota: readonly number[], n: number): void {
  const q = owners.length;
  const left = quota.slice();
  const credit = quota.map(() => 0);
  for (let token = 0; token < q; token++) {
    let pick = -1;
    let pickCrowd = 0;
    for (let m = 0; m < quota.length; m++) {
      credit[m] += quota[m];
      if (left[m] === 0) continue;
      const crowd = crowding(owners, shape, n, token, m);
      if (pick < 0 || crowd < pickCrowd || (crowd === pickCrowd && credit[m] > credit[pick])) {
        pick = m;
        pickCrowd = crowd;
      }
    }
    assert(pick >= 0, 'the quotas add up to the number of tokens');
    owners[token] = pick;
    credit[pick] -= q;
    left[pick]--;
  }
}

/** Performs step 2: gives unowned and surplus tokens to the members that are below their quota. */
function moveSurplusTokens(owners: Int32Array, shape: RingShape, quota: readonly number[], n: number): void {
  const q = owners.length;
  const held = quota.map(() => 0);
  for (const o of owners) if (o >= 0) held[o]++;
  const takes: { member: number; ideal: number; window: number }[] = [];
  let takers = 0;
  for (let m = 0; m < quota.length; m++) {
    const lacking = quota[m] - held[m];
    if (lacking <= 0) continue;
    for (let k = 0; k < lacking; k++) {
      // Each receiving member starts at another offset, so that members that join together prefer different tokens.
      const ideal = Math.floor(((k + (takers % n) / n) * q) / lacking) % q;
      takes.push({ member: m, ideal, window: Math.max(2 * n, Math.ceil(q / lacking)) });
    }
    takers++;
  }
  takes.sort((a, b) => a.ideal - b.ideal || a.member - b.member);
  for (const { member, ideal, window } of takes) {
    let pick = -1;
    let pickScore = 0;
    for (let step = 0; step < q && (step < window || pick < 0); step++) {
      const token = (ideal + (step % 2 === 0 ? step >> 1 : q - ((step + 1) >> 1))) % q;
      const owner = owners[token];
      if (owner === member) continue;
      let score = -crowding(owners, shape, n, token, member) - step / window;
      if (owner >= 0) {
        const surplus = held[owner] - quota[owner];
        if (surplus <= 0) continue;
        score += crowding(owners, shape, n, token, owner) + (2 * surplus) / held[owner];
      } else score += 2;
      if (pick < 0 || score > pickScore) {
        pick = token;
        pickScore = score;
      }
    }
    assert(pick >= 0, 'a token is free or surplus while a member is below its quota');
    if (owners[pick] >= 0) held[owners[pick]]--;
    owners[pick] = member;
    held[member]++;
  }
}

/** Performs step 3: swaps pairs of tokens for as long as that lowers the draft's cost. */
function* improveByExchanges(draft: DraftRing, before: Int32Array): Work<void> {
  const { owners } = draft;
  const q = owners.length;
  const maxSteps = Math.min(MAX_SPREAD_STEPS, q * SPREAD_STEPS_PER_PARTITION);
  for (let pass = 0; pass < MAX_PASSES && draft.steps < maxSteps; pass++) {
    let improved = false;
    const mayMove = pass > 0 && draft.isUneven();
    for (let s = 0; s < q && draft.steps < maxSteps; s++) {
      if (!draft.needsExchange(s)) continue;
      let partners = 0;
      // The stride is odd, so that it visits every token, and it differs from one token `s` to the next.
      const stride = ((s * 2 + 1) % q) | 1;
      for (let k = 1; k < q && partners < MAX_PARTNERS; k++) {
        const t = (s + k * stride) % q;
        const a = owners[s];
        const b = owners[t];
        if (a === b) continue;
        const now = Number(before[s] !== a) + Number(before[t] !== b);
        const then = Number(before[s] !== b) + Number(before[t] !== a);
        const further = then - now;
        if (further > 0 && !(mayMove && draft.isUneven())) continue;
        if (partners++ % PARTNERS_A_STEP === 0) yield;
        const cost = draft.cost;
        draft.exchange(s, t);
        if (draft.cost < cost - 1e-9 - (further > 0 ? further * MOVE_COST : 0)) {
          improved = true;
          break;
        }
        draft.exchange(s, t);
      }
    }
    draft.recount();
    if (!improved && (mayMove || !draft.isUneven())) break;
  }
}

/**
 * Returns the layout that follows `old` for the given members. If members and weights are unchanged, only the version
 * differs. Throws `LayoutError` if the members cannot form a valid layout.
 */
export function claim(old: Layout | null, members: readonly Member[], options: ClaimOptions = {}): Layout {
  return atOnce(claiming(old, members, options));
}

/** Computes the result of `claim` as a generator that yields regularly, because the work can take a second. */
export function* claiming(old: Layout | null, members: readonly Member[], options: ClaimOptions): Work<Layout> {
  const n = options.n ?? DEFAULT_N;
  const partitions = old?.partitions ?? options.partitions ?? DEFAULT_PARTITIONS;
  checkPartitions(partitions);
  const sorted = canonicalMembers(members);
  const indexOf = new Map(sorted.map((m, i) => [m.id, i]));
  const before = new Int32Array(partitions).fill(-1);
  const held = sorted.map(() => 0);
  old?.owners.forEach((owner, p) => {
    const i = indexOf.get(old.members[owner].id) ?? -1;
    before[p] = i;
    if (i >= 0) held[i]++;
  });
  const quota = quotas(sorted, partitions, held);
  const owners = before.slice();
  const shape = ringShape(
    sorted,
    quota.map((x) => x > 0),
  );
  if (before.every((o) => o < 0)) layFirstRing(owners, shape, quota, n);
  else moveSurplusTokens(owners, shape, quota, n);
  // Up to N members of equal weight all hold every partition. Spreading would search for half a second in vain.
  const isEven = shape.weighted <= n && sorted.every((m) => m.weight === sorted[0].weight);
  if (shape.weighted > 1 && !isEven) {
    const fair = fairShares(sorted, partitions, n);
    yield* improveByExchanges(new DraftRing(owners, shape, fair, Math.min(n, shape.weighted)), before);
  }
  const tokens = quota.map(() => 0);
  for (const owner of owners) tokens[owner]++;
  assert(
    quota.every((x, m) => x === tokens[m]),
    'each member owns exactly its quota of tokens',
  );
  return { version: (old?.version ?? 0) + 1, partitions, members: sorted, owners: Array.from(owners) };
}
