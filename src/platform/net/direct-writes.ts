/**
 * Finds out whether writes can go directly to a socket's handle, which saves the work of Node's streams. That needs
 * `process.binding`, which is deprecated, so any release of Node.js may change it. A process therefore tries it once,
 * on a connection to itself, before it relies on it.
 */
import { once } from 'node:events';
import * as net from 'node:net';

/** Node's internal object for a write. It can be used again if the write finished at once. */
export interface WriteRequest {
  oncomplete: ((status: number) => void) | null;
  /** Keeps the bytes from being garbage-collected. */
  buffer: Buffer | null;
}

/** The parts of a socket's handle that we use. `writeBuffer` returns 0 or the number of an error. */
export interface Handle {
  fd: number;
  /** The bytes that the system has not taken yet. */
  writeQueueSize: number;
  writeBuffer(request: WriteRequest, bytes: Buffer): number;
  useUserBuffer?(buffer: Buffer): void;
}

export interface StreamWrap {
  WriteWrap: new () => WriteRequest;
  /** Facts about the last write. */
  streamBaseState: ArrayLike<number>;
  kLastWriteWasAsync: number;
}

export const handleOf = (socket: net.Socket) => (socket as unknown as { _handle?: Handle | null })._handle ?? null;

const PIECE_BYTES = 64 * 1024;
/** The trial fails if the system takes this many bytes without a reader, or if it lasts this many ms. */
const MAX_TRIAL_BYTES = 64 * 1024 * 1024;
const TRIAL_MS = 10_000;

/**
 * Writes until the system takes no more, and then lets the other end read. Returns true if Node.js has reported each
 * write correctly as finished or pending, has called back for the pending one, and has delivered all bytes.
 */
async function writesArrive(wrap: StreamWrap, from: net.Socket, to: net.Socket, signal: AbortSignal): Promise<boolean> {
  const [handle, request, piece] = [handleOf(from)!, new wrap.WriteWrap(), Buffer.alloc(PIECE_BYTES)];
  let sent = 0;
  for (let isPending = false; !isPending; sent += piece.length) {
    if (sent >= MAX_TRIAL_BYTES || handle.writeBuffer(request, piece) !== 0) return false;
    isPending = wrap.streamBaseState[wrap.kLastWriteWasAsync] !== 0;
    if (isPending !== handle.writeQueueSize > 0) return false;
  }
  request.buffer = piece;
  request.oncomplete = (status) => status === 0 && from.end();
  await once(to.resume(), 'end', { signal });
  return to.bytesRead === sent;
}

const nodesStreamWrap = () => (process as unknown as { binding(name: string): StreamWrap }).binding('stream_wrap');

/** Resolves with Node's internals for writing to a handle if they work, and otherwise with null. */
export async function tryDirectWrites(find = nodesStreamWrap): Promise<StreamWrap | null> {
  using sockets = new DisposableStack();
  const own = (socket: net.Socket) => sockets.adopt(socket, () => socket.destroy()).on('error', () => {});
  const signal = AbortSignal.timeout(TRIAL_MS);
  const server = sockets.adopt(net.createServer({ pauseOnConnect: true }, own), () => server.close());
  try {
    const wrap = find();
    await once(server.listen({ host: '127.0.0.1', port: 0, exclusive: true }), 'listening', { signal });
    const to = own(net.connect((server.address() as net.AddressInfo).port, '127.0.0.1').pause());
    const [from] = await once(server, 'connection', { signal });
    return (await writesArrive(wrap, from, to, signal)) ? wrap : null;
  } catch {
    return null;
  }
}
