/**
 * The package's public interface, which runs a server or a whole cluster inside a program (docs/EMBEDDING.md). It also
 * has the client.
 *
 * Only what this file, `embed/api.ts` and `client.ts` declare is a stable API. Their types depend on no other file.
 */
import type { ClusterShape, Directives, RunningCluster, RunningServer } from './embed/api.ts';
import { launch } from './embed/launch.ts';
import { LocalCluster } from './embed/local-cluster.ts';

export * from './client.ts';
export type * from './embed/api.ts';

/**
 * Starts a server in this process; resolves when it serves. Its data is in memory only, unless it is given a `dir`.
 */
export function start(directives: Directives = {}): Promise<RunningServer> {
  return launch(directives);
}

/**
 * Starts this many nodes in this process, on loopback and in memory; resolves when they are one cluster. The directives
 * apply to all of them. With `{ nodes: 3, sites: 2 }` it starts linked sites, and resolves when they are in step.
 */
export function startCluster(nodes: number | ClusterShape = 3, directives: Directives = {}): Promise<RunningCluster> {
  return LocalCluster.start(nodes, directives);
}
