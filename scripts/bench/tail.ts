/**
 * The slowest replies under a modest, fixed load: in calm, and while a node restarts or joins.
 *
 * Commands are sent on schedule (`paced.ts`). A join or restart makes V8 compile for some seconds at every node, and on
 * a small machine commands then wait for a core. `src/platform/os/compiler.ts` keeps that short.
 */
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { startPeers } from './cluster-costs.ts';
import { type Paced, paced } from './paced.ts';
import { operate } from './processes.ts';
import { endServer, isInstalled, type Started, startProcesses, startServer, VALKEY } from './servers.ts';
import { machine, markdown, type Row, thousands } from './table.ts';

const KEYS = 200_000;
const CALM_RATE = 2000;
const CHANGE_RATE = 1000;
const WARM_UP_SECONDS = 15;
const DOWN_MS = 5000;
const VALUE = 'x'.repeat(200);

const oneOf = (n: number) => Math.floor(Math.random() * n);
const session = (n: number) => ['SET', `session:${n}`, VALUE, 'EX', '3600'];

function mixed(): string[] {
  const [n, kind] = [oneOf(KEYS), oneOf(6)];
  if (kind < 3) return kind === 0 ? session(n) : ['GET', `session:${n}`];
  const user = n % (KEYS / 10);
  if (kind === 3) return ['INCR', `visits:${user}`];
  return kind === 4 ? ['HGET', `user:${user}`, 'seen'] : ['HSET', `user:${user}`, 'seen', String(n)];
}

async function prepare(ports: readonly number[]): Promise<void> {
  await operate(ports, (n) => [session(n), mixed()], KEYS, 64);
  await paced(ports, CALM_RATE, WARM_UP_SECONDS, mixed);
}

const figures = ({ p99, p999, max }: Paced) => `${p99.toFixed(1)}, ${p999.toFixed(1)}, ${max.toFixed(0)}`;

export async function tailTable(seconds: number): Promise<string> {
  const peer = isInstalled(VALKEY) ? 'valkey' : 'redis';
  const rows: Row[] = [];
  const add = (what: string, ours: Paced, theirs?: Paced) => {
    const ratios = theirs && `${(theirs.p99 / ours.p99).toFixed(2)}, ${(theirs.p999 / ours.p999).toFixed(2)}`;
    rows.push([what, figures(ours), String(ours.errors), theirs ? figures(theirs) : '', ratios ?? '']);
    console.log(rows.at(-1)!.join('   '));
  };
  const calm = (ports: number[]) => prepare(ports).then(() => paced(ports, CALM_RATE, seconds, mixed));
  const ofFirst = async (servers: Started[]) => {
    const found = await calm([servers[0].server.port]);
    for (const server of servers.reverse()) await endServer(server);
    return found;
  };
  add(
    'one node',
    await ofFirst([await startServer('gramme', 'everysec')]),
    await ofFirst([await startServer(peer, 'everysec')]),
  );
  const replicated = await ofFirst(await startPeers());
  const cluster = await startProcesses(3, '--appendfsync', 'everysec');
  try {
    const ports = cluster.nodes.map(({ port }) => port);
    const during = async (doors: number[], change: () => Promise<unknown>) =>
      (await Promise.all([paced(doors, CHANGE_RATE, seconds, mixed), sleep(1000).then(change)]))[0];
    add('three nodes', await calm(ports), replicated);
    const last = cluster.nodes[2];
    const restart = () =>
      last
        .terminate()
        .then(() => sleep(DOWN_MS))
        .then(() => last.restart());
    add('one of them restarts', await during(ports.slice(0, 2), restart));
    add('a fourth joins', await during(ports, () => cluster.add()));
  } finally {
    await cluster.stop();
  }
  const head = [
    'p99, p99.9 and the longest, in ms',
    'Gramme',
    'errors',
    peer === 'valkey' ? 'Valkey' : 'redis-server',
    'ratios',
  ];
  const how = `${seconds} s of ${thousands(CALM_RATE)} commands a second, ${thousands(CHANGE_RATE)} in the last two rows; ${thousands(KEYS)} sessions, with counters and hashes; half are reads`;
  return markdown(rows, [`${machine()}; ${how}`], head);
}
