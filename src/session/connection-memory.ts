/**
 * Counts and limits the heap memory that connections hold between commands: subscriptions, watched keys, queued
 * commands, the keys of blocking commands, prefixes of client-side caching, and names. None of that can move to disk.
 *
 * A command calls `mustFit` before it changes anything, and the structure that grows or shrinks calls `add`. Whatever a
 * client still holds is released when its connection ends.
 */
import { outOfMemory } from '../base/errors.ts';
import type { Client } from './client.ts';

/** A connection may always hold this many bytes, so that one greedy client does not make all others fail. */
const FREE_BYTES = 8 * 1024;

const WHAT = 'the subscriptions, watched keys, blocked keys and queued commands of all clients';

export class ConnectionMemory {
  /** The most that all connections may hold together, in bytes. */
  limit = Number.POSITIVE_INFINITY;
  /** What all connections hold, in bytes. It includes this node's copy of the other nodes' subscriptions. */
  bytes = 0;

  /** Throws `-OOM` if the client may not hold `bytes` more. */
  mustFit(client: Client, bytes: number): void {
    if (bytes > 0 && this.bytes + bytes > this.limit && client.stateBytes + bytes > FREE_BYTES)
      throw outOfMemory(WHAT, this.limit, 'see tot-mem in CLIENT LIST');
  }

  /** Counts memory that a client has taken, or has given back if `bytes` is negative. */
  add(client: Client, bytes: number): void {
    if (client.isClosed || client.origin !== 'connection') return;
    client.stateBytes += bytes;
    this.bytes += bytes;
  }

  /** Counts the change from one of a client's names to another. Throws `-OOM` if the new name does not fit. */
  rename(client: Client, from: string, to: string): string {
    this.mustFit(client, to.length - from.length);
    this.add(client, to.length - from.length);
    return to;
  }

  onClientGone(client: Client): void {
    this.bytes -= client.stateBytes;
    client.stateBytes = 0;
  }
}
