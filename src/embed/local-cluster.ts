/**
 * Implements `startCluster()`, which runs a cluster of real nodes inside this process and can inject faults.
 *
 * Each node uses an in-memory storage engine as its disk. The engine outlives the node, so a killed node restarts with
 * the data that a killed process would find.
 */

import { randomBytes } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { GrammeError } from '../base/errors.ts';
import { isRtt, MAX_RTT_MS } from '../cli/relay.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { whyGroupsNotReady } from '../cluster/group-status.ts';
import { chooseEngine } from '../config/persistence.ts';
import type { OpenLog } from '../platform/os/log.ts';
import { digestOf } from '../store/digest.ts';
import { MemoryEngine } from '../store/engine/memory-engine.ts';
import type { ClusterShape, Directives, RunningCluster, RunningNode } from './api.ts';
import { configOf, HOST, hostOf, logOf, urlOf } from './directives.ts';
import { HeldPorts } from './held-ports.ts';
import { HostedNode } from './hosted-node.ts';
import { sitesOfNodes } from './shape.ts';
import { SiteNetwork } from './site-network.ts';

const SETTLE_MS = 30_000;
const LOOK_MS = 10;

/** A node's location: its ports and its disk stay when it dies. */
class Place implements RunningNode {
  readonly host = HOST;
  readonly port: number;
  readonly url: string;
  readonly site: string;
  /** The id that the node has chosen, and keeps. */
  id = '';
  /** True once the node has been a member. It may have left the ring since. */
  hasJoined = false;
  /** Each start builds its configuration from these, so that the changes of `CONFIG SET` end with the node. */
  readonly directives: Directives;
  readonly engine = new MemoryEngine();
  node: HostedNode;

  constructor(node: HostedNode, directives: Directives, site: string) {
    const config = configOf(directives);
    this.node = node;
    this.site = site;
    this.directives = directives;
    this.port = config.num('port');
    this.url = urlOf(config, this.port);
  }

  get state(): 'up' | 'paused' | 'down' {
    return this.node.state;
  }

  get cluster(): Cluster {
    return this.node.server.routing!.cluster;
  }
}

export class LocalCluster implements RunningCluster {
  private readonly places: Place[] = [];
  private readonly log: OpenLog;
  private readonly heldPorts = new HeldPorts();
  /** The pairs of nodes that a network partition separates, each with the lower number first. */
  private readonly cuts = new Set<string>();
  /** Null without sites. */
  private network: SiteNetwork | null = null;
  private isStopped = false;

  private constructor(log: OpenLog) {
    this.log = log;
  }

  static async start(shape: number | ClusterShape, directives: Directives): Promise<LocalCluster> {
    const sites = sitesOfNodes(shape);
    const asked = configOf(directives);
    if (asked.get('engine') !== 'memory')
      throw new GrammeError(
        'CONFIG',
        `a cluster in one process is in memory, and keeps nothing in ${asked.get('dir')}`,
      );
    if (![HOST, 'localhost'].includes(hostOf(asked))) throw new GrammeError('CONFIG', `bind: the nodes need ${HOST}`);
    if (Number(directives.port)) throw new GrammeError('CONFIG', 'port: each node has one of its own');
    const cluster = new LocalCluster(logOf(directives, asked));
    const nodes = sites.map(() => new HostedNode());
    try {
      const freePort = () => cluster.heldPorts.take(HOST);
      const ports = await Promise.all(nodes.map(async () => [await freePort(), await freePort()]));
      const hasSites = sites[0] !== '';
      const sitePorts = hasSites ? await Promise.all(nodes.map(freePort)) : [];
      if (hasSites) cluster.network = new SiteNetwork(sitePorts, (i, j) => cluster.isCut(i, j));
      const common: Directives = { 'cluster-secret': randomBytes(16).toString('hex'), 'cluster-auto-join': true };
      nodes.forEach((node, i) => {
        const seeds = ports.filter((_, k) => sites[k] === sites[i]).map(([, bus]) => `${HOST}:${bus}`);
        const own: Directives = { port: ports[i][0], 'cluster-port': ports[i][1] };
        if (hasSites) {
          own['site-name'] = sites[i];
          own['site-port'] = sitePorts[i];
          own['site-seeds'] = sitePorts.filter((_, k) => sites[k] !== sites[i]).map((port) => `${HOST}:${port}`);
        }
        cluster.places.push(new Place(node, { ...common, 'cluster-seeds': seeds, ...directives, ...own }, sites[i]));
      });
      await Promise.all(cluster.places.map((place) => cluster.open(place)));
      await cluster.settled();
      return cluster;
    } catch (error) {
      await cluster.stop();
      throw error;
    }
  }

  get nodes(): readonly RunningNode[] {
    return this.places;
  }

  private place(i: number): Place {
    const place = this.places[i];
    if (place === undefined) throw new RangeError(`there is no node ${i}: there are ${this.places.length}, from 0`);
    return place;
  }

  private async open(place: Place): Promise<void> {
    const { node } = place;
    node.transport.detour = (port) => this.network?.detour(this.places.indexOf(place), port) ?? null;
    const config = configOf(place.directives);
    chooseEngine(config, () => false, this.log);
    await node.start(config, place.engine, this.log);
    place.id = node.server.nodeId;
    this.applyCuts();
    await node.ready();
  }

  // ------------------------------------------------------------------ faults

  private isCut(i: number, j: number): boolean {
    return this.cuts.has(i < j ? `${i} ${j}` : `${j} ${i}`);
  }

  private areCut(a: Place, b: Place): boolean {
    return this.isCut(this.places.indexOf(a), this.places.indexOf(b));
  }

  private applyCuts(): void {
    this.network?.apply();
    for (const a of this.places) {
      if (a.state === 'down' || a.id === '') continue;
      for (const b of this.places) {
        if (b === a || b.id === '' || b.site !== a.site) continue;
        if (this.areCut(a, b)) a.cluster.bus.sever(b.id);
        else a.cluster.bus.heal(b.id);
      }
    }
  }

  cut(...sides: readonly (readonly number[])[]): void {
    for (const i of sides.flat()) this.place(i);
    for (const side of sides)
      for (const other of sides)
        if (other !== side) for (const i of side) for (const j of other) if (i < j) this.cuts.add(`${i} ${j}`);
    this.applyCuts();
  }

  cutSite(name: string): void {
    const all = [...this.places.keys()];
    const inside = all.filter((i) => this.places[i].site === name);
    if (this.network === null || inside.length === 0) throw new RangeError(`there is no site ${name}`);
    const outside = all.filter((i) => !inside.includes(i));
    this.cut(inside, outside);
  }

  heal(): void {
    this.cuts.clear();
    this.applyCuts();
    for (const { state, node } of this.places) if (state === 'up') node.server.sites?.links?.bus.bus.dialer.dialNow();
  }

  slowSites(rttMs: number): void {
    if (this.network === null) throw new RangeError('this cluster has no sites');
    if (!isRtt(rttMs)) throw new RangeError(`a round trip takes 0 to ${MAX_RTT_MS} ms`);
    this.network.slow(rttMs);
  }

  pause(i: number): void {
    this.place(i).node.pause();
  }

  resume(i: number): void {
    this.place(i).node.resume();
  }

  kill(i: number): void {
    this.place(i).node.kill();
  }

  async restart(i: number): Promise<void> {
    if (this.isStopped) throw new Error('the cluster has been stopped');
    const place = this.place(i);
    place.node.kill();
    place.node = new HostedNode();
    await this.open(place);
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    for (const { node } of this.places) node.kill();
    this.heldPorts.release();
    await this.network?.close();
    this.log.close();
  }

  // ------------------------------------------------------------------ agreement

  async settled(timeoutMs = SETTLE_MS): Promise<void> {
    const until = performance.now() + timeoutMs;
    // a node that is killed or paused while it is asked never answers
    const late = sleep(timeoutMs, 'a node does not answer', { ref: false });
    for (;;) {
      const why = this.unsettled() ?? this.outOfStep() ?? (await Promise.race([this.difference(), late]));
      if (why === null) return;
      if (performance.now() >= until) throw new Error(`not settled after ${timeoutMs} ms: ${why}`);
      await sleep(LOOK_MS);
    }
  }

  /** What a node has not noticed or not done yet; null for nothing. */
  private unsettled(): string | null {
    const up = this.places.filter((p) => p.state === 'up');
    for (const a of up) {
      const { readiness, peers, ring, uncommitted, hints } = a.cluster;
      const name = `node ${this.places.indexOf(a)}`;
      a.hasJoined ||= ring.isMember(a.id);
      if (readiness.isStarting || !a.hasJoined) return `${name} is starting`;
      if (ring.movingPartitions().length > 0) return `${name} sees ${ring.movingPartitions().length} partitions moving`;
      // The client may already have its reply from another replica, but a cut would still make this node drop its copy.
      if (uncommitted.isAnyOpen()) return `${name} waits for replicas to accept a write`;
      for (const b of this.places) {
        if (b === a || b.site !== a.site) continue;
        const reaches = b.state === 'up' && !this.areCut(a, b);
        if (peers.isHealthy(b.id) !== reaches)
          return `${name} does not know yet that node ${this.places.indexOf(b)} is ${reaches ? 'there' : 'out of reach'}`;
        if (reaches && ring.digest() !== b.cluster.ring.digest()) return `${name} has another ring than others`;
        if (reaches && hints.byOwner().has(b.id)) return `${name} has hints to deliver`;
      }
      const why = whyGroupsNotReady(a.cluster, a.node.server.store.keys.groups);
      if (why !== null) return `${name} is not ready: ${why}`;
    }
    return null;
  }

  /** Returns true if no network partition separates any two running nodes of these two sites. */
  private areLinked(one: string, other: string): boolean {
    const up = this.places.filter((p) => p.state === 'up' && (p.site === one || p.site === other));
    return up.every((a) => up.every((b) => !this.areCut(a, b)));
  }

  /** A node that has not noticed what is between it and another site; null for none. */
  private outOfStep(): string | null {
    const up = this.places.filter((p) => p.state === 'up');
    for (const a of up) {
      const told = a.node.server.sites?.status() ?? [];
      for (const site of new Set(this.places.map((p) => p.site))) {
        const state = told.find(({ name }) => name === site)?.state;
        if (site === a.site || state === 'forgotten') continue;
        const far = this.places.filter((b) => b.site === site);
        const isGone = far.every((b) => b.state === 'down' || this.areCut(a, b));
        const isThere = far.some((b) => b.state === 'up') && this.areLinked(a.site, site);
        if (isGone ? state !== 'unreachable' : isThere && state !== 'in-step')
          return `node ${this.places.indexOf(a)} sees site ${site} ${state ?? 'nowhere'}`;
      }
    }
    return null;
  }

  /** Two replicas that reach each other and show different data; null for none. */
  private async difference(): Promise<string | null> {
    const up = this.places.filter((p) => p.state === 'up');
    if (up.length === 0) return null;
    // Partitions with the same home replicas are compared together.
    const rings = up.filter((a) => up.find((b) => b.site === a.site) === a).map((a) => a.cluster.ring);
    const all = Array.from({ length: rings[0].partitions }, (_, p) => p);
    const groups = Map.groupBy(all, (p) => rings.flatMap((ring) => ring.homes(p)).join());
    for (const [homes, partitions] of groups) {
      const replicas = up.filter((p) => homes.includes(p.id));
      const digests = await Promise.all(
        replicas.map(({ node: { server } }) => digestOf(server.store, server.timers, partitions)),
      );
      for (const [i, a] of replicas.entries())
        for (const [j, b] of replicas.entries())
          if (digests[i] !== digests[j] && (a.site === b.site ? !this.areCut(a, b) : this.areLinked(a.site, b.site)))
            return `nodes ${this.places.indexOf(a)} and ${this.places.indexOf(b)} hold different data`;
    }
    return null;
  }
}
