/**
 * Compares Gramme with a real redis-server on this machine. They take turns for several rounds, and the result is the
 * round with the median ratio, as absolute figures say more about the machine than about the server.
 *
 *   npm run bench                       everything (about 30 minutes); `npm run build` comes first
 *   npm run bench -- --quick            a few minutes: fewer requests, one round, no long runs
 *   npm run bench -- --only set,get     some of: set get incr mix costs sizes always programs collections cold
 *                                       sustained restart idle cluster-costs cold-costs room hit-rate sites json search
 *   npm run bench -- --only main        set get incr mix sizes always programs collections sustained restart idle
 *   npm run bench -- --rounds 5         rounds of the rate rows (default 3)
 *   npm run bench -- --sustained 60     seconds of the sustained run
 *   npm run bench -- --cold-mb 1000     size of the data that doesn't fit into memory
 *   npm run bench -- --keys 1000000     keys of the restart measurement
 *   npm run bench -- --check            exit code 1 when a floor is missed
 */

import { parseArgs } from 'node:util';
import type { ProcessNode } from '../compat-tests/harness/node.ts';
import { info, Pipeline, text } from '../compat-tests/harness/pipeline.ts';
import { sleep } from '../compat-tests/harness/waiting.ts';
import { clusterCostTable } from './bench/cluster-costs.ts';
import { coldTable } from './bench/cold.ts';
import { costTable } from './bench/costs.ts';
import { hitRateTable } from './bench/hit-rate.ts';
import { waitBesideIdle } from './bench/idle.ts';
import { jsonTable } from './bench/json.ts';
import { fill, filled, type LoadOptions, type Measured, OWN_TESTS, run, runOwn, type Workload } from './bench/load.ts';
import { PROGRAMS } from './bench/programs.ts';
import { roomTable } from './bench/room.ts';
import { searchTable } from './bench/search.ts';
import { endServer, isInstalled, type Policy, startServer, type Who } from './bench/servers.ts';
import { sitesTable } from './bench/sites.ts';
import { machine, markdown, median, middleRound, type Row, thousands, updatePage, withP99 } from './bench/table.ts';

const MB = 1024 * 1024;
const { values: flags } = parseArgs({
  options: {
    quick: { type: 'boolean', default: false },
    check: { type: 'boolean', default: false },
    rounds: { type: 'string' },
    only: { type: 'string' },
    sustained: { type: 'string' },
    'cold-mb': { type: 'string' },
    keys: { type: 'string' },
  },
});
const quick = flags.quick;
const rounds = Number(flags.rounds ?? (quick ? 1 : 3));
const sustainedSeconds = Number(flags.sustained ?? (quick ? 6 : 60));
/** The first part of the sustained run, which is ignored because buffers may hide costs. */
const burstSeconds = Math.min(5, sustainedSeconds / 2);
const coldMb = Number(flags['cold-mb'] ?? (quick ? 60 : 1000));
const restartKeys = Number(flags.keys ?? (quick ? 50_000 : 1_000_000));
/** The parts that `--only main` selects. */
const MAIN = 'set get incr mix sizes always programs collections sustained restart idle'.split(' ');
const only = flags.only?.split(',').flatMap((name) => (name === 'main' ? MAIN : name)) ?? null;
const wants = (name: string) => only === null || only.includes(name);

const rows: Row[] = [];
const notes: string[] = [];
const missed: string[] = [];

function row(what: string, gramme: string, redis: string, ratio: string): void {
  rows.push([what, gramme, redis, ratio]);
  print(what, gramme, redis, ratio);
}

function print(what: string, gramme: string, redis: string, ratio: string): void {
  console.log(`${what.padEnd(44)} ${gramme.padStart(16)} ${redis.padStart(16)} ${ratio.padStart(8)}`);
}

function floor(what: string, ratio: number, least: number | undefined): void {
  if (least !== undefined && ratio < least) missed.push(`${what}: ${ratio.toFixed(2)}, the floor is ${least}`);
}

/** Measures something that has a table of its own, if it is wanted. */
async function ownTable(name: string, measure: () => Promise<string>): Promise<void> {
  if (!wants(name)) return;
  const table = await measure();
  if (!quick) updatePage(table, `bench:${name}`);
  console.log(`\n${table}`);
}

// ---------------------------------------------------------------------- rates

/** One server's turn: a fresh process and directory, data if the workload reads, a warm-up, and the run. */
async function turn(who: Who, policy: Policy, workload: Workload, options: LoadOptions): Promise<Measured> {
  const started = await startServer(who, policy);
  try {
    const { port } = started.server;
    if (workload === 'get' || workload === 'mix') await run(port, 'set', { requests: 200_000, pipeline: 32 });
    await run(port, workload, { ...options, requests: Math.ceil(options.requests / 10) });
    return await run(port, workload, options);
  } finally {
    await endServer(started);
  }
}

async function rate(
  what: string,
  workload: Workload,
  options: LoadOptions,
  policy: Policy = 'everysec',
  least?: number,
): Promise<void> {
  const ours: Measured[] = [];
  const theirs: Measured[] = [];
  for (let i = 0; i < rounds; i++) {
    // the servers change their order in each round
    const order: Who[] = i % 2 === 0 ? ['gramme', 'redis'] : ['redis', 'gramme'];
    for (const who of order) (who === 'gramme' ? ours : theirs).push(await turn(who, policy, workload, options));
  }
  const [a, b, ratio] = middleRound(ours, theirs, (m) => m.perSecond);
  row(what, withP99(a), withP99(b), ratio.toFixed(2));
  floor(what, ratio, least);
}

// ---------------------------------------------------------------------- collections

const COLLECTION_MEDIAN = 0.4;
const COLLECTION_LEAST = 0.25;

/** Runs redis-benchmark's own tests one after the other on the same two servers. */
async function collections(requests: number): Promise<void> {
  const ratios: number[] = [];
  const servers = { gramme: await startServer('gramme', 'everysec'), redis: await startServer('redis', 'everysec') };
  try {
    for (const test of OWN_TESTS) {
      const n = test.startsWith('LRANGE') ? requests / 10 : requests;
      const measured: Record<Who, Measured[]> = { gramme: [], redis: [] };
      for (let i = 0; i < rounds; i++)
        for (const who of i % 2 === 0 ? (['gramme', 'redis'] as const) : (['redis', 'gramme'] as const)) {
          const { port } = servers[who].server;
          // elements must exist before they are popped, and both servers get a warm-up
          if (/^[LR]POP/.test(test)) await runOwn(port, 'LPUSH', n);
          else await runOwn(port, test, n / 10);
          measured[who].push(await runOwn(port, test, n));
        }
      const [a, b, ratio] = middleRound(measured.gramme, measured.redis, (m) => m.perSecond);
      ratios.push(ratio);
      // the table of costs has these commands
      print(`${test} -P 16, one key`, `${thousands(a.perSecond)}/s`, `${thousands(b.perSecond)}/s`, ratio.toFixed(2));
      floor(test, ratio, COLLECTION_LEAST);
    }
  } finally {
    await endServer(servers.gramme);
    await endServer(servers.redis);
  }
  row("redis-benchmark's tests of collections -P 16: median", '', '', median(ratios).toFixed(2));
  floor('collections in the median', median(ratios), COLLECTION_MEDIAN);
}

// ---------------------------------------------------------------------- programs

const PROGRAM_LEAST = 0.5;

async function programs(requests: number): Promise<void> {
  const servers = { gramme: await startServer('gramme', 'everysec'), redis: await startServer('redis', 'everysec') };
  try {
    for (const [name, measure] of PROGRAMS) {
      const measured: Record<Who, number[]> = { gramme: [], redis: [] };
      for (let i = 0; i < rounds; i++)
        for (const who of i % 2 === 0 ? (['gramme', 'redis'] as const) : (['redis', 'gramme'] as const))
          measured[who].push(await measure(servers[who].server.port, requests / 3));
      const [a, b, ratio] = middleRound(measured.gramme, measured.redis, Number);
      row(name, `${thousands(a)}/s`, `${thousands(b)}/s`, ratio.toFixed(2));
      floor(name, ratio, PROGRAM_LEAST);
    }
  } finally {
    await endServer(servers.gramme);
    await endServer(servers.redis);
  }
}

/**
 * Time to read a field of a large hash after a clean stop, in ms: from the process's start, and from the first command.
 */
async function largeHash(who: Who): Promise<{ ms: number; askedMs: number }> {
  const { server, directory } = await startServer(who, 'everysec');
  const client = await Pipeline.connect(server.port);
  for (let i = 0; i < restartKeys; i++) {
    client.send(['HSET', 'large', `field:${i}`, `value:${i}`], () => {});
    await client.room(1000);
  }
  await client.drained();
  client.close();
  await server.terminate();
  const began = performance.now();
  const again = await startServer(who, 'everysec', directory);
  const asked = performance.now();
  for (;;) {
    const reader = await Pipeline.connect(again.server.port);
    const value = text(await reader.call('HGET', 'large', 'field:7'));
    reader.close();
    if (value === 'value:7') break;
    await sleep(5);
  }
  const now = performance.now();
  await endServer({ server: again.server, directory });
  return { ms: now - began, askedMs: now - asked };
}

async function largeRow(): Promise<void> {
  const ours = await largeHash('gramme');
  const theirs = await largeHash('redis');
  const shown = ({ ms, askedMs }: typeof ours) => `${thousands(ms)} ms (${thousands(askedMs)} of them asked)`;
  const what = `a hash of ${thousands(restartKeys)} fields: first answer after a clean stop`;
  row(what, shown(ours), shown(theirs), (theirs.ms / ours.ms).toFixed(2));
}

// ---------------------------------------------------------------------- more data than memory

async function cold(): Promise<void> {
  const valueBytes = 1000;
  const keys = Math.floor((coldMb * 1e6) / valueBytes);
  const started = await startServer('gramme', 'everysec', undefined, '--maxmemory', '64mb');
  try {
    const { server } = started;
    let most = 0;
    const began = performance.now();
    const watch = setInterval(() => {
      most = Math.max(most, server.child.rss());
    }, 200);
    await fill(server.port, keys, valueBytes);
    const writes = keys / ((performance.now() - began) / 1000);
    const requests = quick ? 20_000 : 100_000;
    const name = `${coldMb} MB under \`maxmemory 64mb\``;
    for (const pipeline of [1, 16]) {
      const { perSecond, p99 } = await run(server.port, 'get', { requests, keyspace: keys, pipeline });
      row(`GET -P ${pipeline}, ${name}`, `${thousands(perSecond)}/s (p99 ${p99.toFixed(1)} ms)`, '', '');
    }
    clearInterval(watch);
    row(`SET, ${name}`, `${thousands(writes)}/s`, '', '');
    row(`resident at most, ${name}`, `${thousands(most / MB)} MB`, '', '');
  } finally {
    await endServer(started);
  }
}

// ---------------------------------------------------------------------- sustained

/** Writes unique keys for so long that no buffer can hide the cost. This gives the rate that folding keeps up with. */
async function sustained(
  who: Who,
): Promise<{ perSecond: number; firstSeconds: number; backlogMb: number; rssMb: number }> {
  const started = await startServer(who, 'everysec');
  try {
    const { server } = started;
    const watcher = await Pipeline.connect(server.port);
    let backlog = 0;
    let rss = 0;
    let done = 0;
    let atBurst = 0;
    const began = performance.now();
    const seconds = () => (performance.now() - began) / 1000;
    const watch = setInterval(async () => {
      rss = Math.max(rss, server.child.rss());
      if (atBurst === 0 && seconds() >= burstSeconds) atBurst = done / seconds();
      if (who === 'redis') return;
      // the run may end before the reply comes
      const fields = await info(watcher, 'dynamo').catch(() => new Map<string, string>());
      backlog = Math.max(backlog, Number(fields.get('journal_backlog_bytes') ?? 0));
    }, 250);
    const clients = await Promise.all(Array.from({ length: 50 }, () => Pipeline.connect(server.port)));
    const value = 'x'.repeat(100);
    let next = 0;
    await Promise.all(
      clients.map(async (client) => {
        while (seconds() < sustainedSeconds && !client.closed) {
          client.send(['SET', `key:${next++}`, value], (reply) => {
            if (reply === '+OK\r\n') done++;
          });
          await client.room(16);
        }
        await client.drained();
        client.close();
      }),
    );
    const perSecond = done / seconds();
    clearInterval(watch);
    watcher.close();
    return { perSecond, firstSeconds: atBurst, backlogMb: backlog / MB, rssMb: rss / MB };
  } finally {
    await endServer(started);
  }
}

async function sustainedRows(): Promise<void> {
  const ours = await sustained('gramme');
  const theirs = await sustained('redis');
  const shown = (m: typeof ours) => `${thousands(m.perSecond)}/s`;
  row(
    `SET of unique keys, ${sustainedSeconds} s, 50 x 16 under way`,
    shown(ours),
    shown(theirs),
    (ours.perSecond / theirs.perSecond).toFixed(2),
  );
  row(
    `its first ${burstSeconds} seconds`,
    `${thousands(ours.firstSeconds)}/s`,
    `${thousands(theirs.firstSeconds)}/s`,
    (ours.firstSeconds / theirs.firstSeconds).toFixed(2),
  );
  row('largest backlog of the journal', `${thousands(ours.backlogMb)} MB`, '', '');
  row(
    'resident at most',
    `${thousands(ours.rssMb)} MB`,
    `${thousands(theirs.rssMb)} MB`,
    (theirs.rssMb / ours.rssMb).toFixed(2),
  );
}

// ---------------------------------------------------------------------- restart

/** Time until a key is read correctly, in ms: start of the process, replay, and the first read. */
async function untilFirstAnswer(
  who: Who,
  directory: string,
  key: number,
): Promise<{ ms: number; server: ProcessNode }> {
  const began = performance.now();
  const { server } = await startServer(who, 'everysec', directory);
  const name = `key:${String(key).padStart(12, '0')}`;
  for (;;) {
    const client = await Pipeline.connect(server.port);
    const value = text(await client.call('GET', name));
    client.close();
    if (value === filled(key, 100)) return { ms: performance.now() - began, server };
    if (performance.now() - began > 120_000) throw new Error(`${name} is ${value}`);
    await sleep(5);
  }
}

async function restart(who: Who): Promise<{ clean: number; killed: number }> {
  const first = await startServer(who, 'everysec');
  const { directory } = first;
  await fill(first.server.port, restartKeys, 100);
  await first.server.terminate();
  const clean = await untilFirstAnswer(who, directory, restartKeys >> 1);
  // a burst of writes right before the kill gives a journal to replay
  await fill(clean.server.port, Math.floor(restartKeys / 10), 100);
  await sleep(60);
  await clean.server.kill();
  const killed = await untilFirstAnswer(who, directory, restartKeys >> 1);
  await endServer({ server: killed.server, directory });
  return { clean: clean.ms, killed: killed.ms };
}

/** Kills the server as soon as all keys are written, so that it has to replay all that is not folded yet. */
async function killedWhenFull(who: Who): Promise<{ ms: number; unfoldedMb: number }> {
  const { server, directory } = await startServer(who, 'everysec');
  await fill(server.port, restartKeys, 100);
  await sleep(60);
  let unfolded = 0;
  if (who === 'gramme') {
    const client = await Pipeline.connect(server.port);
    unfolded = Number((await info(client, 'dynamo')).get('journal_backlog_bytes') ?? 0);
    client.close();
  }
  await server.kill();
  const again = await untilFirstAnswer(who, directory, restartKeys - 1);
  await endServer({ server: again.server, directory });
  return { ms: again.ms, unfoldedMb: unfolded / MB };
}

async function restartRows(): Promise<void> {
  const ours = await restart('gramme');
  const theirs = await restart('redis');
  const full = await killedWhenFull('gramme');
  const fullTheirs = await killedWhenFull('redis');
  const ms = (n: number) => `${thousands(n)} ms`;
  const name = `${thousands(restartKeys)} keys of 100 bytes: first answer after`;
  row(`${name} a clean stop`, ms(ours.clean), ms(theirs.clean), (theirs.clean / ours.clean).toFixed(2));
  row(`${name} kill -9`, ms(ours.killed), ms(theirs.killed), (theirs.killed / ours.killed).toFixed(2));
  row(
    `${name} kill -9 as the last was written (${thousands(full.unfoldedMb)} MB in the journal)`,
    ms(full.ms),
    ms(fullTheirs.ms),
    (fullTheirs.ms / full.ms).toFixed(2),
  );
}

// ---------------------------------------------------------------------- idle connections

const MAX_WAIT_BESIDE_IDLE_MS = 100;

async function idleRow(): Promise<void> {
  const idle = quick ? 2000 : 10_000;
  const ours = await waitBesideIdle('gramme', idle);
  const theirs = await waitBesideIdle('redis', idle);
  const what = `a new client beside ${thousands(idle)} idle ones`;
  row(what, `${ours.toFixed(2)} ms`, `${theirs.toFixed(2)} ms`, (theirs / ours).toFixed(2));
  if (ours > MAX_WAIT_BESIDE_IDLE_MS) missed.push(`${what} waits more than ${MAX_WAIT_BESIDE_IDLE_MS} ms`);
}

// ---------------------------------------------------------------------- all of it

for (const tool of ['redis-server', 'redis-benchmark']) {
  if (!isInstalled(tool)) {
    console.error(`${tool} is not installed; it is what Gramme is measured against, and with`);
    process.exit(2);
  }
}

const PLAIN_FLOORS: Partial<Record<Workload, number>> = { set: 0.65, get: 0.75 };
const PIPELINED_FLOORS: Partial<Record<Workload, number>> = { set: 0.65, get: 0.65 };
const requests = quick ? 60_000 : 300_000;

console.log(machine());
for (const workload of ['set', 'get', 'incr', 'mix'] as const) {
  if (!wants(workload)) continue;
  const name = workload === 'mix' ? '3 GET : 1 SET' : workload.toUpperCase();
  await rate(name, workload, { requests }, 'everysec', PLAIN_FLOORS[workload]);
  await rate(
    `${name} -P 16`,
    workload,
    { requests: requests * 4, pipeline: 16 },
    'everysec',
    PIPELINED_FLOORS[workload],
  );
}
await ownTable('costs', () => costTable(quick ? 20_000 : undefined));
if (wants('sizes'))
  for (const kb of [10, 100, 1000]) {
    const size = { requests: Math.ceil((quick ? 100_000 : 500_000) / kb), keyspace: 1000, valueBytes: kb * 1000 };
    await rate(`SET of ${thousands(kb)} KB`, 'set', size);
  }
if (wants('always')) await rate('SET, `appendfsync always`', 'set', { requests: requests / 3 }, 'always', 0.6);
if (wants('programs')) await programs(requests);
if (wants('collections')) {
  await collections(requests);
  await largeRow();
}
if (wants('cold')) await cold();
if (wants('sustained')) await sustainedRows();
if (wants('restart')) await restartRows();
if (wants('idle')) await idleRow();
await ownTable('cluster-costs', () => clusterCostTable(quick ? 2000 : undefined));
await ownTable('cold-costs', () => coldTable(quick ? 10_000 : undefined));
await ownTable('room', () => roomTable(quick ? 10_000 : undefined));
await ownTable('hit-rate', () => hitRateTable(missed, quick ? 8 : undefined));
await ownTable('sites', () => sitesTable(quick));
await ownTable('json', () => jsonTable(quick ? 5000 : undefined));
await ownTable('search', () => searchTable(quick ? 20_000 : undefined));

notes.push(
  `${machine()}; redis-benchmark -c 50 -d 100 -r 1000000, the middle of ${rounds} rounds, servers in turn, AOF \`everysec\` unless said`,
);
if (rows.length > 0) console.log(`\n${markdown(rows, notes)}`);
for (const m of missed) console.log(`below its floor: ${m}`);
process.exit(flags.check && missed.length > 0 ? 1 : 0);
