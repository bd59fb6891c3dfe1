/**
 * Implements `gramme bench`, a short load test that shows whether a cluster works, and roughly how fast it is. For real
 * measurements use redis-benchmark or memtier, which work with Gramme unchanged.
 */
import { setDefaultAutoSelectFamilyAttemptTimeout } from 'node:net';
import { Cluster, Redis } from 'ioredis';
import { BENCH_NAME } from '../connection/client-libraries.ts';
import { FROZEN_MS } from './client/connection.ts';
import { connectionOptions } from './client/dial-tls.ts';
import {
  CONNECT_MS,
  databaseIn,
  infoFields,
  loginOf,
  print,
  printProgress,
  type Target,
  withNode,
} from './client/node-options.ts';
import { UsageError } from './client/usage-error.ts';

export interface BenchOptions extends Target {
  seconds: number;
  clients: number;
  keys: number;
  size: number;
  reads: number;
}

const ms = (x: number) => Number(x.toFixed(2));

export async function bench(options: BenchOptions): Promise<void> {
  if (databaseIn(options.url) !== undefined) throw new UsageError('bench uses database 0: give a URL without another');
  const isCluster = await withNode(options, async (node) => {
    const info = infoFields(String(await node.call('INFO', 'cluster')));
    if (info['cluster_enabled'] === '1') return true;
    // Nodes also give a slot map without `cluster-enabled`, unless `cluster-commands` is off.
    return Number(info['cluster_size']) > 1 && Array.isArray(await node.call('CLUSTER', 'SLOTS').catch(() => null));
  });
  const { seconds, clients, keys, size, reads } = options;
  const node = { host: options.host, port: Number(options.port) };
  const [password, username] = loginOf(options)?.reverse() ?? [];
  const access = {
    username,
    password,
    tls: options.tls ? connectionOptions(options) : undefined,
    maintNotifications: 'disabled' as const,
  };
  // Host names are not resolved here, because a node's certificate may be valid only for its name.
  const dnsLookup = (name: string, found: (error: null, address: string) => void) => found(null, name);
  // By default, Node allows ioredis only 250 ms for each address of a name except the last.
  setDefaultAutoSelectFamilyAttemptTimeout(CONNECT_MS);
  const redis = isCluster
    ? new Cluster([node], { redisOptions: { ...access, connectionName: BENCH_NAME }, dnsLookup })
    : new Redis({ ...node, ...access });
  redis.on('error', () => {});
  const value = 'x'.repeat(size);
  const times: number[] = [];
  let errors = 0;
  let firstError: string | undefined;
  const started = performance.now();
  const end = started + seconds * 1000;
  const one = async (): Promise<void> => {
    // Each client sends at least one command, so that even a very short run has a result.
    do {
      const key = `bench:${Math.floor(Math.random() * keys)}`;
      const at = performance.now();
      try {
        if (Math.random() * 100 < reads) await redis.get(key);
        else await redis.set(key, value);
        times.push(performance.now() - at);
      } catch (error) {
        errors++;
        firstError ??= (error as Error).message;
      }
    } while (performance.now() < end);
  };
  // Disconnecting fails the commands that still wait for a frozen node.
  const overdue = setInterval(() => performance.now() > end + CONNECT_MS && redis.disconnect(), FROZEN_MS);
  await Promise.all(Array.from({ length: clients }, one));
  clearInterval(overdue);
  const took = (performance.now() - started) / 1000;
  redis.disconnect();
  times.sort((a, b) => a - b);
  const at = (p: number) => ms(times[Math.min(times.length - 1, Math.floor((p / 100) * times.length))] ?? 0);
  print(options, {
    mode: isCluster ? 'cluster' : 'one node',
    commands: times.length + errors,
    errors,
    'commands per second': Math.round(times.length / took),
    'p50 ms': at(50),
    'p99 ms': at(99),
    'worst ms': at(100),
  });
  if (errors > 0 && times.length === 0) throw new Error(`every command has failed: ${firstError}`);
  if (errors > 0) printProgress(`the first error was: ${firstError}`);
}
