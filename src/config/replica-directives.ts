/** What Redis's directives about replicas promise, in the terms of a cluster of nodes. */
import { GrammeError } from '../base/errors.ts';
import type { Log } from '../ports/log.ts';
import type { Config } from './config.ts';

const MIN_REPLICAS = ['min-replicas-to-write', 'min-replicas-max-lag'];
export const WRITE_MIN_DIRECTIVES = ['write-min-nodes', ...MIN_REPLICAS];

/** Redis does not count the master. */
function copiesAsked(config: Config): number {
  return config.num('min-replicas-max-lag') === 0 ? 1 : config.num('min-replicas-to-write') + 1;
}

/** The fewest nodes that must hold a write. */
export function writeMinOf(config: Config): number {
  return Math.max(config.num('write-min-nodes'), copiesAsked(config));
}

/** Says where such a promise is not kept, now and after changes. Throws CONFIG if data would travel unencrypted. */
export function followReplicaDirectives(config: Config, hasPeers: boolean, log: Log): void {
  const checkTls = () =>
    hasPeers && config.bool('tls-replication') && !config.bool('tls-cluster')
      ? 'copies travel between nodes, and only tls-cluster yes encrypts them'
      : null;
  const why = checkTls();
  if (why !== null) throw new GrammeError('CONFIG', `tls-replication yes: ${why}`);
  config.onChange('tls-replication', checkTls);

  const checkCopies = () => {
    const [asked, most] = [copiesAsked(config), hasPeers ? config.num('cluster-n') : 1];
    if (asked > most)
      log.warn({ asked, most }, 'min-replicas-to-write asks for more copies than there are: writes go on with fewer');
  };
  checkCopies();
  for (const name of MIN_REPLICAS) config.onChange(name, checkCopies);
}
