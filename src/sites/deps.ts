/** The options and dependencies that the classes in `src/sites` share. */
import type { Cluster } from '../cluster/cluster.ts';
import type { AddressOptions } from '../cluster/discovery/own-address.ts';
import type { BasicPorts } from '../ports/clock.ts';
import type { TlsOptions, Transport } from '../ports/transport.ts';
import type { Store } from '../store/store.ts';

export interface SiteOptions {
  name: string;
  seeds: readonly string[];
  port: number;
  address: AddressOptions;
  tls: TlsOptions | null;
}

/** The operations that replication between sites needs from the server. */
export interface SiteServer {
  /** Schedules the server's end-of-tick work, such as sending replicated writes to peers. */
  wake(): void;
  adoptFloors(floors: readonly number[], by: string): Promise<void>;
  /**
   * Returns the latest change of each library of functions, search index and alias, whose value is null if it was
   * deleted. The name of an index or alias begins with its database's index and a space, which no library's name has.
   */
  definitions(): [name: string, change: { readonly timestamp: number; readonly value: string | null }][];
}

export interface SiteDeps extends BasicPorts {
  cluster: Cluster;
  store: Store;
  server: SiteServer;
  transport: Transport;
  options: SiteOptions;
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
