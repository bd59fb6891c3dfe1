/** A program whose connection is a circuit of the real client core (`connect/core`). It never reconnects by itself. */
import { Circuit } from '../../connect/circuit/circuit.ts';
import type { Backend } from '../../connect/core/backend.ts';
import type { CircuitOptions } from '../../connect/core/front.ts';
import type { Party } from '../../connect/health/choice.ts';
import type { Ports } from '../../connect/wire/ports.ts';
import { encode } from '../../connect/wire/values.ts';
import { ErrorReply, Push, type Resp, RespReader } from '../world/resp-reader.ts';

const OPTIONS: CircuitOptions = {
  patienceMs: Number.POSITIVE_INFINITY,
  silenceMs: 6000,
  resends: true,
  sessions: true,
  afterGap: 'resubscribe',
  maxRequestBytes: 1e6,
  maxPendingBytes: 1e6,
};

/** What the programs of one process share. */
export interface Process {
  readonly backend: Backend;
  readonly party: Party;
  readonly ports: Ports;
}

export class Program {
  readonly circuit: Circuit;
  readonly messages: string[] = [];
  /** How often the front was told that the circuit has closed. */
  closes = 0;
  /** How often the front was told that messages may have been missed. */
  gaps = 0;
  /** The whole text of the latest error reply. */
  lastError = '';
  /** Called if the circuit closes for a reason. */
  onError = (error: Error): void => {
    throw error;
  };
  private readonly waiting: ((reply: Resp) => void)[] = [];

  constructor({ backend, party, ports }: Process, options: Partial<CircuitOptions> = {}) {
    const reader = new RespReader();
    const onReplies = (bytes: Buffer) => {
      for (const reply of reader.read(bytes.toString('latin1'))) {
        if (reply instanceof ErrorReply) this.lastError = reply.message;
        const items = reply instanceof Push ? reply.items : Array.isArray(reply) ? reply : [];
        if (reply instanceof Push || items[0] === 'message' || items[0] === 'pmessage')
          this.messages.push(String(items.at(-1)));
        else this.waiting.shift()!(reply instanceof ErrorReply ? reply.message.split(' ')[0] : reply);
      }
    };
    const onClose = (error: Error | null) => {
      this.closes++;
      if (error !== null) this.onError(error);
    };
    this.circuit = new Circuit(
      backend,
      party,
      ports,
      { onReplies, onClose, onGap: () => this.gaps++ },
      { ...OPTIONS, ...options },
    );
  }

  /** Sends a pipeline, whose words are separated by spaces. An error becomes its code. */
  send(...lines: string[]): Promise<Resp[]> {
    return this.sendBytes(Buffer.concat(lines.map((line) => encode(line.split(' ')))), lines.length);
  }

  sendBytes(bytes: Buffer, replies: number): Promise<Resp[]> {
    this.circuit.write(bytes);
    return Promise.all(
      Array.from({ length: replies }, () => new Promise<Resp>((resolve) => this.waiting.push(resolve))),
    );
  }
}
