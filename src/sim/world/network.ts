/**
 * A simulated network with named nodes, virtual time, and faults drawn from a seed (after TigerBeetle's packet
 * simulator and FoundationDB's clogging).
 *
 * `connect` opens a session that behaves like TCP: data arrives at most once and in order. Data that is in flight when
 * a link is cut is lost, nothing arrives after it, and both ends detect the break some time later. A session that stays
 * idle survives a network partition.
 *
 * Links are directed, so that a network partition can be asymmetric. All randomness comes from the seed and is drawn in
 * the order in which messages are sent, so the same seed and the same sends give the same history.
 */
import type { Clock, Timers } from '../../ports/clock.ts';
import { SeededRandom } from './random.ts';

/** How long a message is in flight, in ms. */
export type Delay =
  | { kind: 'fixed'; ms: number }
  | { kind: 'uniform'; min: number; max: number }
  /** Most take little, a few take very long: a mean, above a minimum. */
  | { kind: 'exponential'; min: number; mean: number };

/** What may happen to a link's messages. Shares are from 0 to 1. */
export interface LinkFaults {
  delay: Delay;
  /** The share of packets that are lost, and sent again. */
  loss: number;
  /** The share of messages at which the session breaks. */
  breakage: number;
  /** What the link carries, for all its sessions together; by default everything at once. */
  bytesPerSecond?: number;
}

export const CALM: LinkFaults = {
  delay: { kind: 'uniform', min: 0.2, max: 1 },
  loss: 0,
  breakage: 0,
};

/** The ends of a session that has lost data detect the break after this many ms, like TCP's user timeout. */
export const CUT_NOTICE_MS = 5000;
/** Messages that wait on one clogged link, at most; then its sessions break. */
export const MAX_CLOGGED = 100_000;
/** What a lost packet costs a session: the first retransmission, in ms; each further one takes twice as long. */
export const RETRANSMIT_MS = 200;
const MAX_RETRANSMITS = 6;

export interface NodeHandler {
  /** Whether anybody listens there; without it, every port is open. */
  accepts?(port: number): boolean;
  /** A session that a peer has opened. Set its handler before returning. */
  onSession?(session: Session, port: number): void;
}

export interface SessionHandler {
  onMessage(bytes: Buffer): void;
  onBreak(): void;
}

/** One end of a session. */
export interface Session {
  readonly local: string;
  readonly remote: string;
  handler: SessionHandler | null;
  readonly isOpen: boolean;
  /** Called when the process at the other end has read this many bytes, or when they are lost. */
  onTaken: ((bytes: number) => void) | null;
  /** Returns false when the session is known to be broken. The caller must not change the bytes afterwards. */
  send(bytes: Buffer): boolean;
  /** Notifies the other end that this many of its bytes have been read. */
  take(bytes: number): void;
  close(): void;
}

/** A message in flight. Exactly one of its two callbacks is called. */
interface Parcel {
  deliver(): void;
  lost(): void;
}

interface Link {
  readonly from: string;
  readonly to: string;
  cut: boolean;
  /** How often the link has been cut. A message that was sent before a cut never arrives, even after healing. */
  cuts: number;
  clogged: boolean;
  /** What waits until the link is unclogged. */
  waiting: Parcel[];
  faults: LinkFaults | null;
  /** When a thin link has sent all that it was given, in ms of the clock. */
  freeAt: number;
}

interface SimNode {
  handler: NodeHandler;
  up: boolean;
  paused: boolean;
  /** True if a pause also holds back the messages that the node has sent and that have not arrived yet. */
  holds: boolean;
  /** Deliveries that wait while the node is paused. */
  waiting: (() => void)[];
}

class End implements Session {
  readonly local: string;
  readonly remote: string;
  handler: SessionHandler | null = null;
  onTaken: ((bytes: number) => void) | null = null;
  isOpen = true;
  other!: End;
  /** Deliveries in flight to the other end, oldest first. Each arrival takes the oldest. */
  readonly underWay: (() => void)[] = [];
  /** When the latest of these arrives, in ms of the clock. */
  lastArrival = 0;
  /** Something was lost: nothing sent after it may arrive. */
  holed = false;
  /** The link from this end to the other one. */
  readonly link: Link;
  private readonly network: SimNetwork;

  constructor(network: SimNetwork, link: Link) {
    this.network = network;
    this.link = link;
    this.local = link.from;
    this.remote = link.to;
  }

  send(bytes: Buffer): boolean {
    if (!this.isOpen) return false;
    this.network.carry(this, bytes);
    return true;
  }

  take(bytes: number): void {
    if (this.other.isOpen) this.other.onTaken?.(bytes);
  }

  close(): void {
    this.network.closeEnd(this);
  }
}

export class SimNetwork {
  readonly stats = { delivered: 0, broken: 0 };
  /** DNS: the addresses of each name. */
  readonly names = new Map<string, readonly string[]>();
  private readonly time: Clock & Timers;
  private readonly random: SeededRandom;
  private readonly nodes = new Map<string, SimNode>();
  private readonly links = new Map<string, Link>();
  private readonly ends = new Set<End>();
  /** Faults of links that have none of their own. */
  faults: LinkFaults;
  /** The same for links over a distance; null for the others. */
  farFaults: (from: string, to: string) => LinkFaults | null = () => null;
  /** Told of each delivery: for traces. */
  onDelivered: ((from: string, to: string, bytes: Buffer) => void) | null = null;

  constructor(time: Clock & Timers, seed: number, faults: LinkFaults = CALM) {
    this.time = time;
    this.random = new SeededRandom(seed);
    this.faults = faults;
  }

  // ------------------------------------------------------------------ nodes

  /** Puts a node on the network, or puts it back after `remove` with nothing left of its sessions. */
  add(name: string, handler: NodeHandler): void {
    this.nodes.set(name, { handler, up: true, paused: false, holds: false, waiting: [] });
  }

  /** Removes a dead process. Its sessions break, messages in flight to it are lost, and connections are refused. */
  remove(name: string): void {
    const node = this.nodes.get(name);
    if (node === undefined) return;
    if (node.paused) for (const to of this.nodes.keys()) this.link(name, to).waiting = [];
    node.up = node.paused = node.holds = false;
    node.waiting = [];
    for (const end of [...this.ends]) if (end.local === name) this.closeEnd(end);
  }

  /** Removes a machine abruptly, as in a power cut. Its peers get no reset, and see only a network partition. */
  vanish(name: string): void {
    const node = this.nodes.get(name);
    if (node === undefined) return;
    node.up = false;
    node.waiting = [];
    for (const end of [...this.ends]) {
      if (end.local !== name) continue;
      end.isOpen = false;
      this.ends.delete(end);
      this.loseData(end);
    }
  }

  /**
   * Stalls a process: nothing is delivered to it until `resume`, and peers can't tell it from a slow one. Its messages
   * in flight are held back too, as if it had stopped just before the socket accepted them.
   * @param holds false if the messages that it has already sent are still delivered
   */
  pause(name: string, holds = true): void {
    const node = this.node(name);
    node.paused = true;
    node.holds = holds;
  }

  resume(name: string): void {
    const node = this.node(name);
    node.paused = node.holds = false;
    const waiting = node.waiting;
    node.waiting = [];
    // one at a time, each with what its promises lead to, as the process would read its sockets
    for (const deliver of waiting) this.time.after(0, () => this.handTo(node, deliver));
    for (const to of this.nodes.keys()) if (!this.link(name, to).clogged) this.unclog(name, to);
  }

  private node(name: string): SimNode {
    const node = this.nodes.get(name);
    if (node === undefined) throw new Error(`no node is named ${name}`);
    return node;
  }

  // ------------------------------------------------------------------ links

  private link(from: string, to: string): Link {
    const key = `${from}\n${to}`;
    let link = this.links.get(key);
    if (link === undefined) {
      link = { from, to, cut: false, cuts: 0, clogged: false, waiting: [], faults: null, freeAt: 0 };
      this.links.set(key, link);
    }
    return link;
  }

  /** Faults of one directed link; null for the network's. */
  setFaults(from: string, to: string, faults: LinkFaults | null): void {
    this.link(from, to).faults = faults;
  }

  /** Cuts the link in one direction. All messages on it are lost, including those in flight. */
  cut(from: string, to: string): void {
    const link = this.link(from, to);
    if (link.cut) return;
    link.cut = true;
    link.cuts++;
    const waiting = link.waiting;
    link.waiting = [];
    for (const parcel of waiting) parcel.lost();
  }

  heal(from: string, to: string): void {
    this.link(from, to).cut = false;
  }

  /** Creates a network partition, in both directions, between the two sets of nodes. */
  partition(one: readonly string[], other: readonly string[]): void {
    for (const a of one) {
      for (const b of other) {
        this.cut(a, b);
        this.cut(b, a);
      }
    }
  }

  healAll(): void {
    for (const link of this.links.values()) link.cut = false;
    for (const { from, to } of this.links.values()) this.unclog(from, to);
  }

  /** How long the bytes still take that were given to thin links, in ms. Healing does not speed them up. */
  backlogMs(): number {
    return Math.max(0, ...[...this.links.values()].map(({ freeAt }) => freeAt - this.time.monotonic()));
  }

  isCut(from: string, to: string): boolean {
    return this.links.get(`${from}\n${to}`)?.cut ?? false;
  }

  /** Holds everything back, in order; nothing is lost. */
  clog(from: string, to: string): void {
    this.link(from, to).clogged = true;
  }

  unclog(from: string, to: string): void {
    const link = this.link(from, to);
    link.clogged = false;
    if (this.nodes.get(from)?.holds) return;
    const waiting = link.waiting;
    link.waiting = [];
    for (const parcel of waiting) this.hand(to, parcel.deliver);
  }

  // ------------------------------------------------------------------ sessions

  /**
   * Opens a session; `opened` is given null when it is refused (nobody is there) or times out (the way is cut). As with
   * TCP it is open here once the answer is back, and there before anything that is sent over it.
   */
  connect(from: string, to: string, opened: (session: Session | null, refused: boolean) => void, port = 0): void {
    const origin = this.nodes.get(from);
    if (origin === undefined || !origin.up) return;
    const there = this.delay(this.faultsOf(from, to));
    const back = this.delay(this.faultsOf(to, from));
    // The process that connected may have died, and another one may now have its name.
    const tell = (session: Session | null, refused = false) => {
      if (this.nodes.get(from) === origin && origin.up) opened(session, refused);
    };
    const timeOut = () => void this.time.after(CUT_NOTICE_MS, () => this.hand(from, () => tell(null)));
    const arrive = () => {
      const node = this.nodes.get(to);
      // A running machine refuses the connection. For a missing machine, its router reports the failure.
      if (node === undefined || !node.up || node.handler.accepts?.(port) === false) {
        this.travel(this.link(to, from), back, { deliver: () => tell(null, true), lost: timeOut });
        return;
      }
      const near = new End(this, this.link(from, to));
      const far = new End(this, this.link(to, from));
      near.other = far;
      far.other = near;
      this.ends.add(far);
      // the answer is the first thing that travels back: whatever the far end sends comes behind it
      const answer = () => {
        if (!near.isOpen || this.nodes.get(from) !== origin || !origin.up) {
          near.isOpen = false;
          this.breakEnd(far);
          tell(null);
          return;
        }
        this.ends.add(near);
        tell(near);
      };
      this.enqueue(far, back, answer, () => {
        near.isOpen = false;
        timeOut();
      });
      node.handler.onSession?.(far, port);
    };
    this.travel(this.link(from, to), there, { deliver: arrive, lost: timeOut });
  }

  /** @internal Carries one write of a connection to its other end, with the delay and the faults of their link. */
  carry(end: End, bytes: Buffer): void {
    const { link } = end;
    const faults = link.faults ?? this.usualFaults(link.from, link.to);
    const breaks = this.random.next() < faults.breakage;
    const loss = this.random.next();
    let delay = this.delay(faults);
    // TCP sends again what is lost: it comes late, and what follows waits behind it
    for (let i = 0, p = faults.loss; loss < p && i < MAX_RETRANSMITS; i++, p *= faults.loss)
      delay += RETRANSMIT_MS << i;
    if (breaks) {
      this.breakSession(end);
      return;
    }
    if (faults.bytesPerSecond !== undefined) {
      const now = this.time.monotonic();
      link.freeAt = Math.max(now, link.freeAt) + (1000 * bytes.length) / faults.bytesPerSecond;
      delay += link.freeAt - now;
    }
    const deliver = () => {
      if (!end.other.isOpen) return;
      this.stats.delivered++;
      this.onDelivered?.(end.local, end.remote, bytes);
      end.other.handler?.onMessage(bytes);
    };
    this.enqueue(end, delay, deliver);
  }

  /** Queues a delivery behind everything that the session has in flight. */
  private enqueue(end: End, delay: number, run: () => void, lost = () => {}): void {
    const now = this.time.monotonic();
    end.lastArrival = Math.max(now + delay, end.lastArrival);
    end.underWay.push(run);
    const parcel = {
      deliver: () => {
        const oldest = end.underWay.shift()!;
        if (end.holed) lost();
        else oldest();
      },
      lost: () => {
        end.underWay.shift();
        lost();
        this.loseData(end);
      },
    };
    this.travel(end.link, end.lastArrival - now, parcel);
  }

  /** Handles lost data as TCP does, which retransmits and gives up if the network partition lasts too long. */
  private loseData(end: End): void {
    if (end.holed) return;
    end.holed = true;
    this.time.after(CUT_NOTICE_MS, () => this.breakSession(end));
  }

  private breakSession(end: End): void {
    this.breakEnd(end);
    this.breakEnd(end.other);
  }

  /** Breaks all sessions between two nodes, as a reset by something in between would. */
  reset(a: string, b: string): void {
    for (const end of [...this.ends]) if (end.local === a && end.remote === b) this.breakSession(end);
  }

  /** Resets only the ends that `a` has of its sessions with `b`, as a firewall may. */
  resetAt(a: string, b: string): void {
    for (const end of [...this.ends]) if (end.local === a && end.remote === b) this.breakEnd(end);
  }

  private breakEnd(end: End): void {
    if (!end.isOpen) return;
    end.isOpen = false;
    this.ends.delete(end);
    this.stats.broken++;
    this.hand(end.local, () => {
      if (this.isUp(end.local)) end.handler?.onBreak();
    });
  }

  /** @internal closes one end; the other learns of it behind what is in flight. */
  closeEnd(end: End): void {
    if (!end.isOpen) return;
    end.isOpen = false;
    this.ends.delete(end);
    const delay = this.delay(this.faultsOf(end.local, end.remote));
    this.enqueue(end, delay, () => this.breakEnd(end.other));
  }

  // ------------------------------------------------------------------ on the way

  private isUp(name: string): boolean {
    return this.nodes.get(name)?.up ?? false;
  }

  private faultsOf(from: string, to: string): LinkFaults {
    return this.links.get(`${from}\n${to}`)?.faults ?? this.usualFaults(from, to);
  }

  /** Returns the faults of a link that has none of its own. */
  private usualFaults(from: string, to: string): LinkFaults {
    return this.farFaults(from, to) ?? this.faults;
  }

  private delay(faults: LinkFaults): number {
    const d = faults.delay;
    const x = this.random.next();
    if (d.kind === 'fixed') return d.ms;
    if (d.kind === 'uniform') return d.min + x * (d.max - d.min);
    return d.min - Math.log(1 - x) * (d.mean - d.min);
  }

  /** Over the link: lost if it is cut at any time on the way, queued where it is clogged, and into the node. */
  private travel(link: Link, delay: number, parcel: Parcel): void {
    const { from, to, cuts } = link;
    const wasCut = link.cut;
    this.time.after(delay, () => {
      if (wasCut || link.cuts !== cuts) parcel.lost();
      else if (!link.clogged && !this.nodes.get(from)?.holds) this.hand(to, parcel.deliver);
      else if (link.waiting.length >= MAX_CLOGGED) parcel.lost();
      else link.waiting.push(parcel);
    });
  }

  /** Hands over now, or when the node goes on. */
  private hand(to: string, deliver: () => void): void {
    const node = this.nodes.get(to);
    if (node === undefined) deliver();
    else this.handTo(node, deliver);
  }

  private handTo(node: SimNode, deliver: () => void): void {
    if (node.paused) node.waiting.push(deliver);
    else deliver();
  }
}
