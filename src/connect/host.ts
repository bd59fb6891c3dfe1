/**
 * What the client knows of one of its hosts, and the *probe* that finds it out: a connection of its own that sends
 * `DYNAMO PROBE` again and again. The program's connections therefore need no timeouts, and may block for any time.
 *
 * A server that refuses that command, such as a plain Redis, gets `PING`. The client then knows only whether it answers.
 */
import { Redis, type RedisOptions } from 'ioredis';
import type { Address } from './addresses.ts';
import { isReply } from './errors.ts';

/** A node's view of itself and of its cluster. All names of nodes are ids. */
export interface Report {
  readonly id: string;
  /** True if the node serves and accepts writes. */
  readonly isFit: boolean;
  readonly hasMajority: boolean;
  /** The node that clients should use, or ''. */
  readonly preferred: string;
  readonly stopping: readonly string[];
  /** The members that the node can't reach, even through another node. */
  readonly lost: readonly string[];
  /** The members that are alive, but whose main thread is occupied. */
  readonly busy: readonly string[];
}

/** A probe that was replaced because it owes an answer. */
interface Overdue {
  readonly probe: Redis;
  readonly bytesRead: number;
  readonly since: number;
  /** For how many more ms the client waits for the answer. */
  patienceMs: number;
}

/** An overdue probe gets at least this many ms for its answer after a new probe has had one. */
const LAST_CHANCE_MS = 1000;
const PROBE_NAME = 'gramme-probe';
/** Matches the replies of a server that lacks a command, or refuses it to this user. */
const REFUSAL = /^(NOPERM|ERR unknown)/i;

function reportOf(reply: unknown[]): Report {
  const field = (name: string) => reply[reply.findIndex((x, i) => i % 2 === 0 && x === name) + 1];
  return {
    id: field('id') as string,
    isFit: field('fit') === 1,
    hasMajority: field('majority') === 1,
    preferred: field('preferred') as string,
    stopping: field('stopping') as string[],
    lost: field('lost') as string[],
    busy: field('busy') as string[],
  };
}

/** Returns true if a connection has failed because one side does not accept the other's certificate. */
export function isCertificateError(socket: unknown, error: Error & { code?: string }): boolean {
  return Boolean((socket as { authorizationError?: unknown }).authorizationError) || /^ERR_SSL_/.test(error.code ?? '');
}

function close(probe: Redis | null | undefined): void {
  probe?.stream?.destroy();
  probe?.disconnect();
}

export class Host {
  readonly address: Address;
  /** The id of the node that has last answered at this address, or '' if none has told it. */
  id = '';
  /** The last report on the present probe. Null if there is none, or if the server gives none. */
  report: Report | null = null;
  /** True if the last request on the present probe has shown a server that runs this user's commands. */
  isServing = false;
  /** For how long the host has owed an answer, in ms. Time in which this process did not run is left out. */
  silentMs = 0;
  /** For how long the host has reported that it is not fit, in ms. */
  unfitMs = 0;
  /** When a probe of this host has last ended in a failure, by `performance.now()`. */
  failedAt = Number.NEGATIVE_INFINITY;
  /** True if the last probe has failed because of a certificate. */
  hasBadCertificate = false;
  /** True until the present probe has had its first outcome. */
  isPending = false;
  /**
   * A socket to this host is dead if it has received nothing since this time. An old probe has then stayed silent while
   * a new one had answers, as happens when a NAT or a firewall has lost its table.
   */
  socketsLostAt = Number.NEGATIVE_INFINITY;
  private probe: Redis | null = null;
  private overdue: Overdue | null = null;
  /** True if the server has refused `DYNAMO PROBE` on the present probe. */
  private onlyPings = false;
  private isAsking = false;
  private readonly onChange: () => void;

  /** @param onChange called after each answer, and when a probe fails */
  constructor(address: Address, onChange: () => void) {
    this.address = address;
    this.onChange = onChange;
  }

  get isProbed(): boolean {
    return this.probe !== null;
  }

  startProbe({ username, password, tls, family, connectTimeout }: RedisOptions): void {
    const probe = new Redis({
      ...{ ...this.address, username, password, tls, family, connectTimeout },
      ...{ protocol: 2, connectionName: PROBE_NAME, disableClientInfo: true, enableReadyCheck: false },
      ...{ retryStrategy: null, enableOfflineQueue: false, disconnectTimeout: 0 },
    });
    this.probe = probe;
    this.onlyPings = false;
    this.isPending = this.isAsking = true;
    probe.on('error', (error) => {
      if (this.probe === probe) this.hasBadCertificate = isCertificateError(probe.stream ?? {}, error);
    });
    probe.on('ready', () => {
      probe.stream.unref();
      void this.ask(probe);
    });
    probe.on('end', () => {
      if (this.probe !== probe) return;
      // A host that refuses new connections, as with `maxclients` or a changed password, may still serve its old ones.
      if (probe.stream?.bytesRead > 0 || this.hasBadCertificate) this.silentMs = 0;
      this.giveUpProbe();
      this.onChange();
    });
  }

  /** Makes room for a new probe. A silent probe that has worked stays open, to show whether the old sockets still work. */
  replaceProbe(patienceMs: number): void {
    const { probe } = this;
    if (probe !== null && !this.isPending && this.overdue === null) {
      this.overdue = {
        probe,
        bytesRead: probe.stream.bytesRead,
        since: performance.now(),
        patienceMs: Math.max(patienceMs, LAST_CHANCE_MS),
      };
      this.probe = null;
    }
    this.giveUpProbe();
  }

  stopProbe(): void {
    this.endOverdue();
    this.endProbe();
  }

  private giveUpProbe(): void {
    this.failedAt = performance.now();
    this.endProbe();
  }

  private endOverdue(): void {
    close(this.overdue?.probe);
    this.overdue = null;
  }

  private judgeOverdue(overdue: Overdue, elapsedMs: number): void {
    const isOutrun = this.isServing && !this.isAsking;
    overdue.patienceMs = Math.max(
      overdue.patienceMs - elapsedMs,
      isOutrun ? 0 : Math.min(overdue.patienceMs, LAST_CHANCE_MS),
    );
    if (overdue.probe.stream.bytesRead > overdue.bytesRead) this.endOverdue();
    else if (overdue.patienceMs === 0) {
      this.socketsLostAt = overdue.since;
      this.endOverdue();
    }
  }

  private endProbe(): void {
    close(this.probe);
    this.probe = this.report = null;
    this.isServing = this.isPending = this.isAsking = false;
    this.unfitMs = 0;
  }

  /** Counts the time that has passed, and sends the next request if the last one has its answer. */
  tick(elapsedMs: number): void {
    if (this.overdue !== null) this.judgeOverdue(this.overdue, elapsedMs);
    if (this.report?.isFit === false) this.unfitMs += elapsedMs;
    if (this.isAsking || this.probe === null) this.silentMs += elapsedMs;
    else void this.ask(this.probe);
  }

  private async ask(probe: Redis): Promise<void> {
    this.isAsking = true;
    const reply = await (this.onlyPings ? probe.ping() : probe.call('DYNAMO', 'PROBE')).catch((error: Error) => error);
    if (this.probe !== probe || (reply instanceof Error && !isReply(reply))) return;
    const isRefused = reply instanceof Error && REFUSAL.test(reply.message);
    if (isRefused && !this.onlyPings) {
      this.onlyPings = true;
      return this.ask(probe);
    }
    this.report = Array.isArray(reply) ? reportOf(reply) : null;
    this.id = this.report?.id ?? this.id;
    this.isServing = isRefused || !(reply instanceof Error);
    this.isPending = this.isAsking = this.hasBadCertificate = false;
    this.silentMs = 0;
    if (this.report?.isFit !== false) this.unfitMs = 0;
    this.onChange();
  }
}
