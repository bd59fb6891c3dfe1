/**
 * Membership as each node knows it (paper 4.8.1 and 4.8.2): an entry for every node ever heard of, spread by gossip.
 *
 * An entry has two parts. The *facts* are what the node says of itself, versioned by (session, heartbeat): each start
 * is a session, each change or sign of life a heartbeat. The *mark* is what others say of it and the node can't: that it has
 * left, or was expelled. Marks only grow. They apply to one incarnation of the node's data, so a node that comes back
 * empty, as a new incarnation, is free of them. The higher version of each part wins, so merging is idempotent,
 * commutative and associative, and all nodes end with the same entries in whatever order gossip arrives.
 *
 * Entries are never dropped: a dropped one could come back from a node that was cut off. Seeds are contacted for ever,
 * known or not, so that no two parts of a cluster can exist side by side without hearing of each other.
 *
 * Gossip carries the name of the layout and not the layout itself. It does not say who is up:
 * that is `cluster/bus/failure-detector`.
 */
import { ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { hash52 } from '../../base/hash.ts';
import type { Random } from '../../ports/clock.ts';
import { type LayoutName, MAX_MEMBER_FIELD_CHARS, MAX_WEIGHT, NODE_ID_DIGITS, readField } from '../../ring/layout.ts';

/** A node gossips with a random peer this often, in ms (paper 4.8.1: each second). */
export const GOSSIP_MS = 1000;
/** Most nodes that are remembered. */
export const MAX_KNOWN_NODES = 16_384;
/** Chance that a round also goes to a seed that is already a known peer. */
export const SEED_CHANCE = 0.1;

export interface Facts {
  /**
   * Counts the node's starts; peers remember it. One that is older than they know means a restored or rolled-back disk.
   */
  readonly session: number;
  /**
   * Drawn at random at each start, 32 bits. A restored disk can reach a session number that was used before; by the
   * heartbeat alone it would then pass for the same session.
   */
  readonly nonce: number;
  /** Counts signs of life and changes within a session. */
  readonly heartbeat: number;
  /** Counts how often the node's data began empty. */
  readonly incarnation: number;
  readonly bus: string;
  readonly client: string;
  readonly host: string;
  readonly zone: string;
  readonly weight: number;
  /** The layout that the node uses; version 0 for none. */
  readonly layout: LayoutName;
  /** The node wants to leave; it may change its mind. */
  readonly leaving: boolean;
}

export const MARKS = ['none', 'left', 'expelled'] as const;
export type Mark = (typeof MARKS)[number];

export interface Entry {
  /** 40 hex digits. */
  readonly id: string;
  readonly facts: Facts;
  /** The mark applies to incarnations up to this one. */
  readonly markedIncarnation: number;
  readonly mark: Mark;
}

/** What a message from a peer has changed. */
export type GossipChange =
  | { kind: 'node'; entry: Entry }
  /** A known node has restarted, or has moved to other addresses. */
  | { kind: 'restarted' | 'moved'; entry: Entry }
  | { kind: 'leaving' | 'marked'; entry: Entry }
  /**
   * Peers know a session of this node that is later than the present one, or the same one started at another time.
   * Either its disk went back, or two servers run with copies of it, the other one at `bus`. Call `restart` with a
   * higher session, and with a higher incarnation if the data is given up.
   */
  | { kind: 'superseded'; session: number; incarnation: number; bus: string }
  /** This incarnation of the data no longer belongs to a member: join again empty. */
  | { kind: 'expelled' };

export interface Received {
  reply: Buffer | null;
  changes: GossipChange[];
  /** Who has asked for the expulsion that it tells of; '' if it does not say. */
  by: string;
}

/** The mark that applies to the entry's present incarnation. */
export function effectiveMark(e: Entry): Mark {
  return e.markedIncarnation >= e.facts.incarnation ? e.mark : 'none';
}

// ---------------------------------------------------------------------- merging

function compareFacts(a: Facts, b: Facts): number {
  return (
    a.session - b.session ||
    a.nonce - b.nonce ||
    a.heartbeat - b.heartbeat ||
    compareStrings(factBytes(a), factBytes(b))
  );
}

function compareStrings(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/** The join of two entries of one node. */
export function mergeEntries(a: Entry, b: Entry): Entry {
  const facts = compareFacts(a.facts, b.facts) >= 0 ? a.facts : b.facts;
  const marked = compareMarks(a, b) >= 0 ? a : b;
  return { id: a.id, facts, markedIncarnation: marked.markedIncarnation, mark: marked.mark };
}

function compareMarks(a: Entry, b: Entry): number {
  return a.markedIncarnation - b.markedIncarnation || MARKS.indexOf(a.mark) - MARKS.indexOf(b.mark);
}

// ---------------------------------------------------------------------- bytes

const scratch = new ByteWriter(512);

function encodeFacts(w: ByteWriter, f: Facts): void {
  w.varint(f.session);
  w.u32(f.nonce);
  w.varint(f.heartbeat);
  w.varint(f.incarnation);
  w.str(f.bus);
  w.str(f.client);
  w.str(f.host);
  w.str(f.zone);
  w.varint(f.weight);
  w.varint(f.layout.version);
  w.u53(f.layout.hash);
  w.u8(f.leaving ? 1 : 0);
}

function factBytes(f: Facts): string {
  scratch.reset();
  encodeFacts(scratch, f);
  return scratch.latin1();
}

function decodeFacts(r: ByteReader): Facts {
  const session = r.varint();
  const nonce = r.u32();
  const heartbeat = r.varint();
  const incarnation = r.varint();
  const bus = readField(r);
  const client = readField(r);
  const host = readField(r);
  const zone = readField(r);
  const weight = r.varint();
  if (weight > MAX_WEIGHT) throw new TruncatedError();
  const layout = { version: r.varint(), hash: r.u53() };
  return { session, nonce, heartbeat, incarnation, bus, client, host, zone, weight, layout, leaving: r.u8() === 1 };
}

function encodeId(w: ByteWriter, id: string): void {
  w.bytes(Buffer.from(id, 'hex'));
}

function decodeId(r: ByteReader): string {
  return Buffer.from(r.rawStr(NODE_ID_DIGITS / 2), 'latin1').toString('hex');
}

function encodeEntry(w: ByteWriter, e: Entry): void {
  encodeId(w, e.id);
  encodeFacts(w, e.facts);
  w.varint(e.markedIncarnation);
  w.u8(MARKS.indexOf(e.mark));
}

function decodeEntry(r: ByteReader): Entry {
  const id = decodeId(r);
  const facts = decodeFacts(r);
  const markedIncarnation = r.varint();
  const mark = MARKS[r.u8()];
  if (mark === undefined) throw new TruncatedError();
  return { id, facts, markedIncarnation, mark };
}

function decodeCount(r: ByteReader): number {
  const n = r.varint();
  if (n > MAX_KNOWN_NODES) throw new TruncatedError();
  return n;
}

const GOSSIP_FORMAT = 1;
const HISTORY_FORMAT = 1;
/** The three messages of an exchange: what I know; what you lack and what I want; what you wanted. */
const DIGEST = 0;
const ANSWER = 1;
const ENTRIES = 2;

// ---------------------------------------------------------------------- the state machine

export class Gossip {
  readonly id: string;
  private readonly entriesById = new Map<string, Entry>();
  private readonly seedList: string[] = [];
  private isSuperseded = false;

  /** @param facts of this session; its number must be on disk already */
  constructor(id: string, facts: Omit<Facts, 'heartbeat'>, seeds: readonly string[] = []) {
    this.id = id;
    this.entriesById.set(id, { id, facts: { ...facts, heartbeat: 0 }, markedIncarnation: 0, mark: 'none' });
    this.addSeeds(seeds);
  }

  get self(): Entry {
    return this.entriesById.get(this.id)!;
  }

  get seeds(): readonly string[] {
    return this.seedList;
  }

  entry(id: string): Entry | null {
    return this.entriesById.get(id) ?? null;
  }

  /** Every node ever heard of, in order of id. */
  entries(): Entry[] {
    return [...this.entriesById.values()].sort((a, b) => compareStrings(a.id, b.id));
  }

  /** Seeds are only ever added. */
  addSeeds(seeds: readonly string[]): void {
    for (const s of seeds) if (!this.seedList.includes(s)) this.seedList.push(s);
  }

  // ------------------------------------------------------------------ our own word

  /** A sign of life, for nodes that do not reach this one. */
  beat(): void {
    this.change({});
  }

  /** Changes this node's own facts. Says nothing while a later session of this node is known: see `superseded`. */
  change(facts: Partial<Omit<Facts, 'session' | 'heartbeat' | 'incarnation'>>): void {
    if (this.isSuperseded) return;
    const before = this.self;
    const heartbeat = before.facts.heartbeat + 1;
    this.entriesById.set(this.id, { ...before, facts: { ...before.facts, ...facts, heartbeat } });
  }

  /**
   * Begins a new session of this node, higher than any that peers know. `incarnation` grows when the data begins empty.
   */
  restart(facts: Omit<Facts, 'heartbeat'>): void {
    this.entriesById.set(this.id, { ...this.self, facts: { ...facts, heartbeat: 0 } });
    this.isSuperseded = false;
  }

  /**
   * Says that a node's present incarnation has left or is expelled. A weaker mark than the node has changes nothing.
   */
  mark(id: string, mark: Mark): void {
    const e = this.entriesById.get(id);
    if (e === undefined) return;
    this.entriesById.set(id, mergeEntries(e, { ...e, markedIncarnation: e.facts.incarnation, mark }));
  }

  /** Forgets all other nodes, and what they have said of this one. */
  clear(): void {
    const { facts } = this.self;
    this.entriesById.clear();
    this.entriesById.set(this.id, { id: this.id, facts, markedIncarnation: 0, mark: 'none' });
  }

  /** A message with what is known of one node, for a peer that has not asked. */
  messageAbout(id: string, by = ''): Buffer | null {
    const e = this.entriesById.get(id);
    return e === undefined ? null : this.message(ENTRIES, [e], [], by);
  }

  // ------------------------------------------------------------------ rounds

  /**
   * The bus addresses for this round: a random known node, whether it seems up or not; a seed at whose address no known
   * node is, if there is one; and sometimes another seed, so that parts of a cluster find each other.
   */
  partners(random: Random): string[] {
    const own = this.self.facts.bus;
    const peers = this.entries()
      .filter((e) => e.id !== this.id && effectiveMark(e) === 'none' && e.facts.bus !== '')
      .map((e) => e.facts.bus);
    const seeds = this.seedList.filter((s) => s !== own);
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

  /** Equal on nodes that have nothing to tell each other. */
  hash(): number {
    return hash52(this.digest(this.entries()).toString('latin1'));
  }

  /** The first message of an exchange: each known node with the versions of its two parts. */
  digest(entries: Iterable<Entry> = this.entriesById.values()): Buffer {
    const w = new ByteWriter(1024);
    w.u8(GOSSIP_FORMAT);
    w.u8(DIGEST);
    w.varint(this.entriesById.size);
    for (const e of entries) {
      encodeId(w, e.id);
      w.varint(e.facts.session);
      w.u32(e.facts.nonce);
      w.varint(e.facts.heartbeat);
      w.varint(e.markedIncarnation);
      w.u8(MARKS.indexOf(e.mark));
    }
    return w.toBuffer();
  }

  /**
   * Takes a message. Returns the reply, if there is one, and what has changed. Throws `TruncatedError` if it is
   * malformed.
   * @param mayMark may the sender say of this node that it has left or is expelled?
   */
  receive(bytes: Buffer, mayMark: (id: string) => boolean = () => true): Received {
    const r = new ByteReader(bytes);
    if (r.u8() !== GOSSIP_FORMAT) throw new TruncatedError();
    const kind = r.u8();
    if (kind === DIGEST) return this.answerDigest(r);
    if (kind !== ANSWER && kind !== ENTRIES) throw new TruncatedError();
    const entries = Array.from({ length: decodeCount(r) }, () => decodeEntry(r));
    const wanted = kind === ANSWER ? Array.from({ length: decodeCount(r) }, () => decodeId(r)) : [];
    const changes = entries.flatMap((e) =>
      this.merge(mayMark(e.id) ? e : { ...e, markedIncarnation: 0, mark: 'none' }),
    );
    const by = r.done ? '' : readField(r);
    const asked = wanted.flatMap((id) => this.entriesById.get(id) ?? []);
    return { reply: asked.length > 0 ? this.message(ENTRIES, asked, []) : null, changes, by };
  }

  /** The answer to a digest: the entries that are newer here, and the ids that are newer there. */
  private answerDigest(r: ByteReader): Received {
    const send: Entry[] = [];
    const want: string[] = [];
    const named = new Set<string>();
    const count = decodeCount(r);
    for (let i = 0; i < count; i++) {
      const id = decodeId(r);
      const session = r.varint();
      const nonce = r.u32();
      const heartbeat = r.varint();
      const markedIncarnation = r.varint();
      const mark = r.u8();
      named.add(id);
      const own = this.entriesById.get(id);
      if (own === undefined) {
        want.push(id);
        continue;
      }
      const facts = own.facts.session - session || own.facts.nonce - nonce || own.facts.heartbeat - heartbeat;
      const marks = own.markedIncarnation - markedIncarnation || MARKS.indexOf(own.mark) - mark;
      // one session with two nonces: the node must hear of the other server before its entry is overwritten
      const twice = own.facts.session === session && own.facts.nonce !== nonce;
      if (id === this.id && twice) {
        want.push(id);
        continue;
      }
      if (facts > 0 || marks > 0 || twice) send.push(own);
      if (facts < 0 || marks < 0) want.push(id);
    }
    for (const e of this.entriesById.values()) if (!named.has(e.id)) send.push(e);
    const reply = send.length > 0 || want.length > 0 ? this.message(ANSWER, send, want) : null;
    return { reply, changes: [], by: '' };
  }

  private message(kind: number, entries: Entry[], wanted: string[], by = ''): Buffer {
    const w = new ByteWriter(1024);
    w.u8(GOSSIP_FORMAT);
    w.u8(kind);
    w.varint(entries.length);
    for (const e of entries) encodeEntry(w, e);
    if (kind === ANSWER) {
      w.varint(wanted.length);
      for (const id of wanted) encodeId(w, id);
    }
    if (by !== '') w.str(by.slice(0, MAX_MEMBER_FIELD_CHARS));
    return w.toBuffer();
  }

  /** Joins one entry into what is known. */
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
      const twice = e.facts.session === before.facts.session && e.facts.nonce !== before.facts.nonce;
      if (twice || compareFacts(e.facts, before.facts) > 0) {
        const incarnation = Math.max(e.facts.incarnation, before.facts.incarnation);
        this.isSuperseded = true;
        changes.push({ kind: 'superseded', session: after.facts.session, incarnation, bus: e.facts.bus });
      }
      if (effectiveMark(after) === 'expelled' && effectiveMark(before) !== 'expelled')
        changes.push({ kind: 'expelled' });
      return changes;
    }
    const was = before.facts;
    const is = after.facts;
    if (is.session !== was.session || is.nonce !== was.nonce) changes.push({ kind: 'restarted', entry: after });
    if (is.bus !== was.bus || is.client !== was.client) changes.push({ kind: 'moved', entry: after });
    if (is.leaving !== was.leaving) changes.push({ kind: 'leaving', entry: after });
    if (effectiveMark(after) !== effectiveMark(before)) changes.push({ kind: 'marked', entry: after });
    return changes;
  }

  // ------------------------------------------------------------------ history

  /** Everything known, with the seeds, for `node.db`. */
  history(): Buffer {
    const w = new ByteWriter(4096);
    w.u8(HISTORY_FORMAT);
    w.varint(this.seedList.length);
    for (const s of this.seedList) w.str(s);
    w.varint(this.entriesById.size);
    for (const e of this.entries()) encodeEntry(w, e);
    return w.toBuffer();
  }

  /**
   * Takes the history of an earlier session. This node's own entry in it is older than the present session and only
   * provides its mark. Returns the entries as they were saved.
   */
  restore(bytes: Buffer): Entry[] {
    const r = new ByteReader(bytes);
    if (r.u8() !== HISTORY_FORMAT) throw new TruncatedError();
    const seeds = Array.from({ length: decodeCount(r) }, () => r.str());
    const entries = Array.from({ length: decodeCount(r) }, () => decodeEntry(r));
    if (!r.done) throw new TruncatedError();
    this.addSeeds(seeds);
    for (const e of entries) this.merge(e);
    return entries;
  }
}
