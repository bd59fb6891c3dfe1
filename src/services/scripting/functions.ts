/**
 * The libraries of functions that FUNCTION LOAD has loaded. A library stays on all nodes until it is deleted.
 *
 * The sources are a `ReplicatedMap` that reaches every node of every site. This file compiles them, and finds a
 * function by its name.
 *
 * Invariant: a transaction's change reaches no disk and no other node through the map before the transaction's writes
 * are fsynced here. A power cut could otherwise leave the change without the writes.
 */

import { Budget } from '../../base/budget.ts';
import { ByteReader, type ByteWriter, encode } from '../../base/bytes.ts';
import { outOfMemory, ReplyError } from '../../base/errors.ts';
import { hash52 } from '../../base/hash.ts';
import { TELL_FUNCTIONS } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Log } from '../../ports/log.ts';
import { ScriptError, type ScriptFunction, type ScriptVM } from '../../ports/script-vm.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import type { Store } from '../../store/store.ts';
import { type MapSpec, ReplicatedMap } from '../metadata/replicated-map.ts';
import {
  changeOf,
  lastWriterWins,
  readEntries,
  replaces,
  type SettingEntries,
  type SettingEntry,
  writeEntries,
} from '../metadata/setting-entries.ts';
import { seesAllKeys } from './script-store.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'rpc' | 'events' | 'ring' | 'routes'>;

/** Timestamps up to this value lie in the first minutes of 2020, below any real change. `yield` assigns them. */
const YIELDED_TIMESTAMPS = 2 ** 30;
/** The metadata key under which the node stores the libraries. */
const META = 'functions';
/** The memory of a library, and of each of its functions, beside the library's source, in bytes. */
const LIBRARY_BYTES = 1000;
const FUNCTION_BYTES = 500;
/** A library's source exists as bytes, as the text of its entry in the map, and in compiled form. */
const SOURCE_COPIES = 3;

export interface Library {
  readonly name: string;
  readonly source: Buffer;
  readonly seesAllKeys: boolean;
  readonly functions: readonly ScriptFunction[];
}

interface Registration {
  readonly library: Library;
  readonly f: ScriptFunction;
}

/** The changes that one run of a transaction makes to the libraries. */
export interface Trial {
  /** The client that asks. */
  readonly by: string;
  /** The libraries that the run has replaced, by name. Null stands for none. */
  readonly before: Map<string, Library | null>;
  /** Makes the changes for good. It is set when a run ends that is not undone, and may be called more than once. */
  keep?: () => Promise<unknown>;
}

const bytesOf = (library?: Library | null) =>
  library ? LIBRARY_BYTES + FUNCTION_BYTES * library.functions.length + SOURCE_COPIES * library.source.length : 0;

/** Unlike settings, libraries are stored without the client that has changed each. */
function writeLibraries(w: ByteWriter, entries: ReadonlyMap<string, SettingEntry>): void {
  writeEntries(w, entries, false);
}

/** Reads libraries from disk or from a message. A message ends with the client that requested the latest change. */
function readLibraries(r: ByteReader, senderId: string): SettingEntries {
  const libraries = readEntries(r, false);
  const by = (r.done ? '' : r.str()) || `a member, as node ${senderId.slice(0, 8)} tells`;
  return new Map([...libraries].map(([name, entry]) => [name, { ...entry, by }]));
}

/** What a library's first line says (`#!lua name=...`), and the source behind it. */
export function readHeader(source: Buffer): { name: string; code: Buffer } {
  if (source.latin1Slice(0, 2) !== '#!') throw new ReplyError('ERR Missing library metadata');
  const end = source.indexOf(10);
  if (end < 0) throw new ReplyError('ERR Invalid library metadata');
  const [engine, ...options] = source.latin1Slice(2, end).trimEnd().split(/\s+/);
  let name: string | null = null;
  for (const option of options) {
    if (!/^name=/i.test(option)) throw new ReplyError(`ERR Invalid metadata value given: ${option}`);
    if (name !== null) throw new ReplyError('ERR Invalid metadata value, name argument was given multiple times');
    name = option.slice(5).replace(/^"(.*)"$/, '$1');
  }
  if (name === null) throw new ReplyError('ERR Library name was not given');
  if (!/^[a-zA-Z0-9_]+$/.test(name))
    throw new ReplyError(
      'ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long',
    );
  if (engine.toLowerCase() !== 'lua') throw new ReplyError(`ERR Engine '${engine}' not found`);
  return { name, code: source.subarray(end) };
}

export class Functions {
  readonly libraries = new Map<string, Library>();
  readonly budget = new Budget(outOfMemory('the libraries of functions', 'use FUNCTION DELETE'));
  /** The source of each library, by its name. */
  readonly map: ReplicatedMap<SettingEntry>;
  /** The functions by their names in lower case, because FCALL ignores case. See `find` for duplicates. */
  private readonly byName = new Map<string, Registration[]>();
  private readonly vm: Pick<ScriptVM, 'library'>;
  private readonly log: Log;
  private readonly nextTimestamp: () => number;
  private readonly cluster: ClusterView | null;
  /** The client that requested the latest change. */
  private askedBy = '';
  /** The changes of the running transaction, or null if it has made none. */
  private trial: Trial | null = null;
  /** The entries of transactions whose writes are not fsynced yet, each with the entry that it has replaced. */
  private readonly unsynced = new Map<SettingEntry, SettingEntry | undefined>();
  /** Resolves when the writes of all transactions that have changed a library so far are fsynced. */
  private whenSynced = () => Promise.resolve();

  constructor(
    vm: Pick<ScriptVM, 'library'>,
    log: Log,
    nextTimestamp: () => number,
    cluster: ClusterView | null,
    sites: SiteLinks | null,
  ) {
    this.cluster = cluster;
    this.vm = vm;
    this.log = log;
    this.nextTimestamp = nextTimestamp;
    const spec: MapSpec<SettingEntry> = {
      metaKey: META,
      rpc: TELL_FUNCTIONS,
      sends: 'all',
      waitsFor: 'healthy',
      needsWriteQuorum: true,
      writeToDisk: writeLibraries,
      writeToBus: (w, entries) => {
        writeLibraries(w, this.withoutUnsynced(entries));
        w.str(this.askedBy);
      },
      readFromBus: readLibraries,
      merge: lastWriterWins,
      apply: (name, entry) => this.install(name, entry, this.compile(name, entry)),
      demote: (entry) => ({ ...entry, timestamp: 1 + (hash52(entry.value!) % YIELDED_TIMESTAMPS) }),
    };
    this.map = new ReplicatedMap(spec, cluster, sites);
  }

  /** Loads the libraries that the node has stored. */
  async open({ engine, journal: { attachments } }: Pick<Store, 'engine' | 'journal'>): Promise<void> {
    this.whenSynced = () => attachments.whenSynced;
    const bytes = await this.map.open({
      getMeta: (name) => engine.getMeta(name),
      setMeta: (name, value) => attachments.whenSynced.then(() => engine.setMeta(name, value)),
    });
    if (bytes !== null) this.map.merge(readLibraries(new ByteReader(bytes), ''));
    await attachments.listen(async (attached) => {
      const changes = readEntries(new ByteReader(attached));
      // Changes that were merged before may not be saved yet.
      const isNew = [...changes].some(([name, entry]) => replaces(entry, this.map.entries.get(name)));
      await (isNew ? this.map.take(changes) : this.map.save());
    });
  }

  get count(): number {
    return this.byName.size;
  }

  /** Loads a library without keeping it. Throws an error reply. */
  prepare(source: Buffer): Library {
    const { name, code } = readHeader(source);
    try {
      const functions = this.vm.library(code);
      if (functions.length === 0) throw new ReplyError('ERR No functions registered');
      return { name, source, seesAllKeys: seesAllKeys(code), functions };
    } catch (error) {
      if (error instanceof ScriptError) throw new ReplyError(`ERR ${error.message}`);
      throw error;
    }
  }

  /**
   * Returns the names of the libraries that a change deletes or replaces. Throws if a function's name belongs to
   * another library, or if the libraries do not fit.
   */
  private check(list: readonly Library[], gone: readonly string[]): Set<string> {
    const leaves = new Set([...gone, ...list.map((l) => l.name)]);
    const taken = new Set<string>();
    const staysElsewhere = (name: string) => this.byName.get(name)?.some(({ library }) => !leaves.has(library.name));
    for (const { functions } of list)
      for (const { name } of functions) {
        if (taken.has(name.toLowerCase()) || staysElsewhere(name.toLowerCase()))
          throw new ReplyError(`ERR Function ${name} already exists`);
        taken.add(name.toLowerCase());
      }
    let growth = list.reduce((sum, library) => sum + bytesOf(library), 0);
    for (const name of leaves) growth -= bytesOf(this.libraries.get(name));
    this.budget.mustFit(growth);
    return leaves;
  }

  /** Like `keep`, but the change is only in this node's memory, and only until `endTrial`. */
  tryOut(list: readonly Library[], gone: readonly string[], by: string): Trial {
    const leaves = this.check(list, gone);
    const trial = (this.trial ??= { by, before: new Map() });
    for (const name of leaves) {
      trial.before.getOrInsertComputed(name, () => this.libraries.get(name) ?? null);
      this.register(name, null);
    }
    for (const library of list) this.register(library.name, library);
    return trial;
  }

  /**
   * Takes back the changes of the running transaction. If the run is final, returns them as an attachment for its
   * writes (`store/journal/attachments`), so that no failure leaves the writes without them.
   */
  endTrial(isFinal: boolean): Buffer | null {
    const { trial } = this;
    if (trial === null) return null;
    this.trial = null;
    const after = new Map([...trial.before.keys()].map((name) => [name, this.libraries.get(name) ?? null]));
    for (const [name, library] of trial.before) this.register(name, library);
    if (!isFinal) return null;
    const changes = this.entriesOf(after, trial.by);
    let kept: Promise<unknown> | undefined;
    trial.keep = () => (kept ??= this.makeAfterWrites(changes, after));
    return encode((w) => writeEntries(w, changes));
  }

  /**
   * Keeps libraries, here and on all nodes, in place of those with the same names. Throws at once if `check` does.
   * Resolves when the change is saved.
   * @param by the client that asks
   */
  keep(list: readonly Library[], gone: readonly string[] = [], by = ''): Promise<unknown> {
    const after = new Map<string, Library | null>([...this.check(list, gone)].map((name) => [name, null]));
    for (const library of list) after.set(library.name, library);
    const changes = this.entriesOf(after, by);
    this.make(changes, after);
    return this.map.publish(changes);
  }

  /** Returns the map's entries for changed libraries. Null stands for a deleted library. */
  private entriesOf(after: ReadonlyMap<string, Library | null>, by: string): SettingEntries {
    const author = this.cluster === null ? by : `${by}, at node ${this.cluster.self.slice(0, 8)}`;
    const entryOf = (name: string, library: Library | null) =>
      changeOf(this.map.entries.get(name), library?.source.latin1Slice() ?? null, author, this.nextTimestamp());
    return new Map([...after].map(([name, library]) => [name, entryOf(name, library)]));
  }

  /** Makes a transaction's changes on this node at once, and publishes them when its writes are fsynced. */
  private async makeAfterWrites(changes: SettingEntries, after: ReadonlyMap<string, Library | null>): Promise<unknown> {
    for (const [name, entry] of changes) this.unsynced.set(entry, this.map.entries.get(name));
    this.make(changes, after);
    await this.whenSynced();
    for (const entry of changes.values()) this.unsynced.delete(entry);
    return this.map.publish(changes);
  }

  /** Returns the entries as other nodes may see them. */
  private withoutUnsynced(entries: ReadonlyMap<string, SettingEntry>): SettingEntries {
    const shown: SettingEntries = new Map();
    for (const [name, latest] of entries) {
      let entry: SettingEntry | undefined = latest;
      while (entry !== undefined && this.unsynced.has(entry)) entry = this.unsynced.get(entry);
      if (entry !== undefined) shown.set(name, entry);
    }
    return shown;
  }

  private make(changes: SettingEntries, after: ReadonlyMap<string, Library | null>): void {
    for (const [name, entry] of changes) {
      if (!replaces(entry, this.map.entries.get(name))) continue;
      this.map.put(name, entry);
      this.install(name, entry, after.get(name)!);
    }
  }

  /** Returns null for a deleted library, and for one that this node can't load. */
  private compile(name: string, { value }: SettingEntry): Library | null {
    try {
      return value === null ? null : this.prepare(Buffer.from(value, 'latin1'));
    } catch (error) {
      this.log.error(
        { library: name, error: (error as Error).message },
        'a library of functions cannot be loaded on this node, so its functions are missing here. Replace or delete it',
      );
      return null;
    }
  }

  private install(name: string, { value, by }: SettingEntry, library: Library | null): void {
    this.askedBy = by;
    const before = this.libraries.get(name);
    if (before !== undefined && value !== before.source.latin1Slice())
      this.log.info({ library: name, by }, 'a library of functions was deleted or replaced');
    this.register(name, library);
  }

  private register(name: string, library: Library | null): void {
    const before = this.libraries.get(name);
    this.libraries.delete(name);
    this.budget.add(bytesOf(library) - bytesOf(before));
    for (const f of before?.functions ?? []) {
      const key = f.name.toLowerCase();
      const others = this.byName.get(key)?.filter((one) => one.library !== before) ?? [];
      if (others.length === 0) this.byName.delete(key);
      else this.byName.set(key, others);
    }
    if (library === null) return;
    this.libraries.set(name, library);
    for (const f of library.functions) {
      const key = f.name.toLowerCase();
      this.byName.set(key, [...(this.byName.get(key) ?? []), { library, f }]);
    }
  }

  /**
   * Libraries that were loaded at two nodes at the same time may register the same function. Every node then calls that
   * of the later library, in whatever order the two have arrived.
   */
  find(name: string): Registration | undefined {
    const all = this.byName.get(name.toLowerCase());
    if (all === undefined || all.length === 1) return all?.[0];
    const timestampOf = ({ name }: Library) => this.map.entries.get(name)!.timestamp;
    const isEarlier = (a: Library, b: Library) => (timestampOf(a) - timestampOf(b) || (a.name <= b.name ? -1 : 1)) < 0;
    return all.reduce((latest, one) => (isEarlier(latest.library, one.library) ? one : latest));
  }

  /**
   * Demotes this node's libraries before it joins another cluster (`cluster/membership/cluster-merge.ts`). Their
   * timestamps become lower than any real one, and depend on the source so that all nodes pick the same winner.
   */
  async yield(): Promise<void> {
    if (this.map.entries.size === 0) return;
    this.map.demote();
    await this.map.save();
  }
}
