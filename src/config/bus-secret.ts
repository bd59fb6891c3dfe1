/**
 * Keeps a cluster bus that other machines can reach from being open to all of them. A node that joins gets the keys and
 * needs no user's password, so only `cluster-secret` protects the bus.
 */
import { GrammeError } from '../base/errors.ts';
import { hasPeers, listensOnlyOnLoopback } from './cluster-directives.ts';
import type { Config } from './config.ts';

const NEEDS_SECRET =
  'the cluster bus listens beyond loopback, so it needs cluster-secret: without it, anyone who reaches the bus port could read and change all keys. Give all nodes the same secret, such as one from openssl rand -hex 24';

/** Throws CONFIG if the bus needs a secret and has none, and makes `CONFIG SET` refuse to remove the secret. */
export function requireBusSecret(config: Config): void {
  if (!hasPeers(config) || listensOnlyOnLoopback(config)) return;
  const refusal = () => (config.get('cluster-secret') === '' ? NEEDS_SECRET : null);
  if (refusal() !== null) throw new GrammeError('CONFIG', NEEDS_SECRET);
  config.onChange('cluster-secret', refusal);
}
