/**
 * Three nodes within the test's process, for all tests of a file. They talk over real sockets, and take a fraction of the
 * processor time of three processes.
 */
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Redis } from 'ioredis';
import { type Directives, type RunningCluster, startCluster } from '../../src/index.ts';
import { connectTo, usable } from '../nemesis/cluster.ts';

export const NODES = [0, 1, 2];

export class ThreeNodes {
  /** It runs from the first test on. */
  cluster!: RunningCluster;
  private readonly open: Redis[] = [];
  private readonly admins: Redis[] = [];

  constructor(directives: Directives = {}) {
    before(async () => {
      this.cluster = await startCluster(NODES.length, directives);
      for (const node of NODES) this.admins.push(await this.connect(node));
    });
    after(async () => {
      for (const redis of this.open) redis.disconnect();
      await this.cluster?.stop();
    });
  }

  get ports(): number[] {
    return this.cluster.nodes.map(({ port }) => port);
  }

  /** A new connection, which never repeats a command. */
  async connect(node: number, commandTimeoutMs?: number): Promise<Redis> {
    const redis = connectTo(this.ports[node], commandTimeoutMs);
    this.open.push(redis);
    assert.ok(await usable(redis));
    return redis;
  }

  async call(node: number, command: string, ...args: string[]): Promise<unknown> {
    assert.ok(await usable(this.admins[node]));
    return this.admins[node].call(command, ...args);
  }

  async coordinatorOf(key: string): Promise<number> {
    const facts = (await this.call(0, 'DYNAMO', 'EXPLAIN', key)) as string[];
    const ids = await Promise.all(NODES.map((node) => this.call(node, 'CLUSTER', 'MYID')));
    const node = ids.indexOf(facts[facts.indexOf('coordinator') + 1]);
    assert.notEqual(node, -1);
    return node;
  }
}
