/** The options and the counters of the cluster bus, which `Bus` shares with its dialer, link setup and connections. */
import type { Turns } from '../../background/turns.ts';
import type { Clock, Random, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import type { TlsOptions, Transport } from '../../ports/transport.ts';
import type { Secrets } from './credentials.ts';
import type { Hello, Versions } from './handshake.ts';
import type { Reason } from './link-policy.ts';

export interface BusOptions extends Secrets {
  transport: Transport;
  clock: Clock;
  timers: Timers;
  random: Random;
  log: Log;
  /**
   * Returns this node's current identity and addresses, for the handshake of a connection whose local address is
   * `local`. The node id never changes.
   */
  hello: (local: string, reason: Reason) => Omit<Hello, 'run'>;
  tls: TlsOptions | null;
  versions?: Versions;
  /** Messages longer than this many bytes are sent in parts of this size. The default is `PART_BYTES`. */
  partBytes?: number;
  /** The memory for each queue of data for one peer, in bytes. If absent, only the queues' fixed limits apply. */
  queueBytes?: number;
  /** Limits how long one link may handle input in one turn of the event loop. If absent, there is no limit. */
  turns?: Turns;
  /** While `willFlush` is true, the owner is going to call `Bus.flush` in this tick, so the bus schedules no flush. */
  tick?: { readonly willFlush: boolean };
}

export interface BusStats {
  framesIn: number;
  framesOut: number;
  /** The number of socket writes. One write can carry many frames. */
  writes: number;
  bytesIn: number;
  bytesOut: number;
  /** The number of links established since the process started. */
  links: number;
  /** The number of connection attempts and handshakes that failed. */
  refused: number;
  /** The number of outgoing frames dropped because of a simulated network partition (`Bus.cut`). */
  dropped: number;
  /** The number of frames that `send` refused because the link's queue was full. */
  full: number;
}
