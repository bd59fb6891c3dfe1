/**
 * The hit rate of a full cache beside Redis. Both servers get the same requests: a read of a key that is drawn from a
 * Zipf distribution, and a write if the key is missing.
 *
 * The two servers count their memory differently, so equal limits would not compare their eviction. Gramme runs first,
 * and Redis's limit is then adjusted during the warm-up until it keeps as many keys.
 */
import { info, Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { SeededRandom } from '../../src/sim/world/random.ts';
import { endServer, startServer, type Who } from './servers.ts';
import { machine, markdown, type Row, thousands } from './table.ts';

const KEYS = 200_000;
const ZIPF_EXPONENT = 0.9;
const LIMIT_BYTES = 8 * 1024 * 1024;
const DATABASES = 4;
/** The requests come at a fixed rate, because both servers record the use of a key only to the second. */
const BATCH = 200;
const REQUESTS_PER_SECOND = 10_000;
/** The number of batches between two looks at the number of keys. */
const LOOK_BATCHES = 25;
/** The most points by which Gramme's hit rate may fall short of Redis's. */
const MAX_POINTS_BEHIND = 2;

/** Gives the database, the name and the length of the value of the key with this rank in popularity. */
type Layout = (rank: number) => { db: number; key: string; bytes: number };

/** Keys of similar popularity lie together, as when a program keeps sessions in one place and pages in another. */
const tierOf = (rank: number) => Math.min(DATABASES - 1, Math.max(0, Math.floor(Math.log10(rank + 1)) - 1));

const LAYOUTS: [what: string, Layout][] = [
  ['in four databases', (rank) => ({ db: tierOf(rank), key: `key:${rank}`, bytes: 300 })],
  ['under four hash tags', (rank) => ({ db: 0, key: `{tier${tierOf(rank)}}:${rank}`, bytes: 300 })],
  ['of 20 to 2,500 bytes', (rank) => ({ db: 0, key: `key:${rank}`, bytes: 20 << (rank % 8) })],
];

function zipfRanks(): () => number {
  const random = new SeededRandom(1);
  const sums = new Float64Array(KEYS);
  for (let rank = 0, sum = 0; rank < KEYS; rank++) sums[rank] = sum += (rank + 1) ** -ZIPF_EXPONENT;
  return () => {
    const drawn = random.next() * sums[KEYS - 1];
    let low = 0;
    for (let high = KEYS - 1; low < high;) {
      const middle = (low + high) >> 1;
      if (sums[middle] < drawn) low = middle + 1;
      else high = middle;
    }
    return low;
  };
}

/** Reads a key, and writes it if it is missing. Resolves with true for a hit. */
async function request(clients: Pipeline[], { db, key, bytes }: ReturnType<Layout>): Promise<boolean> {
  if ((await clients[db].call('GET', key)) !== '$-1\r\n') return true;
  const reply = await clients[db].call('SET', key, 'x'.repeat(bytes));
  if (reply !== '+OK\r\n') throw new Error(reply);
  return false;
}

async function countKeys(clients: Pipeline[]): Promise<number> {
  const sizes = await Promise.all(clients.map((client) => client.call('DBSIZE')));
  return sizes.reduce((sum, reply) => sum + Number(reply.slice(1)), 0);
}

/** Changes Redis's limit by the memory of the keys that it has too few or too many, once it has begun to evict. */
async function steer(clients: Pipeline[], wantedKeys: number): Promise<void> {
  const fields = await info(clients[0], 'everything');
  if (fields.get('evicted_keys') === '0') return;
  const [limit, keys] = [Number(fields.get('maxmemory')), await countKeys(clients)];
  const keyBytes = Number(fields.get('used_memory_dataset')) / keys;
  const bytes = Number(fields.get('used_memory')) + (wantedKeys - keys) * keyBytes;
  await clients[0].call('CONFIG', 'SET', 'maxmemory', String(Math.round(Math.min(bytes, 2 * limit))));
}

/** Returns the hit rate in percent and the mean number of keys, during the second half of the run. */
async function measure(who: Who, policy: string, layout: Layout, seconds: number, wantedKeys = 0) {
  const directives = ['--maxmemory', String(LIMIT_BYTES), '--maxmemory-policy', policy];
  const started = await startServer(who, 'no', undefined, ...directives);
  const clients = await Promise.all(Array.from({ length: DATABASES }, () => Pipeline.connect(started.server.port)));
  try {
    await Promise.all(clients.map((client, db) => client.call('SELECT', String(db))));
    const nextRank = zipfRanks();
    const batches = (seconds * REQUESTS_PER_SECOND) / BATCH;
    const counts: number[] = [];
    let [hits, requests] = [0, 0];
    for (let batch = 0, began = performance.now(); batch < batches; batch++) {
      const found = await Promise.all(Array.from({ length: BATCH }, () => request(clients, layout(nextRank()))));
      const isWarm = batch >= batches / 2;
      if (isWarm) {
        hits += found.filter(Boolean).length;
        requests += BATCH;
      }
      if (batch % LOOK_BATCHES === 0 && isWarm) counts.push(await countKeys(clients));
      else if (batch % LOOK_BATCHES === 0 && wantedKeys > 0) await steer(clients, wantedKeys);
      await sleep(Math.max(0, began + ((batch + 1) * BATCH * 1000) / REQUESTS_PER_SECOND - performance.now()));
    }
    return { percent: (100 * hits) / requests, keys: counts.reduce((sum, n) => sum + n) / counts.length };
  } finally {
    for (const client of clients) client.close();
    await endServer(started);
  }
}

/** Returns the table, and adds a line to `missed` for each row in which Gramme is too far behind. */
export async function hitRateTable(missed: string[], seconds = 40): Promise<string> {
  const rows: Row[] = [];
  for (const policy of ['allkeys-lru', 'allkeys-lfu'])
    for (const [what, layout] of LAYOUTS) {
      const ours = await measure('gramme', policy, layout, seconds);
      const theirs = await measure('redis', policy, layout, seconds, ours.keys);
      const both = [ours, theirs];
      const name = `\`${policy}\`, keys ${what}`;
      rows.push([name, ...both.map((m) => `${m.percent.toFixed(1)} %`), ...both.map((m) => thousands(m.keys))]);
      if (theirs.percent - ours.percent > MAX_POINTS_BEHIND) missed.push(`the hit rate with ${name}`);
    }
  const load = `${thousands(REQUESTS_PER_SECOND)} reads a second of ${thousands(KEYS)} keys (Zipf, ${ZIPF_EXPONENT})`;
  const head = ['', 'hits in Gramme', 'hits in Redis', 'keys in Gramme', 'keys in Redis'];
  return markdown(rows, [`${machine()}; ${load}; the second half of ${seconds} s`], head);
}
