/**
 * What `FT.CREATE` has defined, on the disk of every node of every site. Of two changes under one name the later wins.
 * The node that makes a change tells those that it reaches; when a link comes up, the rest follows.
 *
 * A definition belongs to a database and is stamped like a write, so a flush voids it, as in Redis.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { hlcOfMs } from '../../causality/clock.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { TELL_INDEXES } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Config } from '../../config/config.ts';
import type { Log } from '../../ports/log.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import {
  changeOf,
  forgetDeletions,
  readEntries,
  replaces,
  type SettingEntries,
  writeEntries,
} from '../cluster-wide/setting-entries.ts';

/** The name under which the node keeps them. */
export const INDEXES_META = 'indexes';
/** Time for a peer to save a change and answer, in ms. */
const ANSWER_MS = 2000;
/** Below the stamp of any change. */
const YIELDED_STAMP = 1;

/** An id is the number of a database in rows, and a name. */
export const indexId = (db: Database, name: string) => `${db.index} ${name}`;
export const databaseOfId = (id: string) => Number.parseInt(id, 10);
export const nameOfId = (id: string) => id.slice(id.indexOf(' ') + 1);

interface Deps {
  readonly store: Store;
  readonly config: Config;
  readonly log: Log;
}

export class Definitions {
  /** By id. A value is a JSON array of the arguments behind the name. */
  readonly entries: SettingEntries = new Map();
  private readonly deps: Deps;
  private readonly onChange: (id: string, value: string | null) => void;
  private cluster: Pick<Cluster, 'peers' | 'rpc'> | null = null;
  private sites: SiteLinks | null = null;

  constructor(deps: Deps, onChange: Definitions['onChange']) {
    this.deps = deps;
    this.onChange = onChange;
  }

  async open(): Promise<void> {
    const { engine, keys } = this.deps.store;
    const bytes = await engine.getMeta(INDEXES_META);
    keys.wholeDatabases.onFlushed.push(() => this.dropVoid());
    if (bytes !== null) this.merge(readEntries(new ByteReader(bytes)));
  }

  join(cluster: Cluster): void {
    this.cluster = cluster;
    cluster.events.reminderDue.add((peer) => this.remindPeer(peer));
    cluster.rpc.on(TELL_INDEXES, (_, r) => this.take(readEntries(r)));
  }

  joinSites(sites: SiteLinks): void {
    this.sites = sites;
    sites.bus.rpc.on(TELL_INDEXES, (_, r) => this.take(readEntries(r)));
    sites.linked.add(({ peer }) => void this.tell(peer, this.entries, sites.bus.rpc));
  }

  remindPeer(peer: Peer): void {
    void this.tell(peer, this.entries);
  }

  /** Resolves when the change is on disk, here and at the peers that answer. @param value null drops the index */
  async change(id: string, value: string | null, by: string): Promise<void> {
    const { store, log } = this.deps;
    const news = this.merge(new Map([[id, changeOf(this.entries.get(id), value, by, store.hlc.next())]]));
    log.info({ index: nameOfId(id), by }, value === null ? 'an index is dropped' : 'an index is created');
    await Promise.all([this.save(), this.broadcast(news)]);
  }

  /** Takes a member's word. */
  async take(theirs: SettingEntries): Promise<void> {
    const news = this.merge(theirs);
    if (news.size === 0) return;
    // the node that has made the change may not reach all
    void this.broadcast(news);
    await this.save();
  }

  /** This node joins another cluster, whose indexes it must neither drop nor replace. */
  async yield(): Promise<void> {
    if (this.entries.size === 0) return;
    for (const [id, entry] of this.entries)
      if (entry.value === null) this.entries.delete(id);
      else this.entries.set(id, { ...entry, stamp: YIELDED_STAMP });
    await this.save();
  }

  private isVoid(id: string, stamp: number): boolean {
    return stamp <= (this.deps.store.keys.databases[databaseOfId(id)]?.floor ?? Infinity);
  }

  private merge(theirs: SettingEntries): SettingEntries {
    const news: SettingEntries = new Map();
    for (const [id, entry] of theirs) {
      const old = this.entries.get(id);
      if (!replaces(entry, old) || this.isVoid(id, entry.stamp)) continue;
      this.deps.store.hlc.observe(entry.stamp);
      this.entries.set(id, entry);
      news.set(id, entry);
      if (entry.value !== old?.value) this.onChange(id, entry.value);
    }
    return news;
  }

  private dropVoid(): void {
    const gone = [...this.entries].filter(([id, { stamp }]) => this.isVoid(id, stamp));
    for (const [id] of gone) {
      this.entries.delete(id);
      this.onChange(id, null);
    }
    if (gone.length > 0)
      this.save().catch((error) => this.deps.log.error({ error: String(error) }, 'the indexes could not be saved'));
  }

  private save(): Promise<void> {
    const { config, store } = this.deps;
    const graceMs = config.num('tombstone-grace') * 1000;
    if (graceMs > 0) forgetDeletions(this.entries, hlcOfMs(store.time.now() - graceMs));
    const w = new ByteWriter();
    writeEntries(w, this.entries);
    return store.engine.setMeta(INDEXES_META, w.toBuffer());
  }

  private async tell(peer: Peer, entries: SettingEntries, rpc = this.cluster!.rpc): Promise<void> {
    // a peer that does not answer is told when it is back
    if (entries.size > 0)
      await rpc.call(peer, TELL_INDEXES, (w) => writeEntries(w, entries), ANSWER_MS).catch(() => {});
  }

  private async broadcast(entries: SettingEntries): Promise<void> {
    for (const { peer } of this.sites?.linkedNodes() ?? []) void this.tell(peer, entries, this.sites!.bus.rpc);
    const peers = [...(this.cluster?.peers.byId.values() ?? [])];
    for (const peer of peers) if (!peer.isHealthy) void this.tell(peer, entries);
    await Promise.all(peers.filter((peer) => peer.isHealthy).map((peer) => this.tell(peer, entries)));
  }
}
