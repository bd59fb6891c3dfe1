/**
 * Opens the tool's TLS sockets, according to the options of its command line.
 *
 * If the operator supplies certificate authorities, a certificate is checked against them but not against the host
 * name, because the addresses of nodes change. `redis-cli` and the cluster bus do the same. The system's authorities
 * sign certificates for anybody, so with them the host name must match too.
 */
import type { TcpNetConnectOpts } from 'node:net';
import * as tls from 'node:tls';
import { authorities, cipherList, readTlsFile } from '../../platform/net/tls.ts';

/** The options of `redis-cli` for TLS. */
export interface TlsChoices {
  cacert?: string;
  cacertdir?: string;
  cert?: string;
  key?: string;
  sni?: string;
  insecure?: boolean;
  tlsCiphers?: string;
  tlsCiphersuites?: string;
}

/** Converts the choices into the options of Node's `tls.connect`. Throws if the files can't be read. */
export function connectionOptions(choices: TlsChoices = {}): tls.ConnectionOptions {
  const { cacert, cacertdir, cert, key, sni } = choices;
  if (key && !cert) throw new Error('--key needs --cert');
  const ca = authorities({ caFile: cacert, caDir: cacertdir }, '--cacert', '--cacertdir');
  if (cacertdir && ca === undefined) throw new Error(`--cacertdir ${cacertdir} holds no certificate`);
  return {
    ca,
    ...(cert ? { cert: readTlsFile(cert, '--cert'), key: readTlsFile(key || cert, '--key') } : {}),
    ...(sni ? { servername: sni } : {}),
    ...(ca === undefined ? {} : { checkServerIdentity: () => undefined }),
    ciphers: cipherList(choices.tlsCiphers, choices.tlsCiphersuites),
    rejectUnauthorized: !choices.insecure,
  };
}

/**
 * Returns a function that begins a TLS connection. Throws if the files can't be read.
 * @param servername the name to ask for in the handshake, unless the choices have one
 */
export function secureConnector(servername: string, choices?: TlsChoices): (to: TcpNetConnectOpts) => tls.TLSSocket {
  const options = { servername, ...connectionOptions(choices) };
  return (to) => tls.connect({ ...to, ...options });
}
