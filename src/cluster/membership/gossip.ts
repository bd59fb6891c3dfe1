/**
 * The gossip protocol for membership (Dynamo paper, 4.8.1 and 4.8.2). Each node keeps an entry for every node that it
 * has ever learned of, and reconciles these entries with random peers.
 *
 * An entry has two parts. The *facts* are what a node publishes about itself, such as its addresses. They are versioned
 * by generation, which grows with each start, and by heartbeat, which grows with each change or sign of life. The
 * *departure status* (`Departure`) is set by other nodes, and records that the node has left or was expelled. It is
 * never downgraded, but applies only to one incarnation of the node's data: a new, empty incarnation starts without it.
 * The higher version of each part wins. Merging is therefore idempotent, commutative and associative, and all nodes
 * converge in whatever order messages arrive.
 *
 * Entries are never deleted, because a node behind a network partition could bring a deleted entry back. Seeds are
 * contacted forever, so that separated parts of a cluster always find each other.
 *
 * Gossip carries only the version of the layout (the assignment of partitions to members). It does not decide
 * which nodes are up; `cluster/bus/failure-detector` does.
 */

import { ByteReader, TruncatedError } from '../../base/bytes.ts';
import { bytesFor, type Input } from '../../base/codec.ts';
import { hash52 } from '../../base/hash.ts';
import type { Random } from '../../ports/clock.ts';
import { MAX_MEMBER_FIELD_CHARS } from '../../ring/layout.ts';
import {
  DEPARTURES,
  GOSSIP_FORMAT,
  gossipFacts,
  gossipHistory,
  gossipMessage,
  MAX_KNOWN_NODES,
} from '../bus/gossip-format.ts';

/** A node gossips with a random peer this often, in ms (paper 4.8.1: each second). */
export const GOSSIP_MS = 1000;
/** The probability that a gossip round also contacts a random seed, even one that is already a known peer. */
export const SEED_CHANCE = 0.1;

/** What a node publishes about itself through gossip. */
export interface Facts {
  /** The number of the node's current start. If peers remember a higher one, its disk was restored or rolled back. */
  readonly generation: number;
  /**
   * A random 32-bit number, drawn at each start. It distinguishes two starts with the same generation number, which can
   * occur after a disk was restored.
   */
  readonly nonce: number;
  /** A counter that the node increments for each sign of life and each change of its facts within a generation. */
  readonly heartbeat: number;
  /** The generation of the node's data. A higher number means that the node has started again without data. */
  readonly incarnation: number;
  readonly bus: string;
  readonly client: string;
  readonly host: string;
  readonly zone: string;
  readonly weight: number;
  /** The version of the layout that the node uses, or 0 if the node has no layout. */
  readonly layoutVersion: number;
  /**
   * True while the node is a member, and while it has copies of keys to hand over without being one. An entry that
   * 0.7.0 has saved has the layout's hash in this place, and reads as false.
   */
  readonly holdsKeys: boolean;
  /** True if the node has asked to leave the cluster. Unlike the departure status, this can be revoked. */
  readonly leaving: boolean;
}

export type Departure = (typeof DEPARTURES)[number];

export interface Entry {
  /** The node id, as 40 hex digits. */
  readonly id: string;
  readonly facts: Facts;
  /** The last incarnation of the node's data to which `departure` applies. */
  readonly departedIncarnation: number;
  readonly departure: Departure;
}

/** What a digest says about an entry. */
type Version = Omit<Entry, 'facts'> & { readonly facts: Pick<Facts, 'generation' | 'nonce' | 'heartbeat'> };

/** A change that a peer's gossip message has made to this node's view of the membership. */
export type GossipChange =
  | { kind: 'node'; entry: Entry }
  /** A known node has restarted, or has moved to other addresses. */
  | { kind: 'restarted' | 'moved'; entry: Entry }
  | { kind: 'leaving' | 'holding' | 'departed'; entry: Entry }
  /**
   * Peers know a later generation of this node, or the same generation number from a different start. Either this
   * node's disk was rolled back, or a second server runs on a copy of the disk, at the address `bus`. The caller must
   * call `restart` with a higher generation, and also with a higher incarnation if it discards the data.
   */
  | { kind: 'superseded'; generation: number; bus: string }
  /** This node was expelled. It can join again only without its data. */
  | { kind: 'expelled' };

export interface Received {
  reply: Buffer | null;
  changes: GossipChange[];
  /** Who requested the expulsion that the message reports, for the log. Empty if the message names nobody. */
  by: string;
}

/** Returns the node's departure status, or 'none' if the status was set for an earlier incarnation of its data. */
export function departureOf(e: Entry): Departure {
  return e.departedIncarnation >= e.facts.incarnation ? e.departure : 'none';
}

// ---------------------------------------------------------------------- merging

function compareFacts(a: Facts, b: Facts): number {
  return (
    a.generation - b.generation ||
    a.nonce - b.nonce ||
    a.heartbeat - b.heartbeat ||
    Buffer.compare(bytesFor(gossipFacts, a), bytesFor(gossipFacts, b))
  );
}

function compareStrings(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/** Merges two entries of the same node. The newer facts and the higher departure status win independently. */
export function mergeEntries(a: Entry, b: Entry): Entry {
  const facts = compareFacts(a.facts, b.facts) >= 0 ? a.facts : b.facts;
  const departed = compareDepartures(a, b) >= 0 ? a : b;
  return { id: a.id, facts, departedIncarnation: departed.departedIncarnation, departure: departed.departure };
}

function compareDepartures(a: Version, b: Version): number {
  return (
    a.departedIncarnation - b.departedIncarnation || DEPARTURES.indexOf(a.departure) - DEPARTURES.indexOf(b.departure)
  );
}

// ---------------------------------------------------------------------- the state machine

const message = (body: Input<typeof gossipMessage>['body']) => bytesFor(gossipMessage, { format: GOSSIP_FORMAT, body });

export class Gossip {
  readonly id: string;
  private readonly entriesById = new Map<string, Entry>();
  /** The addresses of all seeds that this node has ever had. A seed is never removed. */
  seeds: readonly string[];
  private isSuperseded = false;

  /** @param facts This node's facts for the current generation. The generation number must already be on disk. */
  constructor(id: string, facts: Omit<Facts, 'heartbeat'>, seeds: readonly string[] = []) {
    this.id = id;
    this.entriesById.set(id, { id, facts: { ...facts, heartbeat: 0 }, departedIncarnation: 0, departure: 'none' });
    this.seeds = [...new Set(seeds)];
  }

  get self(): Entry {
    return this.entriesById.get(this.id)!;
  }

  entry(id: string): Entry | null {
    return this.entriesById.get(id) ?? null;
  }

  /** Returns the entries of all known nodes, including departed ones, sorted by id. */
  entries(): Entry[] {
    return [...this.entriesById.values()].sort((a, b) => compareStrings(a.id, b.id));
  }

  // ------------------------------------------------------------------ this node's own entry

  /** Increments this node's heartbeat, so that nodes without a link to it learn through gossip that it is alive. */
  beat(): void {
    this.change({});
  }

  /** Updates this node's own facts. Does nothing while peers know a later generation of this node, until `restart`. */
  change(facts: Partial<Omit<Facts, 'generation' | 'heartbeat'>>): void {
    if (this.isSuperseded) return;
    const before = this.self;
    const heartbeat = before.facts.heartbeat + 1;
    this.entriesById.set(this.id, { ...before, facts: { ...before.facts, ...facts, heartbeat } });
  }

  /**
   * Begins a new generation of this node. The caller passes a generation number above any that peers know, and a higher
   * `incarnation` if the node has discarded its data.
   */
  restart(facts: Omit<Facts, 'heartbeat'>): void {
    this.entriesById.set(this.id, { ...this.self, facts: { ...facts, heartbeat: 0 } });
    this.isSuperseded = false;
  }

  /** Records that a node's current incarnation has left or was expelled. A status is never replaced by a weaker one. */
  depart(id: string, departure: Departure): void {
    const e = this.entriesById.get(id);
    if (e === undefined) return;
    this.entriesById.set(id, mergeEntries(e, { ...e, departedIncarnation: e.facts.incarnation, departure }));
  }

  /** Forgets all other nodes, and resets this node's own departure status. */
  clear(): void {
    const { facts } = this.self;
    this.entriesById.clear();
    this.entriesById.set(this.id, { id: this.id, facts, departedIncarnation: 0, departure: 'none' });
  }

  /**
   * Builds an unsolicited message with one node's entry, or returns null if the node is unknown.
   * @param by Who requested the node's expulsion, if the message announces one.
   */
  messageAbout(id: string, by = ''): Buffer | null {
    const e = this.entriesById.get(id);
    return e === undefined
      ? null
      : message({ kind: 'entries', entries: [e], by: by.slice(0, MAX_MEMBER_FIELD_CHARS) || null });
  }

  // ------------------------------------------------------------------ rounds

  /**
   * Returns the bus addresses to gossip with in this round:
   * - a random node that has not departed, whether or not it seems to be up;
   * - a random seed whose address belongs to no such node, if there is one;
   * - occasionally any seed, so that separated parts of a cluster find each other.
   */
  partners(random: Random): string[] {
    const own = this.self.facts.bus;
    const peers = this.entries()
      .filter((e) => e.id !== this.id && departureOf(e) === 'none' && e.facts.bus !== '')
      .map((e) => e.facts.bus);
    const seeds = this.seeds.filter((s) => s !== own);
    const strangers = seeds.filter((s) => !peers.includes(s));
    const chosen = new Set<string>();
    const pick = (list: string[]) => {
      if (list.length > 0) chosen.add(list[Math.floor(random.next() * list.length)]);
    };
    pick(peers);
    pick(strangers);
    if (random.next() < SEED_CHANCE) pick(seeds);
    return [...chosen];
  }

  /** Returns a hash of the versions of all entries. Two nodes with the same hash need no gossip exchange. */
  hash(): number {
    return hash52(this.digest(this.entries()).toString('latin1'));
  }

  /** Builds the first message of an exchange: each known node's id, facts version and departure status. */
  digest(entries: Iterable<Entry> = this.entriesById.values()): Buffer {
    return message({ kind: 'digest', versions: [...entries] });
  }

  /**
   * Merges a peer's gossip message. Returns the reply to send, if any, and the resulting changes. Throws
   * `TruncatedError` if the message is malformed.
   * @param mayReport Returns true if the sender is trusted to report that the node `id` has left or was expelled.
   */
  receive(bytes: Buffer, mayReport: (id: string) => boolean = () => true): Received {
    const { body } = gossipMessage.read(new ByteReader(bytes));
    if (body.kind === 'digest') return this.answerDigest(body.versions);
    const changes = body.entries.flatMap((e) =>
      this.merge(mayReport(e.id) ? e : { ...e, departedIncarnation: 0, departure: 'none' }),
    );
    if (body.kind === 'entries') return { reply: null, changes, by: body.by ?? '' };
    const entries = body.wanted.flatMap((id) => this.entriesById.get(id) ?? []);
    return { reply: entries.length > 0 ? message({ kind: 'entries', entries, by: null }) : null, changes, by: '' };
  }

  /** Builds the response to a digest, which sends the entries that are newer here and requests those that are older. */
  private answerDigest(versions: readonly Version[]): Received {
    const send: Entry[] = [];
    const want: string[] = [];
    const named = new Set<string>();
    for (const theirs of versions) {
      const {
        id,
        facts: { generation, nonce, heartbeat },
      } = theirs;
      named.add(id);
      const own = this.entriesById.get(id);
      if (own === undefined) {
        want.push(id);
        continue;
      }
      const facts = own.facts.generation - generation || own.facts.nonce - nonce || own.facts.heartbeat - heartbeat;
      const departures = compareDepartures(own, theirs);
      // Two nonces for one generation mean two different starts. The affected node must see the other start's entry
      // before that entry is overwritten, or it could not detect a duplicate of itself.
      const twice = own.facts.generation === generation && own.facts.nonce !== nonce;
      if (id === this.id && twice) {
        want.push(id);
        continue;
      }
      if (facts > 0 || departures > 0 || twice) send.push(own);
      if (facts < 0 || departures < 0) want.push(id);
    }
    for (const e of this.entriesById.values()) if (!named.has(e.id)) send.push(e);
    const reply = send.length > 0 || want.length > 0 ? message({ kind: 'answer', entries: send, wanted: want }) : null;
    return { reply, changes: [], by: '' };
  }

  /** Merges a received entry into this node's entries, and returns what has changed. */
  merge(e: Entry): GossipChange[] {
    const before = this.entriesById.get(e.id);
    if (before === undefined) {
      if (this.entriesById.size >= MAX_KNOWN_NODES) return [];
      this.entriesById.set(e.id, e);
      return [{ kind: 'node', entry: e }];
    }
    const after = mergeEntries(before, e);
    this.entriesById.set(e.id, after);
    const changes: GossipChange[] = [];
    if (e.id === this.id) {
      const twice = e.facts.generation === before.facts.generation && e.facts.nonce !== before.facts.nonce;
      if (twice || compareFacts(e.facts, before.facts) > 0) {
        this.isSuperseded = true;
        changes.push({ kind: 'superseded', generation: after.facts.generation, bus: e.facts.bus });
      }
      if (departureOf(after) === 'expelled' && departureOf(before) !== 'expelled') changes.push({ kind: 'expelled' });
      return changes;
    }
    const was = before.facts;
    const is = after.facts;
    if (is.generation !== was.generation || is.nonce !== was.nonce) changes.push({ kind: 'restarted', entry: after });
    if (is.bus !== was.bus || is.client !== was.client) changes.push({ kind: 'moved', entry: after });
    if (is.leaving !== was.leaving) changes.push({ kind: 'leaving', entry: after });
    if (is.holdsKeys !== was.holdsKeys) changes.push({ kind: 'holding', entry: after });
    if (departureOf(after) !== departureOf(before)) changes.push({ kind: 'departed', entry: after });
    return changes;
  }

  // ------------------------------------------------------------------ history

  /** Serializes all entries and the seeds, to be saved in `node.db`. */
  history(): Buffer {
    return bytesFor(gossipHistory, { format: GOSSIP_FORMAT, seeds: this.seeds, entries: this.entries() });
  }

  /**
   * Merges the entries and seeds that `history` saved before a restart, and returns the entries as they were saved.
   * This node's own saved entry is older than the current generation, so only its departure status has an effect.
   */
  restore(bytes: Buffer): Entry[] {
    const r = new ByteReader(bytes);
    const { seeds, entries } = gossipHistory.read(r);
    if (!r.done) throw new TruncatedError();
    this.seeds = [...new Set([...this.seeds, ...seeds])];
    for (const e of entries) this.merge(e);
    return entries;
  }
}
