/** A simulated cluster with two groups of keys, and the helpers that the scenes about groups share. */

import assert from 'node:assert/strict';
import type { Group } from '../../cluster/consensus/group.ts';
import { type ClusterOptions, type Machine, SimCluster } from '../cluster.ts';

export const GROUPS = [
  ['linearizable-keys', 'money', 'balance:', 'ledger:'],
  ['linearizable-keys', 'locks', 'lock:'],
];

export class GroupScene extends SimCluster {
  constructor(nodes: number, options: Partial<ClusterOptions> = {}) {
    super({ seed: 1, nodes, partitions: 16, appendfsync: 'everysec', settings: GROUPS, ...options });
  }

  /** The reply; an error as its text behind a '-'. */
  async call(at: Machine, ...words: (string | number)[]): Promise<unknown> {
    const client = this.client();
    const outcome = await client.call(at.address, words.map(String), 10_000);
    client.drop();
    return outcome.kind === 'ok' ? outcome.reply : `-${outcome.message}`;
  }

  groupAt(machine: Machine, name = 'money'): Group {
    return machine.server!.routing!.cluster.groups.named(name)!;
  }

  /** The coordinator, the other voters, and the other members. */
  roles(name = 'money'): Machine[] {
    const rank = (m: Machine) => (this.groupAt(m, name).isServing ? 0 : this.groupAt(m, name).log.isVoter ? 1 : 2);
    return this.members.filter((m) => m.state === 'up').sort((a, b) => rank(a) - rank(b));
  }

  isolate(machine: Machine): void {
    const others = this.machines.filter((m) => m !== machine).map((m) => m.host);
    this.network.partition([machine.host], others);
  }

  async heal(): Promise<void> {
    this.network.healAll();
    for (const m of this.members) if (m.state === 'down') void this.start(m);
    assert.ok(await this.ready(60_000), this.unready() ?? '');
  }

  /** How long it takes until a write at this node succeeds, in ms. */
  async msUntilWritable(at: Machine): Promise<number> {
    const began = this.time.monotonic();
    while ((await this.call(at, 'SET', 'balance:probe', 1)) !== 'OK') await this.time.sleep(10);
    return this.time.monotonic() - began;
  }

  /** Increments at any of these nodes until the work is done. Resolves with all replies. */
  async incrementDuring(at: () => Machine, work: () => Promise<void>): Promise<unknown[]> {
    const replies: unknown[] = [];
    let isOver = false;
    const increment = async () => {
      for (; !isOver; await this.time.sleep(15)) replies.push(await this.call(at(), 'INCR', 'balance:n'));
    };
    await Promise.all([increment(), increment(), work().finally(() => (isOver = true))]);
    return replies;
  }
}

export function assertCountsUp(replies: unknown[]): void {
  assert.deepEqual(
    replies.filter((reply) => typeof reply === 'string' && reply.startsWith('-')),
    [],
  );
  assert.deepEqual(
    replies.map(Number).sort((a, b) => a - b),
    replies.map((_, i) => i + 1),
  );
}
