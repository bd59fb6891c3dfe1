/**
 * Ports for the servers that tests start. It is not enough that a port is free: a server needs a second to start, and
 * may be killed and started again. So the ports are below those that the system gives to outgoing connections, and a
 * process owns a block of them until it ends. It shows that to other processes by listening on the block's first port.
 */
import { createServer, type Server } from 'node:net';

/** Unless told otherwise, a node has its bus this far above its port for clients. */
export const BUS_OFFSET = 10_000;
/** Above 10080, which browsers and `fetch` refuse. */
const FIRST_PORT = 11_000;
const BLOCK_PORTS = 50;
/** All blocks end below the bus of the first port. */
const BLOCKS = 180;

/** Resolves with null if the port is taken. */
function listenOn(port: number): Promise<Server | null> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy()).unref();
    server.once('error', () => resolve(null));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}

async function isFree(port: number): Promise<boolean> {
  const probe = await listenOn(port);
  if (probe === null) return false;
  await new Promise((resolve) => probe.close(resolve));
  return true;
}

/** What is left of the block that this process took last: from `next` to before `end`. */
let next = 0;
let end = 0;

async function takeBlock(): Promise<void> {
  for (let i = 0; i < BLOCKS; i++) {
    // with the process id, a block that was just given up is seldom the next to be taken
    const first = FIRST_PORT + ((process.pid + i) % BLOCKS) * BLOCK_PORTS;
    if ((await listenOn(first)) === null) continue;
    [next, end] = [first + 1, first + BLOCK_PORTS];
    return;
  }
  throw new Error(`all ports from ${FIRST_PORT} to ${FIRST_PORT + BLOCKS * BLOCK_PORTS - 1} are taken`);
}

async function takeRow(count: number): Promise<number> {
  if (count >= BLOCK_PORTS) throw new Error(`a row has at most ${BLOCK_PORTS - 1} ports`);
  for (;;) {
    if (next + count > end) await takeBlock();
    const first = next;
    next += count;
    // other programs know nothing of the blocks
    const ports = Array.from({ length: count }, (_, i) => [first + i, first + i + BUS_OFFSET]).flat();
    if ((await Promise.all(ports.map(isFree))).every((free) => free)) return first;
  }
}

let earlier: Promise<unknown> = Promise.resolve();

/** The first of `count` free ports in a row. No other test gets them, or the ports of their buses. */
export function freePort(count = 1): Promise<number> {
  const port = earlier.then(() => takeRow(count));
  earlier = port.catch(() => {});
  return port;
}
