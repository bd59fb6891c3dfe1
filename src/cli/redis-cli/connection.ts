/**
 * The connection of Gramme's `redis-cli`. It reads complete replies of any size, including messages that the server
 * pushes without a request.
 */
import { once } from 'node:events';
import * as net from 'node:net';
import { BoundedConnection, CLOSED, type Value } from '../client/bounded-connection.ts';
import { dial } from '../client/dial.ts';
import type { Options } from './options.ts';

export function placeOf({ socket, host, port }: Options): string {
  return socket ?? `${host}:${port}`;
}

async function openSocket(options: Options): Promise<net.Socket> {
  const { host, port, isSecure = false, timeout = '0' } = options;
  if (options.socket === undefined)
    return dial({ host, port: Number(port), isSecure, tls: options }, Number(timeout) * 1000);
  const socket = net.connect({ path: options.socket });
  await once(socket, 'connect');
  return socket;
}

export class CliConnection extends BoundedConnection {
  static async open(options: Options): Promise<CliConnection> {
    try {
      return new CliConnection(await openSocket(options), { bytes: Infinity, values: Infinity, depth: Infinity });
    } catch (error) {
      const { message } = error as Error;
      const why = message.includes('ECONNREFUSED')
        ? 'Connection refused'
        : message.replace(/^can't connect to \S+ /, '');
      throw new Error(`Could not connect to Redis at ${placeOf(options)}: ${why}`);
    }
  }

  async call(args: readonly string[]): Promise<Value> {
    return (await this.send(0, args)).value;
  }

  override next() {
    return super.next().catch(({ message }: Error) => {
      throw new Error(`Error: ${message === CLOSED ? 'Server closed the connection' : message}`);
    });
  }
}
