/**
 * Faults that are aimed at the sessions of one process, and at its *home*, the node that it is connected to. The cluster
 * must run under `appendfsync always`, because any of its nodes may die.
 */
import type { SimProcess } from '../clients/session-workload.ts';
import type { Machine, SimCluster } from '../cluster.ts';
import { restart, until } from '../processes.ts';
import type { SeededRandom } from '../world/random.ts';

/** These fail one node or one connection, which programs must not notice. */
export const SINGLE_FAULTS = ['kill', 'power', 'freeze', 'isolate', 'vanish', 'reset', 'links'] as const;
export const COMPOUND_FAULTS = ['late-requests', 'forgetful', 'second-death', 'one-way', 'lone-copy'] as const;
export type SessionFault = (typeof SINGLE_FAULTS)[number] | (typeof COMPOUND_FAULTS)[number];

export class SessionFaults {
  private readonly cluster: SimCluster;
  private readonly random: SeededRandom;

  constructor(cluster: SimCluster, random: SeededRandom) {
    this.cluster = cluster;
    this.random = random;
  }

  private wait(leastMs: number, mostMs: number): Promise<void> {
    return this.cluster.time.sleep(leastMs + (mostMs - leastMs) * this.random.next());
  }

  /** Injects a fault, and then heals everything. */
  async strike(fault: SessionFault, { ports, party, backend }: SimProcess): Promise<void> {
    const { cluster, random } = this;
    const { network } = cluster;
    const { address } = party.host ?? backend.health.hosts[0];
    const home = cluster.machines.find(({ host }) => host === address.host)!;
    const others = random.shuffled(cluster.members.filter((machine) => machine !== home));
    const hostsOf = (machines: readonly Machine[]) => machines.map(({ host }) => host);
    /** Lets writes run whose replies do not arrive. */
    const holdReplies = async () => {
      network.clog(home.host, ports.host);
      await this.wait(0, 150);
    };
    const restartOthers = async (machines = others.filter(() => random.next() < 0.9)) => {
      for (const machine of machines) {
        cluster.kill(machine);
        await restart(cluster, machine);
      }
    };
    const faults: Record<SessionFault, () => Promise<unknown>> = {
      kill: async () => {
        if (random.next() < 0.5) await holdReplies();
        network.cut(home.host, ports.host);
        cluster.kill(home);
        network.heal(home.host, ports.host);
      },
      power: () => holdReplies().then(() => cluster.powerCut(home)),
      freeze: async () => cluster.pause(home),
      isolate: async () => network.partition([home.host], hostsOf(others)),
      vanish: () => holdReplies().then(() => network.partition([home.host], [...hostsOf(others), ports.host])),
      reset: async () => {
        await holdReplies();
        for (const upstream of ports.upstreams) upstream.destroy();
        network.unclog(home.host, ports.host);
      },
      // Any of one node's links fail, each in one or both directions and at its own time. Some heal, and the node may die.
      links: async () => {
        const [node, ...peers] = random.next() < 0.7 ? [home, ...others] : [...others, home];
        const [share, mostMs] = [random.pick([0.4, 0.7, 1, 1]), random.pick([0, 100, 500, 1500])];
        const ways = random.pick([['out'], ['in'], ['both'], ['both'], ['out', 'in', 'both']]);
        const cuts: [string, string][] = [];
        for (const { host } of peers.filter(() => random.next() < share)) {
          const way = random.pick(ways);
          if (way !== 'in') cuts.push([node.host, host]);
          if (way !== 'out') cuts.push([host, node.host]);
          cluster.trace.note(`cut ${way}: ${node.host} and ${host}`);
          for (const [from, to] of cuts) network.cut(from, to);
          await this.wait(0, mostMs);
        }
        await this.wait(0, 4000);
        if (random.next() < 0.3) {
          cluster.kill(node);
          return;
        }
        for (const [from, to] of random.shuffled(cuts)) {
          network.heal(from, to);
          await this.wait(0, mostMs);
        }
      },
      // The home gets the requests only when every node that has fenced their session has restarted.
      'late-requests': async () => {
        network.clog(ports.host, home.host);
        await this.wait(50, 300);
        cluster.pause(home);
        network.partition([home.host], hostsOf(others));
        await this.wait(3000, 5000);
        await restartOthers();
        for (const { host } of others)
          for (const [a, b] of [
            [home.host, host],
            [host, home.host],
          ])
            network.heal(a, b);
        cluster.resume(home);
        await cluster.ready(10_000);
      },
      // The program asks only when the records are gone. A node that has missed the last writes may keep running.
      forgetful: async () => {
        const unaware = others.slice(0, random.next() < 0.7 ? 1 : 0);
        for (const { host } of unaware) network.cut(home.host, host);
        await holdReplies();
        ports.time.pause();
        network.cut(home.host, ports.host);
        cluster.kill(home);
        await restartOthers(others.slice(unaware.length));
        await cluster.time.sleep(3000);
        ports.time.resume();
      },
      // Another node dies about when the program asks.
      'second-death': async () => {
        await holdReplies();
        cluster.powerCut(home);
        await this.wait(300, 1500);
        for (const machine of others.slice(0, 1)) {
          cluster.kill(machine);
          await restart(cluster, machine);
        }
      },
      'one-way': async () => {
        const hosts = [ports.host, home.host, ...hostsOf(others)];
        for (let i = 0; i < 3; i++, await this.wait(0, 400)) network.cut(random.pick(hosts), random.pick(hosts));
      },
      // A write reaches one replica, whose answer is lost. The home then goes on with the other replicas.
      'lone-copy': async () => {
        const [holder, ...rest] = hostsOf(others);
        if (holder === undefined) return;
        network.cut(holder, home.host);
        for (const host of rest) network.cut(home.host, host);
        await holdReplies();
        ports.time.pause();
        network.partition([holder], [home.host, ...rest]);
        network.cut(home.host, ports.host);
        await this.wait(1000, 1500);
        for (const host of rest) network.heal(home.host, host);
        await this.wait(4000, 6000);
        network.healAll();
        await until(cluster, () => cluster.unready() === null, 10_000);
        ports.time.resume();
      },
    };
    await faults[fault]();
    await this.wait(200, 5000);
    network.healAll();
    for (const machine of cluster.members) cluster.resume(machine);
    for (const machine of cluster.members) await restart(cluster, machine);
  }
}
