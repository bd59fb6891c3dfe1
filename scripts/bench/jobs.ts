/**
 * Measures BullMQ on three nodes, on ordinary keys and in a group, beside one `redis-server`.
 *
 * Each job of `addBulk` makes six writes, which all three replicas apply. A new server is several times slower for its
 * first few thousand jobs, while Node.js compiles their code. On ordinary keys, the lead reads each key from another
 * replica too until it has compared its partitions. A group avoids that.
 */
import { Queue } from 'bullmq';
import { someJobs } from './programs.ts';
import { endServer, startProcesses, startServer } from './servers.ts';
import { machine, markdown, median, thousands } from './table.ts';

/** The sizes of the calls of `addBulk`. The first meets servers that have just started. */
const BULKS = [4000, 20_000];
const JOBS = 2000;
const ROUNDS = 3;
const DELAY_MS = 600_000;
const ROWS = [...BULKS.map((count) => `\`addBulk\` of ${thousands(count)} jobs`), 'jobs added and done'];

/** Adds jobs, of which half are delayed, in one call. Returns their rate per second. */
async function addInBulk(port: number, count: number): Promise<number> {
  const queue = new Queue(`bulk${count}`, { connection: { host: '127.0.0.1', port } });
  await queue.waitUntilReady();
  const jobs = Array.from({ length: count }, (_, n) => ({
    name: 'job',
    data: { n },
    opts: n % 2 === 0 ? {} : { delay: DELAY_MS + n },
  }));
  const began = performance.now();
  await queue.addBulk(jobs);
  const seconds = (performance.now() - began) / 1000;
  await queue.close();
  return count / seconds;
}

/** Returns the rates of a server, in the order of `ROWS`. */
async function ratesAt(port: number): Promise<number[]> {
  const rates: number[] = [];
  for (const count of BULKS) rates.push(await addInBulk(port, count));
  const rounds: number[] = [];
  while (rounds.length < ROUNDS) rounds.push(await someJobs(port, JOBS));
  return [...rates, median(rounds)];
}

async function ratesOfCluster(...directives: string[]): Promise<number[]> {
  const cluster = await startProcesses(3, '--appendfsync', 'everysec', ...directives);
  return ratesAt(cluster.nodes[0].port).finally(() => cluster.stop());
}

export async function jobsTable(): Promise<string> {
  const redis = await startServer('redis', 'everysec');
  const theirs = await ratesAt(redis.server.port).finally(() => endServer(redis));
  const ours = [await ratesOfCluster(), await ratesOfCluster('--linearizable-keys', 'jobs', 'bull:')];
  const rows = ROWS.map((name, i) => [
    name,
    `${thousands(theirs[i])}/s`,
    ...ours.flatMap((rates) => [`${thousands(rates[i])}/s`, (rates[i] / theirs[i]).toFixed(2)]),
  ]);
  const how = `one client at one node, AOF \`everysec\`; the last row is the middle of ${ROUNDS} rounds of ${thousands(JOBS)} jobs, 50 at a time`;
  return markdown(
    rows,
    [`${machine()}; ${how}`],
    ['', 'redis-server', 'ordinary keys', 'ratio', 'in a group', 'ratio'],
  );
}
