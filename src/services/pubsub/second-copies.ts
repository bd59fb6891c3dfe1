/**
 * Holds a publisher's reply until a second node has its messages, so that they outlive this node.
 *
 * Invariant: under a `write-min-nodes` of 2 or more, a member never confirms a message that only it has. Without a peer
 * it refuses the message, and if the wait runs out, the reply becomes `INDOUBT`. Under `write-min-nodes 1` the reply
 * leaves all the same, so that the last node still serves its subscribers.
 */
import { NO_SECOND_NODE } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { ReplyPlaceholder } from '../../connection/client.ts';
import { OutputGate } from '../../connection/output-gate.ts';
import { isNobodyBetterOff, standingOf } from '../failover/standing.ts';
import { DELIVERY_MS } from './delivery-acks.ts';
import type { MessageRelay } from './message-relay.ts';

/**
 * A required copy is awaited for this many ms, and so is that of a session. If this node is cut off, a session's client
 * leaves meanwhile, and publishes elsewhere.
 */
export const SECOND_COPY_MS = 3000;

/** The replies of one tick that wait equally long. */
interface Wait {
  readonly gate: OutputGate;
  readonly at: number;
  readonly connections: Set<number>;
  /** The number of the last message that the gate waits for, and the connection that has published it. */
  number: number;
  lastConnection: number | null;
  /** Where the copy is required: the replies, or in place of one that can't be replaced, the id of its connection. */
  readonly owed: (ReplyPlaceholder | number)[];
}

/** The waits of one length, oldest first. */
interface Line {
  readonly limitMs: number;
  readonly waits: Wait[];
  ofTick: Wait | null;
}

interface Deps {
  readonly cluster: Cluster;
  readonly relay: Pick<MessageRelay, 'peers' | 'confirmedUpTo'>;
  monotonic(): number;
  hold(connection: number, gate: OutputGate): void;
  abort(connection: number): void;
}

export class SecondCopies {
  private readonly short: Line = { limitMs: DELIVERY_MS, waits: [], ofTick: null };
  private readonly long: Line = { limitMs: SECOND_COPY_MS, waits: [], ofTick: null };
  private readonly lines = [this.short, this.long];
  /** The value of `isRequired` in this tick, or null if nobody has asked yet. */
  private requiresInTick: boolean | null = null;
  /** True if a peer that may answer has been seen in this tick. */
  private hasPeerInTick = false;
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
  }

  /** True if a message must not be confirmed without a second copy. */
  get isRequired(): boolean {
    const { routes, ring, self } = this.deps.cluster;
    return (this.requiresInTick ??= routes.writeMin() > 1 && !ring.isSole(self));
  }

  /** Throws `NOREPLICAS` if a second copy is required, and no peer could take one. */
  mustBePossible(): void {
    if (this.isRequired && !this.hasPeer() && !breaks.confirmsLoneMessage) throw NO_SECOND_NODE;
  }

  private hasPeer(): boolean {
    if (this.hasPeerInTick) return true;
    for (const peer of this.deps.relay.peers()) if (peer.mayAnswer) return (this.hasPeerInTick = true);
    return false;
  }

  /**
   * Holds a connection's output until a peer has this node's messages up to a number.
   * @param mayMove true if the connection's client publishes again at another node when it has no reply
   */
  expect(number: number, connection: number, mayMove: boolean, reply: ReplyPlaceholder | null): void {
    const { cluster, relay, hold, monotonic } = this.deps;
    const isRequired = this.isRequired && !breaks.confirmsLoneMessage;
    if (!isRequired && !this.hasPeer() && (!mayMove || isNobodyBetterOff(standingOf(cluster, monotonic())))) {
      relay.confirmedUpTo = number;
      return;
    }
    const line = isRequired || (mayMove && !breaks.confirmsLoneMessage) ? this.long : this.short;
    const wait = (line.ofTick ??= this.begin(line));
    const { gate, connections, owed } = wait;
    wait.number = number;
    if (isRequired && owed.at(-1) !== (reply ?? connection)) owed.push(reply ?? connection);
    if (connection === wait.lastConnection) return;
    wait.lastConnection = connection;
    if (connections.size < connections.add(connection).size) hold(connection, gate);
  }

  private begin({ waits }: Line): Wait {
    const gate = new OutputGate();
    waits.push({ gate, at: this.now(), connections: new Set(), number: 0, lastConnection: null, owed: [] });
    return waits.at(-1)!;
  }

  /** Returns a time in ms that counts neither this node's stalls, nor the time in which a peer is busy. */
  private now(): number {
    return this.deps.cluster.peers.commandTime(this.deps.monotonic());
  }

  onTickOver(): void {
    this.short.ofTick = this.long.ofTick = this.requiresInTick = null;
    this.hasPeerInTick = false;
  }

  onCopied(number: number): void {
    for (const line of this.lines)
      while (line.waits.length > 0 && line.waits[0].number <= number) takeFirst(line).gate.open();
  }

  sweep(): void {
    const { relay, abort } = this.deps;
    for (const line of this.lines)
      while (line.waits.length > 0 && this.now() - line.waits[0].at >= line.limitMs) {
        const { gate, number, owed } = takeFirst(line);
        if (owed.length === 0) relay.confirmedUpTo = Math.max(relay.confirmedUpTo, number);
        for (const reply of owed) {
          if (typeof reply === 'number') abort(reply);
          else reply.isInDoubt = true;
        }
        gate.open();
      }
  }
}

function takeFirst(line: Line): Wait {
  const wait = line.waits.shift()!;
  if (wait === line.ofTick) line.ofTick = null;
  return wait;
}
