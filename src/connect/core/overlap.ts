/**
 * Lets a subscriber hear each message once while it moves. For a moment both its upstream connections are subscribed.
 * The messages of the old upstream connection pass at once. Those of the new upstream connection wait until the old one
 * has closed, and pass unless they are repeats.
 *
 * A message is known by its bytes and its id. A plain Redis gives no ids, so equal messages may then count as repeats.
 */
import type { Label } from './heard.ts';
import type { UpstreamConnection } from './upstream-connection.ts';

/** The new upstream connection may repeat a message for this many ms after the old one has closed. */
const REPEATS_MS = 3000;
/** The memory of a noted message beside its bytes. */
const ENTRY_BYTES = 100;

export class Overlap {
  /** The old upstream connection, until it has closed. */
  old: UpstreamConnection | null;
  /**
   * True once the new upstream connection has been subscribed for so long that the old one has got all earlier
   * messages.
   */
  isComplete = false;
  bytes = 0;
  private forgetsAt = Number.POSITIVE_INFINITY;
  /** For the bytes of each message of the old upstream connection, its ids. */
  private readonly heard = new Map<string, string[]>();
  private waiting: { label: Label; message: Buffer }[] = [];

  constructor(old: UpstreamConnection) {
    this.old = old;
  }

  /** Returns true if the message is to be passed on now. */
  passes(upstream: UpstreamConnection, label: Label, message: Buffer): boolean {
    const { id } = label;
    if (this.old === null) return !this.isRepeat(id, message);
    this.bytes += message.length + ENTRY_BYTES;
    if (upstream !== this.old) this.waiting.push({ label, message });
    else {
      const text = message.toString('latin1');
      if (!this.heard.get(text)?.push(id)) this.heard.set(text, [id]);
    }
    return upstream === this.old;
  }

  private isRepeat(id: string, message: Buffer): boolean {
    const ids = this.heard.get(message.toString('latin1')) ?? [];
    const same = ids.indexOf(id);
    const at = same >= 0 ? same : ids.findIndex((other) => other === '' || id === '');
    if (at >= 0) ids.splice(at, 1);
    return at >= 0;
  }

  /**
   * Forgets a new upstream connection that has failed. Its successor subscribes later, and so repeats nothing of the
   * time before.
   */
  startOver(): void {
    if (this.old === null) return;
    this.heard.clear();
    this.waiting = [];
    this.bytes = 0;
  }

  /** Notes that the old upstream connection has closed, and returns the messages that have waited for that. */
  end(now: number): { label: Label; message: Buffer }[] {
    this.old = null;
    this.forgetsAt = now + REPEATS_MS;
    return this.waiting.splice(0).filter(({ label, message }) => !this.isRepeat(label.id, message));
  }

  isOver(now: number): boolean {
    return now >= this.forgetsAt;
  }
}
