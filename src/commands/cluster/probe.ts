/**
 * Implements `DYNAMO PROBE`, which the package's client sends to a few nodes several times a second (`connect/health`). The
 * reply is also the notice of a clean stop, since a stopping node serves for a few more seconds at most.
 */
import { reaches, standingOf } from '../../services/failover/standing.ts';
import { whyNotWritable } from '../../services/writability.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { dynamoCommand } from './ring.ts';
import { clusterOf } from './ring-facts.ts';

function probe({ server, out }: CommandContext): void {
  const cluster = clusterOf(server);
  const members = cluster?.ring.members ?? [];
  // After a start or a stall, a node knows nothing about its peers.
  const hasMajority =
    cluster !== null && !cluster.readiness.isStarting && standingOf(cluster, server.clock.monotonic()) === 'majority';
  replyValue(out, {
    id: server.nodeId,
    fit: whyNotWritable(server) === null ? 1 : 0,
    majority: hasMajority && !cluster.status.isExpelled ? 1 : 0,
    preferred: server.preferredNode?.id ?? '',
    stopping: [...new Set([...members, server.nodeId])].filter((id) => cluster?.stopping.has(id)),
    lost: members.filter((id) => !reaches(cluster!, id)),
    busy: members.filter((id) => cluster!.peers.byId.get(id)?.isBusy),
    capa: ['goodbye', 'message-ids'],
    sessions: server.sessions.coverage,
  });
}

export const probeSubcommand: CommandSpec = dynamoCommand({
  name: 'probe',
  since: '0.9.0',
  arity: 2,
  flags: ['noscript', 'loading', 'stale', 'fast', 'allow_busy', 'skip_monitor'],
  needsNoRight: true,
  complexity: 'O(N) where N is the number of nodes.',
  summary:
    'Tells a client whether this node is fit, which node it should use, which are stopping, lost or busy, which words of CLIENT CAPA have an effect, and what a session covers.',
  handler: probe,
});
