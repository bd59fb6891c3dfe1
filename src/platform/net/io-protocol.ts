/**
 * What the main thread and an I/O thread tell each other, through one `io-ring` in each direction. The main thread
 * gives each socket a number, and uses that number again only after the socket's `CLOSED`.
 *
 * A socket, TLS settings and a shared buffer can't travel as bytes. They are *parcels*, which go through a message
 * port, and the event `PARCEL` gives each its place among the other events.
 */
import type * as net from 'node:net';
import type { MessagePort } from 'node:worker_threads';
import type { Connection } from '../../ports/transport.ts';
import type { Place } from './entrance.ts';
import type { ServerTls } from './tls.ts';

/** In both directions: the bytes of a connection. */
export const DATA = 1;

/** To the I/O thread: the methods of `Connection` with these names. */
export const [PAUSE, RESUME, END, HALF_CLOSE, DESTROY] = [2, 3, 4, 5, 6];
export const PARCEL = 7;
/** Asks for a `DRAINED` when the system has taken all output so far. */
export const WATCH = 8;
/** Answers a `READ_FAR` when the server has got the input before it. */
export const READ_ON = 9;
/** Writes a shared buffer, whose u32 index is the event's bytes. `FORGET_SHARED` ends the use of all such indexes. */
export const [WRITE_SHARED, FORGET_SHARED] = [10, 11];

/** To the main thread: a socket is ready for the server. The bytes are `ConnectionFacts` as JSON. */
export const OPENED = 12;
/** The methods of `ConnectionHandler`. `CLOSED` is also sent for a socket that was never `OPENED`. */
export const [ENDED, DRAINED, CLOSED] = [13, 14, 15];
/** The thread has read another `READ_STEP_BYTES` of a connection. It stops after two such steps without a `READ_ON`. */
export const READ_FAR = 16;
/** A handshake has failed at the listener with this number. The bytes are its host and its reason as JSON. */
export const TLS_FAILED = 17;

/** Asks the I/O thread to poll its sockets, and comes back behind the events that this has given. */
export const BARRIER = 18;

/** Says that the next `DATA` events are the pieces of one write, whose u32 length is the event's bytes. */
export const LONG_WRITE = 19;

export const READ_STEP_BYTES = 128 * 1024;
/** The most sockets of one thread. The memory of their counters is only reserved until it is used. */
export const MAX_SOCKETS = 2 ** 20;

export type ConnectionFacts = Pick<Connection, 'remote' | 'local' | 'fd' | 'commonName' | 'isTls'>;

export type Parcel =
  | { kind: 'listener'; listener: number; place: Place; tls: ServerTls | null }
  | { kind: 'closed listener'; listener: number }
  | { kind: 'socket'; listener: number; socket: net.Socket }
  | { kind: 'shared'; bytes: ArrayBuffer };

/** The `workerData` of an I/O thread. */
export interface IoThreadData {
  readonly orders: SharedArrayBuffer;
  readonly events: SharedArrayBuffer;
  readonly parcels: MessagePort;
  /** For each socket, how many bytes of its output the system has taken, modulo 2^32. */
  readonly taken: Int32Array;
  /** One cell with the KiB of the thread's objects and buffers. */
  readonly usedKib: Int32Array;
}
