/**
 * Starts the servers of all tests and benchmarks. Whatever is started here stops when its scope ends.
 *
 *     const node = await startNode(t);                                     // one server, in this process
 *     const cluster = await startNodes(t, { count: 3, mode: 'process' });  // three processes, settled
 *     const three = sharedNodes({ count: 3 });                             // for all tests of a file
 *
 * A process takes longer to start than most tests take. So the default mode is `embedded`: real sockets, within the
 * test's process. Use `process` where the process is the subject: signals, files, limits, the environment.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { RedisOptions } from 'ioredis';
import { type Directives, start, startCluster } from '../../src/index.ts';
import { IS_THRIFTY, NODE_FLAGS } from './child.ts';
import { EmbeddedCluster, ProcessCluster, type TestCluster } from './cluster.ts';
import { temporaryDirectory } from './directories.ts';
import { showOnFailure } from './logs.ts';
import {
  busAddressOf,
  EmbeddedNode,
  EmbeddedServer,
  metricsPortOf,
  NODE_PORTS,
  ProcessNode,
  siteAddressOf,
  sitePortOf,
} from './node.ts';
import { freePort } from './ports.ts';
import { SERVER } from './project.ts';
import { atEnd, ManualScope, type Scope, shared } from './scope.ts';

/** Node.js and the server under test. `GRAMME_SERVER` can name another build. */
export const GRAMME = [process.execPath, ...NODE_FLAGS, resolve(process.env['GRAMME_SERVER'] ?? SERVER)];

/** Each partition costs time at every start, and when it moves. */
const FEW_PARTITIONS: Directives = IS_THRIFTY ? { 'cluster-partitions': 32 } : {};

export interface EmbeddedOptions {
  mode?: 'embedded';
  /** A directive whose value is `undefined` cancels a default of the harness. */
  directives?: Directives;
  /** Options of the harness's own connections, such as TLS. The password of `requirepass` is added by itself. */
  client?: RedisOptions;
}

export interface ProcessOptions extends Omit<EmbeddedOptions, 'mode'> {
  mode: 'process';
  /** Further arguments, for directives that are repeated. */
  args?: readonly string[];
  /** What runs in place of `GRAMME`: another release, a wrapper, or `[...GRAMME, configurationFile]`. */
  command?: readonly string[];
  env?: NodeJS.ProcessEnv;
  /** Gives each node a metrics port (`ProcessNode.pages`). */
  metrics?: boolean;
  /** Returns the directives that differ between the nodes, given a node's port. */
  directivesAt?: (port: number) => Directives;
}

export interface SingleProcessOptions extends Omit<ProcessOptions, 'mode'> {
  /** A data directory that belongs to the caller. By default the node has a fresh one. */
  directory?: string;
  /** A port from `nodePort`, for a test that must know it in advance. */
  port?: number;
}

/** For a test that runs in both modes. */
type EitherOptions = Omit<EmbeddedOptions, 'mode'> & { mode?: 'embedded' | 'process' };

interface Shape {
  /** The number of nodes in each site. */
  count: number;
  /** The names of linked sites. Without them there is one cluster. */
  sites?: readonly string[];
}

/** Reserves the ports of one process. */
export const nodePort = () => freePort(NODE_PORTS);

function clientOptionsOf({ directives, client }: Omit<EmbeddedOptions, 'mode'>): RedisOptions {
  return { password: directives?.requirepass, ...client };
}

/** Returns the directive that makes embedded nodes log to a file, which failures show. */
function embeddedLog(scope: Scope): Directives {
  const logfile = join(temporaryDirectory(scope), 'log');
  const source = {
    name: 'the embedded nodes',
    get log() {
      return existsSync(logfile) ? readFileSync(logfile, 'utf8') : '';
    },
  };
  atEnd(scope, showOnFailure(source));
  return { logfile };
}

/** Starts one process and does not wait for it: for a server that should refuse to start, or that can't serve yet. */
export async function launchNode(scope: Scope, options: SingleProcessOptions = {}, site = ''): Promise<ProcessNode> {
  const { command = GRAMME, args = [], env } = options;
  const port = options.port ?? (await nodePort());
  const directory = options.directory ?? temporaryDirectory(scope);
  const metrics = { 'metrics-port': options.metrics ? metricsPortOf(port) : undefined };
  const directives = { ...metrics, ...options.directives, ...options.directivesAt?.(port) };
  const launch = { command, directives, args, env };
  const node = new ProcessNode(scope, { port, site, directory }, launch, clientOptionsOf(options));
  atEnd(scope, () => node.disconnect());
  return node;
}

/** Starts one server without peers, and resolves when it serves. */
export function startNode(scope: Scope, options?: EmbeddedOptions): Promise<EmbeddedServer>;
export function startNode(scope: Scope, options: ProcessOptions & SingleProcessOptions): Promise<ProcessNode>;
export async function startNode(scope: Scope, options: EmbeddedOptions | ProcessOptions = {}) {
  if (options.mode === 'process') return (await launchNode(scope, options)).ready();
  const server = await start({ ...embeddedLog(scope), ...options.directives });
  const node = new EmbeddedServer(server, clientOptionsOf(options));
  atEnd(scope, () => node.terminate());
  return node;
}

/** Starts a real Redis or Valkey that saves nothing by itself, and resolves when it serves. */
export function startRedis(
  scope: Scope,
  { program = 'redis-server', ...options }: SingleProcessOptions & { program?: string } = {},
): Promise<ProcessNode> {
  const directives = { save: '', ...options.directives };
  return startNode(scope, { mode: 'process', command: [program], ...options, directives });
}

async function startEmbedded(scope: ManualScope, options: Shape & EmbeddedOptions): Promise<EmbeddedCluster> {
  const directives = { ...embeddedLog(scope), ...FEW_PARTITIONS, ...options.directives };
  const running = await startCluster({ nodes: options.count, sites: options.sites }, directives);
  const nodes = running.nodes.map((_, i) => new EmbeddedNode(running, i, clientOptionsOf(options)));
  atEnd(scope, () => {
    for (const node of nodes) node.disconnect();
    return running.stop();
  });
  return new EmbeddedCluster(running, nodes, () => scope.end());
}

async function startProcesses(scope: ManualScope, options: Shape & ProcessOptions): Promise<ProcessCluster> {
  const { count, sites = [''] } = options;
  const places: { site: string; port: number }[] = [];
  for (const site of sites) for (let i = 0; i < count; i++) places.push({ site, port: await nodePort() });
  const launch = (site: string, port: number, own: Directives = {}) => {
    const directives: Directives = {
      'cluster-seeds': places.filter((x) => x.site === site).map((x) => busAddressOf(x.port)),
      'cluster-auto-join': true,
      'cluster-secret': 'tests',
      'enable-debug-command': true,
      ...FEW_PARTITIONS,
    };
    if (site !== '') {
      directives['site-name'] = site;
      directives['site-port'] = sitePortOf(port);
      directives['site-seeds'] = places.filter((x) => x.site !== site).map((x) => siteAddressOf(x.port));
    }
    return launchNode(scope, { ...options, port, directives: { ...directives, ...options.directives, ...own } }, site);
  };
  const nodes = await Promise.all(places.map(({ site, port }) => launch(site, port)));
  await Promise.all(nodes.map((node) => node.ready()));
  return new ProcessCluster(
    nodes,
    () => scope.end(),
    async (site, own) => launch(site, await nodePort(), own),
  );
}

/** Starts a cluster or linked sites, and resolves when they have settled. */
export function startNodes(scope: Scope, options: Shape & EmbeddedOptions): Promise<EmbeddedCluster>;
export function startNodes(scope: Scope, options: Shape & ProcessOptions): Promise<ProcessCluster>;
export function startNodes(scope: Scope, options: Shape & EitherOptions): Promise<TestCluster>;
export async function startNodes(scope: Scope, options: Shape & (EmbeddedOptions | ProcessOptions)) {
  const own = new ManualScope();
  atEnd(scope, () => own.end());
  try {
    const cluster = await (options.mode === 'process' ? startProcesses(own, options) : startEmbedded(own, options));
    await cluster.settled();
    return cluster as TestCluster;
  } catch (error) {
    await own.end();
    throw error;
  }
}

/**
 * Shares a cluster between the tests of a file. Each test calls the result once, and gets the cluster without the
 * faults of earlier tests, but with their data. Call `sharedNodes` at the top of the file, or within `describe`.
 */
export function sharedNodes(options: Shape & EmbeddedOptions): () => Promise<EmbeddedCluster>;
export function sharedNodes(options: Shape & ProcessOptions): () => Promise<ProcessCluster>;
export function sharedNodes(options: Shape & (EmbeddedOptions | ProcessOptions)): () => Promise<TestCluster> {
  const started = shared((scope) => startNodes(scope, options));
  return async () => {
    const cluster = await started();
    await cluster.recover();
    return cluster;
  };
}
