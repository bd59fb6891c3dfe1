// @isolation process
// The cluster clients of ioredis, node-redis and redis-py, while nodes restart at new addresses. Whenever a client
// has connected, it lists and counts each key once, or gets an error.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { createInterface } from 'node:readline';
import { afterEach } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Cluster, Redis } from 'ioredis';
import { createCluster } from 'redis';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { freshDirectory, killLeftovers, NODE_FLAGS, Server } from '../durability/server.ts';
import { BUS_OFFSET, freePort } from '../harness/ports.ts';
import { run } from '../harness/tool.ts';
import { eventually } from '../nemesis/cluster.ts';

const SERVER = fileURLToPath(new URL('../../bin/gramme-server', import.meta.url));
const PROGRAM = fileURLToPath(new URL('programs/elsewhere/cluster_keys.py', import.meta.url));
const OLD = ['127.0.0.2', '127.0.0.3', '127.0.0.4'];
const NEW = ['127.0.0.5', '127.0.0.6', '127.0.0.7'];
/** They stand for a name that leads to the nodes wherever they are. */
const HOSTS = [...OLD, ...NEW];
const WAIT_MS = 30_000;

const python = ['python3', '/usr/bin/python3'].find((p) => spawnSync(p, ['-c', 'import redis.cluster']).status === 0);
const port = await freePort();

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

const ends: (() => unknown)[] = [];
afterEach(async () => {
  for (const end of ends.splice(0)) await end();
  await killLeftovers();
});

const sum = (counts: number[]) => counts.reduce((a, b) => a + b, 0);

async function ioredis(): Promise<Program> {
  const client = new Cluster(HOSTS.map((host) => ({ host, port })));
  client.on('error', () => {});
  ends.push(() => client.disconnect());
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

async function nodeRedis(): Promise<Program> {
  const client = createCluster({
    rootNodes: HOSTS.map((host) => ({ socket: { host, port } })),
    defaults: { disableOfflineQueue: true, socket: { reconnectStrategy: () => 50 } },
    topologyRefreshOnReconnectionAttemptStrategy: 100,
  });
  client.on('error', () => {});
  ends.push(() => client.destroy());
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

async function redisPy(): Promise<Program> {
  const child = spawn(python!, [PROGRAM, String(port), ...HOSTS], { stdio: ['pipe', 'pipe', 'inherit'] });
  ends.push(() => child.kill());
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const masters = Number((await lines.next()).value);
  const look = async () => {
    child.stdin.write('\n');
    const seen = JSON.parse((await lines.next()).value);
    if ('error' in seen) throw new Error(seen.error);
    return seen;
  };
  return { name: 'redis-py', masters, look };
}

function start(host: string, directory: string): Promise<Server> {
  const seeds = HOSTS.map((seed) => `${seed}:${port + BUS_OFFSET}`).join(' ');
  const args = [
    ...NODE_FLAGS,
    SERVER,
    '--bind',
    host,
    '--port',
    String(port),
    '--dir',
    directory,
    '--cluster-seeds',
    seeds,
  ];
  args.push('--cluster-auto-join', 'yes', '--cluster-enabled', 'yes', '--cluster-partitions', '64');
  return new Server(process.execPath, [...args, '--protected-mode', 'no'], port).ready();
}

async function call(host: string, command: string, ...args: string[]): Promise<unknown> {
  const redis = new Redis({ host, port });
  return redis.call(command, ...args).finally(() => redis.disconnect());
}

/** Waits until each of these nodes sees the others, and no more. It asks for no map: that would count as a client's. */
async function settled(hosts: string[]): Promise<void> {
  const wanted = [`peers_alive:${hosts.length - 1}`, 'partitions_moving:0', 'cluster_size:3'];
  let infos: string[] = [];
  const isSettled = await eventually(WAIT_MS, async () => {
    infos = (await Promise.all(hosts.map((host) => call(host, 'INFO', 'cluster', 'dynamo')))) as string[];
    return infos.every((info) => wanted.every((line) => info.includes(`${line}\r\n`)));
  });
  assert.ok(isSettled, infos.join('\n'));
}

const skip = process.platform !== 'linux' && 'only Linux has all of 127.0.0.0/8';

for (const moved of cases([1], [3]))
  scaledTest(
    `cluster clients see each key once while ${moved} of 3 nodes restart at new addresses`,
    { skip },
    async () => {
      const directories = OLD.map(() => freshDirectory());
      const servers = await Promise.all(OLD.map((host, i) => start(host, directories[i])));
      const hosts = [...OLD];
      await settled(hosts);
      const keys: string[] = [];
      const write = async (host: string) => {
        const more = Array.from({ length: 100 }, (_, i) => `key:${keys.length + i}`);
        await call(host, 'MSET', ...more.flatMap((key) => [key, 'x']));
        keys.push(...more);
        keys.sort();
      };
      const programs: Program[] = [];
      const connect = async (masters: number) => {
        for (const program of await Promise.all([
          ioredis(),
          nodeRedis(),
          ...(python === undefined ? [] : [redisPy()]),
        ])) {
          assert.equal(program.masters, masters, program.name);
          programs.push(program);
        }
      };
      const check = (when: string) =>
        Promise.all(
          programs.map(async ({ name, look }, i) => {
            const who = `${name}, client ${i}, ${when}`;
            // it may fail until it has found the nodes; its first answer has to be right
            let seen = new Error('not asked') as Seen | Error;
            await eventually(
              WAIT_MS,
              async () => !((seen = await look().catch((error: Error) => error)) instanceof Error),
            );
            if (seen instanceof Error) assert.fail(`${who}: ${seen.message}`);
            assert.equal(seen.count, keys.length, who);
            assert.deepEqual(seen.listed.sort(), keys, who);
            assert.deepEqual(seen.scanned.sort(), keys, who);
          }),
        );

      await write(hosts[0]);
      await connect(3);
      await check('at first');
      for (let i = 0; i < moved; i++) {
        await servers[i].stop();
        const others = hosts.filter((_, k) => k !== i);
        await settled(others);
        await write(others[0]);
        await connect(2);
        await check(`while node ${i} is away`);
        servers[i] = await start((hosts[i] = NEW[i]), directories[i]);
        await settled(hosts);
        await check(`when node ${i} is back`);
      }
      await connect(3);
      await check('at last');

      const file = `${freshDirectory()}/dump.rdb`;
      const exported = await run('export', file, '--json', '--host', hosts[moved - 1], '--port', String(port)).done;
      assert.equal(JSON.parse(exported.said).keys, keys.length, 'the tool sees all keys at a node that lists none');
    },
  );
