// @isolation shared
// The cluster clients of ioredis, node-redis and redis-py, while nodes restart at new addresses. Whenever a client
// has connected, it lists and counts each key once, or gets an error.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Cluster } from 'ioredis';
import { createCluster } from 'redis';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { EmbeddedServer } from '../harness/node.ts';
import { BUS_OFFSET, freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { FOLDER, interpreter } from './programs/interpreters.ts';

const OLD = ['127.0.0.2', '127.0.0.3', '127.0.0.4'];
const NEW = ['127.0.0.5', '127.0.0.6', '127.0.0.7'];
/** They stand for a name that leads to the nodes wherever they are. */
const HOSTS = [...OLD, ...NEW];

const findPython = interpreter('python3', '-c', 'import redis.cluster');

interface Seen {
  count: number;
  listed: string[];
  scanned: string[];
}

/** A program with one cluster client, which it keeps. */
interface Program {
  name: string;
  /** The number of masters when it connected. */
  masters: number;
  look(): Promise<Seen>;
}

const sum = (counts: number[]) => counts.reduce((a, b) => a + b, 0);

async function ioredis(scope: Scope, port: number): Promise<Program> {
  const client = new Cluster(HOSTS.map((host) => ({ host, port })));
  client.on('error', () => {});
  atEnd(scope, () => client.disconnect());
  await client.ping();
  const look = async () => {
    // it has no nodes while it connects again
    await client.ping();
    const masters = client.nodes('master');
    const scanned = await Promise.all(masters.map((node) => node.scanStream({ count: 100 }).toArray()));
    return {
      count: sum(await Promise.all(masters.map((node) => node.dbsize()))),
      listed: (await Promise.all(masters.map((node) => node.keys('*')))).flat(),
      scanned: scanned.flat(2),
    };
  };
  return { name: 'ioredis', masters: client.nodes('master').length, look };
}

async function nodeRedis(scope: Scope, port: number): Promise<Program> {
  const client = createCluster({
    rootNodes: HOSTS.map((host) => ({ socket: { host, port } })),
    defaults: { disableOfflineQueue: true, socket: { reconnectStrategy: () => 50 } },
    topologyRefreshOnReconnectionAttemptStrategy: 100,
  });
  client.on('error', () => {});
  atEnd(scope, () => client.destroy());
  await client.connect();
  const look = async () => {
    const scanned: string[] = [];
    let cursor = '0';
    do {
      const step = await client.scan(cursor, { COUNT: 100 });
      scanned.push(...step.keys);
      cursor = step.cursor;
    } while (cursor !== '0');
    return { count: await client.dbSize(), listed: await client.keys('*'), scanned };
  };
  return { name: 'node-redis', masters: client.masters.length, look };
}

async function redisPy(scope: Scope, port: number): Promise<Program> {
  const child = spawn(findPython()!, [join(FOLDER, 'cluster_keys.py'), String(port), ...HOSTS], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  atEnd(scope, () => child.kill());
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const masters = Number((await lines.next()).value!);
  const look = async () => {
    child.stdin.write('\n');
    const seen = JSON.parse((await lines.next()).value!);
    if ('error' in seen) throw new Error(seen.error);
    return seen;
  };
  return { name: 'redis-py', masters, look };
}

function start(scope: Scope, host: string, port: number, dir: string): Promise<EmbeddedServer> {
  const directives = {
    engine: 'sqlite',
    dir,
    bind: host,
    port,
    'protected-mode': false,
    'cluster-port': port + BUS_OFFSET,
    'cluster-seeds': HOSTS.map((seed) => `${seed}:${port + BUS_OFFSET}`),
    // The seeds are six addresses of three nodes, so the nodes are no majority of them.
    'cluster-founders': 3,
    'cluster-auto-join': true,
    'cluster-enabled': true,
    'cluster-partitions': 16,
  } as const;
  return startNode(scope, { directives, client: { host } });
}

/**
 * Waits until each of these nodes sees the others, and no more. Unlike the harness it sends no `CLUSTER` command, since
 * a node would count a request for its map as a client's.
 */
async function settled(nodes: EmbeddedServer[]): Promise<void> {
  await eventually(async () => {
    for (const node of nodes) {
      const info = await node.info('cluster', 'dynamo');
      const fields = ['peers_alive', 'partitions_moving', 'cluster_size'].map((field) => Number(info.get(field)));
      assert.deepEqual(fields, [nodes.length - 1, 0, 3]);
    }
  });
}

const skip = needs('Linux, which has all of 127.0.0.0/8', process.platform === 'linux');

for (const moved of cases([], [1, 3]))
  scaledTest(
    `cluster clients see each key once while ${moved} of 3 nodes restart at new addresses`,
    { skip },
    async (t) => {
      const port = await freePort();
      // Python takes long to start, so only the long case has it.
      const libraries = [ioredis, nodeRedis, ...(moved > 1 && findPython() !== undefined ? [redisPy] : [])];
      const directories = OLD.map(() => freshDirectory());
      const nodes = await Promise.all(OLD.map((host, i) => start(t, host, port, directories[i])));
      await settled(nodes);
      const keys: string[] = [];
      const write = async (node: EmbeddedServer) => {
        const more = Array.from({ length: 100 }, (_, i) => `key:${keys.length + i}`);
        await node.call('MSET', ...more.flatMap((key) => [key, 'x']));
        keys.push(...more);
        keys.sort();
      };
      const programs: Program[] = [];
      const connect = async (masters: number) => {
        for (const program of await Promise.all(libraries.map((library) => library(t, port)))) {
          assert.equal(program.masters, masters, program.name);
          programs.push(program);
        }
      };
      const check = (when: string) =>
        Promise.all(
          programs.map(async ({ name, look }, i) => {
            const who = `${name}, client ${i}, ${when}`;
            // A client may fail until it has found the nodes, but its first answer must be right.
            const seen = await eventually(look);
            assert.equal(seen.count, keys.length, who);
            assert.deepEqual(seen.listed.sort(), keys, who);
            assert.deepEqual(seen.scanned.sort(), keys, who);
          }),
        );

      await write(nodes[0]);
      await connect(3);
      await check('at first');
      for (let i = 0; i < moved; i++) {
        await nodes[i].terminate();
        const others = nodes.filter((_, k) => k !== i);
        await settled(others);
        await write(others[0]);
        await connect(2);
        await check(`while node ${i} is away`);
        nodes[i] = await start(t, NEW[i], port, directories[i]);
        await settled(nodes);
        await check(`when node ${i} is back`);
      }
      await connect(3);
      await check('at last');

      const file = `${freshDirectory()}/dump.rdb`;
      const exported = await runHere('export', file, '--json', '--host', NEW[moved - 1], '--port', String(port));
      assert.equal(JSON.parse(exported.out).keys, keys.length, 'the tool sees all keys at a node that lists none');
    },
  );
