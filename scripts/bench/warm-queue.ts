/**
 * Measures the processor time that all servers spend on one job of a BullMQ queue that has run for a while. Producers add
 * single jobs, a worker does them, and the queue keeps the last thousand. One node is compared with one server, and three
 * nodes with a primary that has two replicas. All have `appendfsync everysec`, and a cluster's clients are at the lead.
 *
 * The systems take turns. Checkpoints and the collection of tombstones also run between a system's turns, so that time
 * counts too, less what the idle servers use.
 */
import assert from 'node:assert/strict';
import { Queue, Worker } from 'bullmq';
import { HOST } from '../../compat-tests/harness/clients.ts';
import type { ProcessNode } from '../../compat-tests/harness/node.ts';
import { atEnd, ManualScope, type Scope } from '../../compat-tests/harness/scope.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { sumOf } from '../../src/base/lists.ts';
import { startPeers } from './cluster-costs.ts';
import { processorUs } from './processes.ts';
import { endServer, isInstalled, peerName, startProcesses, startServer, VALKEY } from './servers.ts';
import { leadPort } from './speed.ts';
import { machine, markdown, thousands } from './table.ts';

/** Node.js has compiled a server's code after about this many jobs. */
const WARM_UP_JOBS = 15_000;
const TURN_JOBS = 3000;
const IDLE_MS = 5000;
const KEPT_JOBS = 1000;
/** The producers keep this many jobs unfinished. */
const UNFINISHED_JOBS = 100;
const DATA = { text: 'd'.repeat(200) };

class QueueAt {
  private readonly queue: Queue;
  /** What waits for the end of each unfinished job, by the job's number. */
  private readonly waiting = new Map<number, () => void>();
  private added = 0;
  private readonly servers: readonly ProcessNode[];

  constructor(scope: Scope, servers: readonly ProcessNode[], port = servers[0].port) {
    this.servers = servers;
    const connection = { host: HOST, port, maxRetriesPerRequest: null };
    this.queue = new Queue('warm', { connection, defaultJobOptions: { removeOnComplete: { count: KEPT_JOBS } } });
    const worker = new Worker('warm', async () => {}, { connection, concurrency: UNFINISHED_JOBS });
    worker.on('completed', ({ data: { number } }) => {
      assert.ok(this.waiting.has(number), `job ${number} has run twice`);
      this.waiting.get(number)!();
      this.waiting.delete(number);
    });
    atEnd(scope, () => Promise.all([worker.close(), this.queue.close()]));
  }

  /** The processor time of all servers so far, in µs. */
  get usedUs(): number {
    return sumOf(this.servers, ({ child }) => processorUs(child.pid));
  }

  /** Resolves when so many further jobs are done. */
  async run(jobs: number): Promise<void> {
    const end = this.added + jobs;
    const produce = async () => {
      while (this.added < end) {
        const number = this.added++;
        const done = new Promise<void>((resolve) => this.waiting.set(number, resolve));
        await Promise.all([this.queue.add('job', { ...DATA, number }), done]);
      }
    };
    await Promise.all(Array.from({ length: UNFINISHED_JOBS }, produce));
  }
}

async function startQueues(scope: Scope): Promise<QueueAt[]> {
  const alone = [await startServer('gramme', 'everysec')];
  alone.push(await startServer(isInstalled(VALKEY) ? 'valkey' : 'redis', 'everysec'));
  const peers = await startPeers('everysec');
  for (const started of [...alone, ...peers]) atEnd(scope, () => endServer(started));
  const inCluster = async (...directives: string[]) => {
    const cluster = await startProcesses(
      3,
      '--appendfsync',
      'everysec',
      '--cluster-coordinators',
      'one',
      ...directives,
    );
    atEnd(scope, () => cluster.stop());
    return new QueueAt(scope, cluster.nodes, await leadPort(cluster));
  };
  return [
    ...alone.map(({ server }) => new QueueAt(scope, [server])),
    await inCluster(),
    await inCluster('--linearizable-keys', 'jobs', 'bull:'),
    new QueueAt(
      scope,
      peers.map(({ server }) => server),
    ),
  ];
}

export async function warmQueueTable(rounds: number): Promise<string> {
  const scope = new ManualScope();
  try {
    const queues = await startQueues(scope);
    const measure = async (work: () => Promise<unknown>) => {
      const [began, before] = [performance.now(), queues.map(({ usedUs }) => usedUs)];
      await work();
      return { ms: performance.now() - began, us: queues.map(({ usedUs }, i) => usedUs - before[i]) };
    };
    // A cluster that has just started is not idle yet.
    await sleep(2 * IDLE_MS);
    const idle = await measure(() => sleep(IDLE_MS));
    for (let jobs = 0; jobs < WARM_UP_JOBS; jobs += TURN_JOBS) for (const queue of queues) await queue.run(TURN_JOBS);
    const turnsMs = queues.map(() => 0);
    const all = await measure(async () => {
      for (let round = 0; round < rounds; round++)
        for (const [i, queue] of queues.entries()) turnsMs[i] += (await measure(() => queue.run(TURN_JOBS))).ms;
    });
    const jobs = rounds * TURN_JOBS;
    const [node, server, cluster, group, replicated] = all.us.map(
      (us, i) => (us - (idle.us[i] / idle.ms) * (all.ms - turnsMs[i])) / jobs,
    );
    const row = (name: string, ours: number, theirs: number) => [
      name,
      ...[ours, theirs].map((us) => `${thousands(us)} us`),
      (theirs / ours).toFixed(2),
    ];
    return markdown(
      [row('one node', node, server), row('three nodes', cluster, replicated), row('a group', group, replicated)],
      [`${machine()}; ${thousands(jobs)} jobs after ${thousands(WARM_UP_JOBS)}`],
      ['a job on', 'Gramme', peerName(), 'ratio'],
    );
  } finally {
    await scope.end();
  }
}
