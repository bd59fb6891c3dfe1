/**
 * The connection of the tool `gramme`: one socket, commands in order, replies parsed by `redis-parser`.
 *
 * That parser is not made for hostile input. This is fine here: the operator chooses the server.
 */
import * as net from 'node:net';
import RedisParser from 'redis-parser';

export type Reply = string | number | null | Error | Reply[];

/** Turns the buffers of a reply into strings of one character a byte. */
export function latin1(reply: Reply | Buffer): Reply {
  if (Buffer.isBuffer(reply)) return reply.latin1Slice();
  return Array.isArray(reply) ? reply.map(latin1) : reply;
}

export class ToolConnection {
  private readonly socket: net.Socket;
  private readonly waiting: { resolve: (reply: Reply) => void; reject: (error: Error) => void }[] = [];

  private readonly bytes: boolean;
  /** Gets messages after a SUBSCRIBE. They may come between a command and its reply. */
  onMessage: ((message: Reply[]) => void) | null = null;
  /** Why the connection can't be used any more. */
  failure: Error | null = null;

  /** @param bytes as in `open` */
  constructor(socket: net.Socket, bytes: boolean) {
    this.socket = socket;
    this.bytes = bytes;
    const parser = new RedisParser({
      returnBuffers: bytes,
      returnReply: (reply: Reply) => this.take(bytes ? latin1(reply) : reply),
      returnError: (error: Error) => this.waiting.shift()?.reject(error),
      returnFatalError: (error: Error) => this.socket.destroy(error),
    });
    socket.on('data', (data) => parser.execute(data));
    const lose = (error: Error) => {
      this.failure ??= error;
      for (const w of this.waiting.splice(0)) w.reject(this.failure);
    };
    socket.on('error', lose);
    socket.on('close', () => lose(new Error('the server closed the connection')));
  }

  private take(reply: Reply): void {
    const { onMessage } = this;
    if (onMessage !== null && Array.isArray(reply) && reply[0] === 'message') onMessage(reply);
    else this.waiting.shift()?.resolve(reply);
  }

  /**
   * @param login a password, or a user and a password
   * @param timeoutMs for connecting; 0 for no limit
   * @param bytes strings hold one character a byte, in both directions: for keys and values that may not be text
   */
  static open(
    host: string,
    port: number,
    login: readonly string[] | undefined,
    timeoutMs = 0,
    bytes = false,
  ): Promise<ToolConnection> {
    return new Promise((resolve, reject) => {
      const socket = net.connect({ host, port });
      const failed = (why: string) => reject(new Error(`can't connect to ${host}:${port}: ${why}`));
      socket.setTimeout(timeoutMs, () => {
        failed('no answer in time');
        socket.destroy();
      });
      socket.once('error', (error: NodeJS.ErrnoException) => failed(error.message || String(error.code)));
      socket.once('connect', () => {
        socket.removeAllListeners('error');
        socket.setTimeout(0);
        socket.removeAllListeners('timeout');
        const connection = new ToolConnection(socket, bytes);
        if (login === undefined) resolve(connection);
        else
          connection.call('AUTH', ...login.map((word) => (bytes ? Buffer.from(word).latin1Slice() : word))).then(
            () => resolve(connection),
            (error) => {
              // an open connection would keep the process from ending
              connection.close();
              reject(error);
            },
          );
      });
    });
  }

  /** Sends one command; rejects on an error reply. */
  call(...args: string[]): Promise<Reply> {
    if (this.failure !== null) return Promise.reject(this.failure);
    return new Promise((resolve, reject) => {
      this.waiting.push({ resolve, reject });
      const encoding = this.bytes ? 'latin1' : 'utf8';
      const parts = args.map((a) => `$${Buffer.byteLength(a, encoding)}\r\n${a}\r\n`);
      // commands of one tick leave in one write
      if (this.socket.writableCorked === 0) {
        this.socket.cork();
        process.nextTick(() => this.socket.uncork());
      }
      this.socket.write(`*${args.length}\r\n${parts.join('')}`, encoding);
    });
  }

  /** As `call`, but without an answer in time it rejects and the connection is closed. */
  async ask(timeoutMs: number, ...args: string[]): Promise<Reply> {
    const timer = setTimeout(() => this.socket.destroy(new Error('no answer in time')), timeoutMs);
    try {
      return await this.call(...args);
    } finally {
      clearTimeout(timer);
    }
  }

  close(): void {
    this.socket.end();
  }
}
