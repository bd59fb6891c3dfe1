/**
 * The prefixes of the clients that use client-side caching in broadcasting mode. A key's prefixes are found with one
 * lookup for each length that a prefix has, so a write does not get slower with prefixes that it does not match.
 */
import { NameTally } from '../../base/name-tally.ts';
import type { Client } from '../../connection/client.ts';

/** The memory that a client's prefix takes beside its text, in bytes. */
const PREFIX_BYTES = 300;

export function bytesOfPrefixes(prefixes: Iterable<string>): number {
  let bytes = 0;
  for (const prefix of prefixes) bytes += PREFIX_BYTES + prefix.length;
  return bytes;
}

export class Prefixes {
  private readonly clients = new Map<string, Set<Client>>();
  /** The number of prefixes of each length. */
  private readonly lengths = new NameTally<number>();

  get size(): number {
    return this.clients.size;
  }

  add(prefix: string, client: Client): void {
    const clients = this.clients.get(prefix);
    if (clients !== undefined) clients.add(client);
    else {
      this.clients.set(prefix, new Set([client]));
      this.lengths.add(prefix.length, 1);
    }
  }

  delete(prefix: string, client: Client): void {
    const clients = this.clients.get(prefix)!;
    clients.delete(client);
    if (clients.size > 0) return;
    this.clients.delete(prefix);
    this.lengths.add(prefix.length, -1);
  }

  clientsOf(prefix: string): ReadonlySet<Client> {
    return this.clients.get(prefix)!;
  }

  /** Returns the prefixes with which the key begins. */
  of(key: string): string[] {
    const found: string[] = [];
    for (const length of this.lengths.names())
      if (length <= key.length && this.clients.has(key.slice(0, length))) found.push(key.slice(0, length));
    return found;
  }
}
