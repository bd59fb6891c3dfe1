/**
 * What all members must agree to before their site is linked for the first time (`admission`).
 *
 * Each looks whether the other site's floors would void one of its keys. Then each consents, to one site at a time:
 * otherwise an empty site could meet two at once, and carry a floor of one to the keys of the other.
 */

import type { ByteWriter } from '../base/bytes.ts';
import { breaks } from '../base/planted-bugs.ts';
import { CallError } from '../cluster/bus/rpc.ts';
import { isVoid } from '../crdt/flush-floor.ts';
import type { Database } from '../store/keyspace/database.ts';
import type { SiteDeps } from './deps.ts';
import { ASK_CONSENT, ASK_VOIDED, MEMBER_MS, PATIENCE_MS } from './messages.ts';
import { readFloors, type SiteList, writeFloors } from './site-list.ts';

/** For this long a member consents to no other site, in ms. The asker relies on half of it. */
const CONSENT_MS = 10_000;
/** The result of a search is used again for this long, in ms: every link asks. */
const SEARCH_MS = 10_000;
/** Keys that are read at once. */
const SLICE_KEYS = 256;

export class FirstMeeting {
  private readonly deps: SiteDeps;
  private readonly list: SiteList;
  private consent = { siteId: '', until: 0 };
  private search: { floors: string; until: number; found: Promise<number> } | null = null;

  constructor(deps: SiteDeps, list: SiteList) {
    this.deps = deps;
    this.list = list;
    const { rpc } = deps.cluster;
    rpc.on(ASK_VOIDED, async (_, r, w) => w.varint(1 + (await this.voidedDatabase(readFloors(r)))));
    rpc.on(ASK_CONSENT, (_, r, w) => w.varint(this.consentTo(r.str())));
  }

  static wouldVoid(site: string, db: number): string {
    return `site ${site} has flushed database ${db}, and that would remove older keys of the other site. Start the flushed site with empty directories`;
  }

  /** Rejects unless all members consent. The result tells whether they still do. */
  async prepare(siteId: string, name: string, floors: readonly number[]): Promise<() => boolean> {
    const { cluster, clock } = this.deps;
    const members = cluster.ring.members.toSorted();
    const voidedAt = async (id: string) =>
      id === cluster.self
        ? this.voidedDatabase(floors)
        : (await this.ask(id, ASK_VOIDED, (w) => writeFloors(w, floors), PATIENCE_MS)) - 1;
    const db = Math.max(...(await Promise.all(members.map(voidedAt))));
    if (db >= 0 && !breaks.takesStrangersFloors) throw new Error(FirstMeeting.wouldVoid(name, db));
    let until = Number.POSITIVE_INFINITY;
    // in the same order at every node, so that the first member decides between two sites
    for (const id of members) {
      const asked = clock.monotonic();
      const ms =
        id === cluster.self ? this.consentTo(siteId) : await this.ask(id, ASK_CONSENT, (w) => w.str(siteId), MEMBER_MS);
      until = Math.min(until, asked + ms);
    }
    return () => clock.monotonic() < until;
  }

  private async ask(id: string, what: number, fill: (w: ByteWriter) => void, timeoutMs: number): Promise<number> {
    const { rpc, peers } = this.deps.cluster;
    try {
      return (await rpc.call(peers.get(id), what, fill, timeoutMs)).varint();
    } catch (error) {
      if (!(error instanceof CallError) || error.isRefused) throw error;
      throw new Error(`a first meeting needs all members, and node ${id.slice(0, 8)} does not answer`);
    }
  }

  /** Returns for how long the asker may rely on it, in ms. */
  private consentTo(siteId: string): number {
    const now = this.deps.clock.monotonic();
    if (now >= this.consent.until) this.consent = { siteId, until: now + CONSENT_MS };
    const isLinked = this.list.others.length > 0 && this.list.get(siteId) === undefined;
    if (isLinked || this.consent.siteId !== siteId) throw new Error('it is meeting another site at the moment');
    return Math.max(0, Math.floor(this.consent.until - now - CONSENT_MS / 2));
  }

  /** A database in which these floors would void something of this node; -1 for none. */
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
    const { keys, keyCache } = store;
    for (let p = 0; p < keys.partitions; p++) {
      const names = await cluster.trees.keysOf(db, p);
      for (let at = 0; at < names.length; at += SLICE_KEYS) {
        const places = names.slice(at, at + SLICE_KEYS).map((key) => store.placeOf(db, key));
        await new Promise<void>((resolve) => timers.endOfTick(resolve));
        while (places.some(({ key, slot }) => !keys.isResident(db, key, slot))) await keyCache.load(places);
        for (const { key, slot } of places) {
          const o = keys.shard(db, slot).peek(key);
          if (o === undefined || !keys.isLive(o)) continue;
          for (const e of o.toState().entries()) if (isVoid(e, e.hlc, floor)) return true;
        }
      }
    }
    return false;
  }
}
