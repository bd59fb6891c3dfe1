/**
 * Moves a link from its connection to a newer, authenticated one, the *successor*, without losing or reordering a frame
 * (make before break). Nothing above the bus notices the move.
 *
 * Each end sends SWITCH as its last frame on the old connection, and writes to the successor from then on. It reads
 * from the successor only after the other end's SWITCH has arrived. The dialler switches first, and the acceptor in
 * response. If either connection breaks in between, the link goes down like any broken link.
 */
import { type Connection, type ConnectionHandler, NOBODY } from '../../ports/transport.ts';
import type { Authenticated } from './credentials.ts';
import type { Handshake } from './handshake.ts';

/** The part of a `Wire` that its successor uses. */
interface MovingLink extends ConnectionHandler {
  readonly source: Connection;
  successor: Successor | null;
  predecessor: Connection | null;
  switchOutput(next: Connection, nonce: Buffer): void;
  switchInput(next: Connection, handshake: Handshake): void;
}

export class Successor implements Authenticated, ConnectionHandler {
  readonly connection: Connection;
  readonly key: Buffer;
  /** True if the other end's SWITCH has arrived, so that the old connection has nothing more to deliver. */
  isOldInputOver = false;
  private readonly link: MovingLink;
  private readonly handshake: Handshake;
  /** The payload of both SWITCH frames, which names this connection: the nonce of its dialler. */
  private readonly nonce: Buffer;
  /** The input that has arrived before its turn. */
  private readonly held: Buffer[] = [];
  private isWrittenTo = false;
  private hasClosed = false;

  constructor(link: MovingLink, connection: Connection, handshake: Handshake) {
    this.link = link;
    this.connection = connection;
    this.handshake = handshake;
    this.key = handshake.key;
    this.nonce = Buffer.from(handshake.role === 'dial' ? handshake.nonce : handshake.peerNonce, 'latin1');
    connection.handler = this;
  }

  /** Sends SWITCH on the old connection, and makes the link write to this one. */
  takeOutput(): void {
    if (this.isWrittenTo) return;
    this.isWrittenTo = true;
    this.link.switchOutput(this.connection, this.nonce);
  }

  /** Handles the other end's SWITCH. Returns false if it names another connection. */
  onSwitchFrame(nonce: Buffer): boolean {
    if (this.isOldInputOver || !nonce.equals(this.nonce)) return false;
    this.isOldInputOver = true;
    const old = this.link.source;
    old.handler = { ...NOBODY, onEnd: () => old.destroy() };
    this.takeOutput();
    // Only the dialler knows that both ends have read everything. An earlier close could discard unread frames.
    if (this.handshake.role === 'dial') old.destroy();
    else {
      this.link.predecessor?.destroy();
      this.link.predecessor = old;
    }
    return true;
  }

  /** Makes the link read from this connection. It must not be called while the link is parsing input. */
  takeInput(): void {
    const { link, connection } = this;
    link.successor = null;
    link.switchInput(connection, this.handshake);
    connection.resume();
    for (const bytes of this.held) link.onData(bytes, 0, bytes.length);
    if (this.hasClosed) link.onClose();
  }

  /** Closes the connection of a successor that will never carry the link. */
  discard(): void {
    this.link.successor = null;
    this.connection.handler = NOBODY;
    this.connection.destroy();
  }

  onData(buf: Buffer, start: number, end: number): void {
    this.held.push(Buffer.from(buf.subarray(start, end)));
    this.connection.pause();
  }

  onDrain(): void {
    if (this.isWrittenTo) this.link.onDrain();
  }

  onEnd(): void {
    this.onClose();
  }

  onClose(): void {
    this.hasClosed = true;
    // A peer that shuts down relies on its last messages being handled, so a connection that was used waits its turn.
    if (this.isWrittenTo || this.held.length > 0) this.connection.destroy();
    else this.discard();
  }
}
