/** Opens the tool's sockets, with or without TLS. TLS is loaded only if it is used, which keeps health checks cheap. */
import * as net from 'node:net';
import { formatAddress } from '../../base/address.ts';
import { connectToAny, handshakeOf, type OneAddress } from '../../platform/net/any-address.ts';
import type { TlsChoices } from './dial-tls.ts';

/** After this many ms without traffic, the system begins to check whether the server's machine is still there. */
const KEEP_ALIVE_MS = 10_000;

export interface DialTarget {
  host: string;
  port: number;
  isSecure: boolean;
  /** The TLS options. Without them the system's authorities are trusted, and no client certificate is sent. */
  tls?: TlsChoices;
  /**
   * The host that the user has named. A node that was found by its IP address may present a certificate for this name.
   */
  named?: string;
}

/** The advice for errors of TLS, by their codes. */
const ADVICE: [RegExp, string][] = [
  [/SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/, '--cacert names the authority that has signed its certificate'],
  [/^CERT_HAS_EXPIRED/, 'renew it: docs/SECURITY.md#renewing-certificates. Until then, --insecure skips this check'],
  [/CERT_ALTNAME/, '--sni gives the name in its certificate'],
  [/CERTIFICATE_REQUIRED/, 'it wants a certificate: --cert and --key'],
  [/WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG/, 'that port may not speak TLS'],
];

/**
 * Describes a socket's error in one line. OpenSSL's own message is avoided, because it names OpenSSL's source files.
 */
export function inWords(error: NodeJS.ErrnoException & { reason?: string; library?: string }): string {
  const text = (error.library !== undefined && error.reason) || error.message || String(error.code);
  const advice = ADVICE.find(([code]) => code.test(error.code ?? ''))?.[1];
  return advice === undefined ? text : `${text} (${advice})`;
}

/** Opens a socket to the target, and completes the TLS handshake if there is one. A timeout of 0 means no limit. */
export async function dial(
  { host, port, isSecure, tls: choices, named = '' }: DialTarget,
  timeoutMs: number,
): Promise<net.Socket> {
  const servername = [host, named].find((name) => !net.isIP(name)) ?? '';
  const connect: (to: net.TcpNetConnectOpts) => net.Socket = isSecure
    ? (await import('./dial-tls.ts')).secureConnector(servername, choices)
    : net.connect;
  const open = (at: OneAddress) => connect({ host, port, ...at });
  const late = new AbortController();
  using _timer = timeoutMs > 0 ? setTimeout(() => late.abort(new Error('no answer in time')), timeoutMs) : undefined;
  try {
    const socket = await connectToAny(host, open, late.signal);
    socket.setKeepAlive(true, KEEP_ALIVE_MS);
    if (isSecure) await handshakeOf(socket, late.signal);
    return socket;
  } catch (error) {
    throw new Error(`can't connect to ${formatAddress(host, port)}: ${inWords(error as Error)}`);
  }
}
