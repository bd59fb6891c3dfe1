/**
 * Directives that describe the behaviour of the whole cluster: set at one node, they apply to all. With
 * `notify-keyspace-events` at one node only, keys that others coordinate would send no notifications. The limits of
 * encodings and the policy of eviction are those of the node that coordinates a key.
 */

import { TELL_SETTINGS } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Config } from '../../config/config.ts';
import type { Log } from '../../ports/log.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'rpc' | 'ring'>;

const SHARED = new RegExp(
  `^(${[
    'cluster-coordinators|majority-keys|site-owner|notify-keyspace-events',
    'maxmemory-policy|lfu-log-factor|lfu-decay-time',
    '(hash|list|set|zset)-max-(listpack|ziplist|intset)-\\w+|stream-node-max-\\w+|hll-sparse-max-bytes',
  ].join('|')})$`,
);
const TELL_MS = 2000;

export type Settings = readonly (readonly [name: string, value: string])[];

/** Takes the settings that other nodes send. */
export function listenForSettings(cluster: ClusterView, config: Config, log: Log): void {
  cluster.rpc.on(TELL_SETTINGS, (peer, r) => {
    const pairs: [string, string][] = [];
    for (let n = r.varint(); n > 0; n--) pairs.push([r.str(), r.str()]);
    const refused = config.set(
      pairs.filter(([name]) => SHARED.test(name)),
      true,
    );
    if (refused !== null) throw new Error(refused);
    log.info({ settings: pairs, from: peer.id.slice(0, 8) }, 'a member has changed settings of the cluster');
  });
}

/**
 * Tells all other members; null if there is nothing to tell. Resolves with the addresses of those that did not take it.
 */
export function broadcastSettings(cluster: ClusterView | null, settings: Settings): Promise<string[]> | null {
  const shared = settings.map(([name, value]) => [name.toLowerCase(), value]).filter(([name]) => SHARED.test(name));
  const others = (cluster?.ring.layout?.members ?? []).filter((m) => m.id !== cluster!.self);
  if (cluster === null || shared.length === 0 || others.length === 0) return null;
  const told = others.map((m) =>
    cluster.rpc
      .call(
        cluster.peers.get(m.id),
        TELL_SETTINGS,
        (w) => {
          w.varint(shared.length);
          for (const text of shared.flat()) w.str(text);
        },
        TELL_MS,
      )
      .then(
        () => [],
        () => [m.client],
      ),
  );
  return Promise.all(told).then((lists) => lists.flat());
}
