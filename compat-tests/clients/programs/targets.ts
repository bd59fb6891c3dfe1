// Runs the tests of a program against three nodes within this process. `npm run test:long` runs them against one and
// three processes of Gramme, and against a real Redis, which shows that the program itself is right.

import { after, before, beforeEach, describe } from 'node:test';
import { start, startCluster } from '../../../src/index.ts';
import { cases } from '../../../src/sim/effort.ts';
import { emptied } from '../../harness/sequences/play.ts';
import { hasRedisServer, type RunningServer, startGramme, startRedis } from '../../harness/servers.ts';
import { TestCluster } from '../../nemesis/cluster.ts';

export interface Target {
  host: string;
  port: number;
  /** Other nodes of the same cluster; the same address if there are none. */
  others: readonly { host: string; port: number }[];
}

type Started = RunningServer & Partial<Target>;

/** A cluster that is used like one server. */
function asServer(nodes: readonly { port: number }[], stop: () => Promise<void>): Started {
  const [first, ...others] = nodes.map(({ port }) => ({ host: '127.0.0.1', port }));
  return { ...first, name: 'a cluster', others, stop };
}

const STARTS: Record<string, () => Promise<Started>> = {
  'three embedded nodes': () => startCluster(3).then((cluster) => asServer(cluster.nodes, () => cluster.stop())),
  'five embedded nodes': () => startCluster(5).then((cluster) => asServer(cluster.nodes, () => cluster.stop())),
  'one embedded node': () => start().then((server) => asServer([server, server], () => server.stop())),
  'one of two sites': () =>
    startCluster({ nodes: 3, sites: 2 }).then((all) => asServer(all.nodes.slice(0, 3), () => all.stop())),
  'gramme-server': startGramme,
  'three nodes': () => TestCluster.start(3).then((cluster) => asServer(cluster.members, () => cluster.end())),
  'redis-server': startRedis,
};

/** PROGRAMS_ON=redis-server runs the programs only on that server, to check the programs themselves. */
const ONLY = process.env['PROGRAMS_ON'];
const SERVERS = ONLY ? [ONLY] : cases(['three embedded nodes'], ['gramme-server', 'three nodes', 'redis-server']);

/** The servers that run, by name. Programs of the same process use them one after the other. */
const running = new Map<string, Promise<Started>>();
after(async () => {
  for (const server of running.values()) await (await server).stop();
});

/**
 * Defines the tests for each server. `body` gets an object whose address is set before the first test runs.
 * @param more further servers for `npm run test:long`
 */
export function onEveryServer(program: string, body: (target: Target) => void, more: string[] = []): void {
  onServers([...SERVERS, ...cases([], more)], program, body);
}

/** The same for a program that needs JSON or search, which the Redis of the tests lacks. */
export function onEveryShape(program: string, body: (target: Target) => void): void {
  onServers(cases(['one embedded node'], ['three nodes', 'five embedded nodes', 'one of two sites']), program, body);
}

export const urlOf = ({ host, port }: Target['others'][number]) => `redis://${host}:${port}`;

function onServers(names: string[], program: string, body: (target: Target) => void): void {
  for (const name of ONLY ? [ONLY] : names) {
    const skip = name === 'redis-server' && !hasRedisServer() && 'no redis-server installed';
    describe(`${program} on ${name}`, { skip, timeout: 120_000 }, () => {
      const target: Target = { host: '127.0.0.1', port: 0, others: [] };
      before(async () => {
        const starting = running.get(name) ?? STARTS[name]();
        running.set(name, starting);
        const { port, others } = await starting;
        target.port = port;
        target.others = others ?? [{ host: target.host, port }];
      });
      beforeEach(() => emptied(target));
      body(target);
    });
  }
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
