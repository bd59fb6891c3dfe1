/**
 * Defines a node's Prometheus metrics. All values are read at scrape time. The names are Gramme's own, and follow
 * Prometheus' conventions (`_total` for counters, base units).
 */

import { LARGE_CONTEXT_INTERVALS } from '../base/limits.ts';
import { countMoving } from '../cluster/group-status.ts';
import { memoryUse } from '../commands/admin/info.ts';
import { certificateSecondsLeft } from '../commands/admin/info-security.ts';
import { type DiskRoom, diskRoomOf, hasSingleCoordinator } from '../commands/admin/vitals.ts';
import type { Metrics } from '../ports/metrics.ts';
import type { GrammeServer } from '../server/server.ts';
import { CAUSES } from '../services/stats/delays.ts';
import { MAX_SIBLINGS } from '../store/keyspace/key-stats.ts';
import { registerGroupMetrics } from './group-metrics.ts';
import { registerSiteMetrics } from './site-metrics.ts';

const PERCENTILES: readonly [name: string, percent: number][] = [
  ['p50', 50],
  ['p99', 99],
  ['p999', 99.9],
];

function registerDiskRoom(server: GrammeServer, metrics: Metrics): void {
  const gauge = (name: string, help: string, read: (room: DiskRoom) => number) =>
    metrics.gauge(`gramme_disk_${name}`, help, () => {
      const room = diskRoomOf(server);
      return room === null ? Number.NaN : read(room);
    });
  gauge('size_bytes', 'Size of the file system that has the data.', (room) => room.sizeBytes);
  gauge(
    'free_bytes',
    'Free bytes that the server may use on the file system that has the data.',
    (room) => room.freeBytes,
  );
  gauge(
    'used_ratio',
    'Used share of the file system that has the data, as df counts.',
    (room) => room.usedPercent / 100,
  );
  gauge(
    'full_in_seconds',
    'Time until writes are refused, at the present rate; +Inf if that is not in sight.',
    (room) => room.secondsLeft ?? Number.POSITIVE_INFINITY,
  );
}

function registerDurations({ sla, delays }: GrammeServer, metrics: Metrics): void {
  metrics.histograms('gramme_request_duration_seconds', 'Time from a request to its reply, within this node.', () => [
    { labels: {}, ...sla.durations.read() },
  ]);
  metrics.histograms(
    'gramme_wait_duration_seconds',
    'Stalls of the event loop, and waits of commands for the disk, for replicas and for leases on keys.',
    () => CAUSES.map((cause) => ({ labels: { cause }, ...delays[cause].all.read() })),
  );
  metrics.histograms('gramme_journal_fsync_duration_seconds', 'Time of an fsync of the journal.', () => [
    { labels: {}, ...delays.fsyncs.read() },
  ]);
}

/** Registers this server's numbers. Once a process. */
export function registerMetrics(server: GrammeServer, metrics: Metrics): void {
  const { stats, keys, store, sla, routing } = server;
  const gauge = (name: string, help: string, read: () => number) => metrics.gauge(`gramme_${name}`, help, read);
  const counter = (name: string, help: string, read: () => number) =>
    metrics.counter(`gramme_${name}_total`, help, read);

  gauge('connected_clients', 'Connections of clients.', () => server.clients.size);
  counter(
    'connections_rejected',
    'Connections refused by maxclients or protected mode.',
    () => stats.connectionsRejected,
  );
  gauge('sessions', 'Connections that have a session.', () => server.sessions.stats.open);
  counter('sessions_opened', 'Sessions that clients have opened.', () => server.sessions.stats.opened);
  gauge('records_bytes', 'Memory of the recorded replies, receipts and fences.', () => server.sessions.stats.bytes);
  metrics.counters(
    'gramme_session_verdicts_total',
    'Unanswered requests that DYNAMO RESOLVE has judged at this node: reply, again, skipped or doubt.',
    ['verdict'],
    () => Object.entries(server.sessions.verdicts).map(([verdict, value]) => ({ labels: { verdict }, value })),
  );
  counter('commands', 'Commands that clients have sent, and that other nodes have forwarded.', () => stats.commands);
  counter('writes', 'Writes of keys, those that came from other nodes included.', () => keys.stats.events);
  metrics.counters(
    'gramme_writes_refused_total',
    "Writes of this node's clients that got an error because of the state of a node or the cluster, by error code.",
    ['code'],
    () => [...stats.refusedWrites.byCode].map(([code, value]) => ({ labels: { code }, value })),
  );
  gauge('keys', 'Keys that this node holds.', () => keys.databasesByNumber.reduce((n, db) => n + db.keys, 0));
  gauge('resident_bytes', 'Estimated bytes of keys and values in memory.', () => keys.accounts.bytes);
  gauge('memory_used_bytes', 'Heap in use, and the buffers and vector graphs beside it.', () => memoryUse(server).used);
  gauge(
    'journal_backlog_bytes',
    'Bytes of the journal that no checkpoint has moved into the data file yet.',
    () => store.journal.backlogBytes,
  );
  gauge('disk_refuses', '1 while the disk takes no writes.', () => (store.journal.failure === null ? 0 : 1));
  gauge('disk_damaged', '1 while something on disk is known to be damaged.', () => (store.trouble === null ? 0 : 1));
  gauge(
    'keys_damaged',
    'Keys whose rows are damaged, and not replaced yet.',
    () => store.damage.unreplacedRows().length,
  );
  gauge(
    'weak_guards',
    'Safety directives that can not have their intended effect on this node.',
    () => server.weakGuards.length,
  );
  gauge(
    'tls_certificate_expires_in_seconds',
    'Time until the certificate of this node expires; negative once it has expired, and +Inf without TLS.',
    () => certificateSecondsLeft(server),
  );
  gauge('clock_trouble', '1 while the clock of this node or of a peer is wrong.', () =>
    server.clockTrouble === null ? 0 : 1,
  );
  gauge(
    'clock_error_seconds',
    'How far the wall clock of this node is ahead of the time that the node uses.',
    () => store.time.wallErrorMs / 1000,
  );
  counter('keys_healed', 'Damaged rows that were replaced by a good copy.', () => store.damage.healedRows);
  counter('journal_fsyncs', 'Fsyncs of the journal.', () => store.journal.syncs);
  counter('folded_rows', 'Rows that checkpoints have written into the data file.', () => store.checkpointer.rows);
  counter('hits', 'Reads that found their key.', () => keys.stats.hits);
  counter('misses', 'Reads that did not find their key.', () => keys.stats.misses);
  counter('keys_evicted', 'Keys that maxmemory-policy has deleted.', () => keys.stats.evicted);
  counter('keys_loaded', 'Keys that were brought in from disk.', () => store.keyCache.loads);
  counter('sla_requests', 'Requests that the service level is based on.', () => sla.requests);
  gauge('sla_attained_ratio', 'Share of requests answered within sla-ms.', () => sla.percentAttained() / 100);
  for (const [name, percent] of PERCENTILES)
    gauge(
      `sla_${name}_seconds`,
      `Time within which ${percent} % of the last minute's requests were answered.`,
      () => sla.percentile(percent) / 1000,
    );
  for (let n = 2; n <= MAX_SIBLINGS; n++)
    counter(
      `reads_with_${n}${n === MAX_SIBLINGS ? '_or_more' : ''}_siblings`,
      `Reads that found ${n}${n === MAX_SIBLINGS ? ' or more' : ''} siblings.`,
      () => keys.stats.siblings[n],
    );
  counter(
    'changes_with_large_contexts',
    `Changes that left a key with a context of more than ${LARGE_CONTEXT_INTERVALS} intervals.`,
    () => keys.stats.largeContexts,
  );
  registerDurations(server, metrics);
  if (store.engine.keepRoom !== undefined) registerDiskRoom(server, metrics);
  let hasGroupMetrics = false;
  const followGroups = () => {
    if (!hasGroupMetrics && !keys.groups.isEmpty) registerGroupMetrics(server, metrics);
    hasGroupMetrics ||= !keys.groups.isEmpty;
  };
  followGroups();
  store.regrouper.onSwitch.push(followGroups);
  if (routing === null) return;

  const { cluster } = routing;
  const { peers, ring, repair, hints, replicator, reads, bus, leases } = cluster;
  const seen = (state: string) => [...peers.byId.values()].filter((p) => p.state === state).length;
  gauge('members', 'Nodes that own partitions.', () => ring.members.length);
  gauge(
    'members_missing',
    'Other members that this node does not believe healthy.',
    () => ring.members.filter((id) => !peers.isHealthy(id)).length,
  );
  gauge('single_coordinator', '1 while one node coordinates all keys.', () => Number(hasSingleCoordinator(server)));
  gauge('peers_alive', 'Other nodes that this one believes healthy.', () => seen('alive'));
  gauge('peers_suspect', 'Other nodes that have not answered in time.', () => seen('suspect'));
  gauge('peers_down', 'Other nodes that are out of reach.', () => seen('down'));
  gauge('partitions_moving', 'Partitions whose new replicas do not have everything yet.', () =>
    countMoving(cluster, server.keys.groups),
  );
  gauge(
    'partitions_stray',
    'Partitions of which this node holds keys without being a replica.',
    () => repair.strayPartitions,
  );
  gauge('hints_held', 'Hints: keys that wait for a replica that was unreachable.', () => hints.count);
  counter('hints_delivered', 'Hinted keys that their replicas have on disk.', () => hints.stats.delivered);
  counter('commands_forwarded', 'Commands sent to the node that coordinates their key.', () => routing.stats.forwarded);
  counter(
    'commands_answered_by_writes',
    'Forwarded commands whose reply came with their write.',
    () => routing.stats.piggybacked,
  );
  gauge(
    'commands_under_way',
    "Clients' commands that other nodes have yet to confirm or answer.",
    () => routing.backpressure.underWay,
  );
  counter(
    'inputs_held',
    "Times that a client's input had to wait for commands in flight.",
    () => routing.backpressure.timesHeld,
  );
  counter(
    'reads_with_read_lease',
    'Reads that the lead has answered alone, under its read lease.',
    () => routing.stats.leasedReads,
  );
  counter('reads_without_read_lease', 'Reads that another replica has confirmed.', () => routing.stats.confirmedReads);
  counter('commands_retried', 'Forwarded commands that were sent again.', () => routing.stats.retried);
  counter(
    'commands_answered_by_receipts',
    'Repeated commands on groups that got their original replies.',
    () => routing.stats.replayed,
  );
  counter('commands_in_doubt', 'Commands whose clients were told that they may have run.', () => routing.stats.inDoubt);
  counter('commands_freshened', 'Commands that read from R replicas before they ran.', () => routing.stats.freshened);
  counter(
    'commands_borrowing',
    'Commands that ran with leases on keys of other coordinators.',
    () => routing.stats.leaseHolders,
  );
  counter(
    'commands_waited_for_lend',
    'Commands that waited for a key that was leased to another node.',
    () => routing.stats.waitedForLease,
  );
  counter('lends_given', 'Leases granted to other nodes.', () => leases.stats.given);
  counter('lends_taken', 'Leases acquired from other nodes.', () => leases.stats.taken);
  counter('lends_refused', 'Leases that were requested and not granted.', () => leases.stats.refused);
  counter('lends_recalled', 'Leases revoked in favour of an older command.', () => leases.stats.recalled);
  counter('lends_expired', 'Leases that expired before they were returned.', () => leases.stats.expired);
  counter(
    'acks_with_news',
    'Acknowledgements from replicas that had newer state than the coordinator.',
    () => replicator.stats.diverged,
  );
  counter('writes_degraded', 'Writes with fewer copies than W.', () => replicator.stats.degraded);
  counter(
    'writes_failed',
    'Writes that ran here, and then got fewer copies than they must have.',
    () => replicator.stats.failed,
  );
  counter('read_repairs', 'Keys sent to a replica that was behind.', () => reads.stats.repairs);
  counter('exchange_differences', 'Keys that anti-entropy found to differ.', () => repair.stats.differences);
  gauge('background_share', 'Share of time that background work may take.', () => server.store.scheduler.share);
  counter('exchange_bytes', 'Bytes that anti-entropy has exchanged.', () => repair.stats.bytes);
  counter('bus_bytes_in', 'Bytes from other nodes.', () => bus.stats.bytesIn);
  counter('bus_bytes_out', 'Bytes to other nodes.', () => bus.stats.bytesOut);
  counter('bus_frames_in', 'Frames from other nodes.', () => bus.stats.framesIn);
  counter('bus_frames_out', 'Frames to other nodes.', () => bus.stats.framesOut);
  counter('bus_writes', 'Writes to connections with other nodes: frames go out together.', () => bus.stats.writes);

  const { sites } = server;
  if (sites?.mayExist) registerSiteMetrics(sites, metrics);
}
