/**
 * Polls all nodes every two seconds while the console runs, for their health, the ring and the numbers for the charts.
 * Each node's last response is kept, so that the page can show since when a node has been unreachable.
 */

import { resolve } from 'node:path';
import { hostAndPort } from '../../base/address.ts';
import { shellWord } from '../../base/logged-text.ts';
import { joinGroups, KeyGroups, NO_GROUPS } from '../../ring/key-groups.ts';
import { type AllWell, allWell, type Seen, type SeenNode, shortId } from '../../status/health.ts';
import type { Drawn } from '../../status/markup.ts';
import { byAddress, drawRing } from '../../status/ring-svg.ts';
import type { Reply, Words } from '../client/connection.ts';
import { type Address, type Fields, listOf, pairs } from '../client/node-options.ts';
import { prefixWord } from '../cluster/colocation.ts';
import { eventWords, mergeEvents, type NodeEvents } from '../cluster/events.ts';
import { groupChangeWords } from '../cluster/group-change.ts';
import { askNode, statusOf } from '../cluster/status.ts';
import type { ClusterStatus, ListedGroup, NodeStatus } from '../cluster/status-model.ts';
import { type Nodes, textOf } from './nodes.ts';
import { type Sample, Series } from './series.ts';

/** The pause between two polls, in ms. The pause is longer in a cluster with many nodes. */
const LOOK_MS = 2000;
const LOOK_MS_A_NODE = 40;
/** How long a node may take to report the ring before another node is asked, in ms. */
const RING_MS = 2000;
/** A transfer's speed is estimated only after this many ms. */
const SPEED_MS = 3000;

/** A node as the page lists it. The node's view of each other node is left out, because that grows quadratically. */
export interface ListedNode extends Omit<NodeStatus, 'hints' | 'sees' | 'troubles'> {
  number: number;
  /** The number of hints that other nodes hold for this node. */
  waiting: number;
  /**
   * The number of partitions in which the node has keys without being a home replica. A leaving node still has to hand
   * these keys over.
   */
  strays: number;
  /** The number of key groups in which the node is a voter. */
  votes: number;
}

export interface Overview
  extends Pick<
    ClusterStatus,
    'moving' | 'partitions' | 'layout' | 'waits' | 'singleCoordinator' | 'sentinelMaster' | 'site' | 'sites'
  > {
  now: number;
  entry: string;
  allWell: AllWell;
  ring: Drawn;
  nodes: ListedNode[];
  /** The number of keys, or null if no member answers. It is an estimate unless `isExact` is true. */
  keys: number | null;
  isExact: boolean;
  /** The databases in which some node has keys. */
  databases: number[];
  samples: Sample[];
  /** The key groups, with their prefixes written as in the configuration. The field is absent without groups. */
  groups?: ListedGroup[];
  /** A sentence about the change of the list of groups that is under way, or else about the latest one. */
  groupChange?: string;
}

interface Look {
  at: number;
  status: ClusterStatus;
  ring: Fields;
}

export class Observer {
  readonly nodes: Nodes;
  private readonly series = new Series();
  private last: Look | null = null;
  private keyGroups = NO_GROUPS;
  private failure: unknown = null;
  private timer: NodeJS.Timeout | null = null;
  private isStopped = false;
  /** The latest `INFO` fields of each node. */
  readonly info = new Map<string, Record<string, string>>();
  /** When each error's count last rose while the console ran, by node id and error name. */
  readonly errorAt = new Map<string, number>();
  /** The events of each node, including nodes that have gone down since. */
  private readonly eventsByNode = new Map<string, NodeEvents>();
  private readonly heardAt = new Map<string, number>();
  /** When partitions began to move, and how many were moving then. */
  private transfer: { at: number; moving: number } | null = null;

  constructor(nodes: Nodes) {
    this.nodes = nodes;
  }

  /** Starts polling. Resolves after the first poll, and rejects if no node can be queried. */
  async start(): Promise<void> {
    await this.look();
    if (this.last === null) throw this.failure;
    this.lookAgain();
  }

  private lookAgain(): void {
    if (this.isStopped) return;
    const pause = Math.max(LOOK_MS, (this.last?.status.nodes.length ?? 0) * LOOK_MS_A_NODE);
    this.timer = setTimeout(() => void this.look().finally(() => this.lookAgain()), pause);
  }

  stop(): void {
    this.isStopped = true;
    if (this.timer !== null) clearTimeout(this.timer);
  }

  /** The cluster's status at the latest poll. */
  get status(): ClusterStatus {
    if (this.last === null) throw new Error('no node has answered yet');
    return this.last.status;
  }

  /** Returns the name of the key group that a key is in, or '' if it is in none. */
  groupOf(key: string): string {
    return this.keyGroups.at(this.keyGroups.slotOf(key))?.name ?? '';
  }

  /** Returns the address of the node with this id, or its short id if the node is unknown. */
  nameOf(id: Reply): string {
    return this.status.nodes.find((n) => n.id === id)?.address ?? shortId(String(id));
  }

  /** Returns the events of all nodes, the newest first. */
  events(): { at: number; kind: string; text: string }[] {
    const events = mergeEvents(this.eventsByNode, this.status.nodes).reverse();
    return events.map((event) => ({ at: event.at, kind: event.kind, text: eventWords(event) }));
  }

  /**
   * Returns the address at which the console reaches a node. The node that is queried about the whole cluster is
   * reached at the address by which it was named, regardless of the address that it reports.
   */
  addressOf({ id, address }: NodeStatus): string {
    const isEntry = listOf(this.last?.ring['nodes'] ?? null).some((n) => n['id'] === id && n['state'] === 'self');
    return isEntry ? this.nodes.entry : address;
  }

  private async look(): Promise<void> {
    try {
      const ring = pairs(textOf(await this.nodes.first('watch', (node) => node.ask(RING_MS, 'DYNAMO', 'RING'))));
      await this.takeRing(ring, this.nodes.entry);
      this.failure = null;
    } catch (error) {
      this.failure = error;
      // An error reply shows that the node is reachable. For example, the user may have lost a permission.
      if ((error as Error).name !== 'ReplyError') this.loseAll();
    }
  }

  private async takeRing(ring: Fields, entry: string): Promise<void> {
    const answered = new Map<string, Record<string, string>>();
    const status = await statusOf(ring, entry, async (address) => {
      const node = await this.nodes.at(address, 'watch');
      const asker = { ask: async (ms: number, ...args: Words[]) => textOf(await node.ask(ms, ...args)) };
      const answers = await askNode(asker, {
        events: this.eventsByNode,
        onInfo: (info) =>
          answered.set(info['node_id'], { ...this.nodes.ownWorkAt(address).leaveOut(info), asked_at: address }),
      });
      this.eventsByNode.set(answers.info['node_id'], answers.events);
      return answers;
    });
    const now = Date.now();
    for (const [id, info] of answered) {
      this.noteErrors(id, info, now);
      this.info.set(id, info);
      this.heardAt.set(id, now);
    }
    this.last = { at: now, status, ring };
    this.keyGroups = keyGroupsOf(status.groups ?? []);
    const addresses = (isUp: boolean) => status.nodes.filter((n) => n.up === isUp).map((n) => n.address);
    this.nodes.learn(addresses(true), addresses(false));
    this.series.add(now, status.nodes, answered, status.partitions);
    if (status.moving === 0) this.transfer = null;
    else if (this.transfer === null || status.moving > this.transfer.moving)
      this.transfer = { at: now, moving: status.moving };
  }

  private noteErrors(id: string, info: Record<string, string>, now: number): void {
    const before = this.info.get(id);
    if (before === undefined) return;
    for (const [name, count] of Object.entries(info))
      if (name.startsWith('errorstat_') && count !== before[name]) this.errorAt.set(`${id} ${name}`, now);
  }

  /** Marks all nodes as down when none can be reached, and drops the findings that may be out of date. */
  private loseAll(): void {
    if (this.last === null) return;
    const { status } = this.last;
    const nodes = status.nodes.map((n): NodeStatus => ({ ...n, up: false, reason: n.reason || 'no answer' }));
    const unknown = {
      problems: [],
      warnings: [],
      advice: [],
      waits: [],
      singleCoordinator: undefined,
      sentinelMaster: undefined,
      groups: undefined,
      sites: undefined,
    };
    this.last = { ...this.last, status: { ...status, nodes, up: 0, ok: false, ...unknown } };
    this.series.add(Date.now(), nodes, new Map(), status.partitions);
  }

  /** Estimates the seconds until the transfer ends, from the partitions that have arrived. Returns null if unknown. */
  private secondsLeft(): number | null {
    const { at, status } = this.last!;
    if (this.transfer === null || at - this.transfer.at < SPEED_MS) return null;
    const done = this.transfer.moving - status.moving;
    return done <= 0 ? null : (status.moving * (at - this.transfer.at)) / done / 1000;
  }

  /**
   * Returns what the page shows of the cluster.
   * @param after only samples after this time are included, in ms since 1970
   */
  overview(after: number): Overview {
    if ((this.failure as Error | null)?.name === 'ReplyError') throw this.failure;
    const { status, ring, at } = this.last!;
    const secondsLeft = this.secondsLeft();
    const nodes = [...status.nodes].sort(byAddress).map(({ hints: _, sees: __, troubles: ___, ...node }, i) => ({
      ...node,
      number: i + 1,
      opsPerSecond: this.series.commandRateOf(node.id),
      waiting: status.nodes.reduce((sum, other) => sum + (other.hints[node.id] ?? 0), 0),
      strays: Number(this.info.get(node.id)?.['partitions_stray'] ?? 0),
      votes: Number(this.info.get(node.id)?.['groups_voting'] ?? 0),
    }));
    const silent = new Map(listOf(ring['nodes'] ?? null).map((n) => [String(n['id']), n['silent'] ?? null]));
    const seen: Seen = {
      hasLayout: status.layout > 0,
      n: status.n,
      partitions: status.partitions,
      nodes: nodes.map((n) => this.seenNode(n, silent.get(n.id) ?? null, at)),
      moving: status.moving,
      secondsLeft,
      waiting: status.hints,
      // Problems about unreachable nodes are left out, because those nodes are reported already.
      problems: status.problems.filter((p) => !nodes.some((n) => !n.up && p.what.startsWith(`${n.address} `))),
      warnings: status.warnings,
      stoppedGroups: status.groups?.filter(({ state }) => state !== 'serving').map(({ name }) => name),
      tips: status.advice.map(({ what, advice, line }) => ({ what: `${what}: ${advice}`, command: line })),
      target: targetOf(this.nodes.entry, this.nodes.address),
    };
    const { moving, partitions, layout, site, sites, waits, singleCoordinator, sentinelMaster } = status;
    return {
      now: Date.now(),
      entry: this.nodes.entry,
      allWell: allWell(seen, Date.now()),
      ring: drawRing({ nodes, partitions, moving, secondsLeft }),
      nodes,
      keys: this.series.keys,
      isExact: moving === 0 && nodes.every((n) => !n.member || (n.up && n.strays === 0)),
      databases: this.databases(),
      ...{ moving, partitions, layout, site, sites, waits, singleCoordinator, sentinelMaster },
      groups: status.groups?.map((group) => ({ ...group, prefixes: group.prefixes.map(prefixWord) })),
      groupChange: status.groupChange && groupChangeWords(status.groupChange),
      samples: this.series.since(after),
    };
  }

  private databases(): number[] {
    const fields = this.status.nodes.flatMap(({ id }) => Object.keys(this.info.get(id) ?? {}));
    return [...new Set(fields.filter((name) => /^db\d+$/.test(name)))].map((name) => Number(name.slice(2)));
  }

  private seenNode(n: ListedNode, silent: unknown, at: number): SeenNode {
    const heardAt = this.heardAt.get(n.id) ?? (typeof silent === 'number' ? at - silent * 1000 : null);
    const start = this.info.get(n.id)?.['start_command'] ?? '';
    const { id, address, member, leaving, up } = n;
    return { id, address, member, leaving, up, heardAt, start };
  }
}

function keyGroupsOf(groups: readonly ListedGroup[]): KeyGroups {
  const lines = groups.map(({ name, prefixes }) => [name, ...prefixes].join(' '));
  try {
    return new KeyGroups(joinGroups(lines));
  } catch {
    // While linearizable-keys changes, the groups of different members may overlap.
    return NO_GROUPS;
  }
}

/**
 * Returns the options that make `gramme` connect to this node as the console does. The password is left to
 * GRAMME_PASSWORD.
 */
export function targetOf(address: string, { user, isSecure, tls = {} }: Address): string {
  const { host, port } = hostAndPort(address);
  const { cacert, cacertdir, cert, key, sni, insecure, tlsCiphers, tlsCiphersuites } = isSecure ? tls : {};
  const files = Object.entries({ cacert, cacertdir, cert, key }).map(([name, file]) => [name, file && resolve(file)]);
  const options = {
    ...{ host: host !== '127.0.0.1' && host, port: String(port), user, tls: isSecure },
    ...Object.fromEntries(files),
    ...{ sni, insecure, 'tls-ciphers': tlsCiphers, 'tls-ciphersuites': tlsCiphersuites },
  };
  return Object.entries(options)
    .flatMap(([name, value]) => (!value ? [] : value === true ? `--${name}` : `--${name} ${shellWord(String(value))}`))
    .join(' ');
}
