/**
 * Examines the data directory of a node whose configuration names no peers. The data may belong to a cluster all the
 * same, because a member was started without its file. Such a node would serve old values without the cluster's
 * password, and give out locks that the cluster has given, so it does not start.
 */
import { GrammeError } from '../base/errors.ts';
import { Ring } from '../cluster/membership/ring-state.ts';
import type { Config } from '../config/config.ts';
import type { Engine } from '../ports/engine.ts';
import { originalNodeId } from '../store/identity.ts';
import type { Store } from '../store/store.ts';
import { expectNoSites } from './site-options.ts';

const IS_MEMBER =
  "this data belongs to a member of a cluster: start the server with that member's configuration. To read its keys without the cluster, use gramme recover";
const LACKS_KEYS = 'it runs alone on the data of one member of a larger cluster, and lacks keys';

/** Rejects if the data belongs to a cluster of several members, or is linked with other sites. It changes nothing. */
export async function checkLoneData(engine: Engine, config: Config): Promise<void> {
  await expectNoSites(engine);
  const nodeId = await originalNodeId(engine);
  const ring = await Ring.load(engine, config.num('cluster-n'));
  if (nodeId !== null && ring.isMember(nodeId) && ring.members.length > 1) throw new GrammeError('CONFIG', IS_MEMBER);
}

/** Resolves with a reason if the data is that of a node which has not held every partition, and otherwise with null. */
export async function whyLoneDataIsIncomplete({ engine, identity }: Store, config: Config): Promise<string | null> {
  const ring = await Ring.load(engine, config.num('cluster-n'));
  for (let p = 0; p < ring.partitions; p++) if (!ring.homes(p).includes(identity.nodeId)) return LACKS_KEYS;
  return null;
}
