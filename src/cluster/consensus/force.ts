/**
 * Recovers a key group whose majority is lost for good (`DYNAMO GROUPS FORCE`). This bypasses consensus and can lose
 * acknowledged writes, so only an operator begins it.
 */
import { ReplyError } from '../../base/errors.ts';
import type { GroupDeps } from './deps.ts';
import type { Group } from './group.ts';
import * as q from './questions.ts';

/**
 * A forced configuration skips between this many and twice this many numbers, so that it outranks any configuration
 * that the lost voters may have begun.
 */
const SKIPPED_CONFIGURATIONS = 1000;

/**
 * Forces a new configuration after a group has lost its majority for good. The reachable voter with the most recent
 * log becomes the only voter, until it has copied the keys to the home replicas. Resolves with that node's id.
 */
export async function forceGroup(deps: GroupDeps, group: Group): Promise<string> {
  const { peers, rpc } = deps;
  const { log } = group;
  if (log.head.configuration.n === 0)
    throw new ReplyError(
      'ERR the group has no voters yet, so nothing is forced: it is founded when all members are up',
    );
  const ids = log.head.configuration.voters.map(({ id }) => id).filter((id) => peers.isHealthy(id));
  const reports = await Promise.all(ids.map(async (id) => ({ id, ...(await group.copies.reportFrom(id)) })));
  const voters = reports.filter(({ id, disk }) => log.hasVote(id, disk));
  if (voters.length >= log.majority || peers.isHealthy(group.holderId))
    throw new ReplyError('ERR the group has a majority, so nothing is forced');
  const [best] = voters.sort(
    (a, b) => b.configurationNumber - a.configurationNumber || b.ballot - a.ballot || b.last - a.last,
  );
  // A node that is neither a voter nor a home replica hands the keys off again while it collects them.
  const homes = deps.ring.homes(group.partition);
  const home = homes.find((id) => peers.isHealthy(id));
  if (best === undefined && home !== undefined && !homes.includes(peers.self))
    throw new ReplyError(`ERR no voter is left, so force the group at a node that holds its keys, such as ${home}`);
  if (best === undefined || best.id === peers.self) await forceHere(deps, group);
  else await q.askGroup(rpc, peers.get(best.id), group.name, q.FORCE, 60_000);
  return best?.id ?? peers.self;
}

/** Collects the group's keys from the reachable nodes, and makes this node the only voter. */
export async function forceHere(deps: GroupDeps, group: Group): Promise<void> {
  const { peers, ring, random, store } = deps;
  const { log, copies, partition } = group;
  const ids = new Set([...log.head.configuration.voters.map(({ id }) => id), ...ring.homes(partition)]);
  for (const id of ids) if (id !== peers.self && peers.isHealthy(id)) await copies.takeFrom(peers.get(id));
  await store.syncJournal();
  const { configuration, disk } = log.head;
  const n = configuration.n + Math.floor(SKIPPED_CONFIGURATIONS * (1 + random.next()));
  deps.log.warn(
    { group: group.name, term: n },
    'an operator has forced a new configuration of a key group, with this node as its only voter: acknowledged writes may be missing',
  );
  log.forceConfiguration({ n, voters: [{ id: peers.self, disk }], list: configuration.list });
  group.advance();
  await group.whenSaved();
}
