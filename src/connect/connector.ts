/**
 * The connector that ioredis gets through its option `Connector`, and the front of the client's circuits. It tells the
 * program of each move by the events of ioredis, although `status` stays `ready`.
 */
import type { ConnectionOptions } from 'node:tls';
import type { Redis, RedisOptions } from 'ioredis';
import { backendFor } from './backends.ts';
import { Circuit } from './circuit/circuit.ts';
import { CircuitStream } from './circuit-stream.ts';
import type { Backend } from './core/backend.ts';
import type { Front } from './core/front.ts';
import { codeOf, doubtsError } from './errors.ts';
import type { Party } from './health/choice.ts';
import { isCertificateError, NodePorts } from './node-ports.ts';
import { loginOf } from './wire/login.ts';
import type { Address } from './wire/ports.ts';

/** A server that runs a script is silent for 5 s by default, and replies `BUSY` from then on. */
const SILENCE_TIMEOUT_MS = 6000;

export type Options = RedisOptions & { silenceTimeout?: number; sessions?: boolean };
type Report = (event: string, error: Error) => void;

/** The connector of each client, by its options, which are all that ioredis gives to a connector. */
export const connectors = new WeakMap<Options, CircuitConnector>();

export class CircuitConnector {
  /**
   * It is set when the client has been constructed. It stays null for a plain ioredis that has got a copy of the
   * options.
   */
  client: Redis | null = null;
  readonly addresses: readonly Address[];
  readonly readOnlyScripts = new Set<string>();
  /** The error for the commands that ioredis is about to give up, in place of its own. */
  cause: Error | null = null;
  /** The last circuit with state of the program, if it has closed and no other has taken that state over. */
  previous: Circuit | null = null;
  /**
   * True if a connection takes over the state of an earlier one, until the event `ready`. Meanwhile the circuit chooses
   * the database, because ioredis loses track of it in an outage.
   */
  isResuming = false;
  /** True if the next connection inherits from the present one, which has been ready and so may have state. */
  private passesOn = false;
  private stream: CircuitStream | null = null;
  private backend: Backend | null = null;
  private report: Report = () => {};
  private readonly options: Options;
  private readonly party: Party;

  constructor(options: Options, addresses: readonly Address[], party: Party) {
    this.options = options;
    // A copy of the options may name another server.
    const { host = '', port } = options;
    const isListed = addresses.some((address) => address.host === host && address.port === Number(port));
    this.addresses = isListed ? addresses : [{ host, port: Number(port) }];
    this.party = party;
    connectors.set(options, this);
  }

  check(): boolean {
    return true;
  }

  async connect(report: Report): Promise<CircuitStream> {
    const { options, readOnlyScripts } = this;
    const { family, connectTimeout, keepAlive } = options;
    const dial = {
      // As with plain ioredis, new certificates in the options apply to the next socket.
      get tls() {
        // ioredis has replaced the name of a profile by its options.
        return options.tls ? { ...(options.tls as ConnectionOptions) } : undefined;
      },
      ...{ family, connectTimeout, keepAlive },
    };
    const ports = new NodePorts(dial);
    if (this.passesOn) this.previous ??= this.stream!.circuit;
    this.passesOn = this.isResuming = false;
    this.report = report;
    this.backend = backendFor(this.addresses, dial, loginOf(options.username, options.password));
    const circuit = new Circuit(
      this.backend,
      this.party,
      ports,
      this.frontOf(() => stream),
      {
        patienceMs: 0,
        silenceMs: options.silenceTimeout ?? SILENCE_TIMEOUT_MS,
        resends: options.autoResendUnfulfilledCommands !== false,
        sessions: options.sessions !== false,
        afterGap: options.autoResubscribe === false ? 'forget' : 'resubscribe',
        maxRequestBytes: Number.POSITIVE_INFINITY,
        maxPendingBytes: Number.POSITIVE_INFINITY,
        readOnlyScripts,
      },
    );
    const stream: CircuitStream = new CircuitStream(circuit, ports, () => this.takeOver(circuit));
    this.stream = stream;
    return stream;
  }

  /** Lets the next connection inherit nothing of the last one. */
  startAfresh(): void {
    this.passesOn = false;
    this.previous = null;
  }

  /** Notes that ioredis has finished its handshake. Returns `isResuming`. */
  onReady(): boolean {
    this.passesOn = true;
    return (this.isResuming = this.previous !== null);
  }

  /**
   * After an outage of all nodes, ioredis makes its own handshake. The first command behind it meets the lost state.
   */
  private takeOver(circuit: Circuit): void {
    if (this.previous === null || this.client?.status !== 'ready') return;
    circuit.adopt(this.previous);
    this.previous = null;
  }

  private frontOf(streamOf: () => CircuitStream): Front {
    const { options } = this;
    const tell = (event: string, ...args: unknown[]) => {
      const isUp = ['ready', 'monitoring'].includes(this.client?.status ?? '');
      if (isUp && !streamOf().isEnded && !streamOf().circuit.isClosed) this.client!.emit(event, ...args);
    };
    return {
      login: () => loginOf(options.username, options.password),
      onReplies: (bytes) => void streamOf().emit('data', bytes),
      onClose: (error) => {
        if (isCertificateError(error)) this.failWaiting(streamOf(), error!);
        streamOf().onCircuitClose(error);
      },
      onUpstream: (address) => {
        const stream = streamOf();
        Object.assign(options, address);
        if (!stream.connecting) for (const event of ['connect', 'ready']) tell(event);
        else {
          stream.connecting = false;
          stream.emit(options.tls ? 'secureConnect' : 'connect');
        }
      },
      onLoss: () => {
        tell('close');
        tell('reconnecting', 0);
        tell('connecting');
      },
      onDoubts: (count) => {
        if (!streamOf().isEnded) this.reportError(doubtsError(count));
      },
      onGap: () => tell('gap'),
      onInvalidate: () => void this.client?.emit('invalidate', null),
      onWarning: (error) => this.reportError(Object.assign(error, { code: codeOf(error) })),
    };
  }

  reportError(error: Error): void {
    this.report('error', error);
  }

  /** Lets ioredis give its waiting commands up at this close, with the cause in place of a late and general error. */
  private failWaiting(stream: CircuitStream, cause: Error): void {
    const { maxRetriesPerRequest } = this.options;
    this.options.maxRetriesPerRequest = 0;
    this.cause = cause;
    stream.once('close', () => {
      this.options.maxRetriesPerRequest = maxRetriesPerRequest;
      this.cause = null;
    });
  }

  disconnect(): void {
    const { stream } = this;
    if (stream === null || stream.destroyed || stream.isEnded) return;
    const timer = setTimeout(() => stream.destroy(), this.options.disconnectTimeout);
    stream.once('close', () => clearTimeout(timer)).end();
  }
}
