/**
 * Implements `DYNAMO GROUPS` (docs/GROUPS.md). It lists the state of each key group, describes the colocated set,
 * and can force a new configuration on a group that has lost its majority.
 * `group-changes.ts` has the forms that change the list.
 */

import { ReplyError } from '../../base/errors.ts';
import { type GroupStatus, groupStatuses } from '../../cluster/group-status.ts';
import { bytesOf } from '../../config/file-text.ts';
import type { Server } from '../../services/context.ts';
import { whoIs } from '../core/client-line.ts';
import type { CommandContext } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { beginChange, planChange, showChange } from './group-changes.ts';
import { dynamoCommand, mayCommit } from './ring.ts';

const MAY_NOT_FORCE = new ReplyError("NOPERM only a user who may run 'dynamo|commit' can force a group");
const NO_SUCH_GROUP = new ReplyError('ERR no group has that name: DYNAMO GROUPS lists them');
const NO_LOG = new ReplyError('ERR this node has no peers, so its groups have no voters and nothing is forced');
const NOT_IN_TRANSACTION = new ReplyError('ERR DYNAMO GROUPS FORCE is not allowed in a transaction');

/**
 * Returns the status of each key group. A single node has no logs and counts as the only voter, unless its data is that
 * of a cluster's member.
 */
export function groupsOf(server: Server): GroupStatus[] {
  if (server.routing !== null) return groupStatuses(server.routing.cluster, server.keys.groups);
  const serves = server.whyIncomplete === null;
  return server.keys.groups.list.map((declared) => ({
    ...declared,
    state: serves ? 'serving' : 'no-majority',
    voters: serves ? [{ id: server.nodeId, state: 'up', hangs: '' }] : [],
    coordinator: serves ? server.nodeId : '',
    ...{ hasMajority: serves, votersAreHomes: serves, isVoter: serves },
    ...{ configuration: 0, ballots: 0, isMoving: false, isCatchingUp: false, isFed: false, hasLostWrites: false },
  }));
}

function list({ out, server }: CommandContext): void {
  const rows = groupsOf(server).map((group) => ({
    name: group.name,
    prefixes: group.prefixes.map((prefix) => prefix || '*'),
    slot: group.slot,
    state: group.state,
    term: group.configuration,
    voters: group.voters,
    coordinator: group.coordinator,
    majority: Number(group.hasMajority),
    'voters-are-homes': Number(group.votersAreHomes),
    ballots: group.ballots,
    fed: Number(group.isFed),
    'lost-writes': Number(group.hasLostWrites),
  }));
  replyValue(out, rows);
}

function colocated({ out, server, keys }: CommandContext): void {
  const colocator = server.routing?.cluster.colocator;
  const [size, wanted] = [colocator?.size, colocator?.leftToOperator];
  replyValue(out, {
    prefixes: keys.groups.colocation.prefixes.map(bytesOf),
    slot: keys.groups.commonSlot,
    keys: size?.keys ?? null,
    share: size?.share.toFixed(4) ?? null,
    spread: server.listChanges.spread.map(bytesOf),
    wanted: wanted?.prefixes.map(bytesOf) ?? [],
    'wanted-keys': wanted?.keys ?? 0,
    'wanted-bytes': wanted?.bytes ?? 0,
  });
}

function force(c: CommandContext): void {
  const { argv, client, server } = c;
  const name = argv.str(3);
  // Monitoring users may list the groups. Forcing may lose writes, so it needs the right to remove a member.
  if (!mayCommit(c)) throw MAY_NOT_FORCE;
  if (c.whole !== argv) throw NOT_IN_TRANSACTION;
  if (!server.keys.groups.list.some((group) => group.name === name)) throw NO_SUCH_GROUP;
  if (server.routing === null) throw NO_LOG;
  const { groups, status } = server.routing.cluster;
  status.mustBeMember();
  server.log.warn({ group: name, by: whoIs(client) }, 'an operator asks to force a new configuration of a group');
  c.defer(
    groups.force(groups.named(name)!).then(
      (id) => (out) => out.simple(`OK the group goes on from the copy of ${id}; acknowledged writes may be missing`),
      (error) => {
        if (error instanceof ReplyError) throw error;
        throw new ReplyError(
          `ERR forcing was interrupted, and DYNAMO GROUPS shows the state of the group: ${error.message}`,
        );
      },
    ),
  );
}

function groups(c: CommandContext): void {
  const { argv } = c;
  if (argv.argc === 2) list(c);
  else if (argv.argc === 3 && argv.is(2, 'COLOCATED')) colocated(c);
  else if (argv.argc === 4 && argv.is(2, 'FORCE')) force(c);
  else if (argv.argc === 3 && argv.is(2, 'CHANGE')) showChange(c);
  else if (argv.argc > 3 && argv.is(2, 'PLAN')) planChange(c);
  else beginChange(c);
}

export const groupsSubcommand = dynamoCommand({
  name: 'groups',
  arity: -2,
  flags: ['readonly', 'noscript'],
  summary:
    'Lists the groups of keys, with their voters and coordinators. COLOCATED describes the colocated set, and names the prefixes that are too large to enter it unasked. FORCE resumes a group whose majority is lost for good: acknowledged writes may be missing. ADD and REMOVE begin to change the groups, and COLOCATE and SPREAD the colocated set. PLAN counts the keys that this would move, and CHANGE shows the progress. FORCE, PLAN and the changes need the right to run DYNAMO COMMIT.',
  since: '0.5.0',
  complexity: 'O(N) where N is the number of groups, or for PLAN the number of keys.',
  syntax:
    '[COLOCATED | CHANGE | FORCE name | ADD name prefix [prefix ...] | REMOVE name [prefix ...] | COLOCATE prefix [prefix ...] | SPREAD [prefix ...] | PLAN ADD name prefix [prefix ...] | PLAN REMOVE name [prefix ...] | PLAN COLOCATE prefix [prefix ...] | PLAN SPREAD [prefix ...]]',
  handler: groups,
});
