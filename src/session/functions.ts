/**
 * Libraries of functions: what FUNCTION LOAD has brought, on all nodes, until it is deleted.
 *
 * Each library is kept with the stamp of its last change, deleted ones too. So of two changes the later one wins on
 * every node, in whatever order they arrive. The node that changes one tells all members and waits for those that can
 * be reached; when a link comes up, the rest follows. Only a member's word counts.
 */

import { ByteReader, ByteWriter } from '../base/bytes.ts';
import { ReplyError } from '../base/errors.ts';
import { hash52 } from '../base/hash.ts';
import type { Peer } from '../cluster/bus/peers.ts';
import { TELL_FUNCTIONS } from '../cluster/bus/rpc.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { Engine } from '../ports/engine.ts';
import type { Log } from '../ports/log.ts';
import { ScriptError, type ScriptFunction, type ScriptVM } from '../ports/script-vm.ts';
import type { LibraryVersion } from '../sites/deps.ts';
import type { SiteLinks } from '../sites/site-links.ts';
import { seesAllKeys } from './scripts.ts';

type ClusterView = Pick<Cluster, 'self' | 'status' | 'peers' | 'rpc'>;

/** Time for a peer to answer, in ms. */
const ANSWER_MS = 1000;
/** Stamps up to this one are from the first minutes of 2020, and stand for none. */
const YIELDED_STAMPS = 2 ** 30;
/** The name under which the node keeps them. */
const META = 'functions';

export interface Library {
  readonly name: string;
  readonly source: Buffer;
  readonly seesAllKeys: boolean;
  readonly functions: readonly ScriptFunction[];
}

/** The last change under a name: a source, or null for a deleted library. */
interface Entry {
  readonly stamp: number;
  readonly source: Buffer | null;
}

/** What a library's first line says (`#!lua name=...`), and the source behind it. */
export function readHeader(source: Buffer): { name: string; code: Buffer } {
  const refuse = (message: string): never => {
    throw new ReplyError(`ERR ${message}`);
  };
  if (source.latin1Slice(0, 2) !== '#!') refuse('Missing library metadata');
  const end = source.indexOf(10);
  if (end < 0) refuse('Invalid library metadata');
  const [engine, ...options] = source.latin1Slice(2, end).trimEnd().split(/\s+/);
  let name: string | null = null;
  for (const option of options) {
    if (!/^name=/i.test(option)) refuse(`Invalid metadata value given: ${option}`);
    if (name !== null) refuse('Invalid metadata value, name argument was given multiple times');
    name = option.slice(5).replace(/^"(.*)"$/, '$1');
  }
  if (name === null) return refuse('Library name was not given');
  if (!/^[a-zA-Z0-9_]+$/.test(name))
    refuse(
      'Library names can only contain letters, numbers, or underscores(_) and must be at least one character long',
    );
  if (engine.toLowerCase() !== 'lua') refuse(`Engine '${engine}' not found`);
  return { name, code: source.subarray(end) };
}

export class Functions {
  readonly libraries = new Map<string, Library>();
  /** By their names in lower case: FCALL ignores case. */
  private readonly byName = new Map<string, { library: Library; f: ScriptFunction }>();
  private readonly entries = new Map<string, Entry>();
  private readonly vm: ScriptVM;
  private readonly log: Log;
  private readonly nextStamp: () => number;
  private engine: Pick<Engine, 'setMeta'> | null = null;
  private cluster: ClusterView | null = null;
  private sites: SiteLinks | null = null;
  /** Who has asked for the last change. */
  private askedBy = '';

  constructor(vm: ScriptVM, log: Log, nextStamp: () => number) {
    this.vm = vm;
    this.log = log;
    this.nextStamp = nextStamp;
  }

  /** Reads what the node has kept. */
  async open(engine: Pick<Engine, 'getMeta' | 'setMeta'>): Promise<void> {
    this.engine = engine;
    const bytes = await engine.getMeta(META);
    if (bytes !== null) this.mergeLibraries(new ByteReader(bytes, 0, bytes.length));
  }

  find(name: string): ScriptFunction | undefined {
    return this.byName.get(name.toLowerCase())?.f;
  }

  libraryOf(name: string): Library | undefined {
    return this.byName.get(name.toLowerCase())?.library;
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
   * Keeps libraries, here and on all nodes, in place of those with the same names. Throws if a function's name belongs
   * to another library.
   * @param by the client that asks
   */
  async keep(list: readonly Library[], gone: readonly string[] = [], by = ''): Promise<void> {
    const leaves = new Set([...gone, ...list.map((l) => l.name)]);
    const taken = new Set<string>();
    for (const library of this.libraries.values())
      if (!leaves.has(library.name)) for (const f of library.functions) taken.add(f.name.toLowerCase());
    for (const { functions } of list)
      for (const { name } of functions) {
        if (taken.has(name.toLowerCase())) throw new ReplyError(`ERR Function ${name} already exists`);
        taken.add(name.toLowerCase());
      }
    this.askedBy = this.cluster === null ? by : `${by}, at node ${this.cluster.self.slice(0, 8)}`;
    for (const name of leaves) this.put(name, { stamp: this.stampAfter(name), source: null }, null);
    for (const library of list)
      this.put(library.name, { stamp: this.stampAfter(library.name), source: library.source }, library);
    await this.save();
    await this.broadcastLibraries();
  }

  /** A change wins over what it replaces, even if a clock that was far ahead has stamped that. */
  private stampAfter(name: string): number {
    return Math.max(this.nextStamp(), (this.entries.get(name)?.stamp ?? 0) + 1);
  }

  private put(name: string, entry: Entry, library: Library | null): void {
    this.entries.set(name, entry);
    const before = this.libraries.get(name);
    if (before !== undefined && !entry.source?.equals(before.source))
      this.log.info({ library: name, by: this.askedBy }, 'a library of functions is deleted or replaced');
    this.libraries.delete(name);
    if (library !== null) this.libraries.set(name, library);
    this.byName.clear();
    for (const library of this.libraries.values())
      for (const f of library.functions) this.byName.set(f.name.toLowerCase(), { library, f });
  }

  // ------------------------------------------------------------------ the node's own memory, and other nodes

  private write(w: ByteWriter): void {
    w.varint(this.entries.size);
    for (const [name, { stamp, source }] of this.entries) {
      w.str(name);
      w.u53(stamp);
      w.u8(source === null ? 0 : 1);
      if (source !== null) w.str(source.latin1Slice());
    }
  }

  /** Takes what is newer. Returns whether anything was. */
  private mergeLibraries(r: ByteReader, from = ''): boolean {
    const news: [string, Entry][] = [];
    for (let n = r.varint(); n > 0; n--) {
      const [name, stamp] = [r.str(), r.u53()];
      const source = r.u8() === 0 ? null : Buffer.from(r.str(), 'latin1');
      if (stamp > (this.entries.get(name)?.stamp ?? 0)) news.push([name, { stamp, source }]);
    }
    if (news.length > 0) this.askedBy = (r.done ? '' : r.str()) || `a member, as node ${from.slice(0, 8)} tells`;
    for (const [name, { stamp, source }] of news) {
      let library: Library | null = null;
      try {
        library = source === null ? null : this.prepare(source);
      } catch (error) {
        this.log.error({ library: name, error: (error as Error).message }, 'a library of functions can not be loaded');
      }
      this.put(name, { stamp, source }, library);
    }
    return news.length > 0;
  }

  /**
   * As `Past.yieldFunctions` (`cluster/membership/cluster-merge`). Its stamps become lower than any real one, and
   * differ by source.
   */
  async yield(): Promise<void> {
    if (this.entries.size === 0) return;
    for (const [name, { source }] of this.entries)
      if (source === null) this.entries.delete(name);
      else this.entries.set(name, { stamp: 1 + (hash52(source.latin1Slice()) % YIELDED_STAMPS), source });
    await this.save();
  }

  private async save(): Promise<void> {
    const w = new ByteWriter();
    this.write(w);
    await this.engine?.setMeta(META, w.toBuffer());
  }

  join(cluster: ClusterView): void {
    this.cluster = cluster;
    cluster.rpc.on(TELL_FUNCTIONS, (peer, r) => this.onLibraries(peer.id, r));
  }

  joinSites(sites: SiteLinks): void {
    this.sites = sites;
    const { rpc, nodeOf } = sites.bus;
    rpc.on(TELL_FUNCTIONS, (peer, r) => this.onLibraries(nodeOf(peer).nodeId, r));
    sites.linked.add(({ peer }) => {
      if (this.entries.size > 0) void this.sendLibraries(peer, rpc);
    });
  }

  versions(): LibraryVersion[] {
    return [...this.entries].map(([name, { stamp, source }]) => ({
      name,
      stamp,
      hash: source === null ? 0 : 1 + hash52(source.latin1Slice()),
    }));
  }

  private async onLibraries(from: string, r: ByteReader): Promise<void> {
    if (!this.mergeLibraries(r, from)) return;
    await this.save();
    // the node that has made the change may not reach all sites
    if (this.sites !== null) void this.broadcastLibraries();
  }

  /** A peer's link is up. */
  remindPeer(peer: Peer): void {
    if (this.entries.size > 0) void this.sendLibraries(peer);
  }

  private sendLibraries(peer: Peer, rpc = this.cluster!.rpc): Promise<unknown> {
    const fill = (w: ByteWriter) => {
      this.write(w);
      w.str(this.askedBy);
    };
    // a peer that does not answer is told when its link is up again
    return rpc.call(peer, TELL_FUNCTIONS, fill, ANSWER_MS).catch(() => {});
  }

  private async broadcastLibraries(): Promise<void> {
    for (const { peer } of this.sites?.linkedNodes() ?? []) void this.sendLibraries(peer, this.sites!.bus.rpc);
    if (this.cluster === null || this.cluster.status.isAlone) return;
    await Promise.all(
      [...this.cluster.peers.byId.values()].filter((p) => p.isHealthy).map((p) => this.sendLibraries(p)),
    );
  }
}
