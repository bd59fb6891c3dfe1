/**
 * Closes the clients whose buffers exceed `client-output-buffer-limit` or `maxmemory-clients`. The same pass over all
 * clients takes the figures about them that `INFO` shows, so that `INFO` needs no such pass of its own.
 */

import { isTooSlow } from '../../connection/output-limit.ts';
import type { ClientCensus, Server } from '../../services/context.ts';

/** A client counts as active for this many ms after it has sent or received data. */
const ACTIVE_MS = 512;
/** The limits are checked ahead of time when this share of `maxmemory-clients` has been read or written. */
const TRAFFIC_SHARE = 1 / 4;
/** Less traffic than this many bytes never leads to an early check, however low the limit is. */
const LEAST_TRAFFIC_BYTES = 8 * 1024 * 1024;

export class ClientLimits implements ClientCensus {
  /** The limit for the memory of all clients together, in bytes (`maxmemory-clients`). */
  maxBytes = Number.POSITIVE_INFINITY;
  bytes = 0;
  active = 0;
  largestInput = 0;
  largestOutput = 0;
  /** The bytes that had been read and written in all at the last check. */
  private checkedTraffic = 0;
  private readonly server: Server;

  constructor(server: Server) {
    this.server = server;
  }

  /** True if the buffers may have grown so much since the last check that the next one must not wait for its timer. */
  get isDue(): boolean {
    const { netIn, netOut } = this.server.stats;
    return netIn + netOut - this.checkedTraffic > Math.max(this.maxBytes * TRAFFIC_SHARE, LEAST_TRAFFIC_BYTES);
  }

  enforce(now: number): void {
    const { server } = this;
    const { config, log, stats } = server;
    this.checkedTraffic = stats.netIn + stats.netOut;
    this.bytes = this.active = this.largestInput = this.largestOutput = 0;
    for (const client of server.clients.values()) {
      const unsent = client.unsentBytes;
      if (isTooSlow(client, config, now)) {
        stats.outputLimitDisconnections++;
        log.warn({ client: client.id, bytes: unsent }, 'closing a client that reached client-output-buffer-limit');
        server.closeClient(client, false);
        continue;
      }
      this.bytes += client.bytes;
      this.largestInput = Math.max(this.largestInput, client.input.unreadBytes);
      this.largestOutput = Math.max(this.largestOutput, unsent);
      if (now - client.lastMs < ACTIVE_MS) this.active++;
    }
    if (this.bytes > this.maxBytes) this.evictLargest();
  }

  private evictLargest(): void {
    const { server } = this;
    const all = [...server.clients.values()].filter((client) => !client.noEvict).sort((a, b) => b.bytes - a.bytes);
    for (const client of all) {
      if (this.bytes <= this.maxBytes) return;
      const { bytes } = client;
      this.bytes -= bytes;
      server.stats.evictedClients++;
      server.log.warn(
        { client: client.id, bytes },
        'closing the client with the largest buffers, because all clients together exceed maxmemory-clients',
      );
      server.closeClient(client, false);
    }
  }
}
