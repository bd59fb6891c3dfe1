/**
 * Measures the cost of commands: CPU time of each server's main thread per command, over many keys, 16 at once. On a
 * busy machine this says more than a rate.
 *
 *   npm run bench -- --only costs                                   all commands below
 *   node scripts/bench/costs.ts 'GET k:__rand_int__'   commands of your own, in this order; `npm run build` comes first
 *
 * The results rely on the fast path of `src/store/in-place/in-place-edits.ts`. The general path costs up to five times as
 * much. It serves hashes with TTLs of fields, the write by which a collection outgrows its compact encoding, commands
 * that replace a collection, and `INCRBYFLOAT`. It also serves a single node's first write after the `DEL` of a key in
 * `data.db`, and a cluster's removal of a collection's last item.
 */

import { pathToFileURL } from 'node:url';
import { COMMAND_KEYS, runCommand } from './load.ts';
import { processorUs } from './processes.ts';
import { endServer, isInstalled, type Started, startServer, VALKEY } from './servers.ts';
import { machine, markdown, median, type Row, thousands } from './table.ts';

const REQUESTS = 100_000;

/** Each command may use data of those before it. */
const COMMANDS = `
SET s:__rand_int__ __data__
GET s:__rand_int__
SET s:__rand_int__ __data__ EX 600
INCR c:__rand_int__
SETBIT b:__rand_int__ 77 1
HSET h:__rand_int__ name ada age 36 city ulm mail ada@example.org
HSET h:__rand_int__ seen __rand_int__
HINCRBY h:__rand_int__ visits 1
HGETALL h:__rand_int__
HGET h:__rand_int__ city
EXPIRE h:__rand_int__ 600
SADD set:__rand_int__ __rand_int__
SISMEMBER set:__rand_int__ 1
SMEMBERS set:__rand_int__
ZADD z:__rand_int__ __rand_int__ m:__rand_int__
ZRANGE z:__rand_int__ 0 -1
ZADD board __rand_int__ m:__rand_int__
ZRANGE board 0 9 REV WITHSCORES
RPUSH l:__rand_int__ element
LRANGE l:__rand_int__ 0 -1
LPUSH queue __data__
RPOP queue
XADD events * type click user __rand_int__
XADD latest MAXLEN ~ 10000 * type click user __rand_int__
PFADD pf:__rand_int__ __rand_int__
PFADD visitors __rand_int__
PUBLISH news hello
DEL h:__rand_int__`;

type Peer = 'gramme' | 'redis' | 'valkey';

async function cost(started: Started, command: string, requests: number): Promise<number> {
  const before = processorUs(started.server.child.pid, 'main');
  await runCommand(started.server.port, command, requests, 16);
  return (processorUs(started.server.child.pid, 'main') - before) / requests;
}

/** A table of what commands cost, with Valkey where that is installed. */
export async function costTable(requests = REQUESTS, commands = COMMANDS.trim().split('\n')): Promise<string> {
  const peers: Peer[] = isInstalled(VALKEY) ? ['gramme', 'redis', 'valkey'] : ['gramme', 'redis'];
  const servers = new Map<Peer, Started>();
  const rows: Row[] = [];
  const ratios: number[] = [];
  try {
    for (const who of peers) servers.set(who, await startServer(who, 'everysec'));
    for (const command of commands) {
      for (const server of servers.values()) await cost(server, command, requests / 10);
      const us: number[] = [];
      for (const server of servers.values()) us.push(await cost(server, command, requests));
      const [ours, ...theirs] = us;
      const name = command.replaceAll('__rand_int__', 'N').replaceAll('__data__', 'VALUE');
      ratios.push(theirs[0] / ours);
      const shown = theirs.flatMap((t) => [`${t.toFixed(1)} us`, (t / ours).toFixed(2)]);
      rows.push([`\`${name}\``, `${ours.toFixed(1)} us`, ...shown]);
      console.log(rows.at(-1)!.join('  '));
    }
  } finally {
    for (const server of servers.values()) await endServer(server);
  }
  if (ratios.length > 1)
    rows.push(['median', '', '', median(ratios).toFixed(2), ...(peers.length > 2 ? ['', ''] : [])]);
  const head = ['', 'Gramme', 'redis-server', 'ratio', ...(peers.length > 2 ? ['Valkey', 'ratio'] : [])];
  return markdown(rows, [`${machine()}; N is one of ${thousands(COMMAND_KEYS)} numbers`], head);
}

if (import.meta.url === pathToFileURL(process.argv[1]).href)
  console.log(`\n${await costTable(REQUESTS, process.argv.length > 2 ? process.argv.slice(2) : undefined)}`);
