/**
 * The beacon sends "busy" signals to a node's peers while the node's main thread is blocked in a script, a long command
 * or a garbage collection, so that their failure detectors do not suspect the node. It runs in its own thread and has
 * its own connections. A process that is killed or stopped takes its beacon with it, so peers detect a real failure as
 * quickly as they would without a beacon.
 *
 * `Beacon` is the main thread's interface. `BeaconLoop` runs beside the main thread, in `platform/net/beacon-thread`
 * and in the simulator. The two communicate through four integers in shared memory, the *cells*. The loop is a
 * watchdog: it sleeps until the last pulse that it has seen would be overdue.
 */
import { type Clock, DOZE_MS, type Timer, type Timers } from './clock.ts';
import { type Connection, NOBODY, type TlsOptions, type Transport } from './transport.ts';

/** How often the beacon signals while the main thread is blocked, in ms. */
export const BEACON_MS = 50;
/** The main thread counts as blocked when its last pulse is this many ms old, while it is awake and while it dozes. */
const BLOCKED_MS = 90;
const DOZING_BLOCKED_MS = DOZE_MS + BEACON_MS;
/** If two checks are further apart than this, in ms, the whole process has stopped and peers may have timed out. */
const MAX_CHECK_GAP_MS = 250;
/** The timeout for connecting to a peer, and the pause after a connection has failed, in ms. */
const CONNECT_TIMEOUT_MS = 2000;
const RECONNECT_MS = 200;

/**
 * Indexes of the shared cells. `PULSED_AT` holds the time of the last pulse, in ms on the loop's clock modulo 2^32.
 * `COVERED_MS` accumulates the result of `Beacon.takeCoveredMs`. `IS_PAUSED` is 1 while the node is paused, and
 * `IS_DOZING` while it is idle.
 */
export const PULSED_AT = 0;
export const COVERED_MS = 1;
export const IS_PAUSED = 2;
export const IS_DOZING = 3;
export const CELL_COUNT = 4;

export interface BeaconTarget {
  readonly host: string;
  readonly port: number;
  /** The bytes of one signal, as a latin1 string. They differ for each link. */
  readonly frame: string;
  /** True if the link is in plain text, so that the peer may not speak TLS although the plan has TLS settings. */
  readonly isPlain?: boolean;
}

export interface BeaconPlan {
  /** The beacon stops signalling when the main thread has been blocked for this many ms, because it probably hangs. */
  readonly limitMs: number;
  readonly tls: TlsOptions | null;
  readonly targets: readonly BeaconTarget[];
}

export interface Beacon {
  /** Replaces the plan. The beacon does nothing before its first plan. */
  setPlan(plan: BeaconPlan): void;
  /** Reports that the main thread makes progress. It must be called more often than every `BEACON_MS`. */
  pulse(): void;
  /** Says whether the main thread is idle. It then pulses only every `DOZE_MS`. A change counts as a pulse. */
  setDozing(isDozing: boolean): void;
  /** Returns for how many ms since the last call the beacon was running and ready to signal. */
  takeCoveredMs(): number;
  stop(): void;
}

/** The beacon's connection to one peer. It is opened for the first signal, and kept while the target remains. */
interface Channel {
  readonly target: BeaconTarget;
  connection: Connection | null;
  /** No connection is attempted before this monotonic time. It is infinite during an attempt. */
  connectAt: number;
}

export class BeaconLoop {
  private readonly cells: Int32Array;
  private readonly transport: Pick<Transport, 'connect'>;
  private readonly clock: Clock;
  private plan: BeaconPlan = { limitMs: 0, tls: null, targets: [] };
  private channels = new Map<string, Channel>();
  private checkedAt = 0;

  constructor(cells: Int32Array, transport: Pick<Transport, 'connect'>, clock: Clock) {
    this.cells = cells;
    this.transport = transport;
    this.clock = clock;
  }

  /** Starts the checks, and returns a function that stops them. */
  start(timers: Pick<Timers, 'after'>): () => void {
    let timer: Timer;
    const run = () => {
      timer = timers.after(this.check(), run);
    };
    this.checkedAt = this.clock.monotonic();
    run();
    return () => timer.cancel();
  }

  setPlan(plan: BeaconPlan): void {
    const old = this.channels;
    this.plan = plan;
    this.channels = new Map(
      plan.targets.map((target) => [target.frame, old.get(target.frame) ?? { target, connection: null, connectAt: 0 }]),
    );
    for (const [frame, { connection }] of old) if (!this.channels.has(frame)) connection?.destroy();
  }

  /** Closes all connections. */
  close(): void {
    this.setPlan({ ...this.plan, targets: [] });
  }

  /** Signals to the peers if the main thread is blocked. Returns the time until the next check, in ms. */
  private check(): number {
    const { cells } = this;
    // The main thread pulses before it changes this flag, so the pulse that is read next is never older than the flag.
    const blockedMs = Atomics.load(cells, IS_DOZING) === 1 ? DOZING_BLOCKED_MS : BLOCKED_MS;
    const pulsedAt = Atomics.load(cells, PULSED_AT);
    const now = this.clock.monotonic();
    const silentMs = (now - pulsedAt) | 0;
    const gapMs = now - this.checkedAt;
    this.checkedAt = now;
    if (Atomics.load(cells, IS_PAUSED) === 1 || silentMs > this.plan.limitMs) return BEACON_MS;
    if (gapMs <= MAX_CHECK_GAP_MS) Atomics.add(cells, COVERED_MS, Math.round(gapMs));
    // A long command may wake a dozing node at any moment, which limits the sleep.
    if (silentMs < blockedMs) return Math.min(blockedMs - silentMs, 2 * BEACON_MS);
    for (const channel of this.channels.values()) this.signal(channel, now);
    return BEACON_MS;
  }

  private signal(channel: Channel, now: number): void {
    const { connection, target } = channel;
    if (connection === null) {
      if (now >= channel.connectAt) this.connect(channel);
    } else if (connection.pending() === 0)
      connection.write(Buffer.from(target.frame, 'latin1'), 0, target.frame.length);
  }

  private connect(channel: Channel): void {
    const { host, port, frame, isPlain } = channel.target;
    const onLost = () => {
      channel.connection = null;
      channel.connectAt = this.clock.monotonic() + RECONNECT_MS;
    };
    const onConnected = (connection: Connection) => {
      if (this.channels.get(frame) !== channel) return connection.destroy();
      connection.handler = { ...NOBODY, onEnd: () => connection.destroy(), onClose: onLost };
      channel.connection = connection;
      this.signal(channel, this.clock.monotonic());
    };
    channel.connectAt = Number.POSITIVE_INFINITY;
    const tls = isPlain ? undefined : (this.plan.tls ?? undefined);
    this.transport.connect({ host, port, tls, timeoutMs: CONNECT_TIMEOUT_MS }).then(onConnected, onLost);
  }
}
