/**
 * Loads for the benchmarks: `redis-benchmark`, and a steady writer of unique keys, which `redis-benchmark` can't do.
 */
import { spawn } from 'node:child_process';
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';

/** The commands of a row of the table. redis-benchmark replaces `__rand_int__`. */
export const WORKLOADS = {
  set: ['SET key:__rand_int__ __data__'],
  get: ['GET key:__rand_int__'],
  incr: ['INCR counter:__rand_int__'],
  hset: ['HSET user:__rand_int__ name ada age 36 city ulm mail ada@example.org'],
  // a redis-benchmark process sends only one command, so a mix needs several processes at the same time
  mix: ['GET key:__rand_int__', 'GET key:__rand_int__', 'GET key:__rand_int__', 'SET key:__rand_int__ __data__'],
} as const;
export type Workload = keyof typeof WORKLOADS;

export const CLIENTS = 50;
const MAX_ARGUMENT_BYTES = 100_000;

export interface LoadOptions {
  requests: number;
  clients?: number;
  pipeline?: number;
  keyspace?: number;
  valueBytes?: number;
}

export interface Measured {
  perSecond: number;
  p50: number;
  p99: number;
}

/** Runs redis-benchmark with one command, or (`-t name`) one test of its own. */
function once(port: number, command: string, options: Required<LoadOptions>): Promise<Measured> {
  // an argument can't be longer than 128 KB, but redis-benchmark's own SET test makes its value itself
  const isLarge = command === WORKLOADS.set[0] && options.valueBytes > MAX_ARGUMENT_BYTES;
  const words = isLarge
    ? ['-t', 'set', '-d', String(options.valueBytes)]
    : command.replace('__data__', 'x'.repeat(options.valueBytes)).split(' ');
  const args = [
    '-p',
    String(port),
    '-c',
    String(options.clients),
    '-n',
    String(options.requests),
    '-r',
    String(options.keyspace),
  ];
  args.push('-P', String(options.pipeline), '--csv', ...words);
  return new Promise((resolve, reject) => {
    const child = spawn('redis-benchmark', args, { stdio: ['ignore', 'pipe', 'pipe'] });
    let output = '';
    child.stdout.on('data', (chunk) => (output += chunk));
    child.stderr.on('data', (chunk) => (output += chunk));
    child.once('error', reject);
    child.once('close', () => {
      // "test","rps","avg_latency_ms","min","p50","p95","p99","max"
      const row = output.trim().split('\n').pop() ?? '';
      const fields = row.match(/"[\d.]+"(?=,|$)/g)?.map((f) => Number(f.slice(1, -1))) ?? [];
      if (fields.length < 7) reject(new Error(`redis-benchmark said: ${output}`));
      else resolve({ perSecond: fields[0], p50: fields[3], p99: fields[5] });
    });
  });
}

/** The tests of redis-benchmark itself that write and read collections. */
export const OWN_TESTS =
  'LPUSH RPUSH LPOP RPOP SADD HSET SPOP ZADD ZPOPMIN LRANGE_100 LRANGE_300 LRANGE_500 LRANGE_600'.split(' ');

/** Runs one of these tests unchanged: one key, values of three bytes. */
export function runOwn(port: number, test: string, requests: number): Promise<Measured> {
  return once(port, `-t ${test.toLowerCase()}`, {
    requests,
    clients: CLIENTS,
    pipeline: 16,
    keyspace: 0,
    valueBytes: 3,
  });
}

/** redis-benchmark replaces `__rand_int__` by one of this many numbers. */
export const COMMAND_KEYS = 100_000;

/** Runs a single command with 50 clients. Each waits for every reply, or sends several commands at once. */
export function runCommand(port: number, command: string, requests: number, pipeline = 1): Promise<Measured> {
  return once(port, command, { requests, clients: CLIENTS, pipeline, keyspace: COMMAND_KEYS, valueBytes: 100 });
}

/** Runs a workload. If it has several commands, their rates are added. */
export async function run(port: number, workload: Workload, options: LoadOptions): Promise<Measured> {
  const all = { clients: CLIENTS, pipeline: 1, keyspace: 1_000_000, valueBytes: 100, ...options };
  const commands = WORKLOADS[workload];
  const share = {
    ...all,
    requests: Math.ceil(all.requests / commands.length),
    clients: Math.ceil(all.clients / commands.length),
  };
  const parts = await Promise.all(commands.map((command) => once(port, command, share)));
  const worst = (of: (m: Measured) => number) => Math.max(...parts.map(of));
  return {
    perSecond: parts.reduce((sum, m) => sum + m.perSecond, 0),
    p50: worst((m) => m.p50),
    p99: worst((m) => m.p99),
  };
}

/** Runs one workload on all ports at once. The time ends with the slowest. */
export async function spread(
  ports: readonly number[],
  { workload, pipeline }: { workload: Workload; pipeline: number },
  requests: number,
): Promise<Measured> {
  const share = { requests: Math.ceil(requests / ports.length), clients: Math.ceil(CLIENTS / ports.length), pipeline };
  const parts = await Promise.all(ports.map((port) => run(port, workload, share)));
  const seconds = Math.max(...parts.map((m) => share.requests / m.perSecond));
  return {
    perSecond: (share.requests * ports.length) / seconds,
    p50: Math.max(...parts.map((m) => m.p50)),
    p99: Math.max(...parts.map((m) => m.p99)),
  };
}

/** Writes keys 0 to n-1 in order, and waits for all acknowledgements. */
export async function fill(
  port: number,
  keys: number,
  valueBytes: number,
  onProgress: (done: number) => void = () => {},
): Promise<void> {
  const clients = await Promise.all(Array.from({ length: 4 }, () => Pipeline.connect(port)));
  const value = 'x'.repeat(valueBytes - 12);
  let next = 0;
  let failed = '';
  await Promise.all(
    clients.map(async (client) => {
      while (next < keys && failed === '') {
        const i = next++;
        const name = String(i).padStart(12, '0');
        client.send(['SET', `key:${name}`, name + value], (reply) => {
          if (reply !== '+OK\r\n') failed = String(reply);
        });
        if (i % 1000 === 0) onProgress(i);
        await client.room(200);
      }
      await client.drained();
      client.close();
    }),
  );
  if (failed !== '') throw new Error(`a write was answered ${failed}`);
}

/** The value that `fill` writes to key i. */
export function filled(i: number, valueBytes: number): string {
  return String(i).padStart(12, '0') + 'x'.repeat(valueBytes - 12);
}
