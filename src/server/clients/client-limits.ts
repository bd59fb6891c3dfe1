/**
 * Closes the clients whose buffers exceed `client-output-buffer-limit` or `maxmemory-clients`. The same pass over all
 * clients takes the figures about them that `INFO` shows, so that `INFO` needs no such pass of its own.
 *
 * A long message that many subscribers have yet to be sent exists once, and so counts once towards `maxmemory-clients`.
 */

import { BEAT_MS } from '../../background/metronome.ts';
import { sumOf } from '../../base/lists.ts';
import type { Client } from '../../connection/client.ts';
import { isTooSlow } from '../../connection/output-limit.ts';
import type { ClientCensus, Server } from '../../services/context.ts';
import type { Output } from '../execution/output.ts';

/** A client counts as active for this many ms after it has sent or received data. */
const ACTIVE_MS = 512;
/** The limits are checked ahead of time when this share of `maxmemory-clients` has been read or written. */
const TRAFFIC_SHARE = 1 / 4;
/** Less traffic than this many bytes never leads to an early check, however low the limit is. */
const LEAST_TRAFFIC_BYTES = 8 * 1024 * 1024;

/**
 * A closed socket gives up its buffers only in a later turn of the event loop, and they then need a collection
 * (`background/reclaimer`). After an eviction of this many bytes, no command begins until both can have happened.
 */
const LARGE_EVICTION_BYTES = 16 * 1024 * 1024;
const RECLAIM_MS = 2 * BEAT_MS;

/** A client's memory at the moment of a check. An I/O thread goes on writing meanwhile. */
interface Usage {
  readonly client: Client;
  readonly bytes: number;
  /** The part of `bytes` that is not in shared buffers. */
  readonly ownBytes: number;
}

export class ClientLimits implements ClientCensus {
  /** The limit for the memory of all clients together, in bytes (`maxmemory-clients`). */
  maxBytes = Number.POSITIVE_INFINITY;
  bytes = 0;
  active = 0;
  largestInput = 0;
  largestOutput = 0;
  /** The bytes that had been read and written in all at the last check. */
  private checkedTraffic = 0;
  /** During a check, the number of unfinished writes from each shared buffer. */
  private readonly writesFrom = new Map<Buffer, number>();
  private readonly server: Server;
  private readonly output: Output;

  constructor(server: Server, output: Output) {
    this.output = output;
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
    const usages: Usage[] = [];
    for (const client of server.clients.values()) {
      const unsent = client.unsentBytes;
      if (isTooSlow(client, config, now)) {
        stats.outputLimitDisconnections++;
        log.warn({ client: client.id, bytes: unsent }, 'closing a client that reached client-output-buffer-limit');
        server.closeClient(client, false);
        continue;
      }
      const { bytes } = client;
      const ownBytes = client.output.sharedWrites === null ? bytes : Math.max(0, bytes - this.countShared(client));
      this.bytes += ownBytes;
      if (bytes > 0 && !client.noEvict) usages.push({ client, bytes, ownBytes });
      this.largestInput = Math.max(this.largestInput, client.input.unreadBytes);
      this.largestOutput = Math.max(this.largestOutput, unsent);
      if (now - client.lastMs < ACTIVE_MS) this.active++;
    }
    if (this.bytes > this.maxBytes) this.evictLargest(usages);
    this.writesFrom.clear();
  }

  /** Counts each shared buffer that the client's socket still needs, unless it is counted. Returns their unsent bytes. */
  private countShared({ output, netOut, connection }: Client): number {
    const sent = netOut - connection.pending();
    const writes = output.sharedWrites!.filter(({ end }) => end > sent);
    output.sharedWrites = writes.length > 0 ? writes : null;
    for (const { buf } of writes) {
      const others = this.writesFrom.get(buf) ?? 0;
      if (others === 0) this.bytes += buf.length;
      this.writesFrom.set(buf, others + 1);
    }
    return sumOf(writes, ({ buf }) => buf.length);
  }

  private evictLargest(usages: Usage[]): void {
    const { server, writesFrom } = this;
    const before = this.bytes;
    for (const { client, bytes, ownBytes } of usages.sort((a, b) => b.bytes - a.bytes)) {
      if (this.bytes <= this.maxBytes) break;
      this.bytes -= ownBytes;
      for (const { buf } of client.output.sharedWrites ?? []) {
        writesFrom.set(buf, writesFrom.get(buf)! - 1);
        if (writesFrom.get(buf) === 0) this.bytes -= buf.length;
      }
      server.stats.evictedClients++;
      server.log.warn(
        { client: client.id, bytes },
        'closing the client with the largest buffers, because all clients together exceed maxmemory-clients',
      );
      server.closeClient(client, false);
    }
    if (before - this.bytes >= LARGE_EVICTION_BYTES && !this.output.awaitsMemory) this.awaitMemory();
  }

  private awaitMemory(): void {
    const { output } = this;
    output.awaitsMemory = true;
    this.server.timers.after(RECLAIM_MS, () => {
      output.awaitsMemory = false;
      output.wake();
    });
  }
}
