/**
 * Nodes that have missed much. A node that comes back lacks what was written meanwhile, and is busy receiving it. As a
 * coordinator it would keep clients waiting and take back most of its replies. So a node that keeps many hints for
 * another says so to everybody, and until few are left others coordinate that node's keys
 * (`cluster/replication/routes`), if they can. A node that has just started says so of itself, until it serves. The
 * same is said of the ends of a dead link (`cluster/membership/dead-links`), and of nodes of an earlier release.
 */
import type { ByteReader } from '../../base/bytes.ts';
import { ByteWriter } from '../../base/bytes.ts';
import { OWES } from '../bus/messages.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { HintedHandoff } from './hinted-handoff.ts';

/** A node with more hints than this counts as behind; with fewer than FEW_HINTS it no longer does. */
const MANY_HINTS = 1000;
const FEW_HINTS = 100;

export class LaggingPeers {
  private readonly peers: Peers;
  private readonly hints: HintedHandoff;
  /**
   * Nodes that must not coordinate for other reasons: this one until it serves, ends of a dead link, earlier releases.
   */
  private readonly aside: () => Iterable<string>;
  /** Nodes for which this node keeps many hints, and those for which others do. */
  private own: ReadonlySet<string> = new Set();
  private readonly others = new Map<string, ReadonlySet<string>>();

  constructor(peers: Peers, hints: HintedHandoff, aside: () => Iterable<string>) {
    this.peers = peers;
    this.hints = hints;
    this.aside = aside;
  }

  has(id: string): boolean {
    if (this.own.has(id)) return true;
    // a node that is not heard can't take back what it has said
    for (const [by, ids] of this.others) if (ids.has(id) && this.peers.isHealthy(by)) return true;
    return false;
  }

  get isEmpty(): boolean {
    return this.own.size === 0 && this.others.size === 0;
  }

  /** Looks at the hints, and at who steps aside. */
  sweep(): void {
    const now = new Set(this.aside());
    for (const [id, n] of this.hints.byOwner()) if (n >= (this.own.has(id) ? FEW_HINTS : MANY_HINTS)) now.add(id);
    if (now.size === this.own.size && [...now].every((id) => this.own.has(id))) return;
    this.own = now;
    this.peers.epoch++;
    for (const peer of this.peers.byId.values()) this.say(peer);
  }

  linkUp(peer: Peer): void {
    this.sweep();
    if (this.own.size > 0) this.say(peer);
  }

  linkDown(peer: Peer): void {
    if (this.others.delete(peer.id)) this.peers.epoch++;
  }

  private say(peer: Peer): void {
    const w = new ByteWriter(64);
    w.varint(this.own.size);
    for (const id of this.own) w.str(id);
    peer.link?.send(OWES, w.buf, 0, w.pos);
  }

  onOwes(peer: Peer, r: ByteReader): void {
    const ids = new Set<string>();
    for (let n = r.varint(); n > 0; n--) ids.add(r.str());
    if (ids.size > 0) this.others.set(peer.id, ids);
    else this.others.delete(peer.id);
    this.peers.epoch++;
  }
}
