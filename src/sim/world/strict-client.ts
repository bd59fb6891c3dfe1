/**
 * A simulated client that checks the rules which hold under every fault: each command gets exactly one reply or its
 * connection ends, no reply is an internal error, and nobody waits for ever. It can also misbehave like a real client,
 * by not reading for a while or by disconnecting in the middle of a command.
 */
import { encode } from '../../connect/wire/values.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import { type Connection, NOBODY } from '../../ports/transport.ts';
import type { SimNetwork } from './network.ts';
import { SeededRandom } from './random.ts';
import { Push, type Resp, RespReader } from './resp-reader.ts';
import type { VirtualTime } from './time.ts';
import { hangUpInTurns, SimTransport } from './transport.ts';

/** A client that gets no byte for this many ms is taken to wait for ever. No fault of the nemesis lasts that long. */
export const FOREVER_MS = 180_000;
const CONNECT_MS = 1000;

export type Words = readonly string[];

/** A reply, and the time at which it arrived in monotonic ms. */
export interface Received {
  reply: Resp;
  atMs: number;
  /** The number of push messages that the connection had got before the reply. */
  pushesBefore: number;
}

/** A push message, and the time at which it arrived in monotonic ms. */
export interface Pushed {
  items: readonly Resp[];
  atMs: number;
}

/** The push messages of one connection. */
export interface Inbox {
  readonly pushes: Pushed[];
  /** When the connection has ended, in monotonic ms. It is infinite until then. */
  closedMs: number;
}

export interface Manners {
  /** The client reads nothing for this many ms after it has sent the commands. */
  stallMs?: number;
  /** The client disconnects this many ms after it has sent the commands, unless it has all replies by then. */
  hangUpMs?: number;
  /** The client leaves out this many bytes at the end of the commands. It needs `hangUpMs` too. */
  unsentBytes?: number;
  /** Any number of replies may come, as after `SUBSCRIBE`. It needs `hangUpMs` too. */
  isListening?: boolean;
}

interface Pipeline {
  commands: readonly Words[];
  manners: Manners;
  received: Received[];
  end(): void;
}

export class StrictClient {
  /** The inbox of the present connection, or of the last one. */
  inbox: Inbox = { pushes: [], closedMs: 0 };
  private readonly time: PausableTime;
  private readonly transport: SimTransport;
  private readonly report: (problem: string) => void;
  private readonly hangUp: (connection: Connection) => void;
  private connection: Connection | null = null;
  private address = '';
  private pipeline: Pipeline | null = null;

  /** @param report gets each broken rule */
  constructor(network: SimNetwork, time: VirtualTime, host: string, seed: number, report: (problem: string) => void) {
    this.time = new PausableTime(time);
    this.transport = new SimTransport(network, host, this.time, new SeededRandom(seed));
    this.report = report;
    this.hangUp = hangUpInTurns(seed);
  }

  get isConnected(): boolean {
    return this.connection !== null;
  }

  /** Opens a new connection to `host:port`. Returns false if that has failed. */
  async connect(address: string): Promise<boolean> {
    this.close();
    const [host, port] = address.split(':');
    const options = { host, port: Number(port), timeoutMs: CONNECT_MS };
    const connection = await this.transport.connect(options).catch(() => null);
    if (connection === null) return false;
    const reader = new RespReader();
    connection.handler = {
      ...NOBODY,
      onData: (buf, start, end) => this.onData(reader, buf.latin1Slice(start, end)),
      onEnd: () => {
        connection.destroy();
        this.close();
      },
      onClose: () => this.close(),
    };
    this.connection = connection;
    this.address = address;
    this.inbox = { pushes: [], closedMs: Number.POSITIVE_INFINITY };
    return true;
  }

  /** Sends a pipeline, and returns its replies. There are fewer replies than commands if the connection has ended. */
  async send(commands: readonly Words[], manners: Manners = {}): Promise<Received[]> {
    const { connection, time } = this;
    const received: Received[] = [];
    if (connection === null) return received;
    const { stallMs, hangUpMs, unsentBytes = 0 } = manners;
    const timers = [time.after(hangUpMs ?? FOREVER_MS, () => this.giveUp())];
    if (stallMs !== undefined) {
      connection.pause();
      timers.push(time.after(stallMs, () => connection.resume()));
    }
    const bytes = Buffer.concat(commands.map((words) => encode(words)));
    await new Promise<void>((end) => {
      this.pipeline = { commands, manners, received, end };
      connection.write(bytes, 0, bytes.length - unsentBytes);
    });
    for (const timer of timers) timer.cancel();
    return received;
  }

  close(): void {
    if (this.connection !== null) {
      this.hangUp(this.connection);
      this.inbox.closedMs = this.time.monotonic();
    }
    this.connection = null;
    this.endPipeline();
  }

  private endPipeline(): void {
    this.pipeline?.end();
    this.pipeline = null;
  }

  private giveUp(): void {
    if (this.pipeline?.manners.hangUpMs === undefined) this.complain('got no reply');
    this.close();
  }

  private onData(reader: RespReader, bytes: string): void {
    let replies: (Resp | Push)[];
    try {
      replies = reader.read(bytes);
    } catch (error) {
      this.complain((error as Error).message);
      this.close();
      return;
    }
    const { pushes } = this.inbox;
    const atMs = this.time.monotonic();
    for (const reply of replies) {
      if (reply instanceof Push) {
        pushes.push({ items: reply.items, atMs });
        continue;
      }
      const { pipeline } = this;
      if (/"message":"[^"]*internal error/.test(JSON.stringify(reply))) this.complain('got an internal error');
      if (pipeline === null) this.complain(`got a reply too many: ${JSON.stringify(reply).slice(0, 200)}`);
      else if (!pipeline.manners.isListening) {
        pipeline.received.push({ reply, atMs, pushesBefore: pushes.length });
        if (pipeline.received.length === pipeline.commands.length) this.endPipeline();
      }
    }
  }

  private complain(what: string): void {
    const command = this.pipeline?.commands[this.pipeline.received.length];
    this.report(`at ${this.time.monotonic().toFixed(1)} a client of ${this.address} ${what}: ${shown(command ?? [])}`);
  }
}

/** Returns a command as one line, with its long arguments shortened. */
export function shown(words: Words): string {
  const short = (word: string) => (word.length > 24 ? `${word.slice(0, 4)}..${word.length}` : word);
  return JSON.stringify(words.map(short).join(' ')).slice(1, -1);
}
