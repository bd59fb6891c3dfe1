/** Builds `INFO dynamo`, the section with Gramme's own fields about replication, key groups, sites and the store. */

import { maxOf, pushAll } from '../../base/lists.ts';
import { countMoving } from '../../cluster/group-status.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Server } from '../../services/context.ts';
import { MAX_SIBLINGS } from '../../store/keyspace/key-stats.ts';
import { groupsOf } from '../cluster/groups.ts';
import { clusterOf } from '../cluster/ring-facts.ts';
import { settingFields } from '../cluster/settings.ts';
import type { CommandContext } from '../core/command.ts';
import { securityFields } from './info-security.ts';
import { backgroundFields, delayFields, type Fields, hasSingleCoordinator } from './vitals.ts';

/** Returns the fields about the ring and replication. A single node has none. */
function clusterFields(server: Server): Fields {
  const { routing, nodeId, keys } = server;
  if (routing === null) return [];
  const { ring, repair, trees, replicator, reads, fetcher, hints, receiver, stateTransfer, takeover, leases } =
    routing.cluster;
  let homes = 0;
  let coordinated = 0;
  let partitionsInSync = 0;
  for (let p = 0; p < ring.partitions; p++) {
    if (ring.homes(p).includes(nodeId)) homes++;
    if (!routing.cluster.routes.coordinates(p)) continue;
    coordinated++;
    if (routing.cluster.readiness.isInSync(p)) partitionsInSync++;
  }
  const moving = ring.movingPartitions();
  return [
    ['layout_version', ring.name.version],
    ['member', ring.isMember(nodeId) ? 1 : 0],
    ['partitions_held', homes],
    ['partitions_coordinated', coordinated],
    ['single_coordinator', hasSingleCoordinator(server) ? 1 : 0],
    ['partitions_tenured', partitionsInSync],
    ['partitions_moving', countMoving(routing.cluster, keys.groups)],
    ['partitions_to_fetch', moving.filter((p) => ring.confirmingHomes(p).includes(nodeId)).length],
    ['partitions_fetched', repair.stats.transferred],
    ['partitions_stray', repair.strayPartitions],
    ['partitions_owed', repair.owedPartitions],
    ['trees_ready', `${trees.readyCount}/${keys.partitions}`],
    ['indexes_rebuilding', Number(takeover.isHeld)],
    ['commands_local', routing.stats.local],
    ['commands_as_replica', routing.stats.replicaReads],
    ['commands_forwarded', routing.stats.forwarded],
    ['commands_served_for_others', routing.stats.served],
    ['commands_retried', routing.stats.retried],
    ['commands_answered_by_receipts', routing.stats.replayed],
    ['commands_answered_by_writes', routing.stats.piggybacked],
    ['commands_under_way', routing.backpressure.underWay],
    ['inputs_held', routing.backpressure.timesHeld],
    ['commands_freshened', routing.stats.freshened],
    ['commands_borrowing', routing.stats.leaseHolders],
    ['commands_waited_for_lend', routing.stats.waitedForLease],
    ['borrowed_prefixes', leases.prefixes.list().length],
    ['lends_given', leases.stats.given],
    ['lends_taken', leases.stats.taken],
    ['lends_refused', leases.stats.refused],
    ['lends_recalled', leases.stats.recalled],
    ['lends_expired', leases.stats.expired],
    ['lends_late', leases.stats.late],
    ['commands_in_doubt', routing.stats.inDoubt],
    ['writes_dropped', routing.stats.dropped],
    ['writes_replicated', replicator.stats.writes],
    ['writes_degraded', replicator.stats.degraded],
    ['writes_failed', replicator.stats.failed],
    ['writes_taken', receiver.stats.writes],
    ['reads_compared', replicator.stats.compares],
    ['reads_with_read_lease', routing.stats.leasedReads],
    ['reads_without_read_lease', routing.stats.confirmedReads],
    ['read_lease_revocations', routing.cluster.readGrants.stats.waits],
    ['quorum_reads', reads.stats.reads],
    ['quorum_reads_hedged', fetcher.stats.hedged],
    ['quorum_reads_failed', reads.stats.failed],
    ['hints_added', hints.stats.added],
    ['states_sent', stateTransfer.stats.sent],
    ['states_received', stateTransfer.stats.received],
    ['exchange_rounds', repair.stats.rounds],
    ['exchanges', repair.stats.exchanges],
    ['exchange_differences', repair.stats.differences],
    ['exchange_bytes', repair.stats.bytes],
    ['keys_damaged_elsewhere', repair.stats.damaged],
    ['strays_handed_over', repair.stats.strays],
    ['takeover_percent', Math.floor((100 * takeover.upTo) / ring.partitions) || 0],
  ];
}

/**
 * Returns the fields about key groups. Without groups there are none, unless a change of the list is to be reported.
 */
function groupFields(server: Server): Fields {
  const groups = groupsOf(server);
  const isListChanging = server.routing?.cluster.groups.isListChanging ?? false;
  const { isUnderWay, hasOutcome } = server.listChanges;
  const change: Fields = [['groups_change_under_way', Number(isUnderWay)]];
  if (groups.length === 0 && !isListChanging) return isUnderWay || hasOutcome ? change : [];
  return [
    ...change,
    ['groups', groups.length],
    ['groups_serving', groups.filter(({ state }) => state === 'serving').length],
    ['groups_moving', groups.filter(({ isMoving }) => isMoving).length],
    ['groups_voting', groups.filter(({ isVoter }) => isVoter).length],
    ['groups_catching_up', groups.filter(({ isCatchingUp }) => isCatchingUp).length],
    ['groups_coordinated', groups.filter(({ coordinator }) => coordinator === server.nodeId).length],
    ['groups_list_changing', isListChanging ? 1 : 0],
    ['group_ballots', groups.reduce((sum, { ballots }) => sum + ballots, 0)],
    ['group_commands', server.routing?.stats.logged ?? 0],
  ];
}

/** Returns the fields about other sites, or none if there can be no other site. */
function siteFields({ sites, config }: Server): Fields {
  if (sites === null || !sites.mayExist) return [];
  const { links } = sites;
  const linked = sites.status().filter(({ state }) => state !== 'forgotten');
  return [
    ['site_name', config.get('site-name')],
    ['sites', linked.length],
    ['sites_in_step', linked.filter(({ state }) => state === 'in-step').length],
    ['sites_unreachable', linked.filter(({ state }) => state === 'unreachable').length],
    ['site_nodes_refused', links?.refusals().length ?? 0],
    ['site_lag_ms', Math.max(0, maxOf(linked.map(({ lagMs }) => lagMs)))],
    ['site_records_sent', links?.sender.stats.sent ?? 0],
    ['site_records_taken', links?.receiver.stats.taken ?? 0],
    ['site_records_dropped', links?.sender.stats.dropped ?? 0],
    ['site_keys_exchanged', links?.bus.stats.keys ?? 0],
    ['site_bytes_sent', links?.bus.bus.stats.bytesOut ?? 0],
    ['site_bytes_received', links?.bus.bus.stats.bytesIn ?? 0],
    ...linked.map(({ name, id, state, nodes, linkedNodes, lagMs }, i): Fields[number] => [
      `site${i}`,
      `name=${name},id=${id},state=${state},nodes=${nodes},linked_nodes=${linkedNodes},lag_ms=${lagMs}`,
    ]),
  ];
}

export function dynamoSection({ server }: CommandContext): Fields {
  const { store, keys, config, routing } = server;
  const cluster = clusterOf(server);
  const fields: Fields = [];
  for (let n = 1; n <= MAX_SIBLINGS; n++) {
    fields.push([
      `reads_with_${n}${n === MAX_SIBLINGS ? '_or_more' : ''}_sibling${n === 1 ? '' : 's'}`,
      keys.stats.siblings[n],
    ]);
  }
  pushAll(fields, [
    ['members', cluster === null ? 1 : cluster.ring.members.length],
    ['partitions', keys.partitions],
    ['slots', SLOTS],
    ['replicas_n', config.num('cluster-n')],
    ['actor', store.actorHex],
    ['events', keys.stats.events],
    ['changes_with_large_contexts', keys.stats.largeContexts],
    ['acks_with_news', cluster?.replicator.stats.diverged ?? 0],
    ['writes_undone', routing?.stats.undone ?? 0],
    ['reruns', routing?.stats.reruns ?? 0],
    ['read_repairs', cluster?.reads.stats.repairs ?? 0],
    ['hints_held', cluster?.hints.count ?? 0],
    ['hints_delivered', cluster?.hints.stats.delivered ?? 0],
    ['keys_exchanged', cluster?.repair.stats.keys ?? 0],
    ['tombstones_reaped', cluster?.repair.stats.reaped ?? 0],
    ...clusterFields(server),
    ...groupFields(server),
    ...siteFields(server),
    ...settingFields(server),
    ...securityFields(server),
    ['engine', config.get('engine')],
    ['journal_policy', store.journal.policy],
    ['journal_backlog_bytes', store.journal.backlogBytes],
    ['journal_batches', store.journal.committed],
    ['journal_fsyncs', store.journal.syncs],
    ['folded_rows', store.checkpointer.rows],
    ['fold_last_ms', Math.round(store.checkpointer.lastMs)],
    ['resident_bytes', keys.accounts.bytes],
    ['resident_limit_bytes', store.keyCache.limit],
    ['keys_loaded', store.keyCache.loads],
    ['keys_unloaded', store.keyCache.evictions],
    ['leaves_loaded', store.keyCache.leafCache.loads],
    ['leaves_unloaded', store.keyCache.leafCache.evictions],
    ['keys_damaged', store.damage.unreplacedRows().length],
    ['keys_healed', store.damage.healedRows],
    ['scrubs', store.scrub.passes],
    ['warming_up', store.keyCache.partitions.warming ? 1 : 0],
    ['integrity_check', store.trouble ?? store.scrub.failure ?? (store.scrub.passes > 0 ? 'ok' : 'running')],
    ['replayed_events', store.replay.events],
    ['sla_ms', config.num('sla-ms')],
    ['sla_requests', server.sla.requests],
    ['sla_attained', server.sla.percentAttained().toFixed(3)],
    ['sla_p50_ms', server.sla.percentile(50).toFixed(3)],
    ['sla_p99_ms', server.sla.percentile(99).toFixed(3)],
    ['sla_p999_ms', server.sla.percentile(99.9).toFixed(3)],
    ...delayFields(server),
    ...backgroundFields(server),
    ['history_events', server.history.noted],
  ]);
  return fields;
}
