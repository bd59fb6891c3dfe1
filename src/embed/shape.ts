/** Validates the numbers of nodes and sites that are passed to `startCluster()`. */
import { GrammeError } from '../base/errors.ts';
import { siteNames } from '../cli/local-sites.ts';
import type { ClusterShape } from './api.ts';

export const MAX_NODES = 16;
const USUAL_NODES = 3;

/** The site of each node; '' without sites. Throws CONFIG. */
export function sitesOfNodes(shape: number | ClusterShape): string[] {
  const { nodes = USUAL_NODES, sites }: ClusterShape =
    typeof shape === 'object' && shape !== null ? shape : { nodes: shape };
  const count = typeof sites === 'object' ? sites.length : (sites ?? 1);
  if (sites !== undefined && (!Number.isInteger(count) || count < 2))
    throw new GrammeError('CONFIG', 'sites: at least two, as a number or by their names');
  if (!Number.isInteger(nodes) || nodes < 1 || nodes * count > MAX_NODES)
    throw new GrammeError('CONFIG', `a cluster in one process has 1 to ${MAX_NODES} nodes`);
  if (sites === undefined) return new Array(nodes).fill('');
  const names = typeof sites === 'object' ? sites : siteNames(count);
  if (new Set(names).size < count || names.includes(''))
    throw new GrammeError('CONFIG', 'sites: each needs a name of its own');
  return names.flatMap((name) => new Array(nodes).fill(name));
}
