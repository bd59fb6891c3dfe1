/**
 * Lists and registers a node's Prometheus metrics. Most belong to a figure of `INFO` (`commands/admin/figures.ts`), and
 * this file declares the others. All values are read at scrape time. The names are Gramme's own, and follow Prometheus'
 * conventions (`_total` for counters, base units).
 */

import { GROUP_STATES, type GroupStatus } from '../cluster/group-status.ts';
import type { Feature, FigureMetric } from '../commands/admin/figures.ts';
import { memoryUse } from '../commands/admin/info.ts';
import { DYNAMO_FIGURES, linkedSites } from '../commands/admin/info-dynamo.ts';
import { NODE_FIGURES } from '../commands/admin/info-node.ts';
import { groupsOf } from '../commands/cluster/groups.ts';
import type { Histogram, Metrics, Sample } from '../ports/metrics.ts';
import type { Server } from '../services/context.ts';
import { CAUSES } from '../services/stats/delays.ts';

interface Declared<Kind, S> {
  readonly name: string;
  readonly kind: Kind;
  readonly needs: Feature;
  readonly labels: readonly string[];
  /** The meaning, in the Markdown of the manual. */
  readonly text: string;
  read(server: Server): readonly S[];
}
type Kind = FigureMetric['kind'];
export type Metric = Declared<Kind, Sample> | Declared<'histogram', Histogram & Pick<Sample, 'labels'>>;

function labelled(kind: Kind, name: string, labels: string[], read: (s: Server) => Sample[], text: string): Metric {
  return { name: `gramme_${name}${kind === 'counter' ? '_total' : ''}`, kind, needs: 'nothing', labels, text, read };
}

function single(kind: Kind, name: string, read: (server: Server) => number | boolean, text: string): Metric {
  return labelled(kind, name, [], (server) => [{ labels: {}, value: Number(read(server)) }], text);
}

function histogram(name: string, read: (server: Server) => Histogram, text: string): Metric & { kind: 'histogram' } {
  const samples = (server: Server) => [{ labels: {}, ...read(server) }];
  return { name: `gramme_${name}`, kind: 'histogram', needs: 'nothing', labels: [], text, read: samples };
}

function perGroup(name: string, read: (group: GroupStatus, server: Server) => number | boolean, text: string): Metric {
  const samples = (server: Server) =>
    groupsOf(server).map((group) => ({ labels: { group: group.name }, value: Number(read(group, server)) }));
  return labelled('gauge', `group_${name}`, ['group'], samples, text);
}

const needing = (needs: Feature, metrics: Metric[]): Metric[] => metrics.map((metric) => ({ ...metric, needs }));
const byLabel = (label: string, counts: Iterable<[string, number]>) =>
  Array.from(counts, ([name, value]) => ({ labels: { [label]: name }, value }));
/** Returns a sample for each state, which is 1 for the present one. */
const byState = (labels: Sample['labels'], states: readonly string[], present: string) =>
  states.map((state) => ({ labels: { ...labels, state }, value: Number(state === present) }));

const SITE_STATES = ['in-step', 'catching-up', 'unreachable'];

/** The metrics that belong to no figure. */
// biome-ignore format: the formatter would give each argument of a long row a line of its own
export const OTHER_METRICS: readonly Metric[] = [
  single('gauge', 'connected_clients', (s) => s.clients.size, 'Connections of clients.'),
  single('counter', 'connections_rejected', (s) => s.stats.connectionsRejected,
    'Connections refused by maxclients or protected mode.'),
  single('gauge', 'records_bytes', (s) => s.sessions.stats.bytes,
    'Memory of the recorded replies, receipts and fences.'),
  labelled('counter', 'session_verdicts', ['verdict'], (s) => byLabel('verdict', Object.entries(s.sessions.verdicts)),
    'Unanswered requests that DYNAMO RESOLVE has judged at this node: reply, again, skipped or doubt.'),
  single('counter', 'commands', (s) => s.stats.commands,
    'Commands that clients have sent, and that other nodes have forwarded.'),
  labelled('counter', 'writes_refused', ['code'], (s) => byLabel('code', s.stats.refusedWrites.byCode),
    "Writes of this node's clients that got an error because of the state of a node or the cluster, by error code."),
  single('gauge', 'keys', (s) => s.keys.databasesByNumber.reduce((n, db) => n + db.keys, 0),
    'Keys that this node holds.'),
  single('gauge', 'memory_used_bytes', (s) => memoryUse(s).used,
    'Heap in use, and the buffers and vector graphs beside it.'),
  single('gauge', 'disk_refuses', (s) => s.store.journal.failure !== null, '1 while the disk takes no writes.'),
  single('gauge', 'disk_damaged', (s) => s.store.trouble !== null, '1 while something on disk is known to be damaged.'),
  single('counter', 'hits', (s) => s.keys.stats.hits, 'Reads that found their key.'),
  single('counter', 'misses', (s) => s.keys.stats.misses, 'Reads that did not find their key.'),
  single('counter', 'keys_evicted', (s) => s.keys.stats.evicted, 'Keys that maxmemory-policy has deleted.'),
  histogram('request_duration_seconds', (s) => s.sla.durations.read(),
    'Time from a request to its reply, within this node.'),
  { name: 'gramme_wait_duration_seconds', kind: 'histogram', needs: 'nothing', labels: ['cause'],
    read: (s) => CAUSES.map((cause) => ({ labels: { cause }, ...s.delays[cause].all.read() })),
    text: 'Stalls of the event loop, and waits of commands for the disk, for replicas and for leases on keys.' },
  histogram('journal_fsync_duration_seconds', (s) => s.delays.fsyncs.read(), 'Time of an fsync of the journal.'),
  ...needing('cluster', [
    single('gauge', 'members_missing', (s) => missingMembers(s).length,
      'Other members that this node does not believe healthy.'),
    single('counter', 'bus_writes', (s) => s.routing!.cluster.bus.stats.writes,
      'Writes to connections with other nodes: frames go out together.'),
  ]),
  // The groups' prefixes are left out, because the metrics port has no password.
  ...needing('groups', [
    labelled('gauge', 'group_state', ['group', 'state'],
      (s) => groupsOf(s).flatMap(({ name, state }) => byState({ group: name }, GROUP_STATES, state)),
      '1 for the state that a group is in.'),
    perGroup('majority', (g) => g.hasMajority, '1 while a majority of the voters of the group can be reached.'),
    perGroup('coordinator', (g, s) => g.coordinator === s.nodeId, '1 at the node that coordinates the group.'),
    perGroup('voter', (g) => g.isVoter, '1 at a node that has a vote.'),
    perGroup('voters', (g) => g.voters.length, 'Voters in the current configuration of the group.'),
    perGroup('voters_up', (g) => g.voters.filter(({ state }) => state === 'up').length, 'Voters that can be reached.'),
    perGroup('voters_are_homes', (g) => g.votersAreHomes,
      '1 if the voters of the group are its replicas; 0 while they have yet to change.'),
    perGroup('term', (g) => g.configuration,
      'Number of the current configuration of the group; it grows with each change of the voters.'),
  ]),
  // Two sites may have the same name, so their ids are labels too.
  ...needing('sites', [
    labelled('gauge', 'site_state', ['site', 'id', 'state'],
      (s) => linkedSites(s).flatMap(({ name, id, state }) => byState({ site: name, id }, SITE_STATES, state)),
      '1 for the state that a site is in.'),
    labelled('gauge', 'site_lag_seconds', ['site', 'id'],
      (s) => linkedSites(s).map(({ name, id, lagMs }) => ({ labels: { site: name, id }, value: lagMs / 1000 })),
      'The lag of one site.'),
  ]),
];

function missingMembers({ routing }: Server): string[] {
  const { ring, peers } = routing!.cluster;
  return ring.members.filter((id) => !peers.isHealthy(id));
}

/** Returns all figures of `INFO`, each with its metric if it has one. */
export function allFigures(): { topic: string; name: string; text: string; metric?: Metric }[] {
  return [...Object.values(NODE_FIGURES), ...DYNAMO_FIGURES].flatMap(({ topic, figures }) =>
    figures().map(({ name, text, metric: m }) => {
      return { topic, name, text, metric: m && { ...single(m.kind, m.name, m.read, text), needs: m.needs } };
    }),
  );
}

export const allMetrics = (): Metric[] => [...OTHER_METRICS, ...allFigures().flatMap(({ metric }) => metric ?? [])];

/** Registers the metrics that need this feature. */
export function registerMetricsOf(feature: Feature, server: Server, metrics: Metrics): void {
  for (const metric of allMetrics()) {
    if (metric.needs !== feature) continue;
    const help = metric.text.replace(/\[(.*?)\]\(.*?\)/g, '$1').replaceAll('`', '');
    if (metric.kind === 'histogram') metrics.histograms(metric.name, help, () => metric.read(server));
    else metrics[`${metric.kind}s`](metric.name, help, metric.labels, () => metric.read(server));
  }
}

/** Registers the metrics that apply to this server. Those of key groups follow when the server gets its first group. */
export function registerMetrics(server: Server, metrics: Metrics): void {
  const { keys, store, routing, sites } = server;
  const register = (feature: Feature) => registerMetricsOf(feature, server, metrics);
  register('nothing');
  if (store.engine.keepRoom !== undefined) register('disk');
  if (routing !== null) register('cluster');
  if (sites?.mayExist) register('sites');
  if (sites?.links) register('links');
  let hasGroupMetrics = false;
  const followGroups = () => {
    if (!hasGroupMetrics && !keys.groups.isEmpty) register('groups');
    hasGroupMetrics ||= !keys.groups.isEmpty;
  };
  followGroups();
  store.regrouper.onSwitch.push(followGroups);
}
