/**
 * A *probe* is a socket of its own that asks a node `DYNAMO PROBE` again and again. The programs' upstream connections
 * therefore need no timeouts, and may block for any time.
 *
 * A server that refuses that command, such as a plain Redis, gets `PING`. The probe then shows only whether it answers.
 */
import { Framer, INCOMPLETE, INVALID, Parts } from '../wire/framer.ts';
import type { Login } from '../wire/login.ts';
import type { Address, Ports, Socket } from '../wire/ports.ts';
import { decode, encode, fieldOf, NodeError, type Value, type Words } from '../wire/values.ts';
import type { Report } from './host-health.ts';

const PROBE_NAME = 'gramme-probe';
const [ASK, PING] = [encode(['DYNAMO', 'PROBE']), encode(['PING'])];
/** A longer reply, in bytes, does not come from a node. */
const MAX_REPLY_BYTES = 1024 * 1024;
const LACKS_RIGHTS = /^(NOPERM|NOAUTH)/;
const LACKS_COMMAND = /^ERR unknown/i;

/** A probe that lacks the right to `DYNAMO PROBE` tries its login and that command again after this many `PING`s. */
export const PINGS_UNTIL_RETRY = 15;

/**
 * The node has refused the probe's password, or its user may not run `DYNAMO PROBE`, or the server lacks that command.
 */
export type Refusal = 'password' | 'rights' | 'command';

export interface ProbeListener {
  readonly login: Login | null;
  /** Called if the login was missing or wrong, or may not run `DYNAMO PROBE`. */
  onLoginRefused(): void;
  /** @param isServing false if the server has replied with an error such as `LOADING` */
  onAnswer(probe: Probe, report: Report | null, isServing: boolean): void;
  onProbeClose(probe: Probe): void;
}

function reportOf(reply: Value): Report | null {
  const [id, preferred] = [fieldOf(reply, 'id'), fieldOf(reply, 'preferred')];
  if (typeof id !== 'string') return null;
  const list = (name: string) => [fieldOf(reply, name) ?? []].flat().map(String);
  return {
    id,
    isFit: fieldOf(reply, 'fit') === 1,
    hasMajority: fieldOf(reply, 'majority') === 1,
    preferred: typeof preferred === 'string' ? preferred : '',
    stopping: list('stopping'),
    lost: list('lost'),
    busy: list('busy'),
    saysGoodbye: list('capa').includes('goodbye'),
    sessions: Number(fieldOf(reply, 'sessions') ?? 0),
  };
}

export class Probe {
  /** True until the socket has opened, and whenever a request has no reply. */
  isAsking = true;
  /** The number of chunks that have arrived. */
  reads = 0;
  /** Why the probe sends only `PING`, or null. */
  refusal: Refusal | null = null;
  /** The number of `PING`s since the last `DYNAMO PROBE`. */
  private pings = 0;
  private isPasswordRefused = false;
  /** The login that the socket has been given, or undefined before its first request. */
  private login: Login | null | undefined;
  /** The number of coming replies that belong to the login and the name. */
  private skipped = 0;
  private isClosed = false;
  private readonly framer = new Framer('replies');
  private readonly parts = new Parts();
  private readonly socket: Socket;
  private readonly listener: ProbeListener;

  constructor(ports: Ports, address: Address, listener: ProbeListener) {
    this.listener = listener;
    const handler = {
      onOpen: () => this.ask(),
      onData: (chunk: Buffer) => this.onData(chunk),
      onClose: () => {
        if (!this.isClosed) listener.onProbeClose(this);
      },
    };
    this.socket = ports.dial(address, handler, 'probe');
  }

  ask(): void {
    const { login } = this.listener;
    const greeting: Words[] = [];
    const mayBeAllowed = this.refusal !== 'command' && this.pings >= PINGS_UNTIL_RETRY;
    if (login !== this.login || mayBeAllowed) {
      if (login !== null) greeting.push(['AUTH', ...login]);
      greeting.push(['CLIENT', 'SETNAME', PROBE_NAME]);
      this.login = login;
      this.isPasswordRefused = false;
    }
    this.pings = greeting.length > 0 || this.refusal === null ? 0 : this.pings + 1;
    this.skipped = greeting.length;
    this.isAsking = true;
    this.socket.write([...greeting.map((words) => encode(words)), this.pings === 0 ? ASK : PING]);
  }

  close(): void {
    this.isClosed = true;
    this.socket.destroy();
  }

  private onData(chunk: Buffer): void {
    this.reads++;
    for (let at = 0, end = 0; at < chunk.length && !this.isClosed; at = end) {
      end = this.framer.scan(chunk, at);
      if (end === INCOMPLETE) this.parts.add(chunk.subarray(at));
      if (end === INVALID || this.parts.bytes > MAX_REPLY_BYTES) this.socket.destroy();
      if (end < 0) return;
      const reply = decode(this.parts.join(chunk.subarray(at, end)));
      if (this.skipped-- > 0)
        this.isPasswordRefused ||= reply instanceof NodeError && reply.message.startsWith('WRONGPASS');
      else if (this.isAsking) this.onReply(reply);
    }
  }

  private onReply(reply: Value): void {
    const error = reply instanceof NodeError ? reply.message : '';
    const lacking = this.isPasswordRefused ? 'password' : 'rights';
    const refusal = LACKS_RIGHTS.test(error) ? lacking : LACKS_COMMAND.test(error) ? 'command' : null;
    if (this.pings === 0) this.refusal = refusal;
    if (this.refusal === lacking) this.listener.onLoginRefused();
    this.isAsking = false;
    this.listener.onAnswer(this, reportOf(reply), refusal !== null || error === '');
  }
}
