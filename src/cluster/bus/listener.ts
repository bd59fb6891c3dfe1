/** The events that the bus reports to its owner (`Bus.start`). */
import type { Link } from './link.ts';

export interface BusListener {
  onUp(link: Link): void;
  /** Called when a link has gone down, except for the links that `Bus.close` ends. */
  onDown(link: Link): void;
  /**
   * Handles a message from a peer. The bytes are valid only until the call returns. The exception is a message that
   * arrived in parts: it begins at offset 0, and the listener may keep its buffer. If the call throws, the link closes.
   */
  onFrame(link: Link, kind: number, buf: Buffer, start: number, end: number): void;
  /** Called when dialling or a handshake has failed. */
  onRefused(address: string, why: string): void;
  /**
   * Called when a peer refuses a link because it is already linked to another server that has this node's id. `address`
   * is the bus address of that other server.
   */
  onTwin(address: string): void;
  /**
   * Called when a link has come up, gone down, been renewed or been muted by `Bus.cut`, or when the TLS settings have
   * changed.
   */
  onLinksChange(): void;
  /** Called when the peer has signalled that it is busy. */
  onBusy(link: Link): void;
  /** Called while this node is behind with reading the peer's messages. */
  onBacklog(link: Link): void;
  /** Called when a message other than routine upkeep is sent over a link that gets no heartbeats (`watch-list`). */
  onWork(link: Link): void;
}

/** A listener that does nothing. An owner that needs only some events takes the other methods from here. */
export const IGNORE_BUS_EVENTS: Readonly<BusListener> = {
  onUp() {},
  onDown() {},
  onFrame() {},
  onRefused() {},
  onTwin() {},
  onLinksChange() {},
  onBusy() {},
  onBacklog() {},
  onWork() {},
};
