/** The servers that `gramme import` copies together: a single one, or all masters of a Redis Cluster. */
import { SLOTS, slotOf } from '../ring/slots.ts';
import type { Reply } from './connection.ts';
import { askForAllKeys, login } from './key-reader.ts';
import { type Address, infoFields, tell } from './target.ts';

export interface Source {
  address: Address;
  /** The slots that it serves, as flags; null for all. */
  slots: Uint8Array | null;
}

export function isOf({ slots }: Source, key: string): boolean {
  return slots === null || slots[slotOf(key)] === 1;
}

export const nameOf = ({ address }: Source): string => `${address.host}:${address.port}`;

/** The server at this address, or all masters of its cluster. A node of Gramme answers for all others. */
export async function sourcesAt(address: Address): Promise<Source[]> {
  const server = await login(address);
  try {
    const info = infoFields(String(await server.call('INFO', 'cluster').catch(() => '')));
    if (info['cluster_enabled'] !== '1' || (await askForAllKeys(server))) return [{ address, slots: null }];
    const masters = new Map<string, Source>();
    for (const range of (await server.call('CLUSTER', 'SLOTS')) as [number, number, Reply[]][]) {
      const [first, last, [host, port]] = range;
      // a node that does not know its own address leaves it out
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

/** Counts the sources that are being followed, reports when all are up to date, and stops them together. */
export class Followers {
  isStopped = false;
  private behind: number;
  private readonly ends: (() => void)[] = [];

  constructor(count: number) {
    this.behind = count;
  }

  /** A source has been copied, and its changes are followed from now on. @param end called to stop following */
  add(end: () => void): void {
    if (this.ends.length === 0) process.once('SIGINT', () => this.stop());
    this.ends.push(end);
    if (this.isStopped) end();
  }

  /** A source is up to date. */
  catchUp(): void {
    if (--this.behind === 0) tell('up to date: programs may be moved now, and changes are copied until you press ^C');
  }

  stop(): void {
    this.isStopped = true;
    for (const end of this.ends) end();
  }
}
