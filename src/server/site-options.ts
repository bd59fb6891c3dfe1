/**
 * Turns the directives about linked sites (other clusters that replicate the same keys) into options, and refuses to
 * start a node whose site configuration is invalid or unsafe.
 */

import { isLoopback, parseAddress } from '../base/address.ts';
import { GrammeError } from '../base/errors.ts';
import { HIGHEST_PORT, SITE_PORT_OFFSET } from '../base/limits.ts';
import type { AddressOptions } from '../cluster/discovery/own-address.ts';
import type { Config } from '../config/config.ts';
import { siteTls } from '../config/tls-options.ts';
import type { Engine } from '../ports/engine.ts';
import type { SiteOptions } from '../sites/deps.ts';
import { SiteList, siteNameOf } from '../sites/site-list.ts';
import { bindsOf } from './client-ports.ts';

/**
 * Returns the port at which this node listens for other sites: `site-port`, or else the client port plus
 * `SITE_PORT_OFFSET`. With `port 0` the client port is `tls-port`.
 */
function sitePortOf(config: Config): number {
  return config.num('site-port') || (config.num('port') || config.num('tls-port')) + SITE_PORT_OFFSET;
}

export function siteOptions(config: Config, own: AddressOptions): SiteOptions {
  const port = sitePortOf(config);
  const announce = config.get('site-announce');
  const announced = parseAddress(announce) ?? { host: announce.replace(/^\[(.*)\]$/, '$1'), port };
  const seeds = config.list('site-seeds');
  return {
    name: config.get('site-name'),
    seeds,
    port,
    address:
      announce === ''
        ? { ...own, busPort: port }
        : { ...own, host: announced.host, hostname: '', busPort: announced.port },
    tls: siteTls(config),
  };
}

const refuse = (why: string) => new GrammeError('CONFIG', why);

/**
 * Throws if the stored data is linked with another site. This check is for a node that starts without peers, because
 * such a node would discard state that the other sites rely on.
 */
export async function expectNoSites(engine: Engine): Promise<void> {
  const [linked] = await SiteList.linkedSites(engine);
  if (linked !== undefined)
    throw refuse(
      `this data is linked with site ${siteNameOf(linked)}: start with site-seeds. To run without other sites, remove them with DYNAMO SITES FORGET after that start`,
    );
}

const NEEDS_SECRET =
  'site-seeds needs cluster-secret: without it, anyone who reaches the site port could read and change all keys';

/** Throws if the directives for sites are invalid or unsafe, and makes `CONFIG SET` refuse to remove the secret. */
export function checkSiteDirectives(config: Config): void {
  const seeds = config.list('site-seeds').map((seed) => {
    const address = parseAddress(seed);
    if (address === null) throw refuse(`site-seeds: ${JSON.stringify(seed)} is not host:port`);
    return address;
  });
  if (seeds.length === 0) return;
  if (sitePortOf(config) > HIGHEST_PORT) throw refuse(`port + ${SITE_PORT_OFFSET} is not a valid port: set site-port`);
  if ([...seeds, ...bindsOf(config)].every(({ host }) => isLoopback(host))) return;
  const checkSecret = () => (config.get('cluster-secret') === '' ? NEEDS_SECRET : null);
  if (checkSecret() !== null) throw refuse(NEEDS_SECRET);
  config.onChange('cluster-secret', checkSecret);
}
