/**
 * The servers on which the programs run. `npm test` uses embedded nodes. `npm run test:long` uses three
 * processes of Gramme. The release tier has the other shapes, and a real Redis, which shows that the programs
 * themselves are right.
 */
import { beforeEach, describe } from 'node:test';
import { tiers } from '../../../src/sim/effort.ts';
import type { TestNode } from '../../harness/node.ts';
import { noRedis } from '../../harness/releases.ts';
import { type Scope, shared } from '../../harness/scope.ts';
import { startNode, startNodes, startRedis } from '../../harness/start.ts';

export interface Target {
  host: string;
  port: number;
  /** Other nodes of the same cluster; the same address if there are none. */
  others: readonly { host: string; port: number }[];
}

/** Each function starts a server or a cluster, and resolves with the nodes that programs may use. */
const STARTS: Record<string, (scope: Scope) => Promise<TestNode[]>> = {
  'one embedded node': async (scope) => [await startNode(scope)],
  'three embedded nodes': async (scope) => (await startNodes(scope, { count: 3 })).nodes,
  'five embedded nodes': async (scope) => (await startNodes(scope, { count: 5 })).nodes,
  'one of two sites': async (scope) => (await startNodes(scope, { count: 3, sites: ['a', 'b'] })).site('a'),
  'gramme-server': async (scope) => [
    await startNode(scope, { mode: 'process', directives: { 'cluster-partitions': 32 } }),
  ],
  'three nodes': async (scope) => (await startNodes(scope, { count: 3, mode: 'process' })).nodes,
  'redis-server': async (scope) => [await startRedis(scope, { directives: { hz: 100 } })],
};

/** `PROGRAMS_ON=redis-server` runs the programs only on that server, to check the programs themselves. */
const ONLY = process.env['PROGRAMS_ON'];

type Body = (target: Target) => void;
const programs: { name: string; servers: string[]; body: Body }[] = [];

/**
 * Registers a program for each server. `body` defines its tests, and gets an address that is set before each test.
 * @param more further servers for the release tier
 */
export function onEveryServer(name: string, body: Body, more: string[] = []): void {
  const servers = tiers(['three embedded nodes'], ['three nodes'], ['gramme-server', 'redis-server', ...more]);
  programs.push({ name, servers, body });
}

/** Registers a program that needs JSON or search, which the Redis of the tests lacks. */
export function onEveryShape(name: string, body: Body): void {
  const servers = tiers(['one embedded node'], ['three nodes'], ['five embedded nodes', 'one of two sites']);
  programs.push({ name, servers, body });
}

export const urlOf = ({ host, port }: Target['others'][number]) => `redis://${host}:${port}`;

/** Defines the tests of all registered programs, one server after the other, so that only one runs at a time. */
export function definePrograms(): void {
  for (const server of ONLY ? [ONLY] : new Set(programs.flatMap(({ servers }) => servers)))
    describe(server, { skip: server === 'redis-server' && noRedis }, () => {
      const started = shared(STARTS[server]);
      const target: Target = { host: '', port: 0, others: [] };
      beforeEach(async () => {
        const nodes = await started();
        const [first, ...others] = nodes.map(({ host, port }) => ({ host, port }));
        Object.assign(target, first, { others: others.length > 0 ? others : [first] });
        await nodes[0].call('FLUSHALL');
      });
      for (const { name, servers, body } of programs)
        if (ONLY || servers.includes(server)) describe(name, () => body(target));
    });
}
