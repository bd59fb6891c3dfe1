/**
 * Dispatches each message from a peer to the handler for its kind. Every part of the node registers its own kinds, as
 * with `Rpc.on`. A message of an unknown kind is ignored, so that later versions of the protocol can add kinds.
 */
import { assert } from '../../base/assert.ts';
import { ByteReader } from '../../base/bytes.ts';
import { byHand, type Codec, type Output } from '../../base/codec.ts';
import { recycleBuffer } from '../../base/spare-buffers.ts';
import type { Log } from '../../ports/log.ts';
import type { Link } from '../bus/link.ts';
import { FORWARD, FORWARD_IN_ORDER, FORWARDED, FORWARDED_EARLY, type MessageType, message } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';

/** A handler that reads the link's receive buffer directly. The bytes are valid only until the handler returns. */
type InPlaceHandler = (peer: Peer, buf: Buffer, start: number, end: number, link: Link) => void;
/** A handler that gets its own copy of the message, which it may keep for several ticks. */
type Handler<T> = (peer: Peer, message: T, link: Link) => void;

/**
 * Handles the messages that arrive once for each forwarded command. They bypass the table of handlers, because a method
 * with a call site of its own can be inlined. The bytes are valid only until the call returns.
 */
export interface ForwardListener {
  /** Handles a command that a peer has forwarded to this node. */
  onForward(peer: Peer, buf: Buffer, start: number, end: number, inOrder: boolean): void;
  /** Handles the reply to a command that this node has forwarded. */
  onReply(peer: Peer, buf: Buffer, start: number, end: number): void;
  /** Handles the unconfirmed reply to a command that wrote nothing. `onReply` confirms it later. */
  onEarlyReply(peer: Peer, buf: Buffer, start: number, end: number): void;
  /** Handles a reply that has arrived together with the command's replicated write. */
  onPiggybackedReply(peer: Peer, tag: number, id: number, buf: Buffer, start: number, end: number): void;
}

export class MessageHandlers {
  private forwarding: ForwardListener | null = null;
  private readonly byKind = new Map<number, InPlaceHandler>();
  private readonly log: Log;

  constructor(log: Log) {
    this.log = log;
  }

  startForwarding(listener: ForwardListener): void {
    assert(this.forwarding === null, 'forwarded commands have one listener');
    this.forwarding = listener;
  }

  onInPlace(kind: number, handler: InPlaceHandler): void {
    assert(!this.byKind.has(kind), 'a kind of message has one handler');
    this.byKind.set(kind, handler);
  }

  /** Registers a handler. It gets the decoded payload of a declared message, and a reader for a plain kind. */
  on(kind: number, handler: Handler<ByteReader>): void;
  on<P extends Codec>(type: MessageType<P>, handler: Handler<Output<P>>): void;
  on(type: number | MessageType<Codec>, handler: Handler<never>): void {
    const { kind, payload } = typeof type === 'number' ? message(type, byHand) : type;
    this.onInPlace(kind, (peer, buf, start, end, link) => {
      // A message at offset 0 was reassembled from fragments and already has its own buffer, so it needs no copy.
      const bytes = buf.subarray(start, end);
      handler(peer, payload.read(new ByteReader(start === 0 ? bytes : Buffer.from(bytes))) as never, link);
    });
  }

  /** Registers an asynchronous handler. If the handler rejects, the error is logged and the link stays up. */
  onAsync(kind: number, handler: (peer: Peer, r: ByteReader) => Promise<unknown>): void {
    this.on(kind, (peer, r) => void this.logFailure(kind, handler(peer, r)));
  }

  logFailure<T>(kind: number, work: Promise<T>): Promise<unknown> {
    return work.catch((error) =>
      this.log.warn({ kind, error: String(error) }, 'a message from a peer could not be handled'),
    );
  }

  dispatch(peer: Peer, link: Link, kind: number, buf: Buffer, start: number, end: number): void {
    if (kind === FORWARD || kind === FORWARD_IN_ORDER) {
      this.forwarding?.onForward(peer, buf, start, end, kind === FORWARD_IN_ORDER);
      // A command that must wait has been copied, so the buffer in which a large one was reassembled is free.
      if (start === 0) recycleBuffer(buf);
    } else if (kind === FORWARDED) this.forwarding?.onReply(peer, buf, start, end);
    else if (kind === FORWARDED_EARLY) this.forwarding?.onEarlyReply(peer, buf, start, end);
    else this.byKind.get(kind)?.(peer, buf, start, end, link);
  }

  dispatchPiggybackedReply(peer: Peer, tag: number, id: number, buf: Buffer, start: number, end: number): void {
    this.forwarding?.onPiggybackedReply(peer, tag, id, buf, start, end);
  }
}
