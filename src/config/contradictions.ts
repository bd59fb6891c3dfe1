/**
 * Finds directives that defeat their own purpose, or refer to something that the configuration lacks. They cause only a
 * warning at the start, because a proxy or a change in several steps can be a good reason for them.
 */
import type { Config } from './config.ts';
import { siteTls } from './tls-options.ts';

/** Returns one warning for each contradiction. A warning begins with the name of the directive. */
export function contradictions(config: Config): string[] {
  const has = (name: string) => !['', '0'].includes(config.get(name));
  const isTlsOnly = has('tls-port') && !has('port');
  const hasTlsSentinel = has('sentinel-port') && config.bool('sentinel-tls');
  const hasTlsClients = has('tls-port') || hasTlsSentinel;
  const needs = (name: string, isSet: boolean, other: string): [boolean, string] => [
    isSet && !has(other),
    `${name} relies on ${other}, which is not set. Set ${other}, or remove ${name}`,
  ];
  const rules: [boolean, string][] = [
    [
      isTlsOnly && has('sentinel-port') && !hasTlsSentinel,
      'sentinel-tls is no, so sentinel-port takes passwords in plain text, although the port for data needs TLS. Set sentinel-tls yes',
    ],
    [
      isTlsOnly && has('cluster-seeds') && config.get('tls-cluster') === 'no',
      'tls-cluster is no, so keys travel between nodes in plain text, although clients need TLS. Turn tls-cluster on',
    ],
    [
      isTlsOnly && has('site-seeds') && siteTls(config) === null,
      'tls-replication is no, so keys travel between sites in plain text, although clients need TLS. Turn tls-replication on',
    ],
    [
      has('tls-cert-file') && !hasTlsClients && siteTls(config) === null,
      'tls-cert-file is set, but no port speaks TLS. Set tls-port or tls-cluster',
    ],
    [
      config.get('tls-auth-clients-user') !== 'off' && (!hasTlsClients || config.get('tls-auth-clients') === 'no'),
      'tls-auth-clients-user logs nobody in, because no client is asked for a certificate. It needs tls-port and tls-auth-clients',
    ],
    needs('sentinel-tls', hasTlsSentinel, 'tls-port'),
    needs('sentinel-tls', config.bool('sentinel-tls'), 'sentinel-port'),
    needs('sentinel-login', !config.bool('sentinel-login'), 'sentinel-port'),
    needs('sentinel-announce-port', has('sentinel-announce-port'), 'sentinel-port'),
    needs('cluster-announce-tls-port', has('cluster-announce-tls-port'), 'tls-port'),
    needs(
      'cluster-preferred-endpoint-type',
      config.get('cluster-preferred-endpoint-type') === 'hostname',
      'cluster-announce-hostname',
    ),
    needs('unixsocketperm', has('unixsocketperm'), 'unixsocket'),
  ];
  return rules.filter(([applies]) => applies).map(([, warning]) => warning);
}
