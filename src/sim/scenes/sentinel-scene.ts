/** A simulated cluster whose nodes have a Sentinel port. */
import assert from 'node:assert/strict';
import type { ClusterOptions, Machine } from '../cluster.ts';
import { FailoverScene, type Session } from './failover-scene.ts';

const PORT = 26379;
export const sentinelOf = ({ host }: Machine) => ({ address: `${host}:${PORT}` }) as Machine;
export const switchMessage = (from: Machine, to: Machine) => `m ${from.address} ${to.address}`.replaceAll(':', ' ');

export class SentinelScene extends FailoverScene {
  constructor(nodes: number, settings: string[][] = [], options: Partial<ClusterOptions> = {}) {
    super(nodes, [['sentinel-master-name', 'm'], ['sentinel-port', String(PORT)], ...settings], options);
  }

  /** A node that has become ready names the master after its next periodic check. */
  override async heal(): Promise<void> {
    await super.heal();
    await this.time.sleep(200);
  }

  async namedAt(at: Machine): Promise<Machine | undefined> {
    const session = await this.session(sentinelOf(at), 'PING');
    const reply = await session.send('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'm');
    session.client.drop();
    if (Array.isArray(reply)) return this.machines.find(({ address }) => address === reply.join(':'));
    assert.match(String(reply), /^-MASTERDOWN /);
    return undefined;
  }

  /** Asserts that these nodes name one master, and returns it. */
  async agreed(machines = this.machines): Promise<Machine> {
    const named = new Set(await Promise.all(machines.map((machine) => this.namedAt(machine))));
    assert.ok(named.size === 1 && !named.has(undefined), `${[...named].map((machine) => machine?.name)} are named`);
    return [...named][0]!;
  }

  listenAt(machines: readonly Machine[]): Promise<Session[]> {
    return Promise.all(machines.map((machine) => this.session(sentinelOf(machine), 'SUBSCRIBE', '+switch-master')));
  }

  /** Resolves with the master, the other nodes, and a listener at each of those. */
  async begin() {
    await this.time.sleep(2000);
    const master = await this.agreed();
    const others = this.machines.filter((machine) => machine !== master);
    return { master, others, listeners: await this.listenAt(others) };
  }
}
