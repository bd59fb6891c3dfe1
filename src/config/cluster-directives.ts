/** Which directives belong to a cluster, and which belong to a node but should be the same on all (docs/SETTINGS.md). */
import { DIRECTIVES } from './directives.ts';

/** A node that lacks one of these lets clients do what the others forbid. */
export const GUARD_DIRECTIVES: readonly string[] = ['majority-keys', 'site-owner'];

const ENCODINGS = /^((hash|list|set|zset)-max-(listpack|intset)-\w+|stream-node-max-\w+|hll-sparse-max-bytes)$/;

/** The node that coordinates a key applies them, so a client can't tell whose value it will meet. */
export const CLUSTER_DIRECTIVES: readonly string[] = [
  ...GUARD_DIRECTIVES,
  ...['write-min-nodes', 'read-min-nodes', 'durable-writes', 'min-replicas-to-write', 'min-replicas-max-lag'],
  ...['notify-keyspace-events', 'cluster-coordinators', 'maxmemory-policy', 'lfu-log-factor', 'lfu-decay-time'],
  ...['tombstone-grace', 'expire-settle', 'expire-wait', 'max-siblings', 'acl-pubsub-default'],
  ...['stream-idmp-duration', 'stream-idmp-maxsize', 'locale-collate', 'shortest-doubles'],
  ...DIRECTIVES.map(({ name }) => name).filter((name) => ENCODINGS.test(name)),
];

/** They differ for a while when an operator changes them node by node. */
export const ALIKE_DIRECTIVES: readonly string[] = [
  ...['cluster-n', 'cluster-r', 'cluster-w', 'cluster-enabled', 'databases', 'appendfsync', 'engine'],
  ...['proto-max-bulk-len', 'site-name', 'sentinel-master-name', 'cluster-commands', 'cluster-redirects'],
];

/** Of the cluster's directives, a node of 0.4.0 takes these from another. */
export function isSharedByOldRelease(name: string): boolean {
  return ENCODINGS.test(name) || /^(majority-keys|site-owner|notify-.*|cluster-.*|maxmemory-.*|lfu-.*)$/.test(name);
}
