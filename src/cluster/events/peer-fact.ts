/**
 * A *peer fact* is something that each node says about itself to all its peers, such as its TLS port. A node tells its
 * value on each new link, and again whenever the value changes. A message is lost only with its link, so nothing else
 * needs repeating.
 *
 * What a peer has told is forgotten when its next link comes up, because the peer may have restarted.
 */
import type { Codec, Input, nothing, Output } from '../../base/codec.ts';
import type { Link } from '../bus/link.ts';
import { type MessageType, sendMessage } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import type { RpcType } from '../bus/rpc-types.ts';
import type { MessageHandlers } from './message-handlers.ts';

/** A fact travels as a message, or as an RPC whose response confirms it. */
type Carrier<C extends Codec> =
  | { readonly messages: Pick<MessageHandlers, 'on'>; readonly type: MessageType<C> }
  | { readonly rpc: Pick<Rpc, 'on' | 'call'>; readonly type: RpcType<C, typeof nothing>; readonly timeoutMs: number };

interface Subject<C extends Codec> {
  /** Returns the nodes that are told of a change. Those without a link are skipped. */
  peers(): Iterable<Peer>;
  /** Returns this node's value for a new link, or undefined if that is what a peer assumes anyway. */
  own?(): Input<C> | undefined;
  onHeard?(peer: Peer, value: Output<C>, link: Link): void;
  /** True if `onHeard` merges each value into a state of its own, so that `heard` stays empty. */
  readonly isMerged?: boolean;
}

export class PeerFact<C extends Codec> {
  private readonly values = new Map<string, Output<C>>();
  private readonly carrier: Carrier<C>;
  private readonly subject: Subject<C>;

  constructor(carrier: Carrier<C>, subject: Subject<C>) {
    this.carrier = carrier;
    this.subject = subject;
    const take = (peer: Peer, value: Output<C>, link = peer.link!) => {
      if (!subject.isMerged) this.values.set(peer.id, value);
      subject.onHeard?.(peer, value, link);
    };
    if ('rpc' in carrier) carrier.rpc.on(carrier.type, take);
    else carrier.messages.on(carrier.type, take);
  }

  /** The last value of each peer, by its id. */
  get heard(): ReadonlyMap<string, Output<C>> {
    return this.values;
  }

  onLinkUp(peer: Peer): void {
    this.forget(peer);
    this.greet(peer);
  }

  /** Tells one peer this node's value. */
  greet(peer: Peer): void {
    const value = this.subject.own?.();
    if (value !== undefined) void this.send(peer, value);
  }

  /** Forgets a peer's value before its next link. Returns true if there was one. */
  forget({ id }: Peer): boolean {
    return this.values.delete(id);
  }

  /** Tells all peers a new value. For an RPC, resolves when those that are alive have confirmed it or have timed out. */
  tell(value: Input<C>): Promise<unknown> {
    const awaited: (Promise<unknown> | undefined)[] = [];
    for (const peer of this.subject.peers()) {
      const sent = this.send(peer, value);
      if (peer.state === 'alive') awaited.push(sent);
    }
    return Promise.all(awaited);
  }

  private send(peer: Peer, value: Input<C>): Promise<unknown> | undefined {
    const { carrier } = this;
    if (peer.link === null) return undefined;
    if ('rpc' in carrier) return carrier.rpc.call(peer, carrier.type, value, carrier.timeoutMs).catch(() => {});
    sendMessage(peer.link, carrier.type, value);
    return undefined;
  }
}
