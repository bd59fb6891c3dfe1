/**
 * Decides whether each node coordinates its own share of the keys, or one node (the *lead*) coordinates all of them.
 *
 * A command on keys of several coordinators must acquire leases (`cluster/leases/leases`), which takes round trips and
 * blocks other commands on those keys. A pipeline of scripts, transactions or pushes also pauses wherever the
 * coordinator changes (`server/routing/connection-order`). Such workloads are several times faster with a single
 * coordinator, and any node can take that role if every node holds every key.
 *
 * So when such waits persist, all nodes switch to one preference order for all keys (`Ring.hasLead`). Simple commands
 * then become up to a third slower. Each node switches when it receives the LEADS message. Until then the nodes
 * disagree about coordinators, as they do when one node suspects another.
 *
 * With other sites or with search indexes, the disagreement must not last. Those sites send a partition's writes to the
 * node that claims to coordinate it, and there might be no such node. A search needs all nodes to divide the keys
 * alike. A node that wants a lead therefore repeats LEADS every second, and the other nodes follow for as long as it
 * does.
 */
import { LEADS } from '../bus/messages.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';

/**
 * A node wants a lead once commands have waited WAIT_THRESHOLD_MS per second in total, for SECONDS seconds in a row.
 */
const WAIT_THRESHOLD_MS = 250;
const SECONDS = 3;
/** Each wait is clamped to this range, in ms, so that reaching WAIT_THRESHOLD_MS takes between 3 and 50 waits. */
const LEAST_MS = 5;
const MAX_MS = 100;
/**
 * One such second is enough if a client has already sent a pipeline that will keep pausing for SECONDS seconds. The
 * node judges a pipeline by its pace, once the pipeline has paused this many times in the current second.
 */
const SAMPLE_PAUSES = 24;
/** The number of seconds for which a node follows another node's last LEADS message, if all nodes must agree. */
const FOLLOW_SECONDS = 3;

export type Coordinators = 'auto' | 'one' | 'each';

/** A client connection. It has sent `netIn` bytes in all, of which `unreadBytes` wait behind its current command. */
interface Pipeline {
  readonly netIn: number;
  readonly input: { readonly unreadBytes: number };
}

/** The pace of a pipeline since its first pause in the current second. */
interface Sample {
  /** The bytes that the connection had got through at that pause. */
  readonly from: number;
  pauses: number;
  /** The time that the sample covers, in ms. Each gap between two pauses counts with at most MAX_MS. */
  ms: number;
  lastPauseAt: number;
}

const NOTHING = Buffer.alloc(0);

export class SingleCoordinator {
  private readonly ring: Ring;
  private readonly peers: Peers;
  private readonly mode: () => Coordinators;
  private readonly onChange: () => void;
  /**
   * The total wait in the current second, in ms. `busySeconds` counts the consecutive seconds that reached
   * WAIT_THRESHOLD_MS.
   */
  private waitedMs = 0;
  private busySeconds = 0;
  private secondEndsAt = 0;
  /** The time of the last sweep, in monotonic ms. */
  private sweptAt = 0;
  private readonly samples = new Map<Pipeline, Sample>();
  /** True if a pipeline has been found, since the last sweep, that would keep waiting for SECONDS seconds. */
  private isPredicted = false;
  /** True if this node or a peer has waited long enough to want a lead. */
  private isWanted = false;
  /** The remaining seconds for which this node follows a peer's request for a lead. */
  private following = 0;
  /** Each returns true if all nodes must use the same mode, whatever their directives say. */
  private readonly reasonsToAgree: (() => boolean)[];

  /**
   * @param mode Returns the configured mode.
   * @param onChange Called when the cluster gains or loses its lead, so that coordinators change.
   * @param mustAgree Returns true if all nodes must use the same mode, whatever their directives say.
   */
  constructor(ring: Ring, peers: Peers, mode: () => Coordinators, onChange: () => void, mustAgree: () => boolean) {
    this.reasonsToAgree = [mustAgree];
    this.ring = ring;
    this.peers = peers;
    this.mode = mode;
    this.onChange = onChange;
  }

  /** Adds a condition under which all nodes must use the same mode. */
  agreeWhile(isNeeded: () => boolean): void {
    this.reasonsToAgree.push(isNeeded);
  }

  private mustAgree(): boolean {
    return this.reasonsToAgree.some((isNeeded) => isNeeded());
  }

  /** Records that a command has waited `ms` because its keys, or those of its pipeline, have different coordinators. */
  noteWait(ms: number): void {
    this.waitedMs += Math.min(MAX_MS, Math.max(LEAST_MS, ms));
  }

  /** Records that a pipeline has paused because its commands have different coordinators. */
  notePause(pipeline: Pipeline): void {
    if (pipeline.input.unreadBytes === 0) return;
    const willLast = this.remainingMs(pipeline) >= SECONDS * 1000;
    this.isPredicted ||= willLast && this.waitedMs >= WAIT_THRESHOLD_MS;
  }

  /** Samples a pause. Returns how long the rest of the pipeline will take at the same pace, or 0 if that is unknown. */
  private remainingMs(pipeline: Pipeline): number {
    const { unreadBytes } = pipeline.input;
    const position = pipeline.netIn - unreadBytes;
    const sample = this.samples.get(pipeline) ?? { from: position, pauses: 0, ms: 0, lastPauseAt: this.sweptAt };
    this.samples.set(pipeline, sample);
    // A first command that pauses again and again says nothing about the commands behind it.
    if (position > sample.from) {
      sample.pauses++;
      sample.ms += Math.min(MAX_MS, this.sweptAt - sample.lastPauseAt);
    }
    sample.lastPauseAt = this.sweptAt;
    return sample.pauses < SAMPLE_PAUSES ? 0 : (sample.ms * unreadBytes) / (position - sample.from);
  }

  sweep(now: number): void {
    this.sweptAt = now;
    const isNewSecond = now >= this.secondEndsAt;
    if (isNewSecond) this.endSecond(now);
    const isDue = this.isPredicted || (isNewSecond && this.busySeconds >= SECONDS);
    const begins = isDue && !this.isWanted && this.mode() === 'auto';
    this.isPredicted = false;
    if (!isNewSecond && !begins) return;
    this.isWanted ||= begins;
    this.applyMode();
    if (begins || this.mustAgree()) for (const peer of this.peers.byId.values()) this.onLinkUp(peer);
  }

  private endSecond(now: number): void {
    this.secondEndsAt = now + 1000;
    this.busySeconds = this.waitedMs >= WAIT_THRESHOLD_MS ? this.busySeconds + 1 : 0;
    this.waitedMs = 0;
    this.samples.clear();
    if (this.following > 0) this.following--;
  }

  /** Updates `Ring.hasLead` from the configured mode, which may have changed, and from the requests for a lead. */
  applyMode(): void {
    const mode = this.mode();
    if (mode === 'each') this.isWanted = false;
    const hasLead = mode === 'one' || this.isWanted || this.following > 0;
    if (hasLead === this.ring.hasLead) return;
    this.ring.hasLead = hasLead;
    this.onChange();
  }

  onLinkUp(peer: Peer): void {
    if (this.isWanted || (this.mustAgree() && this.mode() === 'one')) peer.link?.send(LEADS, NOTHING, 0, 0);
  }

  /** Handles a LEADS message, with which a peer requests a single coordinator. */
  onLeads(): void {
    if (this.mustAgree()) this.following = FOLLOW_SECONDS + 1;
    else if (this.mode() === 'auto') this.isWanted = true;
    this.applyMode();
  }
}
