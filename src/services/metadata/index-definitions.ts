/**
 * The definitions of the search indexes and of their aliases. They are a `ReplicatedMap` that reaches every node of
 * every site.
 *
 * A definition belongs to a database and has a timestamp like a write, so a flush of the database deletes it, as in
 * Redis.
 */
import type { Budget } from '../../base/budget.ts';
import { hlcOfMs } from '../../causality/clock.ts';
import { TELL_INDEXES } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Config } from '../../config/config.ts';
import type { Log } from '../../ports/log.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import { DefinitionRecords, INDEXES_META, readDefinitions } from './definition-records.ts';
import { type MapSpec, ReplicatedMap } from './replicated-map.ts';
import { changeOf, lastWriterWins, readEntries, type SettingEntry, writeEntries } from './setting-entries.ts';

/** A peer gets all definitions in messages of about this size, which it can merge well within their timeout. */
const PIECE_BYTES = 128 * 1024;
/** The timestamp of a definition that this node brings from another cluster. Any real change has a higher one. */
const YIELDED_TIMESTAMP = 1;
/** An estimate of what an entry takes beside its texts, in bytes. */
const ENTRY_BYTES = 256;
/** The texts of an entry exist in the map, in their parsed form, and in the bytes that are saved. */
const TEXT_COPIES = 3;

/** Estimates what the entry of an index, an alias or a deletion takes, in bytes. */
export const bytesOfEntry = (id: string, value: string | null) =>
  ENTRY_BYTES + TEXT_COPIES * (id.length + (value?.length ?? 0));

/** Returns the id of an index: the internal index of its database (which `SWAPDB` does not change) and its name. */
export const indexId = (db: Database, name: string) => `${db.index} ${name}`;
export const databaseOfId = (id: string) => Number.parseInt(id, 10);
export const nameOfId = (id: string) => id.slice(id.indexOf(' ') + 1);
/** Returns the id of another name in the same database. */
export const siblingId = (id: string, name: string) => `${databaseOfId(id)} ${name}`;

interface Deps {
  readonly store: Store;
  readonly config: Config;
  readonly log: Log;
  /** The budget in which the entries are counted. */
  readonly definitionMemory: Budget;
}

export class Definitions {
  /** The indexes and aliases by their ids. A value is JSON: a `Definition`, or for an alias the name of its index. */
  readonly map: ReplicatedMap<SettingEntry>;
  /** An estimate of what all entries take, in bytes. */
  private bytes = 0;
  private readonly records: DefinitionRecords;
  private readonly deps: Deps;
  private readonly onChange: (id: string, value: string | null) => void;

  constructor(deps: Deps, cluster: Cluster | null, sites: SiteLinks | null, onChange: Definitions['onChange']) {
    const { config, store } = deps;
    this.deps = deps;
    this.onChange = onChange;
    this.records = new DefinitionRecords(store.engine);
    const spec: MapSpec<SettingEntry> = {
      metaKey: INDEXES_META,
      rpc: TELL_INDEXES,
      sends: 'changes',
      waitsFor: 'healthy',
      needsWriteQuorum: true,
      writeToDisk: writeEntries,
      writeToBus: writeEntries,
      readFromBus: (r) => readEntries(r),
      merge: (theirs, own, id) => (this.isVoid(id, theirs.timestamp) ? null : lastWriterWins(theirs, own)),
      pieceBytes: PIECE_BYTES,
      saveChanges: () => this.records.saveChanges(() => this.encodeAll()),
      apply: (id, entry, old) => {
        store.hlc.observe(entry.timestamp);
        this.records.note(id, entry);
        if (old !== undefined) this.count(id, old, -1);
        this.count(id, entry, 1);
        if (entry.value !== old?.value) onChange(id, entry.value);
      },
      demote: (entry) => ({ ...entry, timestamp: YIELDED_TIMESTAMP }),
      tombstoneHorizon: () => {
        // Only another node could bring a dropped definition back.
        if (cluster === null) return Infinity;
        const graceMs = config.num('tombstone-grace') * 1000;
        return graceMs > 0 ? hlcOfMs(store.time.now() - graceMs) : 0;
      },
    };
    this.map = new ReplicatedMap(spec, cluster, sites);
  }

  async open(): Promise<void> {
    const { engine, keys } = this.deps.store;
    const saved = await readDefinitions(engine);
    keys.wholeDatabases.onFlushed.push(() => this.dropVoid());
    this.map.merge(saved);
  }

  /**
   * Defines or drops an index or alias. Resolves when the change is on disk on this node and on the peers that respond,
   * and rejects if these are too few for `write-min-nodes`.
   * @param value the definition; null drops the index
   */
  async change(id: string, value: string | null, by: string): Promise<void> {
    const { map } = this;
    const { store, log } = this.deps;
    const changes = map.merge(new Map([[id, changeOf(map.entries.get(id), value, by, store.hlc.next())]]));
    log.info(
      { index: nameOfId(id), by },
      value === null ? 'an index or alias was dropped' : 'an index or alias was defined',
    );
    await map.publish(changes);
  }

  /**
   * Demotes the definitions when this node joins another cluster, so that they neither drop nor replace its indexes.
   */
  async yield(): Promise<void> {
    if (this.map.entries.size === 0) return;
    this.map.demote();
    await this.records.saveAll(this.encodeAll());
  }

  private count(id: string, { value }: SettingEntry, sign: 1 | -1): void {
    const bytes = sign * bytesOfEntry(id, value);
    this.bytes += bytes;
    this.deps.definitionMemory.add(bytes);
  }

  /** Forgets old tombstones, counts the remaining entries, and returns them as they are stored. */
  private encodeAll(): Buffer {
    this.map.forgetOldTombstones();
    this.deps.definitionMemory.add(-this.bytes);
    this.bytes = 0;
    for (const [id, entry] of this.map.entries) this.count(id, entry, 1);
    return this.map.encode();
  }

  private isVoid(id: string, timestamp: number): boolean {
    return timestamp <= (this.deps.store.keys.databases[databaseOfId(id)]?.floor ?? Infinity);
  }

  private dropVoid(): void {
    const { map } = this;
    const all = [...map.entries];
    const gone = all.filter(([id, { timestamp }]) => this.isVoid(id, timestamp));
    if (gone.length === 0) return;
    map.reset(all.filter(([id, { timestamp }]) => !this.isVoid(id, timestamp)));
    for (const [id] of gone) this.onChange(id, null);
    this.records
      .saveAll(this.encodeAll())
      .catch((error) =>
        this.deps.log.error(
          { error: String(error) },
          'the definitions of the indexes could not be saved. Check the disk',
        ),
      );
  }
}
