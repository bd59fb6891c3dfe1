// A socket for raw bytes: it sends commands as they are given and returns replies undecoded. A client library would
// hide the details that this suite compares.

import { connect, type Socket } from 'node:net';
import { ReplyFramer } from './framer.ts';
import { DEADLINE_MS } from './waiting.ts';

/** Markers for missing replies in a transcript. */
export const CLOSED = '<closed>';
export const NO_REPLY = '<no reply>';
export const UNREADABLE = '<not RESP>';

export type Argument = string | Buffer;

const SUBSCRIBES = /^[ps]?(un)?subscribe$/i;

export function encodeCommand(args: readonly Argument[]): Buffer {
  const parts: Buffer[] = [Buffer.from(`*${args.length}\r\n`)];
  for (const arg of args) {
    const bytes = typeof arg === 'string' ? Buffer.from(arg) : arg;
    parts.push(Buffer.from(`$${bytes.length}\r\n`), bytes, Buffer.from('\r\n'));
  }
  return Buffer.concat(parts);
}

export class RawConnection {
  /** Out-of-band RESP3 messages, in the order they came. */
  readonly pushes: string[] = [];
  private readonly replies: string[] = [];
  private readonly pending: Buffer[] = [];
  private pendingLength = 0;
  private neededLength = 0;
  private framer = new ReplyFramer();
  private closed = false;
  private unreadable = false;
  // After a missing reply it is unknown which reply belongs to which command.
  private stuck = false;
  private subscribed = false;
  private wake: (() => void) | undefined;
  private readonly openedAt = Date.now();
  private readonly socket: Socket;
  readonly timeoutMs: number;

  private constructor(socket: Socket, timeoutMs: number) {
    this.socket = socket;
    this.timeoutMs = timeoutMs;
    socket.setNoDelay(true);
    socket.on('data', (chunk: Buffer) => this.receive(chunk));
    socket.on('error', () => this.finish());
    socket.on('close', () => this.finish());
  }

  /** The time since the connection was opened, in ms. */
  get ageMs(): number {
    return Date.now() - this.openedAt;
  }

  /** @param timeoutMs how long to wait for a reply */
  static connect(host: string, port: number, timeoutMs = DEADLINE_MS): Promise<RawConnection> {
    return new Promise((resolve, reject) => {
      const socket = connect({ host, port });
      socket.once('error', reject);
      socket.once('connect', () => {
        socket.removeListener('error', reject);
        resolve(new RawConnection(socket, timeoutMs));
      });
    });
  }

  get localPort(): number {
    return this.socket.localPort ?? 0;
  }

  /** True once it has subscribed in RESP3. Its messages then arrive as pushes, and not as replies. */
  get hearsPushes(): boolean {
    return this.subscribed;
  }

  write(bytes: Buffer): void {
    if (!this.closed) this.socket.write(bytes);
  }

  /** Writes, and waits until the bytes have left this process, so that the next write is a separate segment. */
  flush(bytes: Buffer): Promise<void> {
    if (this.closed) return Promise.resolve();
    return new Promise((resolve) => this.socket.write(bytes, () => setImmediate(resolve)));
  }

  /** The next reply as latin1 text, or a marker when there is none. */
  async next(timeoutMs = this.timeoutMs): Promise<string> {
    const deadline = Date.now() + timeoutMs;
    for (;;) {
      const reply = this.replies.shift();
      if (reply !== undefined) return reply;
      if (this.unreadable) return UNREADABLE;
      if (this.closed) return CLOSED;
      const left = deadline - Date.now();
      if (this.stuck || left <= 0) {
        this.stuck = true;
        return NO_REPLY;
      }
      await this.changed(left);
    }
  }

  /** Everything that arrives within `quietMs`. Silence is no failure. */
  async nextWithin(quietMs: number): Promise<string> {
    const reply = await this.next(quietMs);
    if (reply === NO_REPLY) this.stuck = false;
    return reply;
  }

  send(args: readonly Argument[]): Promise<string> {
    const name = String(args[0]);
    this.write(encodeCommand(args));
    return SUBSCRIBES.test(name) ? this.nextOrPush(name.toLowerCase()) : this.next();
  }

  /** In RESP3 a push confirms a subscription, and no reply follows it. */
  private async nextOrPush(command: string): Promise<string> {
    const earlier = this.pushes.length;
    const isConfirmed = () => this.pushes.slice(earlier).some((push) => push.includes(`\r\n${command}\r\n`));
    await this.until(() => this.replies.length > 0 || isConfirmed());
    if (this.replies.length > 0 || !isConfirmed()) return this.next(0);
    this.subscribed = true;
    return NO_REPLY;
  }

  /** Waits until `isDone`, which is asked whenever bytes arrive. It gives up at the timeout, or if no more can come. */
  async until(isDone: () => boolean): Promise<void> {
    const deadline = Date.now() + this.timeoutMs;
    while (!isDone() && !this.closed && !this.stuck && !this.unreadable && Date.now() < deadline)
      await this.changed(deadline - Date.now());
  }

  close(): Promise<void> {
    if (this.closed) return Promise.resolve();
    return new Promise((resolve) => {
      this.socket.once('close', () => resolve());
      this.socket.destroy();
    });
  }

  private changed(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(done, timeoutMs);
      const self = this;
      function done() {
        clearTimeout(timer);
        self.wake = undefined;
        resolve();
      }
      this.wake = done;
    });
  }

  private finish(): void {
    this.closed = true;
    this.wake?.();
  }

  private receive(chunk: Buffer): void {
    this.pending.push(chunk);
    this.pendingLength += chunk.length;
    if (this.unreadable || this.pendingLength < this.neededLength) return;
    let bytes = this.pending.length === 1 ? this.pending[0] : Buffer.concat(this.pending);
    try {
      for (let end = this.framer.end(bytes); end !== -1; end = this.framer.end(bytes)) {
        this.framer = new ReplyFramer();
        const text = bytes.toString('latin1', 0, end);
        (text[0] === '>' ? this.pushes : this.replies).push(text);
        bytes = bytes.subarray(end);
      }
    } catch {
      this.unreadable = true;
    }
    this.pending.length = 0;
    this.pending.push(bytes);
    this.pendingLength = bytes.length;
    // Wait for the whole length of a long bulk: framing it again for every segment would take quadratic time.
    const header = bytes[0] === 0x24 ? bytes.indexOf(13) : -1;
    this.neededLength = header === -1 ? 0 : header + 4 + Number(bytes.toString('latin1', 1, header));
    this.wake?.();
  }
}
