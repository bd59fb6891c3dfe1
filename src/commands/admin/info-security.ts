/**
 * Builds the fields of `INFO dynamo` about the node's certificate, and about a change of the secret or of TLS that is
 * under way. `gramme status` reads them (`cli/cluster/security`). No field depends on the value of a secret.
 */
import type { Bus } from '../../cluster/bus/bus.ts';
import type { Server } from '../../services/context.ts';
import type { Fields } from './vitals.ts';

/** Returns the seconds until the node's certificate expires. The result is infinite if the node has none in use. */
export function certificateSecondsLeft({ certificate, clock }: Server): number {
  return certificate === null ? Number.POSITIVE_INFINITY : Math.floor((certificate.expiresAt - clock.now()) / 1000);
}

function certificateFields(server: Server): Fields {
  const { certificate } = server;
  return [
    ['tls_certificate_expires_in_seconds', certificate === null ? '' : certificateSecondsLeft(server)],
    ['tls_certificate_issuer', Buffer.from(certificate?.issuer ?? '').latin1Slice()],
  ];
}

function linkFields(buses: readonly Bus[]): Fields {
  const outdated = buses.map(({ renewals }) => renewals.outdated());
  const stuck = outdated.flatMap((links) => links.stuck);
  return [
    ['secret_changing', Number(buses.some(({ credentials }) => credentials.keys.length > 1))],
    ['links_with_old_secret', outdated.flatMap((links) => links.oldSecret).join(',')],
    ['tls_optional', Number(buses.some(({ credentials }) => credentials.isTlsOptional))],
    ['links_without_tls', outdated.flatMap((links) => links.plain).join(',')],
    ['links_not_renewed', stuck.map(({ address }) => address).join(',')],
    ['link_renewal_trouble', stuck[0]?.why ?? ''],
  ];
}

export function securityFields(server: Server): Fields {
  const buses = [server.routing?.cluster.bus, server.sites?.links?.bus.bus].filter((bus) => bus !== undefined);
  return [...certificateFields(server), ...(buses.length === 0 ? [] : linkFields(buses))];
}
