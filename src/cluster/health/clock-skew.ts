/**
 * Checks whether the nodes' clocks agree. Where they don't, a key expires at one node earlier than at another. Nothing
 * is corrected here; the log names the clock that differs, once until it is right again. Each node compares with
 * its neighbours (`cluster/bus/watch-list`).
 */
import type { Clock, Timer, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import { ASK_TIME, type Rpc } from '../bus/rpc.ts';

/** Difference between two clocks that is tolerated, in seconds. */
export const CLOCK_SECONDS = 2;
/** How often the neighbours are asked, and how long they have to answer, in ms. */
const CLOCKS_MS = 20_000;
const ASK_MS = 1000;

export class ClockSkew {
  private readonly deps: ClockSkewDeps;
  private readonly skewedPeers = new Set<Peer>();
  private timer: Timer | null = null;

  constructor(deps: ClockSkewDeps) {
    this.deps = deps;
    deps.rpc.on(ASK_TIME, (_, __, w) => w.f64(deps.clock.now()));
  }

  start(): void {
    this.timer = this.deps.timers.every(CLOCKS_MS, () => {
      for (const peer of this.deps.peers.watchList.neighbours) this.compare(peer).catch(() => {});
    });
  }

  stop(): void {
    this.timer?.cancel();
  }

  /** Ignores a peer that does not answer. */
  private async compare(peer: Peer): Promise<void> {
    const { clock, rpc, log } = this.deps;
    const asked = clock.now();
    const r = await rpc.call(peer, ASK_TIME, () => {}, ASK_MS);
    const theirs = r.f64();
    const now = clock.now();
    // the peer read its clock at some moment between the two
    const ahead = theirs > now ? theirs - now : Math.min(0, theirs - asked);
    if (Math.abs(ahead) < CLOCK_SECONDS * 1000) {
      this.skewedPeers.delete(peer);
      return;
    }
    if (this.skewedPeers.has(peer)) return;
    this.skewedPeers.add(peer);
    const seconds = Math.round(Math.abs(ahead) / 1000);
    const word = ahead > 0 ? 'ahead of' : 'behind';
    log.warn(
      { peer: peer.id.slice(0, 8), address: peer.link?.hello.client },
      `the clock of another node is ${seconds} s ${word} this one's: keys expire at different times. Correct the clock that is wrong, and use NTP on all nodes`,
    );
  }
}

export interface ClockSkewDeps {
  peers: Peers;
  rpc: Rpc;
  clock: Clock;
  timers: Timers;
  log: Log;
}
