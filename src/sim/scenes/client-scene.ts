/** A simulated cluster with the server's defaults, and one process whose programs use the real client core. */
import { Backend } from '../../connect/core/backend.ts';
import type { CircuitOptions } from '../../connect/core/front.ts';
import { Party } from '../../connect/health/choice.ts';
import { Program } from '../clients/program.ts';
import { CLIENT_PORT, type Machine, SimCluster } from '../cluster.ts';
import { CircuitPorts } from '../world/circuit-ports.ts';

export class ClientScene extends SimCluster {
  readonly ports = new CircuitPorts(this.network, this.time, '10.4.0.1', 1);
  readonly party = new Party(true);
  readonly backend: Backend;

  constructor(nodes = 3, settings: string[][] = []) {
    super({ seed: 1, nodes, partitions: 8, settings: [['cluster-coordinators', 'auto'], ...settings] });
    const addresses = this.machines.map(({ host }) => ({ host, port: CLIENT_PORT }));
    this.backend = new Backend(addresses, this.ports, null);
  }

  /** Plays a story in a cluster that has settled, and whose nodes agree on the preferred one. */
  override play(story: () => Promise<void>): Promise<void> {
    return super.play(() => this.time.sleep(15_000).then(story));
  }

  /** The node that the programs use. */
  get home(): Machine {
    return this.machines.find(({ host }) => host === this.party.host!.address.host)!;
  }

  get others(): Machine[] {
    return this.machines.filter((machine) => machine !== this.home);
  }

  /** Returns a program that has had the replies to these commands. */
  async program(lines = ['PING'], options: Partial<CircuitOptions> = {}): Promise<Program> {
    const program = new Program(this, options);
    await program.send(...lines);
    return program;
  }

  /** Drops what the home sends to the programs, and to these nodes. Returns the function that kills it. */
  doom(unreached: readonly Machine[] = []): () => void {
    const { home, network } = this;
    for (const { host } of [this.ports, ...unreached]) network.clog(home.host, host);
    return () => {
      for (const { host } of [this.ports, ...unreached]) network.cut(home.host, host);
      this.kill(home);
      for (const socket of this.ports.upstreams) socket.destroy();
    };
  }

  /** Runs work whose replies are lost, and kills the home behind it. Resolves with the work's result. */
  async crashDuring<T>(work: () => Promise<T>, unreached: readonly Machine[] = []): Promise<T> {
    const kill = this.doom(unreached);
    const result = work();
    await this.time.sleep(50);
    kill();
    return result;
  }

  isolate(machine: Machine): void {
    const hosts = this.machines.map(({ host }) => host);
    this.network.partition(
      [machine.host],
      hosts.filter((host) => host !== machine.host),
    );
  }
}
