/**
 * Keeps out the late writes of a node that has stood still, while its commands are sent elsewhere.
 *
 * The node of a client asks the replicas which of its commands the silent node has run (`server/returned`). The answer
 * must stay true: a read that is sent again must not see a write that its connection had sent after it. So from then on
 * a replica refuses the firm writes of these commands, and what the silent node has built on them.
 *
 * A fence stands until that node has answered a question. Links keep their order, so everything late has arrived by
 * then, and the node may be given the same commands anew.
 */
import type { Timers } from '../ports/clock.ts';
import type { Peer } from './peers.ts';
import { ASK_TIME, type Rpc } from './rpc.ts';

/** The question waits this long, in ms: refusals go first, and one question serves many fences. */
const GATHER_MS = 10;
/** After this long without an answer the commands have run elsewhere, which keeps late writes out as well; in ms. */
const STANDS_MS = 10_000;

interface Fence {
  /** Commands up to these numbers, by the tag of the process that has sent them. */
  readonly upTo: Map<number, number>;
  /** Keys of which a write was refused, each with its database. */
  readonly keys: Set<string>;
  /** Its question has been asked: whatever comes now needs another fence. */
  isAsked: boolean;
}

export class Fences {
  private readonly byPeer = new Map<Peer, Fence[]>();
  private readonly rpc: Rpc;
  private readonly timers: Timers;
  private readonly whenTaken: (peer: Peer, tell: () => void) => void;

  /** @param whenTaken calls back when the frames that have come from the peer are applied */
  constructor(rpc: Rpc, timers: Timers, whenTaken: (peer: Peer, tell: () => void) => void) {
    this.rpc = rpc;
    this.timers = timers;
    this.whenTaken = whenTaken;
  }

  /** Is there any against this peer? */
  has(peer: Peer): boolean {
    return this.byPeer.size > 0 && this.byPeer.has(peer);
  }

  /** Keeps out what the peer has written for a process's commands up to this number. */
  raise(peer: Peer, tag: number, id: number): void {
    // a link that is gone brings nothing any more
    if (peer.link === null) return;
    const { upTo } = this.newest(peer);
    upTo.set(tag, Math.max(id, upTo.get(tag) ?? 0));
  }

  /**
   * Must a write of the peer be refused? A plain one only behind a refused one, whose next run would hide it.
   * @param tag 0 if its command was not forwarded
   * @param isRefused it is refused in any case
   */
  stops(peer: Peer, tag: number, id: number, key: string, isFirm: boolean, isRefused: boolean): boolean {
    const fences = this.byPeer.get(peer) ?? [];
    const follows = fences.some(({ keys }) => keys.has(key));
    if (!fences.some(({ upTo }) => id <= (upTo.get(tag) ?? -1))) return isRefused || (isFirm && follows);
    if (!isRefused && !isFirm && !follows) return false;
    this.newest(peer).keys.add(key);
    return true;
  }

  private newest(peer: Peer): Fence {
    const fences = this.byPeer.get(peer) ?? [];
    const last = fences.at(-1);
    if (last !== undefined && !last.isAsked) return last;
    const fence: Fence = { upTo: new Map(), keys: new Set(), isAsked: false };
    this.byPeer.set(peer, [...fences, fence]);
    this.timers.after(GATHER_MS, () => void this.lift(peer, fence));
    return fence;
  }

  private async lift(peer: Peer, fence: Fence): Promise<void> {
    fence.isAsked = true;
    await this.rpc.call(peer, ASK_TIME, () => {}, STANDS_MS).catch(() => {});
    this.whenTaken(peer, () => {
      const rest = this.byPeer.get(peer)!.filter((x) => x !== fence);
      if (rest.length > 0) this.byPeer.set(peer, rest);
      else this.byPeer.delete(peer);
    });
  }
}
