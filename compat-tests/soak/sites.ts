/** Linked sites of real processes, for the soak test. */
import assert from 'node:assert/strict';
import { busAddressOf, type ProcessNode, siteAddressOf, sitePortOf } from '../harness/node.ts';
import type { Scope } from '../harness/scope.ts';
import { nodePort, startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

/**
 * Unlike `startNodes`, this starts sites of different sizes, and a site of one node has no cluster bus.
 * @param sizes the number of nodes of each site
 */
export async function startSites(scope: Scope, sizes: readonly number[]): Promise<ProcessNode[][]> {
  const ports = await Promise.all(sizes.map((length) => Promise.all(Array.from({ length }, nodePort))));
  const startSite = (own: number[], i: number) => {
    const cluster = own.length === 1 ? {} : { 'cluster-seeds': own.map(busAddressOf), 'cluster-auto-join': true };
    const site = { ...cluster, 'site-name': `site${i + 1}`, 'site-seeds': ports.flat().map(siteAddressOf) };
    const start = (port: number) =>
      startNode(scope, { mode: 'process', port, directives: { ...site, 'site-port': sitePortOf(port) } });
    return Promise.all(own.map(start));
  };
  const sites = await Promise.all(ports.map(startSite));
  await inStep(sites);
  return sites;
}

/** Waits until every node is in step with all other sites. */
export async function inStep(sites: readonly ProcessNode[][]): Promise<void> {
  await eventually(async () => {
    for (const node of sites.flat()) {
      const info = await node.info('dynamo');
      const state = [info.get('sites_in_step'), info.get('site_lag_ms')];
      assert.deepEqual(state, [String(sites.length - 1), '0'], `node ${node.name} is not in step with the other sites`);
    }
  });
}
