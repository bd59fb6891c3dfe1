/**
 * Finds the servers that `gramme import` copies together (a single server, or all masters of a Redis Cluster), and
 * tracks whether the copy is up to date with them.
 */
import { maxOf } from '../../base/lists.ts';
import { SLOTS, slotOf } from '../../ring/slots.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { type Address, infoFields, printProgress } from '../client/node-options.ts';
import { askForAllKeys, login } from './key-reader.ts';

export interface Source {
  address: Address;
  /** One flag for each slot, which is 1 if the source serves that slot. It is null if the source serves all slots. */
  slots: Uint8Array | null;
}

export function isOf({ slots }: Source, key: string): boolean {
  return slots === null || slots[slotOf(key)] === 1;
}

export const nameOf = ({ address }: Source): string => `${address.host}:${address.port}`;

/** Returns the server at this address, or all masters of its Redis Cluster. One node of Gramme serves all keys. */
export async function sourcesAt(address: Address): Promise<Source[]> {
  const server = await login(address);
  try {
    await refuseSentinel(server, address);
    const info = infoFields(String(await server.call('INFO', 'cluster').catch(() => '')));
    if (info['cluster_enabled'] !== '1' || (await askForAllKeys(server))) return [{ address, slots: null }];
    const masters = new Map<string, Source>();
    for (const range of (await server.call('CLUSTER', 'SLOTS')) as [number, number, Reply[]][]) {
      const [first, last, [host, port]] = range;
      // A node that does not know its own address reports an empty host.
      const found = { ...address, host: String(host ?? '') || address.host, port: Number(port) };
      const name = `${found.host}:${found.port}`;
      const source = masters.get(name) ?? { address: found, slots: new Uint8Array(SLOTS) };
      masters.set(name, source);
      source.slots!.fill(1, first, last + 1);
    }
    return [...masters.values()];
  } finally {
    server.close();
  }
}

/** Throws if the server is a Sentinel, which has no keys, and would otherwise look like an empty source. */
async function refuseSentinel(server: ToolConnection, { host, port }: Address): Promise<void> {
  const info = infoFields(String(await server.call('INFO', 'server').catch(() => '')));
  if ((info['redis_mode'] ?? info['server_mode']) === 'sentinel')
    throw new Error(
      `${host}:${port} is a Sentinel, which has no keys: name the primary, whose address SENTINEL GET-MASTER-ADDR-BY-NAME gives`,
    );
}

/** True if the source is a node of Gramme. */
export async function isGramme({ address }: Source): Promise<boolean> {
  const server = await login(address);
  return askForAllKeys(server).finally(() => server.close());
}

/** The copy becomes up to date only by a confirmation that is at most this many ms old. */
const FRESH_MS = 2000;
/** The copy no longer counts as up to date when a source was last confirmed this many ms ago. */
const STALE_MS = 5000;
const LOOK_MS = 500;

/** Knows how far the sources have been copied, reports when all are up to date, and stops them together. */
export class Followers {
  isStopped = false;
  /** The writers that copy the sources. Their failures are counted in the message that the copy is up to date. */
  readonly writers: { readonly failed: number }[] = [];
  private isUpToDate = false;
  private readonly sources: readonly Source[];
  /**
   * The time since which each responding source has been caught up, and the time up to which all its changes have been
   * copied. Both are times of `performance.now`.
   */
  private readonly copied = new Map<Source, { since: number; upTo: number }>();
  private readonly stopListeners: (() => void)[] = [];

  constructor(sources: readonly Source[]) {
    this.sources = sources;
  }

  /**
   * Registers a source that has been copied, and whose changes are followed from now on.
   * @param end called to stop following
   */
  add(end: () => void): void {
    if (this.stopListeners.length === 0) {
      process.once('SIGINT', () => this.stop());
      setInterval(() => this.dropStaleSources(), LOOK_MS).unref();
    }
    this.stopListeners.push(end);
    if (this.isStopped) end();
  }

  /** Records that everything which the source had at the time `askedAt` has been copied. */
  onCaughtUp(source: Source, askedAt: number): void {
    const { copied } = this;
    if (!this.isUpToDate && performance.now() - askedAt > FRESH_MS) return;
    copied.set(source, { since: copied.get(source)?.since ?? askedAt, upTo: askedAt });
    if (this.isUpToDate || this.isStopped || copied.size < this.sources.length) return;
    // The other sources may have fallen silent while this one caught up, so all must be confirmed for a common time.
    const last = maxOf([...copied.values()].map(({ since }) => since));
    if ([...copied.values()].some(({ upTo }) => upTo < last)) return;
    this.isUpToDate = true;
    const failed = this.writers.reduce((sum, writer) => sum + writer.failed, 0);
    printProgress(
      failed === 0
        ? 'up to date: programs may be moved now, and changes are copied until you press ^C'
        : `up to date, but ${failed} keys or changes have failed: move no program that needs them. Changes are copied until you press ^C`,
    );
  }

  /** Records that a source can't be followed at the moment. */
  onSourceLost(source: Source): void {
    this.copied.delete(source);
    if (this.isUpToDate && !this.isStopped)
      printProgress(`behind ${nameOf(source)}, which is silent or too fast: don't move programs now`);
    this.isUpToDate = false;
  }

  private dropStaleSources(): void {
    for (const [source, { upTo }] of this.copied) if (performance.now() - upTo > STALE_MS) this.onSourceLost(source);
  }

  stop(): void {
    this.isStopped = true;
    for (const end of this.stopListeners) end();
  }
}
