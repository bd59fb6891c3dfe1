/**
 * Asks a node for the two directives that no mask can hide, and warns of them. Both are meant for cluster clients, which
 * talk to every node, whereas a client of the proxy talks to one.
 */
import type { Login } from '../../connect/wire/login.ts';
import type { Address, Ports } from '../../connect/wire/ports.ts';
import { encode } from '../../connect/wire/values.ts';
import type { Log } from './log.ts';

/** The inspection is given up after this many ms, or after this many bytes of replies. */
const INSPECTION_MS = 3000;
const MAX_REPLY_BYTES = 16 * 1024;

const PARTIAL_KEYS =
  "a node has cluster-enabled yes, so SCAN, KEYS, DBSIZE, RANDOMKEY and PUBSUB show only that node's part. Set cluster-enabled no";
const REDIRECTS =
  'a node has cluster-redirects yes, so clients of the proxy may get MOVED errors. Set cluster-redirects no';

/** A login without the right to `INFO` or to `CONFIG GET` gets an error, and causes no warning. */
export function inspect(address: Address, ports: Ports, login: Login | null, log: Log): void {
  const requests = [['INFO', 'cluster'], ['CONFIG', 'GET', 'cluster-redirects'], ['QUIT']];
  if (login !== null) requests.unshift(['AUTH', ...login]);
  let replies = '';
  const timer = setTimeout(() => socket.destroy(), INSPECTION_MS).unref();
  const handler = {
    onOpen: () => socket.write(requests.map(encode)),
    onData: (chunk: Buffer) => {
      replies += chunk.toString('latin1');
      if (replies.length > MAX_REPLY_BYTES) socket.destroy();
    },
    onClose: () => {
      clearTimeout(timer);
      if (replies.includes('cluster_enabled:1')) log.warnOnce(PARTIAL_KEYS);
      if (replies.includes('cluster-redirects\r\n$3\r\nyes')) log.warnOnce(REDIRECTS);
    },
  };
  const socket = ports.dial(address, handler, 'probe');
}
