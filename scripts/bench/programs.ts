/** Workloads of programs beyond reading and writing keys: scripts, messages, and a common job queue. */
import { connect } from 'node:net';
import { Queue, Worker } from 'bullmq';
import { Pipeline, text } from '../../compat-tests/harness/pipeline.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { runCommand } from './load.ts';

/** Returns the rate per second. */
type Measure = (port: number, requests: number) => Promise<number>;

const READ = "return redis.call('get', KEYS[1])";
const RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
/** How many times slower jobs are than commands. */
const COMMANDS_A_JOB = 50;
/** The jobs that all workers together do at a time. */
const CONCURRENCY = 50;

function script(source: string, ...args: string[]): Measure {
  return async (port, requests) => {
    const client = await Pipeline.connect(port);
    const sha = text(await client.call('SCRIPT', 'LOAD', source));
    client.close();
    const command = ['EVALSHA', sha, '1', 'key:__rand_int__', ...args].join(' ');
    await runCommand(port, command, requests / 10);
    return (await runCommand(port, command, requests)).perSecond;
  };
}

function publish(subscribers: number): Measure {
  return async (port, requests) => {
    const sockets = Array.from({ length: subscribers }, () => {
      const socket = connect({ host: '127.0.0.1', port });
      socket.write('SUBSCRIBE news\r\n');
      socket.on('error', () => {}).resume();
      return socket;
    });
    await sleep(300);
    const { perSecond } = await runCommand(port, 'PUBLISH news hello', requests / subscribers ** 0.5);
    for (const socket of sockets) socket.destroy();
    return perSecond;
  };
}

/** Jobs before the measurement: a server that has run for a while has compiled its hot code. */
async function jobs(port: number, requests: number): Promise<number> {
  const count = Math.ceil(requests / COMMANDS_A_JOB);
  await someJobs(port, count);
  return someJobs(port, count);
}

/** Adds jobs at one port, and does them with a worker at each of `workerPorts`. Returns their rate per second. */
export async function someJobs(port: number, count: number, workerPorts: readonly number[] = [port]): Promise<number> {
  const connection = { host: '127.0.0.1', port, maxRetriesPerRequest: null };
  const queue = new Queue('bench', { connection });
  let done = 0;
  const began = performance.now();
  await new Promise((resolve) => {
    const concurrency = Math.ceil(CONCURRENCY / workerPorts.length);
    const workers = workerPorts.map(
      (at) => new Worker('bench', async () => {}, { connection: { ...connection, port: at }, concurrency }),
    );
    for (const worker of workers)
      worker.on('completed', () => {
        if (++done === count) resolve(Promise.all(workers.map((each) => each.close())));
      });
    void queue.addBulk(Array.from({ length: count }, (_, n) => ({ name: 'job', data: { n } })));
  });
  const seconds = (performance.now() - began) / 1000;
  await queue.obliterate({ force: true });
  await queue.close();
  return count / seconds;
}

export const PROGRAMS: readonly [string, Measure][] = [
  ['EVALSHA of a GET', script(READ)],
  ["EVALSHA of a lock's release", script(RELEASE, 'token')],
  ['PUBLISH to 1 subscriber', publish(1)],
  ['PUBLISH to 100 subscribers', publish(100)],
  ['BullMQ, jobs added and done', jobs],
];
