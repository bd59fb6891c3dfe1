/** Opens the proxy's listeners. */
import * as fs from 'node:fs';
import net from 'node:net';
import { formatAddress } from '../../base/address.ts';

/** The number of connections that may wait to be accepted, as in Redis. */
const BACKLOG = 511;
/** The system silently cuts a longer path. This is the limit of macOS, and Linux allows four bytes more. */
const MAX_PATH_BYTES = 103;

function listen(server: net.Server, where: net.ListenOptions, name: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const fail = (error: Error) => reject(new Error(`the proxy can't listen at ${name}: ${error.message}`));
    server.once('error', fail).listen({ ...where, backlog: BACKLOG }, () => {
      server.off('error', fail);
      resolve();
    });
  });
}

/**
 * Resolves with the address, whose port the system has chosen if `port` is 0.
 * @param host `*` for all addresses of IPv4, and of IPv6 where the machine has it
 */
export async function listenAtPort(server: net.Server, host: string, port: number): Promise<string> {
  await listen(server, { host: host === '*' ? undefined : host, port }, formatAddress(host, port));
  return formatAddress(host, (server.address() as net.AddressInfo).port);
}

/** Replaces the socket that a killed proxy has left behind, but no other file and no socket that is in use. */
export async function listenAtPath(server: net.Server, path: string): Promise<string> {
  if (Buffer.byteLength(path) > MAX_PATH_BYTES)
    throw new Error(`the proxy can't listen at ${path}: the path of a socket may have ${MAX_PATH_BYTES} bytes`);
  if (fs.lstatSync(path, { throwIfNoEntry: false })?.isSocket() && (await isAbandoned(path))) fs.rmSync(path);
  await listen(server, { path }, path);
  return path;
}

function isAbandoned(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = net.connect({ path }, () => {
      socket.destroy();
      resolve(false);
    });
    socket.on('error', (error: NodeJS.ErrnoException) => resolve(error.code === 'ECONNREFUSED'));
  });
}
