/**
 * Finds the keys that commands use together, and moves them into the colocated set (`ring/colocation`) unasked.
 *
 * A cluster with a lead gains nothing from the set. So the member that a node asks to end the lead first *reviews* the
 * counts of all members, and lets that node wait until the keys have moved. In a larger cluster, the first healthy
 * member reviews them every few seconds. A set that is too large is left to the operator. No prefix is ever removed
 * unasked, so nothing oscillates.
 */
import { shellWord } from '../../base/logged-text.ts';
import type { BasicPorts, Timer } from '../../ports/clock.ts';
import { MAX_COLOCATED_PREFIXES } from '../../ring/colocation.ts';
import type { Store } from '../../store/store.ts';
import type { Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { ASK_PREFIX_COUNTS } from '../bus/rpc-types.ts';
import type { ListChanges } from '../list/list-changes.ts';
import type { Ring } from '../membership/ring-state.ts';
import { wantedPrefixes } from './choice.ts';
import { type PrefixCount, PrefixCounts } from './prefix-counts.ts';

/** The most keys and bytes that move unasked. The keys of one hash tag move in one step, so they have a limit too. */
export const UNASKED_KEYS = 100_000;
export const UNASKED_BYTES = 256 * 1024 * 1024;
const UNASKED_TAG_KEYS = 5000;
/** The interval of the reviews, for which their results hold too, and the wait for a member's counts, in ms. */
export const REVIEW_MS = 5000;
const COUNTS_MS = 1000;
/** Counting the keys of prefixes reads the names of all keys, so a count of too many is kept for this many ms. */
const RECOUNT_MS = 600_000;

const REVIEWING = 'this node would end the lead, so the cluster first looks for the keys that are used together';
const MOVING = 'this node would end the lead, so the cluster first colocates the keys that are used together';

/** Prefixes that belong in the set, and are not in it. */
export interface Finding {
  readonly prefixes: readonly string[];
  readonly keys: number;
  readonly bytes: number;
  readonly isTooLarge: boolean;
  readonly countedAt: number;
}

/** Returns the tool's command that changes the set. */
export function commandFor(verb: 'colocate' | 'spread', prefixes: readonly string[]): string {
  const words = prefixes.some((prefix) => prefix.startsWith('-')) ? ['--', ...prefixes] : prefixes;
  return `gramme group ${verb} ${words.map(shellWord).join(' ')}`;
}

interface ClusterView {
  readonly self: string;
  readonly ring: Ring;
  readonly peers: Peers;
  readonly rpc: Rpc;
  readonly hasOlderMember: boolean;
  readonly otherSites: { readonly mayExist: boolean };
}

interface Deps extends BasicPorts {
  readonly store: Store;
  readonly listChanges: ListChanges;
  readonly options: { colocatesUnasked(): boolean };
}

export class Colocator {
  readonly counts: PrefixCounts;
  private last: Finding | null = null;
  private reviewedAt = Number.NEGATIVE_INFINITY;
  private isReviewing = false;
  private timer: Timer | null = null;
  private readonly cluster: ClusterView;
  private readonly deps: Deps;

  constructor(cluster: ClusterView, deps: Deps) {
    this.cluster = cluster;
    this.deps = deps;
    this.counts = new PrefixCounts(deps.clock);
    cluster.rpc.on(ASK_PREFIX_COUNTS, () => this.counts.list());
  }

  start(): void {
    this.timer = this.deps.timers.every(REVIEW_MS, () => {
      const { self, ring, peers } = this.cluster;
      const isFirst = ring.members.find((id) => peers.isHealthy(id)) === self;
      if (ring.members.length > ring.n && isFirst && this.mayMove) void this.review();
    });
  }

  stop(): void {
    this.timer?.cancel();
  }

  /** Linked sites need the same list, so only an operator can change it for them. */
  private get mayMove(): boolean {
    const { cluster, deps } = this;
    if (!deps.options.colocatesUnasked() || cluster.otherSites.mayExist || cluster.hasOlderMember) return false;
    return deps.listChanges.obstacle === null;
  }

  /** The prefixes that a recent review has left to the operator, or null. */
  get leftToOperator(): Finding | null {
    const { last, deps } = this;
    const isRecent = this.isReviewing || deps.clock.monotonic() - this.reviewedAt < 3 * REVIEW_MS;
    const isOpen = last?.isTooLarge && !last.prefixes.every((x) => deps.store.keys.groups.colocation.covers(x));
    return isRecent && isOpen && !deps.listChanges.isUnderWay ? last : null;
  }

  /** Returns why a further node is not admitted yet, or '' if it is. The node asks again and again. */
  whyGrowthWaits(): string {
    const { ring } = this.cluster;
    const { clock, listChanges } = this.deps;
    if (ring.members.length !== ring.n || !this.mayMove) return '';
    if (listChanges.isUnderWay) return listChanges.status.obstacle === null ? MOVING : '';
    if (clock.monotonic() - this.reviewedAt >= REVIEW_MS) void this.review();
    const { prefixes, keys } = this.leftToOperator ?? {};
    if (prefixes === undefined) return this.isReviewing ? REVIEWING : '';
    return `this node would end the lead, and ${keys} keys that are used together are too many to move unasked. Run this command, or run 'gramme commit' to admit the node anyway: ${commandFor('colocate', prefixes)}`;
  }

  private async review(): Promise<void> {
    const { store, listChanges, clock, log } = this.deps;
    if (this.isReviewing || listChanges.isUnderWay) return;
    this.isReviewing = true;
    try {
      const found = await this.find();
      if (found !== null && !found.isTooLarge && this.mayMove) {
        const { prefixes, keys, bytes } = found;
        const { groups } = store.keys;
        log.info({ prefixes: prefixes.join(' '), keys, bytes }, 'these keys are used together, and are colocated');
        await listChanges.begin(groups.withColocation(groups.colocation.with(prefixes)));
      }
    } catch (error) {
      log.info({ why: (error as Error).message }, 'the keys that are used together can not be colocated now');
    }
    this.isReviewing = false;
    this.reviewedAt = clock.monotonic();
  }

  /** Resolves with the prefixes that belong in the set, or with null. Rejects if their keys can't be counted. */
  async find(): Promise<Finding | null> {
    const { store, listChanges, clock } = this.deps;
    const counts = await this.countsOfMembers();
    const { groups } = store.keys;
    const isSpread = (prefix: string) => listChanges.spread.some((x) => x.startsWith(prefix) || prefix.startsWith(x));
    const prefixes = wantedPrefixes(counts)
      .filter((prefix) => !groups.colocation.covers(prefix) && !isSpread(prefix))
      .slice(0, MAX_COLOCATED_PREFIXES - groups.colocation.prefixes.length);
    if (prefixes.length === 0) return (this.last = null);
    const { last } = this;
    // More prefixes can only have more keys.
    const isKnown = last?.isTooLarge && last.prefixes.every((prefix) => prefixes.includes(prefix));
    if (isKnown && clock.monotonic() - last.countedAt < RECOUNT_MS) return (this.last = { ...last, prefixes });
    const { keys, bytes, tagKeys } = await listChanges.plan(groups.withColocation(groups.colocation.with(prefixes)));
    const isTooLarge = keys > UNASKED_KEYS || bytes > UNASKED_BYTES || tagKeys > UNASKED_TAG_KEYS;
    return (this.last = { prefixes, keys, bytes, isTooLarge, countedAt: clock.monotonic() });
  }

  private async countsOfMembers(): Promise<PrefixCount[][]> {
    const { self, ring, peers, rpc } = this.cluster;
    const others = ring.members.filter((id) => id !== self && peers.isHealthy(id));
    const ask = (id: string) => rpc.call(peers.get(id), ASK_PREFIX_COUNTS, null, COUNTS_MS) as Promise<PrefixCount[]>;
    return [this.counts.list(), ...(await Promise.all(others.map(ask)))];
  }

  /**
   * Estimates the keys in the set, and their share of all keys. Keys are counted by partition, so the set has what its
   * partition has more than the average one. Returns null unless this node is a replica of the set.
   */
  get size(): { readonly keys: number; readonly share: number } | null {
    const { ring, self } = this.cluster;
    const { keys } = this.deps.store;
    const common = keys.partitionOf(keys.groups.commonSlot);
    const held = Array.from({ length: ring.partitions }, (_, p) => p).filter((p) => ring.homes(p).includes(self));
    if (!held.includes(common)) return null;
    const keysIn = (p: number) => keys.databases.reduce((n, db) => n + db.keysByPartition[p], 0);
    const usual = held.reduce((n, p) => n + (p === common ? 0 : keysIn(p)), 0) / Math.max(1, held.length - 1);
    const inSet = Math.max(0, Math.round(keysIn(common) - usual));
    return { keys: inSet, share: inSet / Math.max(1, inSet + usual * ring.partitions) };
  }
}
