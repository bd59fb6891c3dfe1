/**
 * Commands that read all keys: SCAN, KEYS, RANDOMKEY and DBSIZE.
 *
 * A single node walks its own store. In a cluster the node that is asked divides the partitions among the members: each
 * is walked by its coordinator, or by another home if that does not answer. So no key is left out because two nodes
 * disagree about who coordinates it. If no node can answer for a partition, the command is an error. A step asks all
 * nodes at once for what they have from the cursor on, and goes as far as the node that got least far. A cursor is a
 * position on the ring, valid on every node.
 *
 * Clients of a Redis Cluster ask every node and add up the answers. For them (`cluster-enabled`) a node only reports
 * what it coordinates.
 */
import type { ByteReader, ByteWriter } from '../base/bytes.ts';
import { ReplyError } from '../base/errors.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { Peer } from '../cluster/peers.ts';
import { ASK_COUNT, ASK_SCAN, ASK_SCAN_OF, CallError } from '../cluster/rpc.ts';
import { POSITIONS, positionOf, slotOfPosition } from '../ring/position.ts';
import { slotOf } from '../ring/slots.ts';
import type { Database } from '../store/keyspace.ts';
import { randomKey, type ScanStep } from '../store/scan.ts';
import type { Store } from '../store/store.ts';
import type { Config } from './config.ts';

const COUNT_MS = 5000;
/**
 * Time for a node to answer for its part of the keys before another is asked, in ms; longer each time no other is left.
 */
const SCAN_MS = 1000;
const SCAN_TRIES = 6;
/** Pause before a partition is tried again that no node can answer for, in ms. */
const SCAN_REST_MS = 250;
/** A smaller database than this is read in one go, in keys. */
const FEW_KEYS = 10_000;

/** A step of a walk, with each key's type. */
export interface TypedStep extends ScanStep {
  types: number[];
}

interface Found {
  key: string;
  type: number;
  pos: number;
}

/** What one node has found, up to a position on the ring. */
interface Part {
  found: Found[];
  upTo: number;
}

/** Partitions, a bit each. */
class Partitions {
  readonly bits: Buffer;

  constructor(bits: Buffer) {
    this.bits = bits;
  }

  static none(partitions: number): Partitions {
    return new Partitions(Buffer.alloc(Math.ceil(partitions / 8)));
  }

  add(p: number): void {
    this.bits[p >> 3] |= 1 << (p & 7);
  }

  has(p: number): boolean {
    return (this.bits[p >> 3] & (1 << (p & 7))) !== 0;
  }
}

const INCOMPLETE = new ReplyError(
  'TRYAGAIN some nodes did not answer for their part of the keys, and no other node has it',
);
const WAITING_TO_JOIN = new ReplyError('LOADING Gramme is waiting to join its cluster');

/** What all nodes have found, in order of position, as far as the node that got least far. */
function together(parts: readonly Part[]): TypedStep {
  const upTo = Math.min(...parts.map((p) => p.upTo));
  const seen = new Map<string, Found>();
  for (const part of parts) for (const f of part.found) if (f.pos < upTo) seen.set(f.key, f);
  const list = [...seen.values()].sort((a, b) => a.pos - b.pos);
  return { keys: list.map((f) => f.key), types: list.map((f) => f.type), cursor: upTo >= POSITIONS ? 0 : upTo };
}

export class Coverage {
  private readonly store: Store;
  private readonly config: Config;
  private cluster: Cluster | null = null;

  constructor(store: Store, config: Config) {
    this.store = store;
    this.config = config;
  }

  join(cluster: Cluster): void {
    this.cluster = cluster;
    cluster.rpc.on(ASK_SCAN, (_, r, w) => this.answerScan(r, w, (p) => cluster.routes.coordinates(p)));
    cluster.rpc.on(ASK_SCAN_OF, (_, r, w) => {
      const asked = new Partitions(Buffer.from(r.rawStr(r.varint()), 'latin1'));
      for (let p = 0; p < cluster.ring.partitions; p++)
        if (asked.has(p) && !this.mayAnswer(p)) throw new CallError('not a home of it', true);
      return this.answerScan(r, w, (p) => asked.has(p));
    });
    cluster.rpc.on(ASK_COUNT, async (_, r, w) => {
      const db = this.store.keys.databases[r.u8()];
      w.varint(db === undefined ? 0 : await this.held(db));
    });
  }

  get isAlone(): boolean {
    return this.cluster === null || this.cluster.isAlone || this.cluster.ring.layout === null;
  }

  /** The node has no cluster yet, so clients have to wait. */
  get isWaiting(): boolean {
    return this.cluster !== null && this.cluster.ring.layout === null;
  }

  /** Throws the error for clients while it waits. */
  mustHaveJoined(): void {
    if (this.isWaiting) throw WAITING_TO_JOIN;
  }

  /** Do clients ask every node themselves? */
  private get isForEach(): boolean {
    return this.config.bool('cluster-enabled');
  }

  /** All other members that can be reached. */
  private others(): Peer[] {
    const { ring, peers } = this.cluster!;
    return [...peers.byId.values()].filter((p) => p.isHealthy && ring.isMember(p.id));
  }

  // ------------------------------------------------------------------ walking

  /** Live keys from `cursor` on, about `count` of them. Returned at once if everything is in memory. */
  step(db: Database, cursor: number, count: number): ScanStep | Promise<ScanStep> {
    this.mustHaveJoined();
    return this.isAlone ? this.store.scanner.step(db, cursor, count) : this.typed(db, cursor, count);
  }

  /** The same with types. */
  async typed(db: Database, cursor: number, count: number): Promise<TypedStep> {
    this.mustHaveJoined();
    const { cluster } = this;
    if (this.isAlone || cluster === null) return together([await this.local(db, cursor, count)]);
    if (this.isForEach) return together([await this.local(db, cursor, count, (p) => cluster.routes.coordinates(p))]);
    const late = new Set<Peer>();
    for (let tries = 1; tries <= SCAN_TRIES; tries++) {
      const shares = this.share(cursor, late);
      if (shares === null) {
        if (late.size === 0) await cluster.rest(SCAN_REST_MS);
        late.clear();
        continue;
      }
      const parts = await Promise.all(
        [...shares].map(([peer, asked]) =>
          peer === null
            ? this.local(db, cursor, count, (p) => asked.has(p))
            : this.ask(peer, db, cursor, count, asked, tries * SCAN_MS).catch(() => {
                late.add(peer);
                return null;
              }),
        ),
      );
      if (!parts.includes(null)) return together(parts as Part[]);
    }
    throw INCOMPLETE;
  }

  /** Does this node have everything of the partition? */
  private mayAnswer(p: number): boolean {
    const { ring, starting, self, isExpelled } = this.cluster!;
    return !starting.isOn && !isExpelled && ring.homes(p).includes(self);
  }

  /**
   * Which node answers for which partitions from the cursor on; null stands for this node. Returns null if no node can
   * be asked for one of them.
   */
  private share(cursor: number, late: ReadonlySet<Peer>): Map<Peer | null, Partitions> | null {
    const { ring, routes, peers, behind, self } = this.cluster!;
    const can = (p: number, id: string) => {
      if (id === self) return this.mayAnswer(p);
      const peer = peers.get(id);
      return peer.isHealthy && !late.has(peer);
    };
    const shares = new Map<Peer | null, Partitions>();
    const first = cursor < POSITIONS ? this.store.keys.partitionOf(slotOfPosition(cursor)) : ring.partitions;
    for (let p = first; p < ring.partitions; p++) {
      const { coordinator, nobody } = routes.of(p);
      const homes = ring.homes(p);
      const lead = coordinator?.id ?? self;
      const able = homes.filter((id) => can(p, id));
      const id = !nobody && able.includes(lead) ? lead : (able.find((x) => !behind.has(x)) ?? able[0]);
      if (id === undefined) return null;
      const who = id === self ? null : peers.get(id);
      let asked = shares.get(who);
      if (asked === undefined) shares.set(who, (asked = Partitions.none(ring.partitions)));
      asked.add(p);
    }
    return shares;
  }

  /** What this node has of these partitions; of all if none are named. */
  private async local(
    db: Database,
    cursor: number,
    count: number,
    wanted?: (partition: number) => boolean,
  ): Promise<Part> {
    const { keys, scanner, residency } = this.store;
    const step = await scanner.step(db, cursor, count, wanted);
    const places = step.keys.map((key) => ({ db, key, slot: slotOf(key) }));
    const cold = places.filter((p) => !keys.isResident(p.db, p.key, p.slot));
    if (cold.length > 0) await residency.load(cold);
    const found = places.map(({ key, slot }) => ({
      key,
      type: keys.shard(db, slot).peek(key)?.type ?? 0,
      pos: positionOf(slot, key),
    }));
    return { found, upTo: step.cursor === 0 ? POSITIONS : step.cursor };
  }

  private async ask(
    peer: Peer,
    db: Database,
    cursor: number,
    count: number,
    asked: Partitions,
    timeoutMs: number,
  ): Promise<Part> {
    const { rpc } = this.cluster!;
    const step = (w: ByteWriter) => {
      w.u8(db.index);
      w.u53(cursor);
      w.varint(count);
    };
    const fill = (w: ByteWriter) => {
      w.varint(asked.bits.length);
      w.bytes(asked.bits);
      step(w);
    };
    const r = await rpc.call(peer, ASK_SCAN_OF, fill, timeoutMs).catch((error: unknown) => {
      // an older release reports what it believes to coordinate
      if (error instanceof CallError && error.isUnknown) return rpc.call(peer, ASK_SCAN, step, timeoutMs);
      throw error;
    });
    const upTo = r.u8() === 1 ? POSITIONS : r.u53();
    const found: Found[] = [];
    while (!r.done) {
      const key = r.str();
      found.push({ key, type: r.u8(), pos: positionOf(slotOf(key), key) });
    }
    return { found, upTo };
  }

  private async answerScan(r: ByteReader, w: ByteWriter, wanted: (partition: number) => boolean): Promise<void> {
    const db = this.store.keys.databases[r.u8()];
    const cursor = r.u53();
    const { found, upTo } = await this.local(db, cursor, r.varint(), wanted);
    w.u8(upTo >= POSITIONS ? 1 : 0);
    if (upTo < POSITIONS) w.u53(upTo);
    for (const f of found) {
      w.str(f.key);
      w.u8(f.type);
    }
  }

  /** All live keys, a page at a time. */
  async *all(db: Database): AsyncIterableIterator<string[]> {
    let cursor = 0;
    do {
      const step = await this.step(db, cursor, 4096);
      yield step.keys;
      cursor = step.cursor;
    } while (cursor !== 0);
  }

  /** A live key near a random position, or null if there is none. */
  async random(db: Database, fraction: number): Promise<string | null> {
    this.mustHaveJoined();
    if (this.isAlone && db.keys === 0) return null;
    return randomKey((cursor) => this.step(db, cursor, 1), fraction);
  }

  // ------------------------------------------------------------------ counting

  /** Keys of the database here, without expired ones that their coordinators have not removed yet. */
  private held(db: Database): number | Promise<number> {
    return db.expires === 0 ? db.keys : this.store.expiry.overdue(db).then((n) => Math.max(0, db.keys - n));
  }

  /**
   * Keys of the database. Exact if this node holds every key. Otherwise the sum over all nodes that are up, divided by
   * how many of them hold a key; hints and moving partitions make that inexact.
   */
  count(db: Database): number | Promise<number> {
    this.mustHaveJoined();
    const { cluster } = this;
    if (this.isAlone || cluster === null) return db.keys;
    if (this.isForEach) return this.coordinated(db);
    const { ring } = cluster;
    let everything = true;
    for (let p = 0; p < ring.partitions && everything; p++) everything = ring.homes(p).includes(cluster.self);
    if (everything) return this.held(db);
    const asked = this.others();
    const answering = new Set([cluster.self, ...asked.map((peer) => peer.id)]);
    let copies = 0;
    for (let p = 0; p < ring.partitions; p++) copies += ring.homes(p).filter((id) => answering.has(id)).length;
    const counts = asked.map((peer) =>
      cluster.rpc
        .call(peer, ASK_COUNT, (w) => w.u8(db.index), COUNT_MS)
        .then((r) => r.varint())
        .catch(() => {
          throw INCOMPLETE;
        }),
    );
    return Promise.all([this.held(db), ...counts]).then((all) =>
      Math.round((all.reduce((a, b) => a + b, 0) * ring.partitions) / Math.max(1, copies)),
    );
  }

  /** Keys that this node coordinates. If there are many, this is estimated from its share of what it holds. */
  private async coordinated(db: Database): Promise<number> {
    const { ring, routes, self } = this.cluster!;
    if (db.keys < FEW_KEYS) {
      let n = 0;
      for await (const page of this.all(db)) n += page.length;
      return n;
    }
    let [own, homes] = [0, 0];
    for (let p = 0; p < ring.partitions; p++) {
      if (routes.coordinates(p)) own++;
      if (ring.homes(p).includes(self)) homes++;
    }
    return Math.round(((await this.held(db)) * own) / Math.max(1, own, homes));
  }
}
