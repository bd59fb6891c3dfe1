/**
 * Lets peers tell a busy node from a dead one (docs/internals/BUS.md, "Busy nodes"). This file configures the *beacon*,
 * a separate thread that sends BUSY frames to the peers while the main thread is blocked (`ports/beacon`). A node that
 * is working through a backlog of messages is busy too, and signals that over the link itself (`backlog`).
 *
 * A peer that receives a signal restarts its timeouts for the sender. Signals affect only how long nodes wait, and
 * never safety: a lost, late or false signal has the same effect as a slow network, which the protocol must tolerate
 * anyway.
 */
import { parseAddress } from '../../base/address.ts';
import { MAX_BUSY_MS } from '../../base/limits.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Beacon, BeaconTarget } from '../../ports/beacon.ts';
import type { Bus } from './bus.ts';
import { encodeBusyFrame } from './busy-frame.ts';

/** The minimum time between two signs of life that are sent to the peers between long commands, in ms. */
const REPORT_PROGRESS_MS = 1000;

export class BusySignals {
  private readonly bus: Bus;
  private readonly beacon: Beacon;
  private limitMs = 0;
  private reportedAt = Number.NEGATIVE_INFINITY;

  constructor(bus: Bus, beacon: Beacon) {
    this.bus = bus;
    this.beacon = beacon;
  }

  /** Sets the longest time for which peers keep waiting while this node's main thread is blocked, in ms. */
  setLimit(ms: number): void {
    this.limitMs = breaks.waitsForHungNode ? MAX_BUSY_MS : Math.min(ms, MAX_BUSY_MS);
    this.updatePlan();
  }

  /**
   * Tells the beacon and the peers that the main thread has finished a long command. Several long commands may run in
   * one turn of the event loop, and the limit on busy time must apply to each of them and not to their sum.
   */
  onLongCommand(now: number): void {
    if (now - this.reportedAt < REPORT_PROGRESS_MS) return;
    this.reportedAt = now;
    this.beacon.pulse();
    this.bus.sendSignOfLife();
  }

  stop(): void {
    this.beacon.stop();
  }

  /** Gives the beacon thread the current links and TLS certificates. It must be called whenever either changes. */
  updatePlan(): void {
    const { bus, limitMs } = this;
    const targets: BeaconTarget[] = [];
    for (const wire of bus.linksByNode.values()) {
      const address = parseAddress(wire.address);
      if (address === null || wire.isMuted) continue;
      const { own, proof, source } = wire;
      const frame = encodeBusyFrame({ nodeId: own.nodeId, token: proof.busyToken('own'), limitMs }, own.bus);
      targets.push({ ...address, frame: frame.latin1Slice(), isPlain: source.isTls !== true });
    }
    this.beacon.setPlan({ limitMs, tls: bus.credentials.tls, targets });
  }
}
