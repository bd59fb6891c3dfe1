/**
 * Implements `gramme status`, which reports the state of the whole cluster. It queries every node, because each node
 * has its own view of the others.
 */

import { hostAndPort } from '../../base/address.ts';
import { pushAll, sumOf } from '../../base/lists.ts';
import { percent } from '../../ring/plan.ts';
import { shortId, stateWords, warningCount } from '../../status/health.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import {
  connectTo,
  type Fields,
  infoFields,
  listOf,
  pairs,
  printLine,
  sayJson,
  type Target,
  table,
  withNode,
} from '../client/node-options.ts';
import { colocatedSetOf, colocatedSetWords, colocationAdviceOf, prefixWord } from './colocation.ts';
import { diskFindings, fullestDisks, roomOf } from './disks.ts';
import { askEvents, eventTime, eventWords, mergeEvents, type NodeEvents } from './events.ts';
import { groupChangeWords } from './group-change.ts';
import { askGroups, type GroupView, groupProblemsOf, groupsOf, latestGroupChange } from './groups.ts';
import { leftoverWarnings, problemsOf } from './problems.ts';
import { type Reason, whyNot } from './reachability.ts';
import { securityFindingsOf } from './security.ts';
import { askChangedSettings, settingFindingsOf, settingLines } from './settings.ts';
import { lagWords, siteProblemsOf, siteWarningsOf } from './site-problems.ts';
import { askSites, type SiteView, worstOf } from './sites.ts';
import { hasSlowRequests, requestLine, requestsOf, slowest } from './slow-requests.ts';
import type { ClusterStatus, ListedGroup, NodeStatus } from './status-model.ts';
import { backgroundLines, backgroundOf, busyWarnings, largestWaits, waitsOf } from './waits.ts';

/** How long a node has for each answer, in ms. */
const ANSWER_MS = 3000;
/** This many events are shown unless `--events` is given. */
const SHOWN_EVENTS = 5;

/** One node's replies to the status requests. */
export interface Answers {
  clockOffset: number;
  info: Record<string, string>;
  ring: Fields;
  hints: Fields;
  sites: SiteView | null;
  groups: GroupView;
  events: NodeEvents;
  /** The reply to `DYNAMO SLOW`, or null. */
  slow: Reply;
}

/** The state and the callback of a caller that polls the nodes repeatedly. */
interface Watcher {
  /** The events that the nodes have reported earlier, by node id. */
  events?: ReadonlyMap<string, NodeEvents>;
  /** Receives the node's `INFO` before any further request is sent to the node. */
  onInfo(info: Record<string, string>): void;
}

export async function askNode(node: Pick<ToolConnection, 'ask'>, watcher?: Watcher): Promise<Answers> {
  const asked = Date.now();
  const info = infoFields(String(await node.ask(ANSWER_MS, 'INFO', 'everything')));
  const clockOffset = Number(info['server_time_usec']) / 1e6 - (asked + Date.now()) / 2000;
  watcher?.onInfo(info);
  const [ring, hints, sites, groups, events, slow] = await Promise.all([
    node.ask(ANSWER_MS, 'DYNAMO', 'RING'),
    node.ask(ANSWER_MS, 'DYNAMO', 'HINTS'),
    askSites(node, info, ANSWER_MS),
    askGroups(node, info, ANSWER_MS),
    askEvents(node, info, ANSWER_MS, watcher?.events?.get(info['node_id'])),
    // The status needs no right to this log.
    watcher === undefined && hasSlowRequests(info) ? node.ask(ANSWER_MS, 'DYNAMO', 'SLOW').catch(() => null) : null,
  ]);
  return { clockOffset, info, ring: pairs(ring), hints: pairs(hints), sites, groups, events, slow };
}

/** Returns the number of keys in all databases. */
function keysOf(info: Record<string, string>): number {
  const databases = Object.entries(info).filter(([name]) => /^db\d+$/.test(name));
  return sumOf(databases, ([, value]) => Number(/keys=(\d+)/.exec(value)?.[1] ?? 0));
}

const num = (v: Reply | undefined) => Number(v ?? 0);

function nodeStatus(about: Fields, answers: Answers | null, reason: Reason | ''): NodeStatus {
  const info = answers?.info ?? {};
  const hints = Object.fromEntries(Object.entries(answers?.hints ?? {}).map(([owner, n]) => [owner, num(n)]));
  const sees: Record<string, string> = {};
  const troubles: Record<string, string> = {};
  for (const other of listOf(answers?.ring['nodes'] ?? null)) {
    if (other['state'] !== 'self') sees[String(other['id'])] = String(other['state']);
    troubles[String(other['id'])] = String(other['trouble']);
  }
  return {
    id: String(about['id']),
    address: String(about['address']),
    up: answers !== null,
    reason,
    member: num(about['member']) === 1,
    leaving: num(about['leaving']) === 1,
    zone: String(about['zone']),
    weight: String(about['weight']),
    partitions: num(about['partitions']),
    replicas: num(about['replicas']),
    coordinates: num(info['partitions_coordinated'] ?? (answers === null ? 0 : about['partitions'])),
    share: num(about['share']),
    off: num(about['off']),
    keys: keysOf(info),
    memory: info['used_memory_human'] ?? '',
    uptimeSeconds: num(info['uptime_in_seconds']),
    opsPerSecond: num(info['instantaneous_ops_per_sec']),
    version: info['gramme_version'] ?? '',
    layout: num(answers?.ring['layout']),
    hints,
    fetching: num(about['moving']),
    treesReady: info['trees_ready'] ?? '',
    sees,
    troubles,
    clockOffset: answers?.clockOffset ?? 0,
    clockTrouble: info['clock_trouble'] ?? '',
    disk: info['disk_trouble'] ?? '',
    damage: /^(ok|running)$/.test(info['integrity_check'] ?? 'ok') ? '' : info['integrity_check'],
    doubt: info['cluster_trouble'] ?? '',
    redisFiles: info['redis_files'] ?? '',
    room: roomOf(info),
    waits: waitsOf(info),
    background: backgroundOf(info),
    busyPercent: 'main_thread_busy_percent' in info ? Number(info['main_thread_busy_percent']) : null,
  };
}

export async function clusterStatus(target: Target, watcher?: Watcher): Promise<ClusterStatus> {
  const ring = await withNode(target, async (node) => pairs(await node.call('DYNAMO', 'RING')));
  return statusOf(ring, `${target.host}:${target.port}`, async (address) => {
    const node = await connectTo(target, address);
    return askNode(node, watcher).finally(() => node.close());
  });
}

/**
 * Queries all nodes of the ring and builds the cluster's status.
 * @param ring one node's reply to `DYNAMO RING`
 * @param entry the address at which that node was reached, which may differ from the address that it reports
 * @param ask queries a node, and rejects if the node does not answer
 */
export async function statusOf(
  ring: Fields,
  entry: string,
  ask: (address: string) => Promise<Answers>,
): Promise<ClusterStatus> {
  const answered = new Map<string, Answers>();
  const nodes = await Promise.all(
    listOf(ring['nodes']).map(async (about) => {
      const address = about['state'] === 'self' ? entry : String(about['address']);
      try {
        const answers = await ask(address);
        if (answers.info['node_id'] !== about['id']) return nodeStatus(about, null, 'replaced');
        answered.set(String(about['id']), answers);
        return nodeStatus(about, answers, '');
      } catch (error) {
        return nodeStatus(about, null, await whyNot(hostAndPort(address).host, error));
      }
    }),
  );
  const members = nodes.filter((n) => n.member);
  const moving = num(ring['moving']);
  const layout = num(ring['layout']);
  const allSeenAlive = members.every((n) => members.every((m) => m === n || n.sees[m.id] === 'alive'));
  const sameLayout = members.every((n) => n.layout === layout);
  const status: ClusterStatus = {
    ok: members.length > 0 && members.every((n) => n.up) && allSeenAlive && sameLayout && moving === 0,
    nodes,
    members: members.length,
    up: nodes.filter((n) => n.up).length,
    layout,
    partitions: num(ring['partitions']),
    n: num(ring['n']),
    imbalance: num(ring['imbalance']),
    moving,
    hints: nodes.reduce((sum, n) => sum + Object.values(n.hints).reduce((a, b) => a + b, 0), 0),
    problems: [],
    warnings: [...diskFindings(nodes, 'warning'), ...leftoverWarnings(nodes), ...busyWarnings(nodes)],
    advice: [],
    waits: largestWaits(nodes),
    slowRequests: slowest(nodes.flatMap((n) => requestsOf(answered.get(n.id)?.slow ?? null, n))),
    events: mergeEvents(new Map([...answered].map(([id, { events }]) => [id, events])), nodes),
  };
  const heard = members.filter((n) => n.up).map(({ id, address }) => ({ address, ...answered.get(id)! }));
  if (heard.some(({ info }) => info['single_coordinator'] === '1'))
    status.singleCoordinator = [...members].sort((a, b) => b.coordinates - a.coordinates)[0].address;
  const master = nodes.find(({ id }) => id === ring['master']);
  if (master !== undefined) status.sentinelMaster = master.address;
  const views = heard.map(({ address, sites }) => ({ address, view: sites }));
  if (views.some(({ view }) => view !== null)) {
    status.site = views.map(({ view }) => view?.name).find(Boolean) ?? '';
    status.sites = worstOf(views);
    pushAll(status.warnings, siteWarningsOf(views));
  }
  const groupViews = heard.map(({ address, groups }) => ({ address, ...groups }));
  const groups = groupsOf(groupViews, nodes);
  if (groups.length > 0) status.groups = groups;
  const groupChange = latestGroupChange(groupViews);
  if (groupChange !== undefined) status.groupChange = groupChange;
  const colocationViews = groupViews.flatMap((view) => view.colocation ?? []);
  const colocated = colocatedSetOf(colocationViews);
  if (colocated !== undefined) status.colocated = colocated;
  status.advice = colocationAdviceOf(colocationViews);
  status.problems = [...problemsOf(status), ...groupProblemsOf(groupViews, status), ...siteProblemsOf(views)];
  const findings = settingFindingsOf(heard, status.n);
  for (const { problems, warnings } of [findings, securityFindingsOf(nodes, answered)]) {
    pushAll(status.problems, problems);
    pushAll(status.warnings, warnings);
  }
  status.ok &&= status.problems.length === 0;
  return status;
}

/** Returns one letter for each node, in the table's order. The letter shows the state in which `n` sees that node. */
function opinionLetters(n: NodeStatus, nodes: readonly NodeStatus[]): string {
  if (!n.up) return '?'.repeat(nodes.length);
  return nodes.map((m) => (m === n ? '-' : (n.sees[m.id]?.charAt(0) ?? '?'))).join('');
}

function groupTable(groups: readonly ListedGroup[]): string {
  const rows = groups.map((group) => [
    group.name,
    group.state,
    group.hasMajority ? 'yes' : 'no',
    group.coordinator || '-',
    group.term,
    group.voters.map(({ address, state }) => (state === 'up' ? address : `${address} (${state})`)).join(', ') || '-',
    group.prefixes.map(prefixWord).join(' '),
  ]);
  return table(['group', 'state', 'majority', 'coordinator', 'configuration', 'voters', 'prefixes'], rows);
}

export interface StatusOptions extends Target {
  /** How many events to show, or true for all of them. */
  events?: number | true;
}

/** Prints the first line beside the title, and the other lines below the first. */
function printLines(title: string, lines: readonly string[]): void {
  for (const [i, line] of lines.entries()) printLine(`${(i === 0 ? title : '').padEnd(15)}${line}`);
}

function verdict({ ok, warnings }: ClusterStatus): string {
  const words = ok ? 'all is well' : 'not all is well';
  return warnings.length === 0 ? words : `${words}, with ${warningCount(warnings.length)}`;
}

/** Runs the command, and resolves with true if the cluster has no problem. */
export async function status(target: StatusOptions): Promise<boolean> {
  const shown = target.events === true ? Number.POSITIVE_INFINITY : (target.events ?? SHOWN_EVENTS);
  const s = await clusterStatus(target);
  s.settings = await withNode(target, askChangedSettings);
  const earlier = s.events.splice(0, Math.max(0, s.events.length - shown)).length;
  if (target.json) {
    sayJson(s);
    return s.ok;
  }
  // People read the first line, and scripts the last.
  printLine(`${verdict(s)}${s.problems.length === 0 ? '' : `: ${s.problems[0].what}`}\n`);
  const rows = s.nodes.map((n) => [
    shortId(n.id),
    n.address,
    stateWords(n.up ? 'up' : n.reason, n),
    n.zone === '' ? '-' : n.zone,
    percent(n.share),
    `${n.off >= 0 ? '+' : ''}${percent(n.off)}`,
    n.replicas,
    n.coordinates,
    n.keys,
    n.memory === '' ? '-' : n.memory,
    n.room === null ? '-' : `${Math.floor(n.room.usedPercent)} %`,
    n.busyPercent === null ? '-' : `${Math.round(n.busyPercent)} %`,
    n.opsPerSecond,
    Object.values(n.hints).reduce((a, b) => a + b, 0),
    n.fetching,
    opinionLetters(n, s.nodes),
  ]);
  printLine(
    table(
      [
        ...['node', 'address', 'state', 'zone', 'share', 'off', 'replicas', 'coordinates', 'keys', 'memory'],
        ...['disk', 'busy', 'ops/s', 'hints', 'fetching', 'sees'],
      ],
      rows,
    ),
  );
  printLine('');
  if (s.groups !== undefined) printLine(`${groupTable(s.groups)}\n`);
  printLine(`members        ${s.members} (${s.up} of ${s.nodes.length} known nodes up)`);
  printLine(`layout         ${s.layout}, ${s.partitions} partitions, N = ${s.n}, imbalance ${percent(s.imbalance)}`);
  printLine(`in transfer    ${s.moving} partitions`);
  if (s.colocated !== undefined) printLine(`colocated      ${colocatedSetWords(s.colocated)}`);
  if (s.groupChange !== undefined) printLine(`groups         ${groupChangeWords(s.groupChange)}`);
  printLine(`hints waiting  ${s.hints}`);
  for (const n of s.nodes) {
    for (const [owner, count] of Object.entries(n.hints)) {
      const to = s.nodes.find((m) => m.id === owner)?.address ?? shortId(owner);
      printLine(`               ${count} at ${n.address} for ${to}`);
    }
  }
  printLines('fullest disk', fullestDisks(s.nodes));
  if (s.singleCoordinator !== undefined)
    printLine(`coordinator    ${s.singleCoordinator} coordinates all keys (cluster-coordinators), as the lead`);
  if (s.sentinelMaster !== undefined) printLine(`master         ${s.sentinelMaster} is named to Sentinel clients`);
  if (s.site) printLine(`this site      ${s.site}`);
  for (const { name, nodes, state, lagMs } of s.sites ?? [])
    printLine(`other site     ${name}: ${nodes} ${nodes === 1 ? 'node' : 'nodes'}, ${state}, lag ${lagWords(lagMs)}`);
  settingLines(s.settings).forEach(printLine);
  printLines('events', [
    ...(earlier > 0 && shown > 0 ? [`(${earlier} earlier; --events shows all)`] : []),
    ...s.events.map((event) => `${eventTime(event.at)}  ${eventWords(event)}`),
  ]);
  printLines(
    'background',
    s.nodes.flatMap((n) => backgroundLines(n.address, n.background)),
  );
  // Only the largest wait is printed with its advice.
  printLines(
    'waits',
    s.waits.flatMap(({ what, advice }, i) => (i === 0 ? [what, `  ${advice}`] : [what])),
  );
  printLines('slow requests', s.slowRequests.map(requestLine));
  for (const { what, advice } of s.problems) printLines('problem', [what, ...advice.split('\n')]);
  for (const { what, advice } of s.warnings) printLines('warning', [what, advice]);
  for (const { what, advice, line } of s.advice) printLines('advice', [what, `${advice}:`, line]);
  printLine(`verdict        ${verdict(s)}`);
  return s.ok;
}
