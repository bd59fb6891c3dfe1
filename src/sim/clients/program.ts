/** A program whose connection is a circuit of the real client core (`connect/core`). It never reconnects by itself. */
import { Circuit } from '../../connect/core/circuit.ts';
import type { CircuitOptions } from '../../connect/core/front.ts';
import type { Upstream } from '../../connect/core/upstream.ts';
import type { Party } from '../../connect/watch/choice.ts';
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
  readonly upstream: Upstream;
  readonly party: Party;
  readonly ports: Ports;
}

export class Program {
  readonly circuit: Circuit;
  readonly messages: string[] = [];
  /** Called if the circuit closes for a reason. */
  onError = (error: Error): void => {
    throw error;
  };
  private readonly waiting: ((reply: Resp) => void)[] = [];

  constructor({ upstream, party, ports }: Process, options: Partial<CircuitOptions> = {}) {
    const reader = new RespReader();
    const onReplies = (bytes: Buffer) => {
      for (const reply of reader.read(bytes.toString('latin1'))) {
        if (reply instanceof Push) this.messages.push(String(reply.items[2]));
        else this.waiting.shift()!(reply instanceof ErrorReply ? reply.message.split(' ')[0] : reply);
      }
    };
    const onClose = (error: Error | null) => {
      if (error !== null) this.onError(error);
    };
    this.circuit = new Circuit(upstream, party, ports, { onReplies, onClose }, { ...OPTIONS, ...options });
  }

  /** Sends a pipeline, whose words are separated by spaces. An error becomes its code. */
  send(...lines: string[]): Promise<Resp[]> {
    this.circuit.write(Buffer.concat(lines.map((line) => encode(line.split(' ')))));
    return Promise.all(lines.map(() => new Promise<Resp>((resolve) => this.waiting.push(resolve))));
  }
}
