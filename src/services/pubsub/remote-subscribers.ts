/**
 * Keeps how many subscribers each other node has for each channel and pattern. It also keeps their sums, so that
 * `PUBSUB NUMSUB`, `PUBSUB NUMPAT` and `INFO` take the same time however many channels there are.
 */
import { globMatch } from '../../base/glob.ts';
import { NameTally } from '../../base/name-tally.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { ConnectionMemory } from '../../connection/connection-memory.ts';
import { CHANNEL, KINDS, type Kind, PATTERN } from '../../connection/subscriptions.ts';

/** The memory for a name that another node has reported, beside its text, in bytes. */
const NAME_BYTES = 130;

/** Numbers of subscribers by name, by kind. */
export type Counts = readonly [Map<string, number>, Map<string, number>, Map<string, number>];

export class RemoteSubscribers {
  readonly byPeer = new Map<Peer, Counts>();
  /** The subscribers of all other nodes together, by kind. */
  readonly sums = KINDS.map(() => new NameTally());
  /** For each kind, the number of names that have subscribers on other nodes and none on this node. */
  readonly onlyThere = KINDS.map(() => 0);
  private readonly isHere: (kind: Kind, name: string) => boolean;
  private readonly memory: ConnectionMemory;

  /** @param isHere returns true if a name has subscribers on this node */
  constructor(isHere: (kind: Kind, name: string) => boolean, memory: ConnectionMemory) {
    this.isHere = isHere;
    this.memory = memory;
  }

  set(peer: Peer, kind: Kind, name: string, subscribers: number): void {
    const counts = this.byPeer.getOrInsertComputed(peer, () => [new Map(), new Map(), new Map()])[kind];
    const before = counts.get(name) ?? 0;
    if (subscribers > 0) counts.set(name, subscribers);
    else counts.delete(name);
    this.memory.budget.add((Math.sign(subscribers) - Math.sign(before)) * (NAME_BYTES + name.length));
    const sums = this.sums[kind];
    const { size } = sums;
    sums.add(name, subscribers - before);
    if (!this.isHere(kind, name)) this.onlyThere[kind] += sums.size - size;
  }

  forget(peer: Peer): void {
    const counts = this.byPeer.get(peer);
    if (counts === undefined) return;
    for (const kind of KINDS) for (const name of counts[kind].keys()) this.set(peer, kind, name, 0);
    this.byPeer.delete(peer);
  }

  /** Handles a name that has got its first subscriber on this node, or has lost its last. */
  onChangeHere(kind: Kind, name: string): void {
    if (this.sums[kind].get(name) > 0) this.onlyThere[kind] += this.isHere(kind, name) ? -1 : 1;
  }
}

/** Returns how many of a node's subscribers receive a message. */
export function heardBy(counts: Counts, kind: Kind, channel: string): number {
  let n = counts[kind].get(channel) ?? 0;
  if (kind === CHANNEL) for (const [pattern, count] of counts[PATTERN]) if (globMatch(pattern, channel)) n += count;
  return n;
}
