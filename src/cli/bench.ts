/**
 * Implements `gramme bench`, a short load test that shows whether a cluster works, and roughly how fast it is. For real
 * measurements use redis-benchmark or memtier, which work with Gramme unchanged.
 */
import { setDefaultAutoSelectFamilyAttemptTimeout } from 'node:net';
import { Cluster, Redis } from 'ioredis';
import { connectionOptions } from './client/dial.ts';
import { CONNECT_MS, infoFields, loginOf, print, type Target, withNode } from './client/node-options.ts';

export interface BenchOptions extends Target {
  seconds: string;
  clients: string;
  keys: string;
  size: string;
  reads: string;
}

const ms = (x: number) => Number(x.toFixed(2));

export async function bench(options: BenchOptions): Promise<void> {
  const isCluster = await withNode(options, async (node) => {
    const info = infoFields(String(await node.call('INFO', 'cluster')));
    if (info['cluster_enabled'] === '1') return true;
    // Nodes also give a slot map without `cluster-enabled`, unless `cluster-commands` is off.
    return Number(info['cluster_size']) > 1 && Array.isArray(await node.call('CLUSTER', 'SLOTS').catch(() => null));
  });
  const [seconds, clients, keys, size, reads] = [
    options.seconds,
    options.clients,
    options.keys,
    options.size,
    options.reads,
  ].map((text) => {
    const n = Number(text);
    if (!(n >= 0)) throw new Error(`'${text}' is not a number`);
    return n;
  });
  const node = { host: options.host, port: Number(options.port) };
  const [password, username] = loginOf(options)?.reverse() ?? [];
  const access = { username, password, tls: options.tls ? connectionOptions(options) : undefined };
  // Host names are not resolved here, because a node's certificate may be valid only for its name.
  const dnsLookup = (name: string, found: (error: null, address: string) => void) => found(null, name);
  // By default, Node allows ioredis only 250 ms for each address of a name except the last.
  setDefaultAutoSelectFamilyAttemptTimeout(CONNECT_MS);
  const redis = isCluster
    ? new Cluster([node], { redisOptions: access, dnsLookup })
    : new Redis({ ...node, ...access });
  redis.on('error', () => {});
  const value = 'x'.repeat(size);
  const times: number[] = [];
  let errors = 0;
  const started = performance.now();
  const end = started + seconds * 1000;
  const one = async (): Promise<void> => {
    while (performance.now() < end) {
      const key = `bench:${Math.floor(Math.random() * keys)}`;
      const at = performance.now();
      try {
        if (Math.random() * 100 < reads) await redis.get(key);
        else await redis.set(key, value);
      } catch {
        errors++;
      }
      times.push(performance.now() - at);
    }
  };
  await Promise.all(Array.from({ length: clients }, one));
  const took = (performance.now() - started) / 1000;
  redis.disconnect();
  times.sort((a, b) => a - b);
  const at = (p: number) => ms(times[Math.min(times.length - 1, Math.floor((p / 100) * times.length))] ?? 0);
  print(options, {
    mode: isCluster ? 'cluster' : 'one node',
    commands: times.length,
    errors,
    'commands per second': Math.round(times.length / took),
    'p50 ms': at(50),
    'p99 ms': at(99),
    'worst ms': at(100),
  });
}
