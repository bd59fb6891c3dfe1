/**
 * Starts one server with real sockets and files, as opposed to the simulator's. Both the standalone process (`main`)
 * and a server that is embedded in another program (`embed`) start here.
 */
import * as path from 'node:path';
import { formatAddress } from '../base/address.ts';
import { GrammeError } from '../base/errors.ts';
import { VERSION } from '../base/version.ts';
import { requireBusSecret } from '../config/bus-secret.ts';
import type { Config } from '../config/config.ts';
import { fileBytes } from '../config/file-text.ts';
import { chooseEngine } from '../config/persistence.ts';
import { type HttpPages, servePages } from '../platform/net/http.ts';
import { historyFile } from '../platform/os/history-file.ts';
import { forgetLentFile, readNamedFile } from '../platform/os/lent-files.ts';
import { replaceFile } from '../platform/os/replace-file.ts';
import { openFilesLimit, systemHost } from '../platform/os/system.ts';
import type { Engine } from '../ports/engine.ts';
import type { Log } from '../ports/log.ts';
import { fitMaxClients } from '../server/max-clients.ts';
import { logMemoryPlan, planMemory } from '../server/memory-plan.ts';
import { type NodePorts, openNode } from '../server/node.ts';
import type { GrammeServer } from '../server/server.ts';
import { registerMetrics } from '../status/metrics.ts';
import { probePages } from '../status/probes.ts';
import { ringPages } from '../status/ring-page.ts';
import { MemoryEngine } from '../store/engine/memory-engine.ts';
import { hasOwnData } from './data-directory.ts';
import { findRedisFiles, takeOver } from './redis-takeover.ts';

/** Returns the storage engine that the directives select. SQLite is imported only if it is used. */
export async function engineOf(config: Config, log: Log): Promise<Engine> {
  const directory = path.resolve(config.get('dir'));
  chooseEngine(config, () => hasOwnData(directory), log);
  if (config.get('engine') === 'memory') return new MemoryEngine();
  const { SqliteEngine } = await import('../platform/sqlite/engine.ts');
  const cacheBytes = planMemory(config, systemHost).cache;
  return new SqliteEngine({ directory, log, cacheBytes });
}

export interface Serving {
  server: GrammeServer;
  /** The addresses at which the server listens. */
  addresses: string[];
  /** The HTTP server of `metrics-port`, or null. The caller must close it when the server has stopped. */
  pages: HttpPages | null;
}

/** Opens `metrics-port`. Its pages are unavailable until the server listens at its other ports. */
async function openPages(server: GrammeServer, host: string, port: number, isListening: () => boolean) {
  const { PrometheusMetrics } = await import('../platform/net/prometheus.ts');
  const metrics = new PrometheusMetrics();
  registerMetrics(server, metrics);
  const pages = [...ringPages(server), metrics.page, ...probePages(server)].map((page) => ({
    ...page,
    whyUnavailable: (query: URLSearchParams) =>
      isListening() ? (page.whyUnavailable?.(query) ?? null) : 'it is starting',
  }));
  return servePages(pages, host, port);
}

/**
 * Opens a server's data and starts listening. The server may not have joined its cluster yet; `ready` waits for that.
 * @param onOpened Called with the server when its data is open, before any client is served.
 */
export async function serve(
  ports: NodePorts,
  config: Config,
  onStopped: () => void,
  onOpened: (server: GrammeServer) => void = () => {},
): Promise<Serving> {
  requireBusSecret(config);
  const tooFew = fitMaxClients(config, openFilesLimit(), ports.log);
  if (tooFew !== null) throw new GrammeError('CONFIG', tooFew);
  logMemoryPlan(config, ports.host, ports.log);
  const aclFile = path.resolve(config.get('dir'), config.get('aclfile'));
  config.aclFile = {
    // User names and key patterns may contain any byte, so the file is read and written as Latin-1.
    read: () => {
      const bytes = readNamedFile(aclFile);
      // ACL LOAD must not bring back the users of the start in silence.
      forgetLentFile(aclFile);
      return fileBytes(bytes);
    },
    write: async (text) => replaceFile(aclFile, text, 'latin1'),
  };
  const left = await findRedisFiles(config);
  const server = await openNode(ports, config, onStopped).catch(async (error) => {
    // Release the data files, because a program that embeds the server may try to start it again.
    await ports.engine.close().catch(() => {});
    throw error;
  });
  onOpened(server);
  let pages: HttpPages | null = null;
  try {
    if (config.get('engine') !== 'memory') await server.history.keepIn(historyFile(path.resolve(config.get('dir'))));
    await takeOver(server, left);
    // The metrics port comes first, so that a node which can't open it neither serves clients nor joins its cluster.
    let isListening = false;
    const [host, port] = [config.get('metrics-bind'), config.num('metrics-port')];
    if (port > 0) pages = await openPages(server, host, port, () => isListening);
    const addresses = await server.listen();
    isListening = true;
    if (port > 0) addresses.push(`http://${formatAddress(host, port)}`);
    return { server, addresses, pages };
  } catch (error) {
    pages?.close();
    await server.store.close();
    throw error;
  }
}

/** Waits until the server has joined its cluster, if it has one, and then logs `Ready to accept connections`. */
export async function ready({ server, addresses }: Serving): Promise<void> {
  await server.joined();
  const { config, log, nodeId } = server;
  const data = config.get('engine') === 'memory' ? 'in memory only' : path.resolve(config.get('dir'));
  log.info({ addresses, data, version: VERSION, node: nodeId }, 'Ready to accept connections');
}
