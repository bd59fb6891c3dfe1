/**
 * Lists the directives that are shared by the whole cluster, and those that each node sets for itself but that should
 * be the same on all nodes (docs/SETTINGS.md). It also says which directives make a server part of a cluster.
 */
import { isLoopback } from '../base/address.ts';
import type { Config } from './config.ts';
import { DIRECTIVES } from './directives.ts';

/** Directives that restrict access to keys. A node that lacks one lets clients do what the other nodes forbid. */
export const GUARD_DIRECTIVES: readonly string[] = ['majority-keys', 'site-owner'];

const ENCODINGS = /^((hash|list|set|zset)-max-(listpack|intset)-\w+|stream-node-max-\w+|hll-sparse-max-bytes)$/;

/** Directives that all nodes share. A key's coordinator applies them, and a client can't choose the coordinator. */
export const CLUSTER_DIRECTIVES: readonly string[] = [
  ...GUARD_DIRECTIVES,
  ...['write-min-nodes', 'read-min-nodes', 'durable-writes', 'min-replicas-to-write', 'min-replicas-max-lag'],
  ...['notify-keyspace-events', 'cluster-coordinators', 'maxmemory-policy', 'lfu-log-factor', 'lfu-decay-time'],
  ...['tombstone-grace', 'expire-settle', 'expire-wait', 'max-siblings', 'acl-pubsub-default'],
  ...['stream-idmp-duration', 'stream-idmp-maxsize', 'locale-collate', 'shortest-doubles', 'colocate-auto'],
  ...DIRECTIVES.map(({ name }) => name).filter((name) => ENCODINGS.test(name)),
];

/** Directives that should be equal on all nodes, but may differ while an operator changes them node by node. */
export const ALIKE_DIRECTIVES: readonly string[] = [
  ...['cluster-n', 'cluster-r', 'cluster-w', 'cluster-enabled', 'databases', 'appendfsync', 'engine'],
  ...['proto-max-bulk-len', 'site-name', 'sentinel-master-name', 'cluster-commands', 'cluster-redirects'],
  'notify-keyspace-scope',
];

/** Returns true if the configuration mentions a cluster. */
export function isInCluster(config: Config): boolean {
  return (
    config.list('cluster-seeds').length > 0 ||
    config.num('cluster-port') > 0 ||
    config.bool('cluster-auto-join') ||
    config.bool('cluster-enabled')
  );
}

/**
 * Returns true if the configuration mentions a cluster or other sites. Only then does the node open its cluster bus.
 * Otherwise the node runs standalone, without any overhead for clustering.
 */
export function hasPeers(config: Config): boolean {
  return isInCluster(config) || config.list('site-seeds').length > 0;
}

/** Returns true if no other machine can reach the node's bus or its ports for clients. */
export function listensOnlyOnLoopback(config: Config): boolean {
  return config.list('bind').every((bind) => isLoopback(bind.replace(/^-/, '')));
}
