/** Declares the figures (`figures.ts`) of `INFO dynamo`: replication, key groups, sites and the store. */

import { TASK_NAMES } from '../../background/scheduler.ts';
import { LARGE_CONTEXT_INTERVALS } from '../../base/limits.ts';
import { maxOf } from '../../base/lists.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { countMoving, type GroupStatus } from '../../cluster/group-status.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Server } from '../../services/context.ts';
import { BUSY_WINDOW_SECONDS } from '../../services/stats/busy-share.ts';
import type { Cause } from '../../services/stats/delays.ts';
import type { Sites } from '../../sites/sites.ts';
import { MAX_SIBLINGS } from '../../store/keyspace/key-stats.ts';
import { groupsOf } from '../cluster/groups.ts';
import { clusterOf } from '../cluster/ring-facts.ts';
import { settingDigests } from '../cluster/settings.ts';
import { counter, type Differences, field, gauge, MEMBER, NODE, type Source, table } from './figures.ts';
import { SECURITY_FIGURES } from './info-security.ts';
import { hasSingleCoordinator } from './vitals.ts';

/** The numbers of partitions that this node holds, coordinates, and coordinates while it is in sync. */
const SHARE: Source<{ server: Server; held: number; coordinated: number; inSync: number }> = {
  needs: 'cluster',
  of({ server }) {
    if (server.routing === null) return null;
    const { ring, routes, readiness } = server.routing.cluster;
    const share = { server, held: 0, coordinated: 0, inSync: 0 };
    for (let p = 0; p < ring.partitions; p++) {
      if (ring.homes(p).includes(server.nodeId)) share.held++;
      if (!routes.coordinates(p)) continue;
      share.coordinated++;
      if (readiness.isInSync(p)) share.inSync++;
    }
    return share;
  },
};

const countToFetch = ({ ring, self }: Cluster) =>
  ring.movingPartitions().filter((p) => ring.confirmingHomes(p).includes(self)).length;

/** Declares a figure that every node reports as a field, but only a node of a cluster as a metric. */
const inCluster = (read: (cluster: Cluster) => number): Differences => ({
  needs: 'cluster',
  read: ({ routing }) => read(routing!.cluster),
});

const isListChanging = ({ routing }: Server) => routing?.cluster.groups.isListChanging ?? false;
const hasGroups = (server: Server) => !server.keys.groups.isEmpty || isListChanging(server);

const GROUPS: Source<{ server: Server; groups: GroupStatus[] }> = {
  needs: 'groups',
  of: ({ server }) => ({ server, groups: groupsOf(server) }),
  isShown: hasGroups,
};
const LIST_CHANGE: Source<Server> = {
  ...NODE,
  isShown: (server) => hasGroups(server) || server.listChanges.isUnderWay || server.listChanges.hasOutcome,
};
const wantedPrefixes = ({ routing }: Server) => routing?.cluster.colocator.leftToOperator?.prefixes.length ?? 0;
const COLOCATION: Source<Server> = {
  ...NODE,
  isShown: (server) => !server.keys.groups.colocation.isEmpty || wantedPrefixes(server) > 0,
};

/** Returns the status of all other sites that are not forgotten. */
export const linkedSites = ({ sites }: Server) => sites!.status().filter(({ state }) => state !== 'forgotten');
type Linked = ReturnType<typeof linkedSites>;

const SITES: Source<{ server: Server; linked: Linked; links: Sites['links'] }> = {
  needs: 'sites',
  of: ({ server }) =>
    server.sites?.mayExist ? { server, linked: linkedSites(server), links: server.sites.links } : null,
};
const OF_LINKS: Differences = { needs: 'links' };
const longestLagMs = (linked: Linked) => Math.max(0, maxOf(linked.map(({ lagMs }) => lagMs)));
const siteLine = ({ name, id, state, nodes, linkedNodes, lagMs }: Linked[number]) =>
  `name=${name},id=${id},state=${state},nodes=${nodes},linked_nodes=${linkedNodes},lag_ms=${lagMs}`;

const WEAK_GUARDS: Source<readonly string[]> = { needs: 'nothing', of: ({ server }) => server.weakGuards };
const DIGESTS = { needs: 'cluster' as const, of: ({ server }: { server: Server }) => settingDigests(server) };

function percentile(name: string, percent: number, text: string) {
  const metric = { name: `sla_${name}_seconds`, read: ({ sla }: Server) => sla.percentile(percent) / 1000 };
  return gauge(`sla_${name}_ms`, ({ sla }: Server) => sla.percentile(percent).toFixed(3), text, metric);
}

function waitsFor(cause: Cause, { delays }: Server): string {
  const { count, totalMs } = delays[cause].all;
  const lately = delays[cause].lately(delays.now());
  const numbers = {
    ...{ count, ms: totalMs },
    ...{ recent_count: lately.count, recent_ms: lately.ms, recent_longest_ms: lately.longestMs },
  };
  return Object.entries(numbers)
    .map(([name, n]) => `${name}=${Math.round(n)}`)
    .join(',');
}

const workedMs = ({ store: { scheduler } }: Server) =>
  TASK_NAMES.map((name) => `${name}=${Math.round(scheduler.tasks[name].workedMs)}`).join(',');

/** The tables are in the order of `INFO`. */
// biome-ignore format: the formatter would give each argument of a long row a line of its own
export const DYNAMO_FIGURES = [
  table('Replication', NODE, [
    field('reads_with_1_sibling', (s) => s.keys.stats.siblings[1], 'Reads that found a single version of their key.'),
    ...Array.from({ length: MAX_SIBLINGS - 2 }, (_, i) =>
      counter(`reads_with_${i + 2}_siblings`, (s: Server) => s.keys.stats.siblings[i + 2],
        `Reads that found n [siblings](../MERGING.md), for n from 2 to ${MAX_SIBLINGS - 1}.`)),
    counter(`reads_with_${MAX_SIBLINGS}_or_more_siblings`, (s) => s.keys.stats.siblings[MAX_SIBLINGS],
      `Reads that found ${MAX_SIBLINGS} or more siblings.`),
  ]),
  table('The ring', NODE, [
    gauge('members', (s) => clusterOf(s)?.ring.members.length ?? 1,
      'Members of the cluster.', inCluster((c) => c.ring.members.length)),
    field('partitions', (s) => s.keys.partitions, 'The number of partitions.'),
    field('slots', () => SLOTS, 'The number of slots.'),
    field('replicas_n', (s) => s.config.num('cluster-n'),
      "This node's `cluster-n`. `DYNAMO RING` has the number that is in effect."),
  ]),
  table('Replication', NODE, [
    field('actor', (s) => s.store.actorHex, "The name under which this node's writes appear in causal contexts."),
    counter('events', (s) => s.keys.stats.events,
      'Writes of keys, including those that came from other nodes.', { name: 'writes' }),
    counter('changes_with_large_contexts', (s) => s.keys.stats.largeContexts,
      `Changes that left a key with a causal context of more than ${LARGE_CONTEXT_INTERVALS} intervals.`),
    counter('acks_with_news', (s) => clusterOf(s)?.replicator.stats.diverged ?? 0,
      'Acknowledgements from replicas that had newer state than the coordinator.',
      inCluster((c) => c.replicator.stats.diverged)),
    field('writes_undone', (s) => s.routing?.stats.undone ?? 0,
      'Writes that were rolled back before the client got a reply.'),
    field('reruns', (s) => s.routing?.stats.reruns ?? 0, 'Commands that were run again.'),
  ]),
  table('Repair', NODE, [
    counter('read_repairs', (s) => clusterOf(s)?.reads.stats.repairs ?? 0,
      'Keys sent to a replica because a read found that it was behind.', inCluster((c) => c.reads.stats.repairs)),
    gauge('hints_held', (s) => clusterOf(s)?.hints.count ?? 0,
      'Keys that wait here for a replica that has missed writes to them.', inCluster((c) => c.hints.count)),
    counter('hints_delivered', (s) => clusterOf(s)?.hints.stats.delivered ?? 0,
      'Hinted keys that their replicas now have on disk.', inCluster((c) => c.hints.stats.delivered)),
    field('keys_exchanged', (s) => clusterOf(s)?.repair.stats.keys ?? 0, 'Keys that anti-entropy has sent or fetched.'),
    field('tombstones_reaped', (s) => clusterOf(s)?.repair.stats.reaped ?? 0,
      'Deleted keys whose tombstones have been removed for good.'),
  ]),
  table('The ring', MEMBER, [
    field('layout_version', (m) => m.cluster.ring.name.version, 'The version of the ring that this node has.'),
    field('member', (m) => m.cluster.ring.isMember(m.server.nodeId), '1 if this node is a member.'),
  ]),
  table('The ring', SHARE, [
    field('partitions_held', (p) => p.held, 'Partitions of which this node is a replica.'),
    field('partitions_coordinated', (p) => p.coordinated, 'Partitions that this node coordinates now.'),
    gauge('single_coordinator', (p) => hasSingleCoordinator(p.server),
      '1 while one node coordinates all keys (see `cluster-coordinators`).',
      { read: (s) => Number(hasSingleCoordinator(s)) }),
    field('partitions_tenured', (p) => p.inSync,
      'Coordinated partitions that are in sync: the node knows that it has missed no write to them.'),
  ]),
  table('The ring', MEMBER, [
    gauge('partitions_moving', (m) => countMoving(m.cluster, m.server.keys.groups),
      'Partitions whose new replicas do not have everything yet.'),
    field('partitions_to_fetch', (m) => countToFetch(m.cluster), 'Moving partitions that this node has yet to fetch.'),
    field('partitions_fetched', (m) => m.cluster.repair.stats.transferred,
      'Partitions that this node has fetched as a new replica.'),
    gauge('partitions_stray', (m) => m.cluster.repair.strayPartitions,
      'Partitions of which this node holds keys without being a replica.'),
    field('partitions_owed', (m) => m.cluster.repair.owedPartitions,
      'Like `partitions_stray`, but 0 if all those keys are copies that commands have leased, which no replica lacks.'),
  ]),
  table('Repair', MEMBER, [
    field('trees_ready', (m) => `${m.cluster.trees.readyCount}/${m.server.keys.partitions}`,
      'Merkle trees that are built, out of all partitions. Anti-entropy skips a partition without one.'),
    field('indexes_rebuilding', (m) => m.cluster.takeover.isHeld,
      '1 while the node builds its search indexes after a start.'),
  ]),
  table('Commands', MEMBER, [
    field('commands_local', (m) => m.routing.stats.local, 'Commands that this node ran as the coordinator.'),
    field('commands_as_replica', (m) => m.routing.stats.replicaReads, 'Reads that this node answered as a replica.'),
    counter('commands_forwarded', (m) => m.routing.stats.forwarded,
      'Commands that this node forwarded to the coordinator of their key.'),
    field('commands_served_for_others', (m) => m.routing.stats.served, 'Commands that this node ran for other nodes.'),
    counter('commands_retried', (m) => m.routing.stats.retried, 'Forwarded commands that were sent again.'),
    counter('commands_answered_by_receipts', (m) => m.routing.stats.replayed,
      'Commands on a group that were repeated here after a failover, and got their original replies.'),
    counter('commands_answered_by_writes', (m) => m.routing.stats.piggybacked,
      'Forwarded commands whose reply arrived with the replicated write.'),
    gauge('commands_under_way', (m) => m.routing.backpressure.underWay,
      "Clients' commands that are in flight: accepted, and not answered yet."),
    counter('inputs_held', (m) => m.routing.backpressure.timesHeld,
      "Times that a client's input had to wait for commands in flight."),
    counter('commands_freshened', (m) => m.routing.stats.freshened,
      'Commands that first read from R replicas, because the coordinator might have missed a write, or because of their option `R`.'),
  ]),
  table('Leases', MEMBER, [
    counter('commands_borrowing', (m) => m.routing.stats.leaseHolders,
      'Commands that ran with leases on keys of other coordinators.'),
    counter('split_reads', (m) => m.routing.stats.splitReads,
      "`MGET`, `EXISTS` and `TOUCH` commands of this node's clients that were sent to several coordinators without leases."),
    counter('split_read_rounds', (m) => m.routing.stats.splitRounds,
      'Rounds of those commands. A command needs another round if one of its keys has just changed.'),
    counter('split_reads_run_whole', (m) => m.routing.stats.splitsRunWhole,
      'Those commands that needed leases after all, because their keys kept changing, were large or had no coordinator.'),
    counter('commands_waited_for_lend', (m) => m.routing.stats.waitedForLease,
      'Commands that waited for a key that was leased to another node.'),
    counter('lends_given', (m) => m.cluster.leases.stats.given, 'Leases granted to other nodes.'),
    counter('lends_taken', (m) => m.cluster.leases.stats.taken, 'Leases acquired from other nodes.'),
    counter('lends_refused', (m) => m.cluster.leases.stats.refused, 'Requests for a lease that this node refused.'),
    counter('lends_recalled', (m) => m.cluster.leases.stats.recalled, 'Leases revoked in favour of an older command.'),
    counter('lends_expired', (m) => m.cluster.leases.stats.expired, 'Leases that expired before they were returned.'),
    field('lends_late', (m) => m.cluster.leases.stats.late, 'Leases that were returned after they had ended.'),
  ]),
  table('Commands', MEMBER, [
    counter('commands_in_doubt', (m) => m.routing.stats.inDoubt, 'Commands whose clients were told `it may have run`.'),
  ]),
  table('Replication', MEMBER, [
    field('writes_dropped', (m) => m.routing.stats.dropped,
      'Writes that were given up because no replica had confirmed them.'),
    field('writes_replicated', (m) => m.cluster.replicator.stats.writes, 'Writes that this node sent to replicas.'),
    counter('writes_degraded', (m) => m.cluster.replicator.stats.degraded,
      'Writes that fewer than W nodes acknowledged.'),
    counter('writes_failed', (m) => m.cluster.replicator.stats.failed,
      'Writes that got fewer copies than they must have, and so the error `INDOUBT`.'),
    field('writes_taken', (m) => m.cluster.receiver.stats.writes, 'Writes that this node received as a replica.'),
    field('reads_compared', (m) => m.cluster.replicator.stats.compares,
      'Reads for which this node compared its copy with that of a replica.'),
    counter('reads_with_read_lease', (m) => m.routing.stats.leasedReads,
      'Reads that this node has answered alone, under its [read lease](../CONSISTENCY.md#read-leases).'),
    counter('reads_without_read_lease', (m) => m.routing.stats.confirmedReads,
      'Reads of ordinary keys that another replica had to confirm.'),
    field('read_lease_revocations', (m) => m.cluster.readGrants.stats.waits,
      'Times that writes at this node waited for the end of a read lease that it had granted.'),
    field('quorum_reads', (m) => m.cluster.reads.stats.reads,
      'Reads of R replicas, made because the coordinator might have missed a write, or for the option `R`.'),
    field('quorum_reads_hedged', (m) => m.cluster.fetcher.stats.hedged,
      'Quorum reads that asked a further node because the first ones were slow.'),
    field('quorum_reads_failed', (m) => m.cluster.reads.stats.failed, 'Quorum reads that too few replicas answered.'),
  ]),
  table('Repair', MEMBER, [
    field('hints_added', (m) => m.cluster.hints.stats.added, 'Hints that this node has recorded.'),
    field('states_sent', (m) => m.cluster.stateTransfer.stats.sent,
      'Whole states of keys that this node sent to other nodes.'),
    field('states_received', (m) => m.cluster.stateTransfer.stats.received,
      'Whole states of keys that this node received.'),
    field('exchange_rounds', (m) => m.cluster.repair.stats.rounds,
      'Rounds of anti-entropy that this node has begun with a peer.'),
    field('exchanges', (m) => m.cluster.repair.stats.exchanges, 'Comparisons of one partition with one peer.'),
    counter('exchange_differences', (m) => m.cluster.repair.stats.differences,
      'Keys that anti-entropy found to differ.'),
    counter('exchange_bytes', (m) => m.cluster.repair.stats.bytes, 'Bytes that anti-entropy has exchanged.'),
    field('keys_damaged_elsewhere', (m) => m.cluster.repair.stats.damaged,
      'Keys of which two replicas had the same history but different data, so that one copy is damaged.'),
    field('strays_handed_over', (m) => m.cluster.repair.stats.strays,
      'Keys that this node held without being a replica, and has passed to their replicas.'),
  ]),
  table('The ring', MEMBER, [
    field('takeover_percent', (m) => Math.floor((100 * m.cluster.takeover.upTo) / m.cluster.ring.partitions) || 0,
      'Below 100 while the node [warms up](../CLUSTER.md#warming-nodes) and others coordinate some of its keys.'),
  ]),
  table('Key groups', LIST_CHANGE, [
    field('groups_change_under_way', (s) => s.listChanges.isUnderWay,
      '1 while the list of groups is changed online. It is also there without groups, once a change has begun.'),
  ]),
  table('Key groups', COLOCATION, [
    field('colocated_prefixes', (s) => s.keys.groups.colocation.prefixes.length,
      'Prefixes in the [colocated set](../GROWING.md#colocated-keys).'),
    field('colocated_prefixes_wanted', wantedPrefixes,
      'Prefixes that this node has found to be used together, and whose keys are too many to move unasked.'),
  ]),
  table('Key groups', GROUPS, [
    field('groups', (g) => g.groups.length, 'Groups that are declared.'),
    field('groups_serving', (g) => g.groups.filter(({ state }) => state === 'serving').length,
      'Groups that have a coordinator.'),
    field('groups_moving', (g) => g.groups.filter(({ isMoving }) => isMoving).length,
      'Groups whose voters are about to change. They also count in `partitions_moving`.'),
    field('groups_voting', (g) => g.groups.filter(({ isVoter }) => isVoter).length,
      'Groups in which this node has a vote.'),
    field('groups_catching_up', (g) => g.groups.filter(({ isCatchingUp }) => isCatchingUp).length,
      'Groups in which this node votes, and still fetches writes that it has missed.'),
    field('groups_coordinated', (g) => g.groups.filter(({ coordinator }) => coordinator === g.server.nodeId).length,
      'Groups that this node coordinates.'),
    field('groups_list_changing', (g) => isListChanging(g.server),
      '1 in the state `list-changing`, also after the last group was removed.'),
    counter('group_ballots', (g) => g.groups.reduce((sum, { ballots }) => sum + ballots, 0),
      'Elections that this node has won. If it rises without restarts, links or disks are stalling.'),
    counter('group_commands', (g) => g.server.routing?.stats.logged ?? 0,
      "Commands that this node has run through a group's log."),
  ]),
  table('Linked sites', SITES, [
    field('site_name', (s) => s.server.config.get('site-name'), 'The name of this site.'),
    gauge('sites', (s) => s.linked.length, 'Other sites that are linked with this one.'),
    gauge('sites_in_step', (s) => s.linked.filter(({ state }) => state === 'in-step').length,
      'Other sites that get each write as it is made.'),
    gauge('sites_unreachable', (s) => s.linked.filter(({ state }) => state === 'unreachable').length,
      'Other sites of which this node does not reach all keys.'),
    gauge('site_nodes_refused', (s) => s.links?.refusals().length ?? 0,
      'Nodes of other sites that answer and are not admitted.', OF_LINKS),
    gauge('site_lag_ms', (s) => longestLagMs(s.linked),
      'The longest lag of any other site. All sites have the writes of this node that are older than this.',
      { name: 'sites_lag_seconds', read: (s) => longestLagMs(linkedSites(s)) / 1000 }),
    counter('site_records_sent', (s) => s.links?.sender.stats.sent ?? 0,
      'Writes sent to other sites as they were made.', OF_LINKS),
    counter('site_records_taken', (s) => s.links?.receiver.stats.taken ?? 0,
      'Writes received from other sites as they were made.', OF_LINKS),
    counter('site_records_dropped', (s) => s.links?.sender.stats.dropped ?? 0,
      'Writes left to anti-entropy because a link was down or too slow. They are not lost.', OF_LINKS),
    counter('site_keys_exchanged', (s) => s.links?.bus.stats.keys ?? 0,
      'Keys that anti-entropy with other sites has exchanged.', OF_LINKS),
    counter('site_bytes_sent', (s) => s.links?.bus.bus.stats.bytesOut ?? 0, 'Bytes sent to other sites.', OF_LINKS),
    counter('site_bytes_received', (s) => s.links?.bus.bus.stats.bytesIn ?? 0,
      'Bytes received from other sites.', OF_LINKS),
    field('site<n>', (s) => s.linked.map(siteLine),
      'One other site: its `name`, `id`, `state`, `nodes`, `linked_nodes` and `lag_ms`.'),
  ]),
  table('Settings', WEAK_GUARDS, [
    gauge('weak_guards', (guards) => guards.length,
      'Safety directives that cannot have their intended effect on this node.'),
    field('weak_guard<n>', (guards) => [...guards], 'The description of one such directive.'),
  ]),
  table('Settings', DIGESTS, [
    field('settings_of_cluster', (d) => d.ofCluster,
      'A digest of the users, and of each cluster-wide directive that differs from its default.'),
    field('settings_of_node', (d) => d.ofNode,
      'The same for the directives that each node sets itself, but that should be equal.'),
    field('settings_changed', (d) => d.changed, 'Cluster-wide settings that have been changed.'),
  ]),
  table('Linked sites', NODE, [
    field('site_owner_differs', (s) => s.siteOwnerCheck?.differing().join(','),
      'The sites whose `site-owner` differs from that of this site.'),
  ]),
  ...SECURITY_FIGURES,
  table('Storage', NODE, [
    field('engine', (s) => s.config.get('engine'), 'The value of `engine`.'),
    field('journal_policy', (s) => s.store.journal.policy, 'When the journal is synced to disk (`appendfsync`).'),
    gauge('journal_backlog_bytes', (s) => s.store.journal.backlogBytes,
      'Bytes of the journal that no checkpoint has moved into the data file yet.'),
    field('journal_batches', (s) => s.store.journal.committed, 'Batches of writes that the journal has stored.'),
    counter('journal_fsyncs', (s) => s.store.journal.syncs, 'Fsyncs of the journal.'),
    counter('folded_rows', (s) => s.store.checkpointer.rows, 'Rows that checkpoints have written into the data file.'),
    field('fold_last_ms', (s) => Math.round(s.store.checkpointer.lastMs), 'The duration of the last checkpoint.'),
    gauge('resident_bytes', (s) => s.keys.accounts.bytes, 'Estimated bytes of keys and values in memory.'),
    field('resident_limit_bytes', (s) => s.store.keyCache.limit, 'The limit for `resident_bytes`.'),
    counter('keys_loaded', (s) => s.store.keyCache.loads, 'Keys that were read from disk into memory.'),
    field('keys_unloaded', (s) => s.store.keyCache.evictions, 'Keys that left memory and stay on disk.'),
    field('leaves_loaded', (s) => s.store.keyCache.leafCache.loads,
      'Parts of large collections that were read from disk into memory.'),
    field('leaves_unloaded', (s) => s.store.keyCache.leafCache.evictions,
      'Parts of large collections that left memory and stay on disk.'),
    gauge('keys_damaged', (s) => s.store.damage.unreplacedRows().length,
      'Keys that are damaged on disk, and not replaced yet.'),
    counter('keys_healed', (s) => s.store.damage.healedRows, 'Damaged rows that were replaced by a good copy.'),
    field('scrubs', (s) => s.store.scrub.passes, 'Completed passes of the scrub, which checks all rows on disk.'),
    field('warming_up', (s) => s.store.keyCache.partitions.warming,
      '1 while the node loads keys from disk into memory after a start.'),
    field('integrity_check', ({ store: s }) => s.trouble ?? s.scrub.failure ?? (s.scrub.passes > 0 ? 'ok' : 'running'),
      '`running` until the first scrub has ended, then `ok`; or a description of the trouble.'),
    field('replayed_events', (s) => s.store.replay.events,
      'Writes that the node replayed from the journal when it started.'),
  ]),
  table('Latency and background work', NODE, [
    gauge('main_thread_busy_percent', (s) => (100 * s.busy.share).toFixed(1),
      `The share of the last ${BUSY_WINDOW_SECONDS} s in which the main thread has run, or has waited for a core or for an I/O thread. The field has it in percent.`,
      { name: 'main_thread_busy_ratio', read: (s) => s.busy.share }),
    counter('slow_requests', (s) => s.slowRequests.count, 'Requests that have entered the log of `DYNAMO SLOW`.'),
    field('sla_ms', (s) => s.config.num('sla-ms'), 'The latency target, `sla-ms`.'),
    counter('sla_requests', (s) => s.sla.requests, 'Requests since the start or `CONFIG RESETSTAT`.'),
    gauge('sla_attained', (s) => s.sla.percentAttained().toFixed(3),
      'The share of requests that were answered within `sla-ms`. The field has it in percent.',
      { name: 'sla_attained_ratio', read: (s) => s.sla.percentAttained() / 100 }),
    percentile('p50', 50, 'The median latency of the last minute.'),
    percentile('p99', 99, 'The 99th percentile of the latencies of the last minute.'),
    percentile('p999', 99.9, 'The 99.9th percentile of the latencies of the last minute.'),
    field('wait_stall', (s) => waitsFor('stall', s), 'Stalls of the event loop.'),
    field('wait_disk', (s) => waitsFor('disk', s), 'Waits for the disk.'),
    field('wait_replicas', (s) => waitsFor('replicas', s), 'Waits for replicas.'),
    field('wait_borrowing', (s) => waitsFor('borrowing', s), 'Waits for leases on keys of other coordinators.'),
    gauge('background_share', (s) => s.store.scheduler.share.toFixed(3),
      'The share of time that [background work](../MONITORING.md#background-work) may take.',
      { needs: 'cluster', read: (s) => s.store.scheduler.share }),
    field('background_rested_ms', (s) => Math.round(s.store.scheduler.restedMs),
      'The time for which background work has paused in favour of clients.'),
    field('background_worked_ms', workedMs, 'The time that each kind of background work has taken.'),
    field('history_events', (s) => s.history.noted,
      'Events that the node has [recorded](../MONITORING.md#what-happened) since its start.'),
  ]),
];
