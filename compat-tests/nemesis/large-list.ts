/**
 * Writes to one large list, on nodes that are short of CPU time, while one of them is paused for a while.
 *
 *   npm run build && taskset -c 0 node compat-tests/nemesis/large-list.ts
 *   GRAMME_SERVER=../other/bin/gramme-server ...      another build
 *   ... --items 20000 --bytes 200 --clients 12 --pause 10 --after 30
 *
 * It prints commands per second, and for the nodes the bytes written (to each other, to clients and to disk), the
 * memory and the CPU time. The exit code is 0 if the list is pushed to and popped from again some seconds after the
 * pause, and each pushed item is either there or was popped once.
 */
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { connected, connectTo } from '../harness/clients.ts';
import type { ProcessNode } from '../harness/node.ts';
import { UNTIL_EXIT } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { reasonOf, sleep } from '../harness/waiting.ts';

const { values: flags } = parseArgs({
  options: {
    items: { type: 'string', default: '20000' },
    bytes: { type: 'string', default: '200' },
    clients: { type: 'string', default: '12' },
    /** Seconds before, during and after the pause. */
    before: { type: 'string', default: '10' },
    pause: { type: 'string', default: '10' },
    after: { type: 'string', default: '30' },
  },
});
const KEY = 'list';
const PUSHED_AT_ONCE = 500;
const TIMEOUT_MS = 120_000;
const MB = 1024 * 1024;
/** Least commands per second at the end, for a cluster that has recovered. */
const LEAST_RATE = 50;

const item = (name: string) => `${name}.`.padEnd(Number(flags.bytes), 'x');
const pushed = new Set<string>();
const popped = new Set<string>();
const wrong: string[] = [];
/** Commands whose outcome is unknown. */
let unknown = 0;
let done = 0;
let stopping = false;
const errors = new Map<string, number>();

async function work(node: ProcessNode, i: number): Promise<void> {
  const redis = await connected(connectTo(node.port, { commandTimeout: TIMEOUT_MS }));
  for (let n = i; !stopping; n++) {
    try {
      if (n % 2 === 0) {
        const one = item(`${i}.${n}`);
        await redis.rpush(KEY, one);
        pushed.add(one);
      } else {
        const one = await redis.lpop(KEY);
        if (one !== null && popped.has(one)) wrong.push(`popped twice: ${one.slice(0, 20)}`);
        if (one !== null) popped.add(one);
      }
      done++;
    } catch (error) {
      unknown++;
      const reason = reasonOf(error).slice(0, 60);
      errors.set(reason, (errors.get(reason) ?? 0) + 1);
      await sleep(20);
    }
  }
  redis.disconnect();
}

/** Bytes that a process has written to files and sockets. */
function written(node: ProcessNode): number {
  const io = readFileSync(`/proc/${node.child.pid}/io`, 'latin1');
  return Number(/wchar: (\d+)/.exec(io)?.[1] ?? 0);
}

/** CPU time of a process, in ms. */
function worked(node: ProcessNode): number {
  const stat = readFileSync(`/proc/${node.child.pid}/stat`, 'latin1').split(') ')[1].split(' ');
  return (Number(stat[11]) + Number(stat[12])) * 10;
}

const cluster = await startNodes(UNTIL_EXIT, { count: 3, mode: 'process' });
const [paused] = cluster.nodes;
const filling = await connected(connectTo(cluster.nodes[1].port, { commandTimeout: TIMEOUT_MS }));
for (let n = 0; n < Number(flags.items); n += PUSHED_AT_ONCE) {
  const some = Array.from({ length: PUSHED_AT_ONCE }, (_, i) => item(`first.${n + i}`));
  await filling.rpush(KEY, ...some);
  for (const one of some) pushed.add(one);
}
filling.disconnect();

const clients = Array.from({ length: Number(flags.clients) }, (_, i) => work(cluster.nodes[i % 3], i));

/** Prints the commands of each second. Returns the mean of the last third. */
async function watch(what: string, seconds: number): Promise<number> {
  const rates: number[] = [];
  for (let i = 0; i < seconds; i++) {
    const [then, before, at] = [done, cluster.nodes.map(written), performance.now()];
    const busy = cluster.nodes.map(worked);
    await sleep(1000);
    const s = (performance.now() - at) / 1000;
    rates.push((done - then) / s);
    const wrote = cluster.nodes.map((m, k) => ((written(m) - before[k]) / s / MB).toFixed(1));
    const takes = cluster.nodes.map((m) => (m.child.rss() / MB).toFixed(0));
    const shares = cluster.nodes.map((m, k) => `${((worked(m) - busy[k]) / s / 10).toFixed(0)}%`);
    const rate = `${rates[i].toFixed(0)} commands/s`;
    console.log(`${what} ${i + 1}: ${rate}, MB/s ${wrote.join(' ')}, MB ${takes.join(' ')}, busy ${shares.join(' ')}`);
  }
  const last = rates.slice(-Math.ceil(seconds / 3));
  return last.reduce((a, b) => a + b, 0) / last.length;
}

const calm = await watch('calm', Number(flags.before));
paused.pause();
await watch('paused', Number(flags.pause));
paused.resume();
const rate = await watch('after', Number(flags.after));
stopping = true;
for (const [reason, n] of errors) console.log(`${n} x ${reason}`);
for (const m of cluster.nodes)
  for (const [, ms] of m.log.matchAll(/"ms":(\d+)[^\n]*stalled/g))
    if (Number(ms) > 2000) console.log(`${m.name} stalled for ${ms} ms`);
await Promise.race([Promise.all(clients), sleep(20_000)]);
const reader = await connected(connectTo(cluster.nodes[1].port, { commandTimeout: TIMEOUT_MS }));
const left = new Set(await reader.lrange(KEY, 0, -1));
reader.disconnect();
for (const one of left) if (popped.has(one)) wrong.push(`popped, and still there: ${one.slice(0, 20)}`);
const lost = [...pushed].filter((one) => !popped.has(one) && !left.has(one));
if (lost.length > unknown) wrong.push(`${lost.length} lost, with ${unknown} commands of unknown outcome`);
for (const text of wrong.slice(0, 10)) console.log(`WRONG: ${text}`);
await cluster.stop();
console.log(`${calm.toFixed(0)} commands a second before the pause, ${rate.toFixed(0)} at the end`);
process.exit(rate < LEAST_RATE || wrong.length > 0 ? 1 : 0);
