/**
 * Implements `gramme local`, which runs a whole cluster on this machine for experiments, until the command ends.
 *
 * The servers are ordinary processes, each with a directory and a log below `--dir`. A server that exits is not
 * restarted, so you can kill one and see what happens.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { BUS_PORT_OFFSET } from '../base/limits.ts';
import { asBytes, asText, parseArguments, quoteWord, SECRET, type Setting } from '../config/config.ts';
import { ALLOCATOR_SETTINGS } from '../platform/os/allocator.ts';
import { makePrivateDirectory, PRIVATE_FILE_MODE } from '../platform/os/backup-permissions.ts';
import { literalPattern } from '../platform/os/file-patterns.ts';
import { replaceFile } from '../platform/os/replace-file.ts';
import { type Reply, ToolConnection } from './client/connection.ts';
import { infoFields, listOf, pairs, printLine, printProgress, sayJson } from './client/node-options.ts';
import { UsageError } from './client/usage-error.ts';
import { areGroupsSettled } from './cluster/groups.ts';
import { LocalSites } from './local-sites.ts';

export const MAX_NODES = 64;
const POLL_MS = 100;
const LOOK_MS = 300;
/** How long servers have to stop before they are killed, in ms. */
const STOP_MS = 20_000;
const CONNECT_MS = 1000;

export interface LocalOptions {
  port: string;
  dir: string;
  sites?: string;
  rtt?: string;
  n?: number;
  r?: number;
  w?: number;
  partitions?: number;
  password?: string;
  json?: boolean;
}

interface Place {
  /** The node's number within its site, counted from 1. */
  number: number;
  /** The name of the node's site. It is absent without sites. */
  site?: string;
  port: number;
}

interface LocalNode extends Place {
  /** The node's name, such as `2`, or `b2` with sites. */
  name: string;
  child: ChildProcess;
  ended: boolean;
  /** The node's log file, and the offset at which the lines of this start begin. */
  log: string;
  logFrom: number;
}

const SERVER = path.join(import.meta.dirname, '../../bin/gramme-server');

/** Returns the cluster's secret. It is kept with the data, so that the same cluster can be started again. */
function secretIn(directory: string): string {
  const file = path.join(directory, 'secret');
  if (!fs.existsSync(file)) fs.writeFileSync(file, randomBytes(32).toString('hex'), { mode: PRIVATE_FILE_MODE });
  return fs.readFileSync(file, 'utf8').trim();
}

const isSecret = ({ name }: Setting) => SECRET.test(name);

/** Writes the directives that hold secrets into a private file, and returns its path. All users can see arguments. */
async function writeSecrets(directory: string, password: string | undefined, directives: string[]): Promise<string> {
  const lines = [
    ['cluster-secret', secretIn(directory)],
    ...(password === undefined ? [] : [['requirepass', asBytes('requirepass', password)]]),
    ...parseArguments(directives)
      .settings.filter(isSecret)
      .map(({ name, values }) => [name, ...values]),
  ];
  const file = path.join(directory, 'secrets.conf');
  await replaceFile(file, lines.map((words) => `${words.map(quoteWord).join(' ')}\n`).join(''));
  return file;
}

function start(place: Place, directives: string[], directory: string): LocalNode {
  const name = `${place.site ?? ''}${place.number}`;
  const file = path.join(directory, `node-${name}.log`);
  const log = fs.openSync(file, 'a', PRIVATE_FILE_MODE);
  const logFrom = fs.fstatSync(log).size;
  const data = path.join(directory, `node-${name}`);
  const guard = new URL(`../cli/parent-guard${path.extname(import.meta.filename)}`, import.meta.url);
  const args = [
    '--max-semi-space-size=32',
    // Parallel scavenging needs spare cores, and these nodes share the cores of one machine.
    '--no-parallel-scavenge',
    `--import=${guard.href}`,
    SERVER,
    '--port',
    String(place.port),
    '--dir',
    data,
    ...directives,
  ];
  const child = spawn(process.execPath, args, {
    stdio: ['ignore', log, log],
    env: { ...ALLOCATOR_SETTINGS, ...process.env },
  });
  fs.closeSync(log);
  return { ...place, name, child, ended: false, log: file, logFrom };
}

/** Returns the last error that a server printed before it ended. */
function lastWords({ log, logFrom }: LocalNode): string {
  const said = fs.readFileSync(log).subarray(logFrom).toString();
  return said.match(/(?<=^gramme-server: ).*/gm)?.at(-1) ?? `${log} says why`;
}

/** The directives for ports that nodes on one machine can't share. Each node gets the next port number. */
const OWN_PORTS = [
  'tls-port',
  'metrics-port',
  'site-port',
  'sentinel-port',
  'sentinel-announce-port',
  'cluster-announce-port',
  'cluster-announce-tls-port',
  'cluster-announce-bus-port',
];

/** Turns the directives for all nodes into the arguments of node `i` (from 0), which leave out all secrets. */
export function directivesOf(i: number, directives: readonly string[]): string[] {
  const { file, settings } = parseArguments(directives);
  if (file !== null) throw new UsageError(`'${file}': expected a directive, as in --appendfsync always`);
  return settings
    .filter((setting) => !isSecret(setting))
    .flatMap(({ name, values }) => [
      `--${name}`,
      ...(OWN_PORTS.includes(name) && Number(values[0]) > 0
        ? [String(Number(values[0]) + i)]
        : values.map((word) => asText(name, word))),
    ]);
}

/** Sends one command to a node. Rejects if the node does not answer, or replies with an error. */
async function ask(port: number, password: string | undefined, ...command: string[]): Promise<Reply> {
  const place = { host: '127.0.0.1', port, isSecure: false };
  const node = await ToolConnection.to(place, password ? [password] : undefined, CONNECT_MS);
  return node.ask(CONNECT_MS, ...command).finally(() => node.close());
}

/** Returns true if every node owns partitions, has their data, and sees all other nodes. */
async function isFormed(nodes: readonly LocalNode[], password: string | undefined): Promise<boolean> {
  const replies = await Promise.all(nodes.map((n) => ask(n.port, password, 'DYNAMO', 'RING')));
  const rings = replies.map(pairs);
  const ids = rings.map((r) => String(listOf(r['nodes']).find((x) => x['state'] === 'self')?.['id'] ?? ''));
  return rings.every((r) => {
    if (Number(r['moving']) !== 0 || r['layout'] !== rings[0]['layout']) return false;
    const list = listOf(r['nodes']);
    return ids.every((id) => {
      const x = list.find((y) => y['id'] === id);
      return x !== undefined && Number(x['partitions']) > 0 && (x['state'] === 'self' || x['state'] === 'alive');
    });
  });
}

/** Returns true if every site is a complete cluster, serves its key groups, and is up to date with all other sites. */
async function isReady(nodes: readonly LocalNode[], password: string | undefined): Promise<boolean> {
  const sites = new Set(nodes.map((n) => n.site));
  for (const site of sites) {
    const members = nodes.filter((n) => n.site === site);
    if (!(await isFormed(members, password))) return false;
  }
  const replies = await Promise.all(nodes.map((n) => ask(n.port, password, 'INFO', 'server', 'dynamo')));
  const infos = replies.map((reply) => infoFields(String(reply)));
  // The servers of another cluster may answer on these ports, while ours are about to fail.
  if (nodes.some((n, i) => infos[i]['process_id'] !== String(n.child.pid))) return false;
  if (!infos.every(areGroupsSettled)) return false;
  if (sites.size === 1) return true;
  const lists = await Promise.all(nodes.map(async (n) => listOf(await ask(n.port, password, 'DYNAMO', 'SITES'))));
  return lists.every((list) => list.filter((site) => site['state'] === 'in-step').length >= sites.size - 1);
}

/** Resolves with the exit code once all servers have ended. */
export async function local(size: number, directives: string[], options: LocalOptions): Promise<number> {
  const first = Number(options.port);
  if (options.sites === undefined && options.rtt !== undefined) throw new UsageError('--rtt needs --sites');
  const sites = options.sites === undefined ? null : new LocalSites(size, options, directives);
  const total = size * (sites?.names.length ?? 1);
  if (total > MAX_NODES) throw new UsageError(`there may be up to ${MAX_NODES} nodes in all`);
  if (!Number.isInteger(first) || first < 1 || first + total + BUS_PORT_OFFSET > 65_536)
    throw new UsageError(`--port must leave room for the bus ports, ${BUS_PORT_OFFSET} above the client ports`);
  const directory = path.resolve(options.dir);
  await makePrivateDirectory(directory);
  const places = Array.from(
    { length: total },
    (_, i): Place => ({ number: (i % size) + 1, site: sites?.siteOf(i), port: first + i }),
  );
  const secrets = await writeSecrets(directory, options.password, directives);
  const common = ['--cluster-auto-join', 'yes', '--bind', '127.0.0.1', '--include', literalPattern(secrets)];
  for (const name of ['n', 'r', 'w', 'partitions'] as const)
    if (options[name] !== undefined) common.push(`--cluster-${name}`, String(options[name]));
  try {
    await sites?.open();
    const nodes = places.map((place, i) => {
      const seeds = places.filter((p) => p.site === place.site).map((p) => `127.0.0.1:${p.port + BUS_PORT_OFFSET}`);
      const bus = ['--cluster-seeds', seeds.join(' '), '--cluster-port', String(place.port + BUS_PORT_OFFSET)];
      return start(
        place,
        [...bus, ...common, ...directivesOf(i, directives), ...(sites?.directivesOf(i) ?? [])],
        directory,
      );
    });
    const passwords = parseArguments(directives).settings.filter(({ name }) => name === 'requirepass');
    const [password = options.password] = passwords.at(-1)?.values.map((word) => asText('requirepass', word)) ?? [];
    return await new Cluster(nodes, { ...options, password }).run();
  } finally {
    sites?.close();
  }
}

class Cluster {
  private readonly nodes: LocalNode[];
  private readonly options: LocalOptions;
  private stopping = false;
  private ready = false;
  private failed = false;
  private hasWarned = false;

  constructor(nodes: LocalNode[], options: LocalOptions) {
    this.nodes = nodes;
    this.options = options;
  }

  private get running(): LocalNode[] {
    return this.nodes.filter((n) => !n.ended);
  }

  private signal(name: 'SIGTERM' | 'SIGKILL'): void {
    for (const n of this.running) n.child.kill(name);
  }

  private readonly stop = (): void => {
    // The first signal stops the servers gracefully, and a second one kills them.
    this.signal(this.stopping ? 'SIGKILL' : 'SIGTERM');
    if (this.stopping) return;
    this.stopping = true;
    setTimeout(() => this.signal('SIGKILL'), STOP_MS).unref();
  };

  /** Says why a node has failed. A failure at the start stops all nodes, because the cluster can never be complete. */
  private onFailure(node: LocalNode): void {
    printProgress(`gramme: node ${node.name} ${this.ready ? 'has failed' : 'could not start'}: ${lastWords(node)}`);
    if (this.ready) return;
    this.failed = true;
    this.stop();
  }

  /** Stops when the parent process is gone, or when the pipe at standard input is closed. */
  private followParent(): void {
    const parent = process.ppid;
    setInterval(() => {
      if (process.ppid !== parent && !this.stopping) this.stop();
    }, LOOK_MS).unref();
    let piped = false;
    try {
      const input = fs.fstatSync(0);
      piped = input.isFIFO() || input.isSocket();
    } catch {
      // Standard input is closed, so there is no pipe to watch.
    }
    if (!piped) return;
    // An input that ends before the cluster is ready was empty from the start, so its end is ignored.
    process.stdin.on('end', () => {
      if (this.ready && !this.stopping) this.stop();
    });
    process.stdin.on('error', () => {});
    process.stdin.resume();
    process.stdin.unref?.();
  }

  async run(): Promise<number> {
    const say = this.options.json ? printProgress : printLine;
    const over = Promise.all(
      this.nodes.map(
        (n) =>
          new Promise<void>((resolve) => {
            n.child.once('error', (error) => say(`node ${n.name} could not be started: ${error.message}`));
            n.child.once('close', (code, signal) => {
              n.ended = true;
              if (!this.stopping) say(`node ${n.name} has ended: ${signal ?? `exit code ${code}`}`);
              if (!this.stopping && (code ?? 0) !== 0) this.onFailure(n);
              resolve();
            });
          }),
      ),
    );
    for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) process.on(signal, this.stop);
    process.once('exit', () => this.signal('SIGKILL'));
    this.followParent();
    for (const n of this.nodes)
      if (!this.options.json)
        printLine(`node ${n.name}  127.0.0.1:${n.port}  pid ${n.child.pid}${n.site ? `  site ${n.site}` : ''}`);
    void this.announce();
    await over;
    return this.stopping && !this.failed ? 0 : 1;
  }

  private async announce(): Promise<void> {
    while (!this.stopping && this.running.length === this.nodes.length) {
      const outcome = await isReady(this.nodes, this.options.password).catch((error: Error) => error.message);
      if (/NOAUTH|WRONGPASS|NOPERM/.test(String(outcome)) && !this.hasWarned) {
        this.hasWarned = true;
        printProgress(
          `gramme: can't tell when the cluster is ready (${outcome}); give the default user's password with -a`,
        );
      }
      if (outcome === true) {
        this.ready = true;
        if (this.options.json)
          sayJson({
            nodes: this.nodes.map((n) => ({ number: n.number, port: n.port, pid: n.child.pid, site: n.site })),
            // Scripts wait for these words on standard output.
            state: 'cluster ready',
          });
        else printLine('cluster ready');
        return;
      }
      await sleep(POLL_MS);
    }
  }
}
