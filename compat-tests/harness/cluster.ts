/**
 * A cluster under test, or several linked sites: its network partitions, and the waits for it to recover from faults.
 */
import assert from 'node:assert/strict';
import type { Directives, RunningCluster } from '../../src/index.ts';
import { fieldsOf } from './clients.ts';
import type { EmbeddedNode, ProcessNode, TestNode } from './node.ts';
import { eventually } from './waiting.ts';

const SLOTS = 16_384;

type SlotRange = [start: number, end: number, ...nodes: [host: string, port: number, id: string][]];

export abstract class TestCluster<Node extends TestNode = TestNode> {
  /** Its members, one site after the other. */
  nodes: Node[];
  /** Stops all nodes before their scope ends. */
  readonly stop: () => Promise<void>;
  protected cuts: [Node, Node][] = [];

  constructor(nodes: Node[], stop: () => Promise<void>) {
    this.nodes = nodes;
    this.stop = stop;
  }

  node(index: number): Node {
    return this.nodes[index] ?? assert.fail(`there is no node ${index}`);
  }

  get up(): Node[] {
    return this.nodes.filter((node) => node.state === 'up');
  }

  get ports(): number[] {
    return this.nodes.map(({ port }) => port);
  }

  site(name: string): Node[] {
    return this.nodes.filter(({ site }) => site === name);
  }

  /** Sends a command to every running node. */
  callAll(command: string, ...args: (string | number)[]): Promise<unknown[]> {
    return Promise.all(this.up.map((node) => node.call(command, ...args)));
  }

  async coordinatorOf(key: string, asked: Node = this.up[0]): Promise<Node> {
    const facts = (await asked.call('DYNAMO', 'EXPLAIN', key)) as string[];
    const id = facts[facts.indexOf('coordinator') + 1];
    return this.nodes.find((node) => node.id === id) ?? assert.fail(`the coordinator of ${key} is ${id}`);
  }

  /** Returns the node that clients should use, in the view of a running node. */
  async preferredBy(asked: Node = this.up[0]): Promise<Node | undefined> {
    const ring = (await asked.call('DYNAMO', 'RING')) as unknown[];
    return this.nodes.find(({ id }) => id === ring[ring.indexOf('preferred') + 1]);
  }

  /** Waits until all nodes prefer the lead. If the lead has started last, they prefer another node for a while. */
  preferredLead(): Promise<Node> {
    return eventually(async () => {
      const lead = await this.coordinatorOf('any');
      for (const node of this.up) assert.equal((await this.preferredBy(node))?.id, lead.id);
      return lead;
    });
  }

  protected abstract sever(a: Node, b: Node): Promise<void>;
  protected abstract mend(cuts: readonly [Node, Node][]): Promise<void>;

  /** Cuts the network between two sides. Without `others`, it isolates `side` from the rest. Cuts add up. */
  async cut(side: readonly Node[], others = this.nodes.filter((node) => !side.includes(node))): Promise<void> {
    const pairs = side.flatMap((a) => others.map((b): [Node, Node] => [a, b]));
    this.cuts.push(...pairs);
    await Promise.all(pairs.map(([a, b]) => this.sever(a, b)));
  }

  /** Ends all cuts. */
  heal(): Promise<void> {
    return this.mend(this.cuts.splice(0));
  }

  /** Undoes all faults, and waits until the cluster has settled. */
  async recover(): Promise<void> {
    for (const node of this.nodes) if (node.state === 'paused') node.resume();
    await Promise.all(this.nodes.filter(({ state }) => state === 'down').map((node) => node.restart()));
    await this.heal();
    await this.settled();
  }

  private reaches(a: Node, b: Node): boolean {
    return b.state === 'up' && !this.cuts.some((pair) => pair.includes(a) && pair.includes(b));
  }

  /**
   * Waits until every running node knows which peers it can reach. If no fault remains, every node must also be ready
   * and in sync, with no partition moving and no hint undelivered. Call it after each fault, and after each recovery.
   */
  async settled(timeoutMs?: number): Promise<void> {
    await eventually(async () => {
      const isWhole = this.cuts.length === 0 && this.up.length === this.nodes.length;
      await Promise.all(this.up.map((node) => this.assertSettled(node, isWhole)));
    }, timeoutMs);
  }

  private async assertSettled(node: Node, isWhole: boolean): Promise<void> {
    const info = await node.info('cluster', 'dynamo');
    const expect = (field: string, value: unknown) =>
      assert.equal(info.get(field), String(value), `node ${node.name} has ${field}:${info.get(field)}, not ${value}`);
    const members = this.site(node.site);
    expect('peers_alive', members.filter((peer) => peer !== node && this.reaches(node, peer)).length);
    if (!isWhole) return;
    expect('member', 1);
    expect('cluster_size', members.length);
    expect('partitions_moving', 0);
    expect('hints_held', 0);
    // The test of old data records releases that lack this field.
    if (info.has('takeover_percent')) expect('takeover_percent', 100);
    expect('partitions_tenured', info.get('partitions_coordinated'));
    if (info.has('groups')) expect('groups_serving', info.get('groups'));
    const otherSites = new Set(this.nodes.map(({ site }) => site)).size - 1;
    if (otherSites > 0) expect('sites_in_step', otherSites);
    for (let i = 0; i < otherSites; i++) assert.match(info.get(`site${i}`)!, /,nodes=(\d+),linked_nodes=\1,/);
    // A node with `cluster-commands no` refuses CLUSTER.
    const state = await node.call('CLUSTER', 'INFO').then(fieldsOf, () => null);
    if (state === null) return;
    assert.equal(state.get('cluster_state'), 'ok', `node ${node.name} does not serve all slots`);
    node.id = String(await node.call('CLUSTER', 'MYID'));
  }

  /** Waits until the cluster has settled and all replicas hold the same data. Clients must have stopped writing. */
  async converged(timeoutMs?: number): Promise<void> {
    await this.settled(timeoutMs);
    await this.agreed(timeoutMs);
  }

  /** Waits only until all replicas hold the same data. */
  abstract agreed(timeoutMs?: number): Promise<void>;
}

export class EmbeddedCluster extends TestCluster<EmbeddedNode> {
  /** The package's own handle, for what only it can do, such as `slowSites`. */
  readonly running: RunningCluster;

  constructor(running: RunningCluster, nodes: EmbeddedNode[], stop: () => Promise<void>) {
    super(nodes, stop);
    this.running = running;
  }

  protected async sever(a: EmbeddedNode, b: EmbeddedNode): Promise<void> {
    this.running.cut([this.nodes.indexOf(a)], [this.nodes.indexOf(b)]);
  }

  protected async mend(): Promise<void> {
    this.running.heal();
  }

  async agreed(timeoutMs?: number): Promise<void> {
    await eventually(() => this.running.settled(), timeoutMs);
  }
}

export class ProcessCluster extends TestCluster<ProcessNode> {
  private readonly launchIn: (site: string, directives: Directives) => Promise<ProcessNode>;

  /** @param launchIn starts one more node with the seeds of a site */
  constructor(
    nodes: ProcessNode[],
    stop: () => Promise<void>,
    launchIn: (site: string, directives: Directives) => Promise<ProcessNode>,
  ) {
    super(nodes, stop);
    this.launchIn = launchIn;
  }

  /** `a` drops the traffic in both directions, so the cut ends when `a` restarts. */
  protected async sever(a: ProcessNode, b: ProcessNode): Promise<void> {
    await a.call('DYNAMO', 'LINKS', 'CUT', b.id);
  }

  protected async mend(cuts: readonly [ProcessNode, ProcessNode][]): Promise<void> {
    await Promise.all(
      cuts.filter(([a]) => a.state !== 'down').map(([a, b]) => a.call('DYNAMO', 'LINKS', 'HEAL', b.id)),
    );
  }

  /** Starts a node, which joins by itself. Resolves when it serves; `settled` waits until it has its partitions. */
  async add(site = this.nodes[0].site, directives: Directives = {}): Promise<ProcessNode> {
    const node = await (await this.launchIn(site, directives)).ready();
    node.id = String(await node.call('CLUSTER', 'MYID'));
    this.nodes.push(node);
    return node;
  }

  /** Commits a layout without this node, which then hands its partitions over. */
  async planWithout(node: ProcessNode): Promise<void> {
    const other = this.up.find((x) => x !== node && x.site === node.site)!;
    await other.call('DYNAMO', 'LEAVE', node.id);
    await eventually(async () => assert.notEqual(await other.call('DYNAMO', 'PLAN'), null, 'nothing is planned'));
    await other.call('DYNAMO', 'COMMIT');
  }

  /** Kills a node, and stops counting it as a member. */
  async remove(node: ProcessNode): Promise<void> {
    this.nodes = this.nodes.filter((x) => x !== node);
    this.cuts = this.cuts.filter((pair) => !pair.includes(node));
    node.disconnect();
    await node.kill();
  }

  async agreed(timeoutMs?: number): Promise<void> {
    const sites = [...new Set(this.nodes.map(({ site }) => site))];
    await eventually(() => Promise.all(sites.map((site) => assertSameData(this.site(site)))), timeoutMs);
  }
}

/** Asserts that the replicas of each partition among the members of one cluster have the same digest. */
async function assertSameData(members: readonly ProcessNode[]): Promise<void> {
  const assertSame = async (replicas: readonly ProcessNode[], ...partition: number[]) => {
    const digests = await Promise.all(replicas.map((node) => node.call('DEBUG', 'DIGEST', ...partition)));
    assert.equal(
      new Set(digests).size,
      1,
      `the digests ${partition.map((p) => `of partition ${p} `)}differ: ${digests}`,
    );
  };
  const info = await members[0].info('dynamo');
  const copies = Number(info.get('replicas_n'));
  if (members.length <= copies) return assertSame(members);
  const width = SLOTS / Number(info.get('partitions'));
  // The connection of `gramme bench` gets the ring's replicas, whereas other clients get a map with one master.
  const router = await members[0].connect({ connectionName: 'gramme-bench' });
  const ranges = (await router.call('CLUSTER', 'SLOTS').finally(() => router.disconnect())) as SlotRange[];
  for (const [start, end, ...homes] of ranges) {
    const replicas = members.filter((node) => homes.some(([, port]) => port === node.port));
    assert.equal(replicas.length, copies, `slots ${start}-${end} are served by ${replicas.length} nodes`);
    for (let p = Math.floor(start / width); p * width <= end; p++) await assertSame(replicas, p);
  }
}
