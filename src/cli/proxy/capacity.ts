/**
 * Finds how many clients the proxy's process has room for. Beyond its limit of open files it could not even refuse one.
 */
import { MAX_CONNECTIONS } from '../../platform/net/http.ts';
import type { ProxyOptions } from './options.ts';

/** The memory of an idle client with its two sockets, in bytes, without and with TLS to the nodes. */
export const CLIENT_BYTES = { plain: 16 * 1024, secure: 72 * 1024 };
/** Idle clients may take this share of `--max-memory-bytes`. */
const IDLE_SHARE = 3 / 4;
/** The open files of Node.js itself and of the pages, and those for the probes of each node. */
const OWN_FILES = 32 + MAX_CONNECTIONS;
const FILES_PER_NODE = 3;

export interface Capacity {
  readonly maxClients: number;
  /** Why that is less than `--max-clients`, or null. */
  readonly warning: string | null;
}

/** Throws if there is no room for any client. */
export function capacityOf(options: ProxyOptions, clientBytes: number, nodes: number, files: number): Capacity {
  const [maxClients, limit] = (
    [
      [options.maxClients, null],
      [Math.floor((files - OWN_FILES - FILES_PER_NODE * nodes) / 2), `the limit of ${files} open files (ulimit -n)`],
      [Math.floor((IDLE_SHARE * options.maxMemoryBytes) / clientBytes), '--max-memory-bytes'],
    ] as const
  ).reduce((least, one) => (one[0] < least[0] ? one : least));
  if (maxClients < 1) throw new Error(`${limit} leaves no room for a client`);
  return { maxClients, warning: limit && `the proxy takes only ${maxClients} clients, because of ${limit}` };
}
