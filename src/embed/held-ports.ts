/**
 * Finds free ports for embedded nodes, and keeps them free while no node listens there.
 *
 * The system picks a free port from the range that it also uses for outgoing connections. If a killed node simply gave
 * its port back, any connection on the machine could take it, and the node could not restart. A listener can't hold the
 * port either, because a dead node must refuse connections. So each port is held by one idle connection that was
 * accepted on it. The system assigns such a port to nobody else, but a server may still listen on it.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

export class HeldPorts {
  private readonly sockets: Socket[] = [];

  /** Resolves with a free port, which stays held until `release`. */
  async take(host: string): Promise<number> {
    const listener = createServer();
    try {
      await once(listener.listen(0, host), 'listening');
      const { port } = listener.address() as AddressInfo;
      const ours = this.keep(connect(port, host));
      await new Promise<void>((resolve, reject) => {
        ours.once('error', reject);
        listener.on('connection', (accepted) => {
          // Another program may dial the port by chance.
          if (accepted.remotePort !== ours.localPort) return void accepted.destroy();
          this.keep(accepted);
          resolve();
        });
      });
      return port;
    } finally {
      listener.close();
    }
  }

  private keep(socket: Socket): Socket {
    this.sockets.push(socket);
    return socket.on('error', () => {}).unref();
  }

  release(): void {
    for (const socket of this.sockets.splice(0)) socket.destroy();
  }

  [Symbol.dispose](): void {
    this.release();
  }
}
