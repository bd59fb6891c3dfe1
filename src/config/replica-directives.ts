/** Maps Redis's replication directives (`min-replicas-*`, `tls-replication`) to their meaning in a Gramme cluster. */
import { GrammeError } from '../base/errors.ts';
import type { Log } from '../ports/log.ts';
import type { Config } from './config.ts';

export const WRITE_MIN_DIRECTIVES = ['write-min-nodes', 'min-replicas-to-write', 'min-replicas-max-lag'];

/** Returns the copies that `min-replicas-to-write` requires. That is one more, as Redis does not count the master. */
export function copiesAsked(config: Config): number {
  return config.num('min-replicas-max-lag') === 0 ? 1 : config.num('min-replicas-to-write') + 1;
}

/** The fewest nodes that must hold a write. */
export function writeMinOf(config: Config): number {
  return Math.max(config.num('write-min-nodes'), copiesAsked(config));
}

/**
 * Throws CONFIG if data would travel unencrypted in spite of `tls-replication`, and refuses such changes. It also
 * throws if the names of peers are expected to be checked.
 */
export function followReplicaDirectives(config: Config, hasPeers: boolean, log: Log): void {
  if (hasPeers && config.get('tls-expected-peer-name') !== '')
    throw new GrammeError(
      'CONFIG',
      "tls-expected-peer-name: nodes do not check the names in one another's certificates. Remove it, and use cluster-secret and a CA that signs only for these nodes",
    );
  const hasSites = config.list('site-seeds').length > 0;
  const checkTls = () => {
    if (!hasPeers || hasSites || config.bool('tls-cluster')) return null;
    return config.bool('tls-replication')
      ? 'copies travel between nodes, and only tls-cluster yes encrypts them'
      : null;
  };
  if (
    hasSites &&
    config.bool('tls-replication') &&
    !config.bool('tls-cluster') &&
    config.list('cluster-seeds').length > 0
  )
    log.warn({}, 'tls-replication encrypts between sites; within this site only tls-cluster yes does');
  const why = checkTls();
  if (why !== null) throw new GrammeError('CONFIG', `tls-replication yes: ${why}`);
  for (const name of ['tls-replication', 'tls-cluster']) config.onChange(name, checkTls);
}
