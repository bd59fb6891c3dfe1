/**
 * Founds a key group: one of its home replicas begins a first configuration, with itself as the only voter. That
 * configuration serves no commands, and ends once the home replicas have the keys. No other node can found the group
 * too, because a survey shows that all members have the same ring layout and know of no later configuration.
 *
 * The first configuration's number is the time in ms. A group thus outranks an earlier group of the same name, which
 * was removed or has lost all its logs, and whose log may come back with a restored volume.
 */
import type { Surroundings } from './coordinator.ts';
import type { GroupDeps } from './deps.ts';
import type { Voter } from './protocol.ts';

/** Returns true if the group needs a first configuration, and this node is the one to begin it. */
export function mustFound(deps: GroupDeps, group: Surroundings): boolean {
  const { log, partition } = group;
  const isDue = log.head.configuration.n === 0 || hasLostFounder(deps, group);
  return isDue && deps.ring.homes(partition).toSorted()[0] === log.self;
}

/**
 * Returns true if the founder has lost its log or left the cluster, during the move that adds the group. The group
 * serves no client before that move ends, so it is safe to found it again.
 */
function hasLostFounder({ ring, listChanges }: GroupDeps, group: Surroundings): boolean {
  const { list, voters } = group.log.head.configuration;
  const isLost = ({ id, disk }: Voter) => !ring.isOwner(id) || ![0, disk].includes(group.diskOf(id));
  return listChanges.isHandingOver && list === 0 && voters.every(isLost);
}

export async function found({ clock }: GroupDeps, { log, copies }: Surroundings): Promise<void> {
  const known = log.head.configuration.n;
  const reports = await copies.survey();
  // A lost founder may have begun one more configuration, which must not rival this one.
  const n = known > 0 ? known + 2 : 1 + Math.floor(clock.now());
  if (reports?.every(({ configurationNumber }) => configurationNumber <= known) && log.head.configuration.n === known)
    log.beginConfiguration({ n, voters: [{ id: log.self, disk: log.head.disk }], list: 0 });
}
