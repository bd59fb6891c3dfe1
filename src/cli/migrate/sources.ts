/** Finds the servers that hold a source's keys: a single server, or all masters of a Redis Cluster. */
import { SLOTS, slotOf } from '../../ring/slots.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { type Address, CONNECT_MS, infoFields, listOf, pairs } from '../client/node-options.ts';
import { askForAllKeys, withLogin } from '../copy/key-reader.ts';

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
export function sourcesAt(address: Address): Promise<Source[]> {
  return withLogin(address, async (server) => {
    await refuseSentinel(server, address);
    const info = infoFields(String(await server.call('INFO', 'cluster').catch(() => '')));
    if (server.failure !== null) throw server.failure;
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
  });
}

/** Throws if the server is a Sentinel, which has no keys, and would otherwise look like an empty source. */
async function refuseSentinel(server: ToolConnection, { host, port }: Address): Promise<void> {
  const info = infoFields(String(await server.call('INFO', 'server').catch(() => '')));
  if ((info['redis_mode'] ?? info['server_mode']) === 'sentinel')
    throw new Error(
      `${host}:${port} is a Sentinel, which has no keys: name the primary, whose address SENTINEL GET-MASTER-ADDR-BY-NAME gives`,
    );
}

export const isGramme = ({ address }: Source): Promise<boolean> => withLogin(address, askForAllKeys);

/** Returns the id of the server's process, or null if the user may not see it. */
export async function runIdOf(server: ToolConnection): Promise<string | null> {
  const info = await server.call('INFO', 'server').catch((error) => (server.failure ? Promise.reject(error) : ''));
  return infoFields(String(info))['run_id'] ?? null;
}

/** Returns ids that a server shares with its primary, its replicas or its Gramme cluster, and closes the connection. */
export async function identitiesOf(server: ToolConnection): Promise<string[]> {
  const ask = (...args: string[]) => server.ask(CONNECT_MS, args).catch(() => null);
  const { run_id, master_replid, gramme_version } = infoFields(String(await ask('INFO')));
  const ring = gramme_version === undefined ? null : await ask('DYNAMO', 'RING');
  server.close();
  const members = ring === null ? [] : listOf(pairs(ring)['nodes']).map(({ id, address }) => `${id} ${address}`);
  return [run_id, master_replid, ...members].filter((id) => id !== undefined);
}

/** Returns true if the slots belong to the same servers in both lists. */
export function areSame(a: readonly Source[], b: readonly Source[]): boolean {
  const isSame = (x: Source, y: Source) => nameOf(x) === nameOf(y) && String(x.slots) === String(y.slots);
  return a.length === b.length && a.every((x) => b.some((y) => isSame(x, y)));
}
