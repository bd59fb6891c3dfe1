/**
 * A client with a local cache that `CLIENT TRACKING` invalidates. It uses two connections, as Redis's documentation
 * describes. A key counts as cached while it is being read, so an invalidation that overtakes the reply still applies.
 */

import type { Machine, SimCluster } from '../cluster.ts';
import type { Reply, SimClient } from '../world/client.ts';

const TIMEOUT_MS = 8000;

export class CachingClient {
  readonly machine: Machine;
  /** What it has of each key. */
  readonly kept = new Map<string, Reply>();
  private readonly underWay = new Map<string, { spoilt: boolean }>();
  private readonly cluster: SimCluster;
  private reader: SimClient | null = null;
  hits = 0;

  constructor(cluster: SimCluster, machine: Machine) {
    this.cluster = cluster;
    this.machine = machine;
  }

  /** Without both connections it can't rely on anything that it keeps. */
  private reset(): void {
    this.reader = null;
    this.hear(null);
  }

  private async connect(): Promise<SimClient | null> {
    const { address } = this.machine;
    const [listener, reader] = [this.cluster.client(), this.cluster.client()];
    const id = await listener.call(address, ['CLIENT', 'ID'], TIMEOUT_MS);
    await listener.call(address, ['SUBSCRIBE', '__redis__:invalidate'], TIMEOUT_MS);
    if (id.kind !== 'ok') return null;
    listener.onMessage = (message) => this.hear((message as Reply[])[2] as string[] | null);
    let isLost = false;
    listener.onLost = reader.onLost = () => {
      isLost = true;
      listener.drop();
      reader.drop();
      if (this.reader === reader) this.reset();
    };
    const tracking = ['CLIENT', 'TRACKING', 'ON', 'REDIRECT', String(id.reply)];
    const outcome = await reader.call(address, tracking, TIMEOUT_MS);
    return outcome.kind === 'ok' && !isLost ? reader : null;
  }

  private hear(keys: readonly string[] | null): void {
    for (const key of keys ?? [...this.kept.keys(), ...this.underWay.keys()]) {
      this.kept.delete(key);
      const read = this.underWay.get(key);
      if (read !== undefined) read.spoilt = true;
    }
  }

  /** Undefined when it can't be read. */
  async read(key: string, args: readonly string[]): Promise<Reply | undefined> {
    const known = this.kept.get(key);
    if (known !== undefined) {
      this.hits++;
      return known;
    }
    this.reader ??= await this.connect();
    const { reader } = this;
    if (reader === null) return undefined;
    const read = { spoilt: false };
    this.underWay.set(key, read);
    const outcome = await reader.call(this.machine.address, args, TIMEOUT_MS);
    this.underWay.delete(key);
    if (outcome.kind !== 'ok') {
      reader.onLost();
      return undefined;
    }
    if (!read.spoilt && this.reader === reader) this.kept.set(key, outcome.reply);
    return outcome.reply;
  }
}
