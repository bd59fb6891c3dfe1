/** The bytes that wait to be passed to the front. Neighbours within one chunk leave as one piece. */
import type { Front } from './front.ts';

export class Output {
  private pieces: Buffer[] = [];
  /** The last piece is buf[start, end), and may still grow. */
  private buf: Buffer | null = null;
  private start = 0;
  private end = 0;
  /** The core's own push messages that wait for the end of a torn reply. It is null if no reply is torn. */
  private deferred: Buffer[] | null = null;
  private isFlushing = false;
  private readonly front: Front;

  constructor(front: Front) {
    this.front = front;
  }

  /** True if the program has got only the beginning of a reply. */
  get isTorn(): boolean {
    return this.deferred !== null;
  }

  pass(buf: Buffer, start = 0, end = buf.length): void {
    if (buf === this.buf && start === this.end) this.end = end;
    else if (end > start) {
      this.endPiece();
      this.buf = buf;
      this.start = start;
      this.end = end;
    }
  }

  private endPiece(): void {
    const { buf, start, end } = this;
    if (buf !== null) this.pieces.push(end - start === buf.length ? buf : buf.subarray(start, end));
    this.buf = null;
  }

  /** Passes the beginning of a reply that is too long to hold. */
  passTorn(parts: readonly Buffer[]): void {
    this.deferred ??= [];
    for (const part of parts) this.pass(part);
  }

  /** Notes that a reply has been passed to its end. */
  endReply(): void {
    for (const push of this.deferred ?? []) this.pass(push);
    this.deferred = null;
  }

  /** Passes a push message of the core's own, between two replies. */
  inject(push: Buffer): void {
    if (this.deferred === null) this.pass(push);
    else if (!this.deferred.includes(push)) this.deferred.push(push);
  }

  /**
   * Gives the front its bytes. The front may call the circuit meanwhile, so this is always the last step. Returns false
   * if it was called from within the front, whose caller then passes the rest.
   */
  flush(): boolean {
    if (this.isFlushing) return false;
    this.isFlushing = true;
    let passed = 0;
    try {
      for (this.endPiece(); passed < this.pieces.length; this.endPiece())
        this.front.onReplies(this.pieces[passed++], passed < this.pieces.length);
    } finally {
      if (passed > 0) this.pieces = this.pieces.slice(passed);
      this.isFlushing = false;
    }
    return true;
  }
}
