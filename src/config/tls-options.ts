/** Converts the `tls-*` directives into the transport's `TlsOptions`. */
import type { TlsOptions } from '../ports/transport.ts';
import type { Config } from './config.ts';
import { TLS_ROWS } from './tls-directives.ts';

/** The TLS directives whose change gives the transport new options. */
export const TLS_DIRECTIVES = [...TLS_ROWS.map(([name]) => name), 'tls-replication'].filter(
  (name) => !['tls-port', 'tls-auth-clients-user', 'tls-auto-reload-interval'].includes(name),
);

/** What the `tls-*` directives say, as Redis names them. */
export function tlsOptions(config: Config): TlsOptions {
  return {
    certFile: config.get('tls-cert-file'),
    keyFile: config.get('tls-key-file'),
    keyFilePass: config.get('tls-key-file-pass'),
    caFile: config.get('tls-ca-cert-file'),
    caDir: config.get('tls-ca-cert-dir'),
    authClients: config.get('tls-auth-clients') as 'yes' | 'no' | 'optional',
    protocols: config.get('tls-protocols'),
    ciphers: config.get('tls-ciphers'),
    ciphersuites: config.get('tls-ciphersuites'),
    preferServerCiphers: config.bool('tls-prefer-server-ciphers'),
  };
}

/** Returns the TLS options for the strictest of these values of the two directives, or null if all are `no`. */
function tlsByModes(config: Config, modes: readonly string[]): TlsOptions | null {
  return modes.every((mode) => mode === 'no') ? null : { ...tlsOptions(config), allowsPlain: !modes.includes('yes') };
}

/** Returns the TLS options of the cluster bus, or null if it does not use TLS. */
export function busTls(config: Config): TlsOptions | null {
  return tlsByModes(config, [config.get('tls-cluster')]);
}

/** Returns the TLS options of the bus between sites, or null if it does not use TLS. */
export function siteTls(config: Config): TlsOptions | null {
  return tlsByModes(config, [config.get('tls-cluster'), config.get('tls-replication')]);
}
