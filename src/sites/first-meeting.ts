/**
 * Obtains the agreement of all members before their site is linked with another site for the first time
 * (`admission.ts`).
 *
 * Linked sites share their flush floors: for each database, the timestamp up to which a flush has deleted all writes.
 * So each member first checks that the other site's floors would delete none of its keys. Then each member consents, to
 * only one site at a time. Otherwise an empty site could link with two sites at once, and carry a flush of one to the
 * keys of the other.
 */

import type { Codec, Input } from '../base/codec.ts';
import { maxOf } from '../base/lists.ts';
import { breaks } from '../base/planted-bugs.ts';
import { tunable } from '../base/tunable.ts';
import { CallError } from '../cluster/bus/rpc.ts';
import type { RpcType } from '../cluster/bus/rpc-types.ts';
import { ENTRY_CODEC, type Entry } from '../crdt/core/entry.ts';
import { isVoid } from '../crdt/flush-floor.ts';
import { BATCH_BYTES, loadKey, withHeads, withoutLeaves } from '../store/disk/batch-loads.ts';
import type { Database, KeyPlace } from '../store/keyspace/database.ts';
import type { SiteDeps } from './deps.ts';
import { ASK_CONSENT, ASK_VOIDED, MEMBER_MS, SITE_TIMEOUT_MS } from './messages.ts';
import type { SiteList } from './site-list.ts';

/**
 * After a member has consented to a site, it refuses other sites for this long, in ms. The requesting node relies on
 * only the first half of that time.
 */
const CONSENT_MS = 10_000;
/** The result of a search for endangered keys is cached for this long, in ms, because every new link requests it. */
const SEARCH_MS = 10_000;
/** The number of keys that a search reads at once. */
const SLICE_KEYS = tunable('site-meeting-keys', 256, 1);

export class FirstMeeting {
  private readonly deps: SiteDeps;
  private readonly list: SiteList;
  private consent = { siteId: '', until: 0 };
  private search: { floors: string; until: number; found: Promise<number> } | null = null;

  constructor(deps: SiteDeps, list: SiteList) {
    this.deps = deps;
    this.list = list;
    const { rpc } = deps.cluster;
    rpc.on(ASK_VOIDED, async (_, floors) => 1 + (await this.voidedDatabase(floors)));
    rpc.on(ASK_CONSENT, (_, siteId) => this.consentTo(siteId));
  }

  static wouldVoid(site: string, db: number): string {
    return `site ${site} has flushed database ${db}, and that would remove older keys or indexes of the other site. Start the flushed site with empty directories`;
  }

  /**
   * Obtains the consent of all members, or rejects. Resolves with a function that returns true while the consent lasts.
   */
  async prepare(siteId: string, name: string, floors: readonly number[]): Promise<() => boolean> {
    const { cluster, clock } = this.deps;
    const members = cluster.ring.members.toSorted();
    const voidedAt = async (id: string) =>
      id === cluster.self ? this.voidedDatabase(floors) : (await this.ask(id, ASK_VOIDED, floors, SITE_TIMEOUT_MS)) - 1;
    const db = maxOf(await Promise.all(members.map(voidedAt)));
    if (db >= 0 && !breaks.takesStrangersFloors) throw new Error(FirstMeeting.wouldVoid(name, db));
    let until = Number.POSITIVE_INFINITY;
    // Every node requests consent in the same order, so the first member decides between two competing sites.
    for (const id of members) {
      const asked = clock.monotonic();
      const ms = id === cluster.self ? this.consentTo(siteId) : await this.ask(id, ASK_CONSENT, siteId, MEMBER_MS);
      until = Math.min(until, asked + ms);
    }
    return () => clock.monotonic() < until;
  }

  private async ask<Q extends Codec>(
    id: string,
    type: RpcType<Q, Codec<number>>,
    question: Input<Q>,
    timeoutMs: number,
  ): Promise<number> {
    const { rpc, peers } = this.deps.cluster;
    try {
      return await rpc.call(peers.get(id), type, question, timeoutMs);
    } catch (error) {
      if (!(error instanceof CallError) || error.isRefused) throw error;
      throw new Error(
        `linking a site for the first time needs all its members, and node ${id.slice(0, 8)} does not respond`,
      );
    }
  }

  /** Consents to linking with the site, or throws. Returns how long the requester may rely on the consent, in ms. */
  private consentTo(siteId: string): number {
    const now = this.deps.clock.monotonic();
    if (now >= this.consent.until) this.consent = { siteId, until: now + CONSENT_MS };
    const isLinked = this.list.others.length > 0 && this.list.get(siteId) === undefined;
    if (isLinked || this.consent.siteId !== siteId)
      throw new Error('the site is being linked with a third site at the moment; this link is retried');
    return Math.max(0, Math.floor(this.consent.until - now - CONSENT_MS / 2));
  }

  /** Resolves with the index of a database in which the flush floors would delete data of this node, or with -1. */
  private voidedDatabase(floors: readonly number[]): Promise<number> {
    const { clock, store } = this.deps;
    if (this.search?.floors === floors.join() && clock.monotonic() < this.search.until) return this.search.found;
    const find = async () => {
      for (const db of store.keys.databases)
        if (floors[db.index] > db.floor && (await this.hasVoid(db, floors[db.index]))) return db.index;
      return -1;
    };
    const search = { floors: floors.join(), until: Number.POSITIVE_INFINITY, found: find() };
    const ended = () => {
      search.until = clock.monotonic() + SEARCH_MS;
    };
    search.found.then(ended, ended);
    this.search = search;
    return search.found;
  }

  private async hasVoid(db: Database, floor: number): Promise<boolean> {
    const { store, cluster, timers } = this.deps;
    for (let p = 0; p < store.keys.partitions; p++) {
      const names = await cluster.trees.keysOf(db, p);
      for (let at = 0; at < names.length; at += SLICE_KEYS.value) {
        const places = names.slice(at, at + SLICE_KEYS.cap(names.length - at)).map((key) => store.placeOf(db, key));
        await new Promise<void>((resolve) => timers.endOfTick(resolve));
        for await (const batch of withHeads(store, places))
          for (const place of batch) if (await this.hasVoidEntry(place, floor)) return true;
      }
    }
    return false;
  }

  /** Searches one key. The leaves of a partial collection are loaded and searched one batch after the other. */
  private async hasVoidEntry(place: KeyPlace, floor: number): Promise<boolean> {
    const { store } = this.deps;
    const { keys } = store;
    const isEndangered = (e: Entry) => isVoid(e, e.hlc, floor);
    for (let from = '', needed = withoutLeaves(place); ;) {
      await loadKey(store, needed);
      const o = keys.shard(place.db, place.slot).peek(place.key);
      if (o === undefined || !keys.isLive(o)) return false;
      const state = o.toState();
      if (state.absent === null) {
        for (const e of state.entries()) if (isEndangered(e)) return true;
        return false;
      }
      const tree = state.collections()[0].leaves;
      const all = [...tree.leaves()];
      const first = all.indexOf(tree.leafFor(from));
      const end = first + Math.ceil((all.length * BATCH_BYTES.value) / state.bytes);
      needed = { ...place, leaves: all.slice(first, end) };
      if (!keys.isAtHand(needed)) continue;
      for (const leaf of needed.leaves!)
        for (let i = 0; i < leaf.count; i++) {
          leaf.readRecord(i);
          for (let e: Entry | null = ENTRY_CODEC.read(leaf, null); e !== null; e = e.next)
            if (isEndangered(e)) return true;
        }
      const next = all.slice(end).find((leaf) => leaf.count > 0);
      if (next === undefined) return [...state.nonItemEntries()].some(isEndangered);
      from = next.firstField();
    }
  }
}
