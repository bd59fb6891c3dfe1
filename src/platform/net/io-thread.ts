/**
 * The program of an I/O thread. It reads and writes its clients' sockets, and does their TLS, with the same code as the
 * main thread. It knows nothing of commands, and all of the server's state stays on the main thread.
 *
 * While the main thread does not take its input, this thread reads no socket. It still carries out the main thread's
 * orders then, because the main thread may be waiting for room for them.
 */

import { receiveMessageOnPort, workerData } from 'node:worker_threads';
import { assert } from '../../base/assert.ts';
import { copyBytes, u32At } from '../../base/bytes.ts';
import { sumOf } from '../../base/lists.ts';
import { recycleBuffer, takeBuffer, trimSpareBuffers } from '../../base/spare-buffers.ts';
import type { ConnectionHandler } from '../../ports/transport.ts';
import { Entrance } from './entrance.ts';
import { ThreadMemory } from './io-memory.ts';
import * as io from './io-protocol.ts';
import { MAX_EVENT_BYTES, NO_BYTES, RingReader, RingWriter } from './io-ring.ts';
import { type SocketConnection, whenSocketsAreTried } from './socket-connection.ts';
import { LARGE_CHUNK_BYTES } from './write-backlog.ts';

/** The thread looks for orders at this interval in ms while it waits for the main thread. */
const POLL_MS = 1;
/** The thread reports its memory, and frees its spare buffers, at this interval in ms. */
const UPKEEP_MS = 500;
/** The first turn of the event loop may be past its poll, the second reads input, and the third the end behind it. */
const BARRIER_TURNS = 3;
/** Shorter output is copied into Node's pool of small buffers. */
const POOLED_BYTES = 4096;
/** A socket that never drains keeps this many buffers from the garbage collector. */
const MAX_LENT = 2;

const data: io.IoThreadData = workerData;
const events = new RingWriter(data.events);
const entrances = new Map<number, Entrance>();
const clients = new Map<number, ClientSocket>();
const sharedBuffers: Buffer[] = [];
const memory = new ThreadMemory(() => sumOf(clients.values(), ({ connection }) => connection.pending()));
let isFlushDue = false;

function tell(kind: number, id: number, buf = NO_BYTES, start = 0, end = buf.length): void {
  events.add(kind, id, buf, start, end);
  if (!isFlushDue) setImmediate(flush);
  isFlushDue = true;
}

const tellJson = (kind: number, id: number, value: unknown) => tell(kind, id, Buffer.from(JSON.stringify(value)));

function flush(): void {
  isFlushDue = false;
  for (events.publish(); events.isFull; events.publish()) {
    orders.readPublished();
    events.awaitReader(POLL_MS);
  }
}

/** This thread's end of a `ThreadConnection`. */
class ClientSocket implements ConnectionHandler {
  private readonly id: number;
  readonly connection: SocketConnection;
  /** The pooled buffers that the socket still writes from. */
  private readonly lent: Buffer[] = [];
  /** The copy of a long write whose pieces are arriving. One write of it costs far less than one for each piece. */
  private long: { buf: Buffer; filled: number; length: number } | null = null;
  private written = 0;
  private isWatched = false;
  private isPaused = false;
  /** The bytes read since the last `READ_FAR`, and the number of those events that have no answer yet. */
  private readBytes = 0;
  private unanswered = 0;

  constructor(id: number, connection: SocketConnection) {
    this.id = id;
    this.connection = connection;
    connection.handler = this;
    connection.onProgress = () => this.countTaken();
    this.countTaken();
    const { remote, local, fd, commonName, isTls } = connection;
    tellJson(io.OPENED, id, { remote, local, fd, commonName, isTls } satisfies io.ConnectionFacts);
  }

  private get isFarAhead(): boolean {
    return this.unanswered >= 2;
  }

  onData(buf: Buffer, start: number, end: number): void {
    for (let at = start; at < end; at += MAX_EVENT_BYTES)
      tell(io.DATA, this.id, buf, at, Math.min(end, at + MAX_EVENT_BYTES));
    this.readBytes += end - start;
    if (this.readBytes >= io.READ_STEP_BYTES) {
      this.readBytes = 0;
      this.unanswered++;
      tell(io.READ_FAR, this.id);
      if (this.isFarAhead) this.connection.pause();
      events.publish();
    }
    if (events.isFull && !orders.isReading) flush();
  }

  onEnd(): void {
    tell(io.ENDED, this.id);
  }

  onDrain(): void {
    if (this.lent.length > 0) for (const buf of this.lent.splice(0)) recycleBuffer(buf);
    if (this.isWatched) tell(io.DRAINED, this.id);
    this.isWatched = false;
  }

  onClose(): void {
    // A late callback of the socket must not touch the counter of the next socket with this number.
    this.connection.onProgress = null;
    clients.delete(this.id);
    tell(io.CLOSED, this.id);
  }

  obey(kind: number, buf: Buffer, start: number, end: number): void {
    const { connection } = this;
    if (kind === io.DATA) this.writeCopy(buf, start, end);
    else if (kind === io.LONG_WRITE) this.beginLong(u32At(buf, start));
    else if (kind === io.WRITE_SHARED) {
      const bytes = sharedBuffers[u32At(buf, start)];
      this.write(bytes, 0, bytes.length);
    } else if (kind === io.WATCH) {
      this.isWatched = true;
      if (connection.pending() === 0) this.onDrain();
    } else if (kind === io.END) connection.end();
    else if (kind === io.HALF_CLOSE) connection.halfClose();
    else if (kind === io.DESTROY) connection.destroy();
    else {
      if (kind === io.READ_ON) this.unanswered--;
      else this.isPaused = kind === io.PAUSE;
      if (this.isPaused || this.isFarAhead) connection.pause();
      else connection.resume();
    }
  }

  private beginLong(length: number): void {
    if (!this.connection.isBackedUp || length >= LARGE_CHUNK_BYTES)
      this.long = { buf: takeBuffer(length), filled: 0, length };
  }

  /** Writes bytes of the ring, to which no socket may refer afterwards. */
  private writeCopy(buf: Buffer, start: number, end: number): void {
    const { long } = this;
    const length = end - start;
    if (long !== null) {
      long.filled = copyBytes(long.buf, long.filled, buf, start, end);
      if (long.filled < long.length) return;
      this.long = null;
      this.writePooled(long.buf, long.length);
    } else if (this.connection.isBackedUp) {
      const isCopied = this.write(buf, start, end);
      assert(isCopied, 'a backlog copies what is a small part of the ring');
    } else if (length < POOLED_BYTES) {
      const copy = Buffer.allocUnsafe(length);
      this.write(copy, 0, copyBytes(copy, 0, buf, start, end));
    } else {
      const copy = takeBuffer(length);
      this.writePooled(copy, copyBytes(copy, 0, buf, start, end));
    }
    memory.onCopied(long?.length ?? length);
  }

  private writePooled(buf: Buffer, length: number): void {
    if (this.write(buf, 0, length)) recycleBuffer(buf);
    else if (this.lent.length < MAX_LENT) this.lent.push(buf);
  }

  private write(buf: Buffer, start: number, end: number): boolean {
    const isFree = this.connection.write(buf, start, end);
    this.written = (this.written + end - start) | 0;
    this.countTaken();
    return isFree;
  }

  private countTaken(): void {
    Atomics.store(data.taken, this.id, this.written - this.connection.pending());
  }
}

/** @param parcel undefined for a socket that this thread could not open, as when the process is out of files */
function unpack(id: number, parcel: io.Parcel | undefined): void {
  if (parcel === undefined) tell(io.CLOSED, id);
  else if (parcel.kind === 'shared') {
    sharedBuffers.push(Buffer.from(parcel.bytes));
    memory.onCopied(parcel.bytes.byteLength);
  } else if (parcel.kind === 'closed listener') entrances.delete(parcel.listener);
  else if (parcel.kind === 'listener') {
    const { listener, place, tls } = parcel;
    const onTlsFailure = (host: string, why: string) => tellJson(io.TLS_FAILED, listener, [host, why]);
    entrances.getOrInsertComputed(listener, () => new Entrance(place, onTlsFailure)).prepareTls(tls)();
  } else
    entrances.get(parcel.listener)!.admit(parcel.socket, (connection) => {
      if (connection === null) tell(io.CLOSED, id);
      else clients.set(id, new ClientSocket(id, connection));
    });
}

async function passBarrier(): Promise<void> {
  for (let turn = 0; turn < BARRIER_TURNS; turn++) await new Promise(setImmediate);
  tell(io.BARRIER, 0);
}

function upkeep(): void {
  trimSpareBuffers();
  Atomics.store(data.usedKib, 0, memory.collectIfWorthwhile() / 1024);
}

await whenSocketsAreTried();
const orders = new RingReader(data.orders, (kind, id, buf, start, end) => {
  if (kind === io.PARCEL) unpack(id, receiveMessageOnPort(data.parcels)?.message);
  else if (kind === io.BARRIER) void passBarrier();
  else if (kind === io.FORGET_SHARED) sharedBuffers.length = 0;
  else clients.get(id)?.obey(kind, buf, start, end);
});
upkeep();
setInterval(upkeep, UPKEEP_MS);
