import { until } from '../../src/sim/world/until.ts';
import { Member, PAGES } from '../nemesis/cluster.ts';
import { BUS_OFFSET, freePort } from './ports.ts';

/** How long anything may take to come true on a busy machine, in ms. */
export const WAIT_MS = 60_000;
export const SECRET = ['--cluster-secret', 'sites'];
/** A node has three ports in a row: for clients, for its pages, and for sites. `freePort` knows no other site port. */
const NODE_PORTS = 3;

export const nodePort = () => freePort(NODE_PORTS);
export const sitePortOf = (port: number) => port + NODE_PORTS - 1;
export const siteAddressOf = (port: number) => `127.0.0.1:${sitePortOf(port)}`;
export const busAddressOf = (port: number) => `127.0.0.1:${port + BUS_OFFSET}`;

/** Starts a node, and does not wait for it. */
export function startNode(port: number, ...directives: string[]): Member {
  const own = ['--site-port', String(sitePortOf(port)), '--cluster-partitions', '64'];
  return new Member(port, [...PAGES, ...own, ...directives]);
}

/** Starts the nodes of a site, and does not wait for them. */
export function startSite(name: string, ports: readonly number[], ...directives: string[]): Member[] {
  const seeds = ['--cluster-seeds', ports.map(busAddressOf).join(' '), '--cluster-auto-join', 'yes'];
  return ports.map((port) =>
    startNode(port, '--site-name', name, ...SECRET, ...(ports.length > 1 ? seeds : []), ...directives),
  );
}

/** Waits until each of these nodes sees one other site, in step and linked with all of its `size` nodes. */
export function inStep(nodes: readonly Member[], size: number): Promise<void> {
  return until('the sites are in step', async () => {
    const infos = await Promise.all(nodes.map((node) => node.info('dynamo')));
    return infos.every(
      (info) =>
        info.get('sites') === '1' &&
        info.get('partitions_moving') === '0' &&
        info.get('site0')?.includes(`state=in-step,nodes=${size},linked_nodes=${size},`),
    );
  });
}
