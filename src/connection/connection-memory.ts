/**
 * Divides one `Budget` among the connections, for what they hold between commands: subscriptions, watched keys, queued
 * commands, the keys of blocking commands, prefixes of client-side caching, and names. Whatever a client still holds is
 * released when its connection ends.
 */
import { Budget } from '../base/budget.ts';
import { outOfMemory } from '../base/errors.ts';
import type { Client } from './client.ts';

/** A connection may always hold this many bytes, so that one greedy client does not make all others fail. */
const FREE_BYTES = 8 * 1024;

const WHAT = 'the subscriptions, watched keys, blocked keys and queued commands of all clients';

export class ConnectionMemory {
  /** What all connections hold. It includes this node's copy of the other nodes' subscriptions. */
  readonly budget = new Budget(outOfMemory(WHAT, 'see tot-mem in CLIENT LIST'));

  /** Throws `-OOM` if the client may not hold `bytes` more. */
  mustFit(client: Client, bytes: number): void {
    if (client.stateBytes + bytes > FREE_BYTES) this.budget.mustFit(bytes);
  }

  /** Counts memory that a client has taken, or has given back if `bytes` is negative. */
  add(client: Client, bytes: number): void {
    if (client.isClosed || client.origin !== 'connection') return;
    client.stateBytes += bytes;
    this.budget.add(bytes);
  }

  /** Counts the change from one of a client's names to another. Throws `-OOM` if the new name does not fit. */
  rename(client: Client, from: string, to: string): string {
    this.mustFit(client, to.length - from.length);
    this.add(client, to.length - from.length);
    return to;
  }

  onClientGone(client: Client): void {
    this.budget.add(-client.stateBytes);
    client.stateBytes = 0;
  }
}
