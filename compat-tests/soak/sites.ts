/** Linked sites of real processes, for the soak test. */
import { BUS_OFFSET, freePort } from '../harness/ports.ts';
import { eventually, Member } from '../nemesis/cluster.ts';

/** A node has two ports in a row: one for clients, and one for other sites. */
const NODE_PORTS = 2;
const IN_STEP_MS = 60_000;

/** @param sizes the number of nodes of each site */
export async function startSites(sizes: readonly number[]): Promise<Member[][]> {
  const ports: number[][] = sizes.map(() => []);
  for (const [i, size] of sizes.entries()) for (let n = 0; n < size; n++) ports[i].push(await freePort(NODE_PORTS));
  const at = (list: number[], offset: number) => list.map((port) => `127.0.0.1:${port + offset}`).join(' ');
  const sites = ports.map((own, i) => {
    const cluster = own.length === 1 ? [] : ['--cluster-seeds', at(own, BUS_OFFSET), '--cluster-auto-join', 'yes'];
    const directives = [...cluster, '--site-name', `site${i + 1}`, '--site-seeds', at(ports.flat(), 1)];
    return own.map((port) => new Member(port, [...directives, '--site-port', String(port + 1)]));
  });
  await Promise.all(sites.flat().map((member) => member.ready()));
  if (!(await areInStep(sites))) throw new Error('the sites do not come into step');
  return sites;
}

export function areInStep(sites: readonly Member[][]): Promise<boolean> {
  return eventually(IN_STEP_MS, async () => {
    const infos = await Promise.all(sites.flat().map((member) => member.info('dynamo')));
    return infos.every((x) => x.get('sites_in_step') === String(sites.length - 1) && x.get('site_lag_ms') === '0');
  });
}
