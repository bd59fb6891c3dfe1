/**
 * Implements `CLUSTER`, which presents the ring as a Redis Cluster, so that cluster clients work.
 *
 * `services/keyspace/slot-map` decides which node serves which slots, and `services/keyspace/endpoints` provides the
 * addresses for clients. `CLUSTER NODES` shows every node as a master, unless the map has only one.
 *
 * Redis's commands that assign slots or promote replicas are refused, with an error that names Gramme's equivalent.
 */

import { formatAddress, hostAndPort } from '../../base/address.ts';
import { ReplyError, wrongArity } from '../../base/errors.ts';
import { BUS_PORT_OFFSET, HIGHEST_PORT } from '../../base/limits.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { traitsOf } from '../../connection/client-libraries.ts';
import type { Connection } from '../../ports/transport.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Server } from '../../services/context.ts';
import { usesMastersInTurn } from '../../services/failover/stackexchange.ts';
import { preferredHost } from '../../services/keyspace/endpoints.ts';
import {
  addRange,
  clientRanges,
  hasOneMaster,
  masterRanges,
  rangesBeyondCut,
  type SlotRange,
  slotRanges,
} from '../../services/keyspace/slot-map.ts';
import { integerWithin } from '../core/args.ts';
import { whoIs } from '../core/client-line.ts';
import { type CommandContext, type CommandSpec, withDefaults } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { arrayOf, deferOk, type Reply, replyValue } from '../core/reply-values.ts';
import { countKeysInSlot, getKeysInSlot, slotStats } from './slot-keys.ts';

const DISABLED = new ReplyError('ERR This instance has cluster support disabled');

/** How long a request for the slot map waits for a starting node, and how often it checks, in ms. */
const START_MS = 2000;
const LOOK_MS = 20;

// ---------------------------------------------------------------------- who serves what

/**
 * Returns true if this node presents itself as a member of a Redis Cluster. Programs then ask every node for its share
 * of the keys and add up the answers. So each node only reports its share if `cluster-enabled` is set.
 */
export function clusterEnabled(server: Server): boolean {
  return server.config.bool('cluster-enabled');
}

/** Returns the sorted ids of all members and of all other known nodes. */
export function knownNodes(cluster: Cluster): string[] {
  return [...new Set([...cluster.ring.members, ...cluster.membership.knownNodes().map((k) => k.id)])].sort();
}

function enabled(c: CommandContext): Cluster {
  const { routing } = c.server;
  if (routing === null) throw DISABLED;
  return routing.cluster;
}

function withPeers(handler: CommandSpec['handler']): CommandSpec['handler'] {
  return (c) => {
    enabled(c);
    handler(c);
  };
}

/**
 * Wraps a command so that it is refused with the error of a standalone Redis: under `cluster-commands no`, and to a
 * client that would spread its commands over the nodes of the map without regard to their keys, or add up their keys.
 */
function unlessTurnedOff(spec: CommandSpec): CommandSpec {
  const handler = (c: CommandContext) => {
    const { config, roles } = c.server;
    const wouldSpread = usesMastersInTurn(config, c.client) && !roles?.followsMaster(c.client);
    const wouldAddUp = traitsOf(c.client).probesTopology && !clusterEnabled(c.server);
    if (!config.bool('cluster-commands') || wouldSpread || wouldAddUp) throw DISABLED;
    spec.handler(c);
  };
  return { ...spec, handler };
}

/** Returns a map of the members that can be elected, for StackExchange.Redis. It connects to each node with a slot. */
function mapOfCandidates({ election }: Server, cluster: Cluster): readonly SlotRange[] {
  return masterRanges(cluster).filter(({ nodes: [id] }) => id === cluster.self || election!.sentinels.has(id));
}

function mapOf({ config, referral }: Server, cluster: Cluster): readonly SlotRange[] {
  return referral?.reason === 'cut-off' ? rangesBeyondCut(cluster, config) : clientRanges(cluster, config);
}

// ---------------------------------------------------------------------- SLOTS, SHARDS, NODES

/** The data from which a reply about the slot map is built. */
interface View {
  server: Server;
  cluster: Cluster;
  asker: Connection;
  ranges: readonly SlotRange[];
  /** The node of which all others are shown as replicas, or null if every node is shown as a master. */
  onlyMaster: string | null;
}

function viewOf({ server, client }: Pick<CommandContext, 'server' | 'client'>, cluster: Cluster): View {
  const view = { server, cluster, asker: client.connection, onlyMaster: null };
  if (server.roles?.followsMaster(client)) return { ...view, ranges: mapOfCandidates(server, cluster) };
  const ranges = mapOf(server, cluster);
  if (!hasOneMaster(server.config)) return { ...view, ranges };
  if (traitsOf(client).routesByRing) return { ...view, ranges: slotRanges(cluster) };
  return { ...view, ranges, onlyMaster: ranges[0]?.nodes[0] ?? null };
}

/**
 * Waits for up to START_MS until a member that has just started or stalled is connected to its peers. Before that, the
 * member would report itself as the master of all slots.
 */
async function started(cluster: Cluster): Promise<void> {
  for (let ms = 0; cluster.readiness.isStarting && ms < START_MS; ms += LOOK_MS) await cluster.sleep(LOOK_MS);
}

/** Returns the handler of a command that sends the slot map to a client. */
function givingMap(reply: (out: ReplyWriter, view: View) => void): (c: CommandContext) => void {
  return (c) => {
    const cluster = enabled(c);
    const { server, client } = c;
    const give = (out: ReplyWriter) => {
      const view = viewOf({ server, client }, cluster);
      const masters = [...new Set(view.ranges.map((r) => r.nodes[0]))];
      if (masters.length > 0) server.allKeys.scanOwners?.give(hostAndPort(view.asker.remote).host, masters);
      reply(out, view);
    };
    if (cluster.readiness.isStarting && cluster.ring.layout !== null) c.defer(started(cluster).then(() => give));
    else give(c.out);
  };
}

function slots(out: ReplyWriter, { server, cluster, asker, ranges }: View): void {
  const type = server.config.get('cluster-preferred-endpoint-type');
  const places = new Map(knownNodes(cluster).map((id) => [id, server.endpoints.of(id, asker)]));
  out.array(ranges.length);
  for (const { start, end, nodes } of ranges) {
    out.array(2 + nodes.length);
    out.int(start);
    out.int(end);
    for (const id of nodes) {
      const place = places.get(id) ?? server.endpoints.of(id, asker);
      const more = {
        ...(type !== 'ip' && { ip: place.ip }),
        ...(type !== 'hostname' && place.hostname !== '' && { hostname: place.hostname }),
      };
      replyValue(out, [preferredHost(type, place), place.port, id, more]);
    }
  }
}

/**
 * Writes the reply of CLUSTER SHARDS. A shard consists of all slots with the same master and replicas. A node that
 * coordinates nothing is a shard by itself, unless the map has only one master.
 */
function shards(out: ReplyWriter, { server, cluster, asker, ranges, onlyMaster }: View): void {
  const type = server.config.get('cluster-preferred-endpoint-type');
  const byNodes = [...Map.groupBy(ranges, ({ nodes }) => nodes.join()).values()];
  const list = byNodes.map((own) => ({ nodes: own[0].nodes, pairs: own.flatMap(({ start, end }) => [start, end]) }));
  const masters = new Set(list.map((s) => s.nodes[0]));
  const others = knownNodes(cluster).filter((id) => !masters.has(id));
  if (onlyMaster !== null) list[0].nodes = [onlyMaster, ...others];
  else for (const id of others) list.push({ nodes: [id], pairs: [] });
  const describe = (id: string, i: number): Reply => {
    const place = server.endpoints.of(id, asker);
    return {
      id,
      ...(place.plainPort > 0 && { port: place.plainPort }),
      ...(place.tlsPort > 0 && { 'tls-port': place.tlsPort }),
      ip: place.ip,
      endpoint: preferredHost(type, place) ?? '',
      ...(place.hostname !== '' && { hostname: place.hostname }),
      role: i === 0 ? 'master' : 'replica',
      'replication-offset': 0,
      health: cluster.peers.isHealthy(id) ? 'online' : 'fail',
    };
  };
  arrayOf(list, ({ nodes, pairs }) => ({ slots: pairs, nodes: nodes.map(describe) }))(out);
}

/**
 * Returns a node's line of CLUSTER NODES.
 * @param master the node whose replica it is shown as, or null to show it as a master with its slots
 */
function nodeLine(view: View, id: string, master: string | null): string {
  const { server, cluster } = view;
  const { ip, port, busPort, hostname } = server.endpoints.of(id, view.asker);
  const flags: string[] = id === cluster.self ? ['myself'] : [];
  flags.push(master === null ? 'master' : 'slave');
  const peer = cluster.peers.byId.get(id);
  const linked = id === cluster.self || (peer?.link ?? null) !== null;
  if (id !== cluster.self && !peer?.isHealthy) flags.push(peer?.state === 'suspect' && linked ? 'fail?' : 'fail');
  const ranges: SlotRange[] = [];
  if (master === null) for (const r of view.ranges) if (r.nodes[0] === id) addRange(ranges, r.start, r.end, [id]);
  const words = [
    id,
    // Redis writes an IPv6 address without brackets in this reply.
    `${ip}:${port}@${busPort}${hostname === '' ? '' : `,${hostname}`}`,
    flags.join(),
    master ?? '-',
    0,
    id === cluster.self || !linked ? 0 : Math.floor(server.clock.now()),
    cluster.ring.name.version,
    linked ? 'connected' : 'disconnected',
    ...ranges.map(({ start, end }) => (start === end ? start : `${start}-${end}`)),
  ];
  return words.join(' ');
}

function nodes(out: ReplyWriter, view: View): void {
  const { cluster, onlyMaster } = view;
  const lines = knownNodes(cluster).map((id) => `${nodeLine(view, id, id === onlyMaster ? null : onlyMaster)}\n`);
  out.verbatim(lines.join(''));
}

/** Returns the full node id in argument i. Throws if the node is unknown. */
function named(c: CommandContext, cluster: Cluster, i: number): string {
  const id = c.argv.str(i);
  if (!knownNodes(cluster).includes(id)) throw new ReplyError(`ERR Unknown node ${id}`);
  return id;
}

function replicas(c: CommandContext): void {
  const cluster = enabled(c);
  const master = named(c, cluster, 2);
  const found = new Set<string>();
  const view = viewOf(c, cluster);
  const ranges = view.onlyMaster === null ? slotRanges(cluster) : view.ranges;
  for (const r of ranges) if (r.nodes[0] === master) for (const id of r.nodes.slice(1)) found.add(id);
  arrayOf([...found].sort(), (id) => nodeLine(view, id, master))(c.out);
}

// ---------------------------------------------------------------------- INFO and what else there is to know

/** Returns the number of nodes that own partitions. */
export function clusterSize(cluster: Cluster): number {
  return new Set(cluster.ring.layout?.owners).size;
}

function info(c: CommandContext): void {
  const cluster = enabled(c);
  const { layout, name } = cluster.ring;
  const assigned = layout === null ? 0 : SLOTS;
  const ranges = c.server.referral?.reason === 'cut-off' ? [] : slotRanges(cluster);
  const served = ranges.reduce((n, r) => n + r.end - r.start + 1, 0);
  const { stats } = cluster.bus;
  const lines: [string, string | number][] = [
    ['cluster_state', served === SLOTS ? 'ok' : 'fail'],
    ['cluster_slots_assigned', assigned],
    ['cluster_slots_ok', served],
    ['cluster_slots_pfail', 0],
    ['cluster_slots_fail', assigned - served],
    ['cluster_known_nodes', knownNodes(cluster).length],
    ['cluster_size', clusterSize(cluster)],
    ['cluster_current_epoch', name.version],
    ['cluster_my_epoch', name.version],
    ['cluster_stats_messages_sent', stats.framesOut],
    ['cluster_stats_messages_received', stats.framesIn],
    ['total_cluster_links_buffer_limit_exceeded', stats.full],
  ];
  c.out.verbatim(lines.map(([field, value]) => `${field}:${value}\r\n`).join(''));
}

function links(c: CommandContext): void {
  arrayOf([...enabled(c).bus.links()], (link) => ({
    // One link serves both directions, so every link is reported as `to`, whichever node has opened it.
    direction: 'to',
    node: link.nodeId,
    'create-time': 0,
    events: link.pending() > 0 ? 'rw' : 'r',
    'send-buffer-allocated': link.pending(),
    'send-buffer-used': link.pending(),
  }))(c.out);
}

function myid(c: CommandContext): void {
  c.out.bulk(c.server.nodeId);
}

function keyslot(c: CommandContext): void {
  c.out.int(c.keys.groups.slotOf(c.argv.str(2)));
}

/** Replies 1 if this node considers the other node unhealthy, and otherwise 0. Nodes send no failure reports. */
function failureReports(c: CommandContext): void {
  const cluster = enabled(c);
  const id = named(c, cluster, 2);
  c.out.int(cluster.peers.isHealthy(id) ? 0 : 1);
}

// ---------------------------------------------------------------------- changes

function portOf(c: CommandContext, i: number, which: string): number {
  return integerWithin(c.argv, i, -Infinity, Infinity, `ERR Invalid TCP ${which} port specified: ${c.argv.str(i)}`);
}

function meet(c: CommandContext): void {
  const cluster = enabled(c);
  const { argv } = c;
  if (argv.argc > 5) throw wrongArity('cluster|meet');
  const host = argv.str(2);
  const port = portOf(c, 3, 'base');
  const bus = argv.argc === 5 ? portOf(c, 4, 'bus') : port + BUS_PORT_OFFSET;
  const isAddress = /^(\d{1,3}\.){3}\d{1,3}$/.test(host) || /^[\da-fA-F:.]*:[\da-fA-F:.]*$/.test(host);
  if (!isAddress || port <= 0 || port > HIGHEST_PORT || bus <= 0 || bus > HIGHEST_PORT)
    throw new ReplyError(`ERR Invalid node address specified: ${host}:${argv.str(3)}`);
  cluster.membership.requests.meet(formatAddress(host, bus));
  c.out.ok();
}

function forget(c: CommandContext): void {
  const cluster = enabled(c);
  const id = named(c, cluster, 2);
  if (id === cluster.self) throw new ReplyError("ERR I tried hard but I can't forget myself...");
  if (cluster.ring.isMember(id)) {
    throw new ReplyError(
      `ERR ${id} owns partitions: remove it with 'gramme leave' on it, or 'gramme plan --remove' and 'gramme commit' when it is lost`,
    );
  }
  const { membership, peers } = cluster;
  if (!membership.holdsKeys(id)) membership.requests.forget(id);
  else if (peers.isHealthy(id)) throw new ReplyError(`ERR ${id} is still handing over its keys`);
  // Its copies could bring deleted keys back, once the cluster no longer waits for it.
  else membership.expel(id, whoIs(c.client));
  c.out.ok();
}

function saveconfig(c: CommandContext): void {
  deferOk(c, enabled(c).membership.storage.saved());
}

function readsReplicas(value: boolean): CommandSpec['handler'] {
  return (c) => {
    ok(c);
    c.client.readsReplicas = value;
  };
}

const ok = withPeers((c) => c.out.ok());

// ---------------------------------------------------------------------- what has no meaning here

const BY_PLAN =
  "partitions are not assigned by hand: 'gramme plan' shows what the ring would give each node, 'gramme commit' does it";
const BY_COMMIT = "the epoch is the layout's version, and grows with each commit";
const NO_MASTERS = 'every node takes writes, and the next healthy one of the preference list takes over by itself';
const REFUSED: [name: string, arity: number, syntax: string, summary: string, why: string][] = [
  ['addslots', -3, 'slot [slot ...]', 'Refuses to assign slots by hand.', BY_PLAN],
  ['addslotsrange', -4, 'start-slot end-slot [start-slot end-slot ...]', 'Refuses to assign slots by hand.', BY_PLAN],
  ['bumpepoch', 2, '', 'Refuses to change the epoch.', BY_COMMIT],
  ['delslots', -3, 'slot [slot ...]', 'Refuses to assign slots by hand.', BY_PLAN],
  ['delslotsrange', -4, 'start-slot end-slot [start-slot end-slot ...]', 'Refuses to assign slots by hand.', BY_PLAN],
  ['failover', -2, '[FORCE | TAKEOVER]', 'Refuses to fail over: that happens by itself.', NO_MASTERS],
  ['flushslots', 2, '', 'Refuses to assign slots by hand.', BY_PLAN],
  [
    'replicate',
    3,
    'node-id',
    'Refuses to make this node a replica.',
    'there are no masters to be a replica of: cluster-n says how many nodes hold each key',
  ],
  [
    'reset',
    -2,
    '[HARD | SOFT]',
    'Refuses to forget the cluster.',
    "a node leaves with 'gramme leave', and begins anew in an empty directory",
  ],
  ['set-config-epoch', 3, 'config-epoch', 'Refuses to change the epoch.', BY_COMMIT],
  [
    'setslot',
    -4,
    'slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE>',
    'Refuses to assign slots by hand.',
    BY_PLAN,
  ],
];

function refuse(name: string, why: string): (c: CommandContext) => void {
  const error = new ReplyError(`ERR CLUSTER ${name.toUpperCase()} has no meaning here: ${why}`);
  return withPeers(() => {
    throw error;
  });
}

// ---------------------------------------------------------------------- the table's part

const sub = withDefaults({ group: 'cluster', flags: ['stale'], since: '3.0.0' });

const CHANGES = ['admin', 'stale', 'no_async_loading'] as const;
const RESETS = ['admin', 'noscript', 'stale'] as const;
const UNTOLD = { tips: ['nondeterministic_output'] };
const PER_NODE = 'O(N) where N is the total number of cluster nodes';
const LISTS_REPLICAS = {
  ...UNTOLD,
  arity: 3,
  flags: ['admin', 'stale'],
  syntax: 'node-id',
  handler: replicas,
} as const;
const OF_ALL_NODES = { ...UNTOLD, arity: 2, complexity: PER_NODE } as const;

const subcommands: CommandSpec[] = [
  sub({
    name: 'count-failure-reports',
    arity: 3,
    flags: ['admin', 'stale'],
    complexity: 'O(N) where N is the number of failure reports',
    syntax: 'node-id',
    summary: 'Tells whether this node takes another one for failed: 1 or 0.',
    handler: failureReports,
    ...UNTOLD,
  }),
  sub({
    name: 'countkeysinslot',
    arity: 3,
    complexity: 'O(N) where N is the number of keys in the slot',
    syntax: 'slot:integer',
    summary: "Counts this node's keys of a slot.",
    handler: withPeers(countKeysInSlot),
  }),
  sub({
    name: 'forget',
    arity: 3,
    flags: CHANGES,
    syntax: 'node-id',
    summary: 'Makes all nodes stop looking for a node that is not a member. Expels it if it has stopped with keys.',
    handler: forget,
  }),
  sub({
    name: 'getkeysinslot',
    arity: 4,
    complexity: 'O(N) where N is the number of requested keys',
    syntax: 'slot:integer count:integer',
    summary: "Names this node's keys of a slot.",
    handler: withPeers(getKeysInSlot),
    ...UNTOLD,
  }),
  helpCommand('cluster', '5.0.0'),
  sub({ name: 'info', arity: 2, summary: 'Tells how the cluster is.', handler: info, ...UNTOLD }),
  sub({
    name: 'keyslot',
    arity: 3,
    complexity: 'O(N) where N is the number of bytes in the key',
    syntax: 'key:string',
    summary: 'Gives the slot of a key.',
    handler: keyslot,
  }),
  sub({
    ...OF_ALL_NODES,
    name: 'links',
    since: '7.0.0',
    summary: "Lists this node's links to its peers.",
    handler: links,
  }),
  sub({
    name: 'meet',
    arity: -4,
    flags: CHANGES,
    syntax: 'ip port [cluster-bus-port]',
    summary: 'Gets in touch with another node, and remembers its address as that of a seed.',
    history: [['4.0.0', 'Takes the bus port.']],
    handler: meet,
  }),
  sub({ name: 'myid', arity: 2, summary: "Gives this node's id.", handler: myid }),
  sub({
    name: 'myshardid',
    arity: 2,
    since: '7.2.0',
    summary: "Gives this node's id, as the id of its shard.",
    handler: myid,
    ...UNTOLD,
  }),
  sub({
    ...OF_ALL_NODES,
    name: 'nodes',
    summary: 'Lists the nodes, each with its role and its slots in the map.',
    handler: givingMap(nodes),
  }),
  sub({
    ...LISTS_REPLICAS,
    name: 'replicas',
    since: '5.0.0',
    summary: 'Lists the replicas of the slots of which the map makes a node the master.',
  }),
  sub({
    name: 'saveconfig',
    arity: 2,
    flags: CHANGES,
    summary: 'Waits until the layout and the membership are on disk; they are saved at each change.',
    handler: saveconfig,
  }),
  sub({
    ...OF_ALL_NODES,
    name: 'shards',
    since: '7.0.0',
    summary: 'Lists who serves which slots now, by sets of nodes.',
    handler: givingMap(shards),
  }),
  sub({
    ...LISTS_REPLICAS,
    name: 'slaves',
    summary: 'As CLUSTER REPLICAS.',
    deprecated: { since: '5.0.0', replacedBy: '`CLUSTER REPLICAS`' },
  }),
  sub({
    name: 'slot-stats',
    arity: -4,
    flags: ['loading', 'stale'],
    since: '8.2.0',
    complexity: 'O(N) where N is the number of keys in the slots',
    syntax: '<SLOTSRANGE start-slot:integer end-slot:integer | ORDERBY metric [LIMIT limit:integer] [ASC | DESC]>',
    summary: 'Gives the keys, time and traffic of the slots of which the map makes this node the master.',
    tips: ['nondeterministic_output', 'request_policy:all_shards'],
    handler: (c) => slotStats(c, mapOf(c.server, enabled(c))),
  }),
  sub({
    ...OF_ALL_NODES,
    name: 'slots',
    summary: 'Lists who serves which slots now, by ranges of slots.',
    deprecated: { since: '7.0.0', replacedBy: '`CLUSTER SHARDS`' },
    history: [
      ['4.0.0', 'Has node ids.'],
      ['7.0.0', 'Has a field for more of the network.'],
    ],
    handler: givingMap(slots),
  }),
  ...REFUSED.map(([name, arity, syntax, summary, why]) =>
    sub({
      name,
      arity,
      flags: name === 'reset' ? RESETS : CHANGES,
      syntax,
      summary,
      handler: refuse(name, why),
    }),
  ),
];

export const clusterCommands: CommandSpec[] = [
  container('cluster', 'cluster', '3.0.0', 'The cluster that this node is in.', subcommands.map(unlessTurnedOff)),
  ...(
    [
      ['asking', ['fast'], 'Accepted: every node serves every key, whoever is asked.', ok],
      ['readonly', ['fast', 'loading', 'stale'], 'Accepted: replicas serve reads in any case.', readsReplicas(true)],
      ['readwrite', ['fast', 'loading', 'stale'], 'Accepted: replicas serve reads in any case.', readsReplicas(false)],
    ] as const
  ).map(
    ([name, flags, summary, handler]): CommandSpec =>
      unlessTurnedOff(sub({ name, arity: 1, flags, categories: ['connection'], summary, handler })),
  ),
];
