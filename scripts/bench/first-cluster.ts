/**
 * Measures the cluster that the README sets up, as a small application uses it: mostly with one request at a time. The
 * cluster is that of `gramme init --local`, with TLS and the durable profile, and the client is `connect`.
 *
 * The opponent is a primary with two replicas, TLS and `appendfsync always`, and its client is plain ioredis. It promises
 * less, because it replies before any replica has a write. The two take turns. The first half of the rounds warms them up.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Redis } from 'ioredis';
import { HOST } from '../../compat-tests/harness/clients.ts';
import { temporaryDirectory } from '../../compat-tests/harness/directories.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { atEnd, ManualScope, type Scope } from '../../compat-tests/harness/scope.ts';
import { startRedis } from '../../compat-tests/harness/start.ts';
import { eventually } from '../../compat-tests/harness/waiting.ts';
import { connect } from '../../src/client.ts';
import { peerName, peerProgram } from './servers.ts';
import { appLogin, HOSTS, Rehearsal } from './size/rehearsal.ts';
import { machine, markdown, middleRound, type Row, thousands } from './table.ts';

const TURN_MS = 1000;
export const KEYS = 5000;
export const CONNECTIONS = 4;
export const VALUE = 'v'.repeat(400);
export const UNLOCK = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])";

type Work<Client = Redis> = (client: Client, user: number) => Promise<unknown>;

const read: Work = async (redis, user) => assert.equal(await redis.get(`session:${user}`), VALUE);
const write: Work = (redis, user) => redis.set(`session:${user}`, VALUE, 'EX', 3600);

const lockAndUnlock: Work = async (redis, user) => {
  assert.equal(await redis.set(`lock:${user}`, 'owner', 'PX', 30_000, 'NX'), 'OK');
  assert.equal(await redis.eval(UNLOCK, 1, `lock:${user}`, 'owner'), 1);
};

/** Prolongs a session, counts the request for a rate limit, and reads one more key. */
const webRequest: Work = async (redis, user) => {
  assert.equal(await redis.getex(`session:${user}`, 'EX', 3600), VALUE);
  const replies = await redis.multi().incr(`hits:${user}`).expire(`hits:${user}`, 60, 'NX').exec();
  assert.ok(replies?.every(([error]) => error === null));
  await read(redis, KEYS - 1 - user);
};

const LOADS: [name: string, work: Work, atOnce: number][] = [
  ['`GET`', read, 1],
  ['`SET`', write, 1],
  ['a lock in a group, and its release', lockAndUnlock, 1],
  ['a web request', webRequest, 1],
  ['64 web requests at once', webRequest, 64],
];

/** Returns the rate per second. */
async function turn<Client>(clients: readonly Client[], work: Work<Client>, atOnce: number): Promise<number> {
  const began = performance.now();
  let done = 0;
  const repeat = async (client: Client) => {
    for (; performance.now() < began + TURN_MS; done++) await work(client, Math.floor(Math.random() * KEYS));
  };
  await Promise.all(Array.from({ length: atOnce }, (_, i) => repeat(clients[i % clients.length])));
  return (1000 * done) / (performance.now() - began);
}

/** Starts the opponent with the certificate of a node, and returns a function that connects to its primary. */
async function startOpponent(scope: Scope, folder: string): Promise<() => Redis> {
  const file = (name: string) => join(folder, HOSTS[0], name);
  const directives = {
    ...{ appendonly: true, appendfsync: 'always', 'auto-aof-rewrite-percentage': 0, 'repl-diskless-sync-delay': 0 },
    ...{ 'tls-cert-file': file('node.crt'), 'tls-key-file': file('node.key'), 'tls-ca-cert-file': file('ca.crt') },
    ...{ 'tls-auth-clients': 'no', 'tls-replication': true },
  };
  const port = await freePort();
  const start = (...args: string[]) => startRedis(scope, { program: peerProgram(), directives, args });
  const primary = await start('--tls-port', String(port));
  for (const _ of HOSTS.slice(1)) await start('--replicaof', HOST, String(port));
  await eventually(async () => {
    const replicas = String(await primary.call('INFO', 'replication')).match(/state=online/g);
    assert.equal(replicas?.length, HOSTS.length - 1);
  });
  return () =>
    new Redis(port, HOST, { tls: { ca: readFileSync(file('ca.crt')), checkServerIdentity: () => undefined } });
}

/** Runs a load on the clients of each system in turns. Returns the cells of Gramme's rate, and of each opponent's rate and ratio. */
export async function compare<Client>(
  systems: Client[][],
  work: Work<Client>,
  atOnce: number,
  rounds: number,
): Promise<Row> {
  const rates = systems.map((): number[] => []);
  for (let round = 0; round < 2 * rounds; round++)
    for (const [i, clients] of systems.entries()) rates[i].push(await turn(clients, work, atOnce));
  const [ours, ...opponents] = rates.map((all) => all.slice(rounds));
  const middles = opponents.map((theirs) => middleRound(ours, theirs, (rate) => rate));
  const cells = middles.flatMap(([, theirs, ratio]) => [`${thousands(theirs)}/s`, ratio.toFixed(2)]);
  return [`${thousands(middles[0][0])}/s`, ...cells];
}

/** Starts both systems, and passes on a function for each that opens a client. `args` go to Gramme's nodes. */
export async function withFirstCluster<T>(
  use: (openers: (() => Redis)[], scope: Scope, cluster: Rehearsal) => Promise<T>,
  args: string[] = [],
): Promise<T> {
  const scope = new ManualScope();
  try {
    const cluster = await Rehearsal.init(scope, join(temporaryDirectory(scope), 'cluster'), 'locks=lock:');
    cluster.serverArgs = args;
    await cluster.startAll();
    const openers = [() => connect(HOSTS, appLogin(cluster.folder)), await startOpponent(scope, cluster.folder)];
    const closing = (client: Redis) => {
      atEnd(scope, () => client.disconnect());
      return client;
    };
    return await use(
      openers.map((open) => () => closing(open())),
      scope,
      cluster,
    );
  } finally {
    await scope.end();
  }
}

export function firstClusterTable(rounds: number): Promise<string> {
  return withFirstCluster(async (openers) => {
    const systems = openers.map((open) => Array.from({ length: CONNECTIONS }, open));
    for (const [client] of systems) await Promise.all(Array.from({ length: KEYS }, (_, user) => write(client, user)));
    const rows: Row[] = [];
    for (const [name, work, atOnce] of LOADS) rows.push([name, ...(await compare(systems, work, atOnce, rounds))]);
    const how = `${thousands(KEYS)} keys of ${VALUE.length} bytes; the middle of ${rounds} warm rounds`;
    return markdown(rows, [`${machine()}; ${how}`], ['', 'Gramme', peerName(), 'ratio']);
  });
}
