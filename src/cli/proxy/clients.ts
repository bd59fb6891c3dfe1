/** All clients of the proxy, and the limit on the memory that they hold together. */
import type { Client } from './client-front.ts';

/** All clients are counted anew this often, in ms, because a reply that is not yet whole grows without any notice. */
const RECOUNT_MS = 50;

export class Clients {
  readonly all = new Set<Client>();
  /** The sum of `Client.counted`. */
  bytes = 0;
  private isEnforcing = false;
  private onEmpty = () => {};
  private readonly maxBytes: number;

  constructor(maxBytes: number) {
    this.maxBytes = maxBytes;
    setInterval(() => this.enforce(), RECOUNT_MS).unref();
  }

  remove(client: Client): void {
    this.all.delete(client);
    this.bytes -= client.counted;
    client.counted = 0;
    if (this.all.size === 0) this.onEmpty();
  }

  grow(bytes: number): void {
    this.bytes += bytes;
    if (this.bytes > this.maxBytes) this.enforce();
  }

  /** Closes the largest clients until the others fit. */
  private enforce(): void {
    if (this.isEnforcing) return;
    for (const client of this.all) this.bytes += client.recount();
    if (this.bytes <= this.maxBytes) return;
    this.isEnforcing = true;
    for (const client of [...this.all].sort((a, b) => b.counted - a.counted)) {
      if (this.bytes <= this.maxBytes) break;
      client.expel('memory');
      const growth = client.recount();
      this.bytes += growth;
    }
    this.isEnforcing = false;
  }

  /** Resolves when no client is left, or after this many ms. */
  emptied(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, this.all.size === 0 ? 0 : timeoutMs);
      this.onEmpty = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }
}
