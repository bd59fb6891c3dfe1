/** Runs one server on the real platform: in a process of its own (`main`), or within another program (`embed`). */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from './base/errors.ts';
import { leftByRedis, takeOver } from './first-start.ts';
import { HttpPages } from './platform/http.ts';
import { openFilesLimit, systemHost } from './platform/system.ts';
import { replaceFile } from './platform/text-file.ts';
import type { Engine } from './ports/engine.ts';
import type { Log } from './ports/log.ts';
import type { GrammeServer } from './server/gramme.ts';
import { fitMaxClients } from './server/max-clients.ts';
import { planMemory, tellMemory } from './server/memory.ts';
import { registerMetrics } from './server/metrics.ts';
import { type NodePorts, openNode } from './server/node.ts';
import { probePages } from './server/probes.ts';
import { ringPages } from './server/ring-page.ts';
import type { Config } from './session/config.ts';
import { fileBytes } from './session/file-bytes.ts';
import { VERSION } from './session/version.ts';
import { MemoryEngine } from './store/memory-engine.ts';

/** The engine that `engine` and `dir` ask for. What only one of them needs is only loaded for that one. */
export async function engineOf(config: Config, log: Log): Promise<Engine> {
  if (config.get('engine') === 'memory') return new MemoryEngine();
  const { SqliteEngine } = await import('./platform/sqlite.ts');
  const cacheBytes = planMemory(config, systemHost).cache;
  return new SqliteEngine({ directory: path.resolve(config.get('dir')), log, cacheBytes });
}

export interface Serving {
  server: GrammeServer;
  /** Where it listens. */
  addresses: string[];
  /** To be closed when the server has stopped. */
  pages: HttpPages | null;
}

/**
 * Opens a server's data and its ports. It may still have to join a cluster.
 * @param onOpened is called with the server when its data is open, before any client is served
 */
export async function serve(
  ports: NodePorts,
  config: Config,
  onStopped: () => void,
  onOpened: (server: GrammeServer) => void = () => {},
): Promise<Serving> {
  const tooFew = fitMaxClients(config, openFilesLimit(), ports.log);
  if (tooFew !== null) throw new GrammeError('CONFIG', tooFew);
  tellMemory(config, ports.host, ports.log);
  const aclFile = path.resolve(config.get('dir'), config.get('aclfile'));
  config.aclFile = {
    // names and patterns are bytes
    read: () => fileBytes(fs.readFileSync(aclFile)),
    write: async (text) => replaceFile(aclFile, text, 'latin1'),
  };
  const left = await leftByRedis(config);
  const server = await openNode(ports, config, onStopped);
  onOpened(server);
  try {
    await takeOver(server, left);
    let pages: HttpPages | null = null;
    const addresses = await server.listen();
    if (config.num('metrics-port') > 0) {
      const { PrometheusMetrics } = await import('./platform/metrics.ts');
      const metrics = new PrometheusMetrics();
      registerMetrics(server, metrics);
      pages = new HttpPages([...ringPages(server), metrics.page, ...probePages(server)]);
      addresses.push(`http://${await pages.listen(config.get('metrics-bind'), config.num('metrics-port'))}`);
    }
    return { server, addresses, pages };
  } catch (error) {
    await server.store.close();
    throw error;
  }
}

/** Resolves when the server belongs to the cluster that it is to join, if any, and logs that. */
export async function ready({ server, addresses }: Serving): Promise<void> {
  await server.joined();
  const { config, log, nodeId } = server;
  const data = config.get('engine') === 'memory' ? 'in memory only' : path.resolve(config.get('dir'));
  log.info({ addresses, data, version: VERSION, node: nodeId }, 'Ready to accept connections');
}
