/**
 * Does ten times the data take ten times as long? This loads keys of 100 bytes into a fresh server through one
 * pipeline, kills it with SIGKILL, starts it again, reads DBSIZE, scans all keys, and stops it.
 *
 *   node --import tsx scripts/bench/growth.ts [--keys 1000000,10000000] [--count 10]      `npm run build` comes first
 *
 * `--count` is the COUNT of SCAN. On a busy machine a million round trips would measure the machine more than the
 * server.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { parseArgs } from 'node:util';
import { freshDirectory, removeDirectory } from '../../compat-tests/harness/directories.ts';
import type { ProcessNode } from '../../compat-tests/harness/node.ts';
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { UNTIL_EXIT } from '../../compat-tests/harness/scope.ts';
import { launchNode } from '../../compat-tests/harness/start.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';

const { values: flags } = parseArgs({
  options: { keys: { type: 'string', default: '1000000,10000000' }, count: { type: 'string', default: '10' } },
});
const CHUNK_KEYS = 5000;
const OK_BYTES = '+OK\r\n'.length;
/** The longest start, in ms: a large journal on a busy machine takes long. */
const START_MS = 600_000;
/** Clock ticks of /proc per second. */
const TICKS = 100;

/** CPU time of a process with all of its threads, in s. */
function processorTime({ child: { pid } }: ProcessNode): number {
  const fields = readFileSync(`/proc/${pid}/stat`, 'latin1').split(') ')[1].split(' ');
  return (Number(fields[11]) + Number(fields[12])) / TICKS;
}

async function load(port: number, keys: number): Promise<void> {
  const socket = connect({ host: '127.0.0.1', port });
  await once(socket, 'connect');
  const value = 'x'.repeat(100);
  let answered = 0;
  const done = new Promise<void>((resolve) => {
    socket.on('data', (chunk) => {
      answered += chunk.length;
      if (answered === keys * OK_BYTES) resolve();
    });
  });
  for (let at = 0; at < keys;) {
    let chunk = '';
    for (const end = Math.min(keys, at + CHUNK_KEYS); at < end; at++)
      chunk += `*3\r\n$3\r\nSET\r\n$16\r\nkey:${String(at).padStart(12, '0')}\r\n$100\r\n${value}\r\n`;
    if (!socket.write(chunk)) await once(socket, 'drain');
  }
  await done;
  socket.destroy();
}

/** Scans all keys, like `redis-cli --scan`. */
async function walk(port: number): Promise<number> {
  const client = await Pipeline.connect(port);
  let cursor = '0';
  let seen = 0;
  do {
    const reply = await client.call('SCAN', cursor, 'COUNT', flags.count);
    const lines = reply.split('\r\n');
    cursor = lines[2];
    seen += Number(lines[3].slice(1));
  } while (cursor !== '0');
  client.close();
  return seen;
}

/** Measures the time of an action, and the server's CPU time during it, in s. */
interface Took {
  seconds: number;
  processor: number;
}

async function timed(server: ProcessNode, work: () => Promise<unknown>): Promise<Took> {
  const [from, before] = [performance.now(), processorTime(server)];
  await work();
  const took = { seconds: (performance.now() - from) / 1000, processor: processorTime(server) - before };
  console.log(took);
  return took;
}

async function measure(keys: number): Promise<Record<string, Took>> {
  const directory = freshDirectory('growth-');
  const took: Record<string, Took> = {};
  const first = await (await launchNode(UNTIL_EXIT, { directory })).ready();
  took.load = await timed(first, () => load(first.port, keys));
  // after this time all acknowledged writes are in the journal
  await sleep(100);
  await first.kill();
  const second = await launchNode(UNTIL_EXIT, { directory });
  let size = '';
  took['first `DBSIZE` after `kill -9`'] = await timed(second, async () => {
    const client = await Pipeline.connect((await second.ready(START_MS)).port);
    size = await client.call('DBSIZE');
    client.close();
  });
  if (size !== `:${keys}\r\n`) throw new Error(`there are ${size} keys`);
  let seen = 0;
  took['`SCAN` of all keys after that'] = await timed(second, async () => {
    seen = await walk(second.port);
  });
  if (seen < keys) throw new Error(`a walk saw ${seen} keys`);
  const from = performance.now();
  const before = processorTime(second);
  let processor = before;
  // the CPU time can't be read after the process has ended
  const look = setInterval(() => {
    processor = processorTime(second);
  }, 20);
  second.child.process.once('exit', () => clearInterval(look));
  second.child.signal('SIGTERM');
  await second.child.ended;
  took['clean stop'] = { seconds: (performance.now() - from) / 1000, processor: processor - before };
  removeDirectory(directory);
  return took;
}

const sizes = flags.keys.split(',').map(Number);
const results: Record<string, Took>[] = [];
for (const keys of sizes) {
  results.push(await measure(keys));
  console.log(keys, results[results.length - 1]);
}
console.log('\nSeconds, and in brackets those of processor time:\n');
console.log(`| keys of 100 bytes | ${sizes.map((n) => n.toLocaleString('en')).join(' | ')} | factor |`);
console.log(`|---|${'---:|'.repeat(sizes.length + 1)}`);
for (const what of Object.keys(results[0])) {
  const [few, many] = [results[0][what], results[results.length - 1][what]];
  const cells = results.map((r) => `${r[what].seconds.toFixed(1)} (${r[what].processor.toFixed(1)})`);
  const factors = `${(many.seconds / few.seconds).toFixed(1)} (${(many.processor / few.processor).toFixed(1)})`;
  console.log(`| ${what} | ${cells.join(' | ')} | ${factors} |`);
}
