/**
 * Declares the figures of `INFO dynamo` about the node's certificate, and about a change of the secret or of TLS that
 * is under way. `gramme status` reads them (`cli/cluster/security`). No field depends on the value of a secret.
 */
import type { Server } from '../../services/context.ts';
import { field, gauge, NODE, table } from './figures.ts';

/** Returns the seconds until the node's certificate expires. The result is infinite if the node has none in use. */
function secondsLeft({ certificate, clock }: Server): number {
  return certificate === null ? Number.POSITIVE_INFINITY : Math.floor((certificate.expiresAt - clock.now()) / 1000);
}

const BUSES = {
  needs: 'cluster' as const,
  of({ server }: { server: Server }) {
    const buses = [server.routing?.cluster.bus, server.sites?.links?.bus.bus].filter((bus) => bus !== undefined);
    const outdated = buses.map(({ renewals }) => renewals.outdated());
    return buses.length === 0 ? null : { buses, outdated, stuck: outdated.flatMap((links) => links.stuck) };
  },
};

// biome-ignore format: the formatter would give each argument of a long row a line of its own
export const SECURITY_FIGURES = [
  table('Secrets and TLS', NODE, [
    gauge('tls_certificate_expires_in_seconds', (s) => (s.certificate === null ? '' : secondsLeft(s)),
      "Time until the node's certificate expires, negative afterwards. Without TLS the field is empty, and the metric +Inf.",
      { read: secondsLeft }),
    field('tls_certificate_issuer', (s) => Buffer.from(s.certificate?.issuer ?? '').latin1Slice(),
      'The authority that has signed that certificate.'),
  ]),
  table('Secrets and TLS', BUSES, [
    field('secret_changing', (b) => b.buses.some(({ credentials }) => credentials.keys.length > 1),
      '1 while the node accepts two secrets.'),
    field('links_with_old_secret', (b) => b.outdated.flatMap((links) => links.oldSecret).join(','),
      'The links that use `cluster-secret` although the node has a `cluster-new-secret`.'),
    field('tls_optional', (b) => b.buses.some(({ credentials }) => credentials.isTlsOptional),
      '1 while the node accepts both TLS and plain text from other nodes.'),
    field('links_without_tls', (b) => b.outdated.flatMap((links) => links.plain).join(','),
      'The links that are in plain text although the node offers TLS for them.'),
    field('links_not_renewed', (b) => b.stuck.map(({ address }) => address).join(','),
      'The links that the node fails to move to its present secrets and TLS settings.'),
    field('link_renewal_trouble', (b) => b.stuck[0]?.why ?? '', 'Why the first of those links is not renewed.'),
  ]),
];
