/**
 * Implements the `DYNAMO` subcommands that inspect and change the ring: which nodes hold a key, the current and the
 * planned layout, and the operator's actions. `gramme status|explain|plan|commit|leave|repair` call these subcommands
 * and print their replies.
 *
 * A node is named by its id, or by any unique prefix of its id.
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { type Holding, holdingOf } from '../../cluster/admin-rpc.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { commandFor, type Finding } from '../../cluster/colocation/colocator.ts';
import { HEARTBEAT_MS } from '../../cluster/consensus/leadership.ts';
import type { Planned } from '../../cluster/membership/layout-planner.ts';
import { bytesOf } from '../../config/file-text.ts';
import { TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { sleep } from '../../ports/clock.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { formatPlan } from '../../ring/plan.ts';
import { positionOf } from '../../ring/position.ts';
import type { Server } from '../../services/context.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isAllowed, mayAlsoRun } from '../core/acl-check.ts';
import { isFirstOf, partitionArgument } from '../core/args.ts';
import { whoIs } from '../core/client-line.ts';
import { type CommandContext, type CommandSpec, keyAt, withDefaults } from '../core/command.ts';
import { deferOk, pairs, type Reply, replyValue } from '../core/reply-values.ts';
import { areEqual, doVotersAgree } from './agreement.ts';
import { clusterOf, ringFacts, stateOf } from './ring-facts.ts';

const ALONE = new ReplyError(
  'ERR this node is alone: start it with cluster-port, cluster-seeds or cluster-auto-join for it to have peers',
);
const LINKS_GUARDED = new ReplyError(
  'ERR DYNAMO LINKS is for tests: it needs enable-debug-command yes (or local) in the configuration file',
);
const UNREACHABLE = new ReplyError(
  'ERR the node can not be reached: remove it with DYNAMO PLAN REMOVE and DYNAMO COMMIT',
);
const NOTHING_PLANNED = new ReplyError('ERR nothing is planned: DYNAMO PLAN shows what would change');
const NO_MAJORITY = new ReplyError(
  'ERR this node reaches no majority of the members, so its layout may be outdated: reconnect them, or plan to remove all that are lost',
);
/** EXPLAIN shows and asks up to this many nodes of the preference list. */
const EXPLAINED_NODES = 16;
/** EXPLAIN gives the voters of a group up to this many heartbeats to apply the writes that are in flight. */
const CATCH_UP_HEARTBEATS = 5;

/**
 * Returns true if the user may run `DYNAMO COMMIT`, and so change the members. The dangerous forms of some otherwise
 * harmless subcommands require the same right.
 */
export function mayCommit(c: CommandContext): boolean {
  return mayAlsoRun(c, 'DYNAMO', 'COMMIT');
}

function peersOf(c: CommandContext): Cluster {
  if (c.server.routing === null) throw ALONE;
  return c.server.routing.cluster;
}

function named(c: CommandContext, cluster: Cluster, i: number): Peer {
  const prefix = c.argv.lower(i);
  if (prefix !== '' && cluster.self.startsWith(prefix))
    throw new ReplyError('ERR the id is that of this node; name another node');
  const peer = cluster.adminRpc.findPeer(prefix);
  if (peer === null)
    throw new ReplyError(
      `ERR no node, or more than one, has an id that begins with ${prefix}; DYNAMO RING lists the ids`,
    );
  return peer;
}

// ---------------------------------------------------------------------- EXPLAIN

interface Holder {
  node: string;
  /** A summary of the node's copy of the key, or null if the node did not answer. */
  holding: Holding | null;
}

function explain(c: CommandContext): void {
  const { db, server } = c;
  const key = c.argv.str(2);
  const place: KeyPlace = { db, key, slot: c.slot(2) };
  const cluster = clusterOf(server);
  c.defer(explained(server, cluster, place).then((value) => (out) => replyValue(out, value)));
}

async function holders(
  server: Server,
  cluster: Cluster | null,
  place: KeyPlace,
  skipped: string[] = [],
): Promise<Holder[]> {
  if (cluster === null) return [{ node: server.nodeId, holding: await holdingOf(server.store, place, []) }];
  const list = cluster.ring.preferenceList(server.keys.partitionOf(place.slot)).slice(0, EXPLAINED_NODES);
  const ids = list.includes(cluster.self) ? list : [...list, cluster.self];
  return Promise.all(
    ids.map(async (node) => {
      if (node === cluster.self) return { node, holding: await cluster.adminRpc.localHolding(place) };
      if (skipped.includes(node)) return { node, holding: null };
      const peer = cluster.peers.get(node);
      return { node, holding: await cluster.adminRpc.askHolding(peer, place).catch(() => null) };
    }),
  );
}

async function explained(server: Server, cluster: Cluster | null, place: KeyPlace): Promise<Reply> {
  const partition = server.keys.partitionOf(place.slot);
  const group = server.keys.groups.at(place.slot);
  const homes = cluster?.ring.homes(partition) ?? [server.nodeId];
  const atHomes = (all: Holder[]) => homes.flatMap((id) => all.find((h) => h.node === id)?.holding ?? []);
  let found = await holders(server, cluster, place);
  const first = atHomes(found);
  let agree = group === null ? areEqual(first) : doVotersAgree(first, first);
  for (let i = 0; group !== null && !agree && i < CATCH_UP_HEARTBEATS; i++) {
    await sleep(server.timers, HEARTBEAT_MS);
    // A node that has not answered is not asked again, because each request would wait for its timeout.
    const silent = found.filter((h) => h.holding === null).map((h) => h.node);
    found = await holders(server, cluster, place, silent);
    agree = doVotersAgree(atHomes(found), first);
  }
  const route = cluster?.routeOf(place.slot);
  const coordinator =
    route === undefined ? server.nodeId : route.isUnreachable ? '' : (route.coordinator?.id ?? server.nodeId);
  const by = (id: string) => found.find((h) => h.node === id)?.holding ?? null;
  const shown = by(coordinator) ?? atHomes(found).find((h) => h.contextHash !== 0) ?? by(server.nodeId);
  const holding = found.filter(({ node, holding }) => homes.includes(node) || (holding?.contextHash ?? 0) !== 0);
  const hints = found.flatMap(({ node, holding }) =>
    (holding?.hintedFor ?? []).map((owner) => ({ 'held-by': node, owner })),
  );
  const role = (id: string) => {
    if (cluster?.ring.gainingHomes(partition).includes(id)) return 'becomes home';
    return homes.includes(id) ? 'home' : 'stands in';
  };
  return {
    slot: place.slot,
    ...(group === null ? {} : { group: group.name }),
    partition,
    position: positionOf(place.slot, place.key),
    'preference-list':
      cluster === null ? [server.nodeId] : cluster.ring.preferenceList(partition).slice(0, EXPLAINED_NODES),
    'home-replicas': homes,
    coordinator,
    moving: cluster?.ring.isMoving(partition) ? 1 : 0,
    type: TYPE_NAMES[shown?.type ?? 0],
    siblings: shown?.siblings ?? 0,
    entries: shown?.entries ?? 0,
    'deadline-ms': shown?.deadline ?? 0,
    bytes: shown?.bytes ?? 0,
    agree: agree ? 1 : 0,
    context: holding.map(({ node, holding: h }) => ({
      node,
      role: role(node),
      state: cluster === null ? 'self' : stateOf(cluster, node),
      context: h === null ? null : h.context,
      hash: h === null ? '' : h.contextHash.toString(16),
      checksum: h === null ? '' : h.checksum.toString(16),
      siblings: h?.siblings ?? 0,
    })),
    hints: hints.length,
    hinted: hints,
  };
}

// ---------------------------------------------------------------------- RING, HINTS, REPAIR, ALLKEYS

function allKeys(c: CommandContext): void {
  c.client.isTool = true;
  c.out.ok();
}

function ring(c: CommandContext): void {
  const { nodes, lead, preferred, master, ...facts } = ringFacts(c.server, c.client.connection);
  replyValue(c.out, {
    ...facts,
    imbalance: facts.imbalance.toFixed(4),
    nodes: nodes.map((x) => ({
      ...x,
      weight: String(x.weight),
      share: x.share.toFixed(4),
      off: x.off.toFixed(4),
      member: x.member ? 1 : 0,
      leaving: x.leaving ? 1 : 0,
    })),
    lead,
    preferred,
    master,
  });
}

function hints(c: CommandContext): void {
  const { out, server } = c;
  const byOwner = server.routing?.cluster.hints.byOwner() ?? new Map<string, number>();
  replyValue(out, pairs([...byOwner].flat()));
}

function repair(c: CommandContext): void {
  const { argv, server } = c;
  if (argv.argc > 3) throw SYNTAX_ERROR;
  const partition = argv.argc === 3 ? partitionArgument(c, 2) : null;
  const cluster = clusterOf(server);
  if (cluster === null) {
    c.out.int(0);
    return;
  }
  c.defer(
    cluster.repair.repairAll(partition).then(
      (differences) => (out: ReplyWriter) => out.int(differences),
      (error) => {
        throw new ReplyError(`ERR repair was interrupted: ${error instanceof Error ? error.message : String(error)}`);
      },
    ),
  );
}

// ---------------------------------------------------------------------- LINKS

function links(c: CommandContext): void {
  const { argv, server } = c;
  if (!isAllowed(c, 'enable-debug-command')) throw LINKS_GUARDED;
  const cluster = peersOf(c);
  const cut = isFirstOf(argv, 2, 'CUT', 'HEAL');
  const { id } = named(c, cluster, 3);
  if (cut) cluster.bus.cut(id);
  else cluster.bus.heal(id);
  server.log.warn({ peer: id.slice(0, 8) }, cut ? 'the link to a peer is cut on purpose' : 'the link is healed');
  c.out.ok();
}

// ---------------------------------------------------------------------- PLAN, COMMIT, LEAVE

/** For each cluster, the nodes that the current plan removes. They are expelled when the plan is committed. */
const removals = new WeakMap<Cluster, string[]>();

function plan(c: CommandContext): void {
  const { argv, out } = c;
  const cluster = peersOf(c);
  if (argv.argc > 2 && (!argv.is(2, 'REMOVE') || argv.argc === 3)) throw SYNTAX_ERROR;
  const ids = new Set<string>();
  for (let i = 3; i < argv.argc; i++) ids.add(named(c, cluster, i).id);
  const without = [...ids];
  const { planner } = cluster.membership;
  const replyOf = (planned: Planned | null, found: Finding | null) => {
    removals.set(cluster, without);
    const warnings = [removalWarning(cluster, without), endsLead(c, planned) ? leadWarning(found) : null];
    const warning = warnings.filter((text) => text !== null).join(' ') || null;
    return (out: ReplyWriter) => replyValue(out, planned && describePlan(planned, warning));
  };
  // The plan is of use even if a member does not count its keys.
  const withFinding = async (planned: Planned | null) =>
    replyOf(planned, endsLead(c, planned) ? await cluster.colocator.find().catch(() => null) : null);
  if (c.whole === argv) c.defer(planner.planInSlices(without).then(withFinding));
  else replyOf(planner.plan(without), null)(out);
}

function endsLead({ server }: CommandContext, planned: Planned | null): boolean {
  const { ring } = server.routing!.cluster;
  return planned !== null && ring.hasLead && ring.members.length <= ring.n && planned.next.members.length > ring.n;
}

function leadWarning(found: Finding | null): string {
  const loss =
    'This change ends the lead. A transaction or script on several keys then needs leases, and is several times slower, unless its keys are colocated (docs/GROWING.md).';
  if (found === null) return loss;
  return `${loss} Programs use ${found.keys} keys together that are not colocated. To move them before the change, run: ${bytesOf(commandFor('colocate', found.prefixes))}`;
}

/** Returns the warning for a plan that removes nodes without a majority, or null for any other plan. */
function removalWarning({ membership }: Cluster, without: readonly string[]): string | null {
  const missed = membership.requests.missedByMinority().map((id) => id.slice(0, 8));
  if (without.length === 0 || missed.length === 0) return null;
  const advice = membership.requests.lacksMajority(without)
    ? "The commit is refused, unless one 'gramme plan --remove' names all of them"
    : 'Commit only if they are lost for good, because the commit expels them';
  return `This node reaches no majority, and the members that it cannot reach may still be alive: ${missed.join(', ')}. ${advice}.`;
}

function describePlan({ plan: p }: Planned, warning: string | null): Reply {
  return {
    from: p.fromVersion,
    to: p.toVersion,
    partitions: p.partitions,
    n: p.n,
    'partitions-moved': p.partitionsMoved,
    'tokens-moved': p.tokensMoved,
    'replicas-moved': p.replicasMoved,
    'imbalance-before': p.imbalanceBefore.toFixed(4),
    'imbalance-after': p.imbalanceAfter.toFixed(4),
    nodes: p.nodes.map((x) => ({
      id: x.id,
      change: x.change,
      'tokens-before': x.tokensBefore,
      'tokens-after': x.tokensAfter,
      'replicas-before': x.replicasBefore,
      'replicas-after': x.replicasAfter,
      gains: x.gains,
      loses: x.loses,
    })),
    text: warning === null ? formatPlan(p) : `${formatPlan(p)}\n\nwarning: ${warning}`,
    ...(warning !== null && { warning }),
  };
}

function commit(c: CommandContext): void {
  const cluster = peersOf(c);
  const without = removals.get(cluster) ?? [];
  if (without.length > 0 || cluster.membership.planner.plansRemoval) cluster.status.mustBeMember();
  if (cluster.membership.requests.lacksMajority(without)) throw NO_MAJORITY;
  const version = cluster.membership.planner.commit(without, whoIs(c.client));
  if (version === null) throw NOTHING_PLANNED;
  removals.delete(cluster);
  c.out.int(version);
}

function leave(c: CommandContext): void {
  const { argv } = c;
  if (argv.argc > 3) throw SYNTAX_ERROR;
  const cluster = peersOf(c);
  if (argv.argc === 2 || argv.lower(2) === cluster.self) {
    cluster.membership.requests.leave();
    c.out.ok();
    return;
  }
  const peer = named(c, cluster, 2);
  deferOk(c, cluster.adminRpc.askToLeave(peer), () => UNREACHABLE);
}

// ---------------------------------------------------------------------- the table's part

export const dynamoCommand = withDefaults({ group: 'dynamo', since: '0.1.0' });

const CHANGES = ['admin', 'noscript'] as const;
const PER_NODE = 'O(N) where N is the number of nodes.';

export const ringSubcommands: CommandSpec[] = [
  dynamoCommand({
    name: 'allkeys',
    since: '0.4.0',
    arity: 2,
    flags: ['readonly', 'noscript'],
    summary: 'Has SCAN, KEYS, DBSIZE and RANDOMKEY of this connection cover all nodes, also with cluster-enabled.',
    handler: allKeys,
  }),
  dynamoCommand({
    name: 'commit',
    arity: 2,
    flags: CHANGES,
    complexity: PER_NODE,
    summary: 'Goes over to the layout that DYNAMO PLAN has shown last; gives its version.',
    handler: commit,
  }),
  dynamoCommand({
    name: 'explain',
    arity: 3,
    flags: ['readonly'],
    categories: ['keyspace'],
    keys: [keyAt(2, 'RO', 'access')],
    complexity: PER_NODE,
    syntax: 'key',
    summary: 'Tells where a key lives, who coordinates it, and which node holds what of it.',
    handler: explain,
  }),
  dynamoCommand({
    name: 'hints',
    arity: 2,
    flags: ['readonly'],
    complexity: 'O(N) where N is the number of owners.',
    summary: 'Counts the hints that this node holds, by the owner that they are for.',
    handler: hints,
  }),
  dynamoCommand({
    name: 'leave',
    arity: -2,
    flags: CHANGES,
    syntax: '[node-id]',
    summary: 'Has this node, or another one, wish to leave: the next plan is made without it.',
    handler: leave,
  }),
  dynamoCommand({
    name: 'links',
    arity: 4,
    flags: CHANGES,
    syntax: '<CUT | HEAL> node-id',
    summary: 'Makes a network partition between this node and another, or heals it; needs enable-debug-command.',
    handler: links,
  }),
  dynamoCommand({
    name: 'plan',
    arity: -2,
    flags: CHANGES,
    complexity: 'O(N*Q) where N is the number of nodes and Q that of partitions.',
    syntax: '[REMOVE node-id [node-id ...]]',
    summary: 'Works out the layout with everybody who is known and stays, and tells what it would move.',
    handler: plan,
  }),
  dynamoCommand({
    name: 'repair',
    arity: -2,
    flags: CHANGES,
    complexity: 'O(N) where N is the number of keys that differ.',
    syntax: '[partition]',
    summary: 'Compares with the other replicas now, and repairs; gives the number of differences.',
    handler: repair,
  }),
  dynamoCommand({
    name: 'ring',
    arity: 2,
    flags: ['readonly'],
    complexity: 'O(N*Q) where N is the number of nodes and Q that of partitions.',
    summary: 'Tells who belongs to the cluster, what each node owns, and how this node sees it.',
    handler: ring,
  }),
];
