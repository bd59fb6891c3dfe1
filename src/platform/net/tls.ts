/**
 * Turns the `tls-*` settings into options of Node: reads the files and translates the lists of protocols and ciphers.
 *
 * As in Redis, certificates are checked against the CA, but not against a host name.
 */

import { constants, hash, randomBytes, X509Certificate } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import * as tls from 'node:tls';
import { GrammeError } from '../../base/errors.ts';
import { maxOf, minOf } from '../../base/lists.ts';
import type { CertificateFacts, TlsOptions } from '../../ports/transport.ts';
import { readNamedFile } from '../os/lent-files.ts';

/** How long a TLS handshake may take, in ms. */
export const TLS_HANDSHAKE_MS = 5000;
/** How long outgoing connections use the same files before they are read again, in ms: certificates may be renewed. */
const CONTEXT_MS = 10_000;

const PROTOCOLS = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'] as const;
const OFF = [
  constants.SSL_OP_NO_TLSv1,
  constants.SSL_OP_NO_TLSv1_1,
  constants.SSL_OP_NO_TLSv1_2,
  constants.SSL_OP_NO_TLSv1_3,
];
const DEFAULT_PROTOCOLS = 'TLSv1.2 TLSv1.3';

export function readTlsFile(file: string, what: string): Buffer {
  try {
    return readNamedFile(file);
  } catch (error) {
    throw new GrammeError('CONFIG', `can't read ${what} ${file}: ${(error as Error).message}`, { cause: error });
  }
}

const PEM_CERTIFICATE = /-----BEGIN (TRUSTED |X509 )?CERTIFICATE-----/;

/** Reads a CA file. Node accepts one without certificates silently, and then trusts nobody. */
function authority(file: string, what: string): Buffer {
  const bytes = readTlsFile(file, what);
  try {
    if (!PEM_CERTIFICATE.test(bytes.latin1Slice())) throw new Error('none is in PEM format');
    new X509Certificate(bytes);
  } catch (error) {
    throw new GrammeError('CONFIG', `${what} ${file} holds no certificate: ${(error as Error).message}`);
  }
  return bytes;
}

/** @param fileName, dirName what the settings are called in errors */
export function authorities(
  { caFile, caDir }: Pick<TlsOptions, 'caFile' | 'caDir'>,
  fileName = 'tls-ca-cert-file',
  dirName = 'tls-ca-cert-dir',
): Buffer[] | undefined {
  const found: Buffer[] = [];
  if (caFile) found.push(authority(caFile, fileName));
  if (caDir) {
    let names: string[];
    try {
      names = fs.readdirSync(caDir).sort();
    } catch (error) {
      throw new GrammeError('CONFIG', `can't read ${dirName} ${caDir}: ${(error as Error).message}`);
    }
    for (const name of names) {
      const file = path.join(caDir, name);
      if (!fs.statSync(file).isFile()) continue;
      const bytes = readTlsFile(file, 'certificate');
      if (PEM_CERTIFICATE.test(bytes.latin1Slice())) found.push(bytes);
    }
  }
  return found.length > 0 ? found : undefined;
}

function protocols(text: string): tls.SecureContextOptions {
  const names = text.split(/[\s,]+/).filter((n) => n !== '');
  const chosen = names.map((n) => PROTOCOLS.findIndex((p) => p.toLowerCase() === n.toLowerCase()));
  if (chosen.length === 0 || chosen.includes(-1)) {
    throw new GrammeError('CONFIG', `tls-protocols: '${text}' is not a list of ${PROTOCOLS.join(', ')}`);
  }
  const first = minOf(chosen);
  const last = maxOf(chosen);
  let secureOptions = 0;
  for (let i = first; i < last; i++) if (!chosen.includes(i)) secureOptions |= OFF[i];
  return { minVersion: PROTOCOLS[first], maxVersion: PROTOCOLS[last], secureOptions };
}

/** Node has one list for `tls-ciphers` and `tls-ciphersuites`. The names of TLS 1.3 suites begin with `TLS_`. */
export function cipherList(ciphers: string | undefined, suites: string | undefined): string {
  const defaults = tls.DEFAULT_CIPHERS.split(':');
  const isSuite = (name: string) => name.startsWith('TLS_');
  const chosen = (suites ? suites.split(':') : defaults).filter(isSuite);
  if (suites && chosen.length === 0)
    throw new GrammeError('CONFIG', `tls-ciphersuites: '${suites}' names no suite such as TLS_AES_256_GCM_SHA384`);
  return [chosen.join(':'), ciphers || defaults.filter((name) => !isSuite(name)).join(':')].join(':');
}

function settings(o: TlsOptions): tls.SecureContextOptions {
  if (o.certFile === '') throw new GrammeError('CONFIG', 'TLS needs a certificate: set tls-cert-file');
  return {
    cert: readTlsFile(o.certFile, 'tls-cert-file'),
    key: readTlsFile(o.keyFile || o.certFile, 'tls-key-file'),
    passphrase: o.keyFilePass || undefined,
    ca: authorities(o),
    ...protocols(o.protocols || DEFAULT_PROTOCOLS),
    ciphers: cipherList(o.ciphers, o.ciphersuites),
    honorCipherOrder: o.preferServerCiphers ?? false,
  };
}

/** Turns errors of OpenSSL into `CONFIG` errors. */
function withConfigErrors<T>(make: () => T): T {
  try {
    return make();
  } catch (error) {
    if (error instanceof GrammeError) throw error;
    throw new GrammeError('CONFIG', `TLS settings are invalid: ${(error as Error).message}`, { cause: error });
  }
}

/** The TLS settings of a listener with the contents of their files, in a form that can be sent to another thread. */
export interface ServerTls {
  readonly options: tls.TlsOptions;
  readonly allowsPlain: boolean;
}

const TICKET_KEYS_BYTES = 48;

/** Reads the settings of a listener. Throws `CONFIG` when the files can't be used. */
export function serverTls(o: TlsOptions): ServerTls {
  const auth = o.authClients ?? 'yes';
  return withConfigErrors(() => {
    const all = settings(o);
    if (auth !== 'no' && all.ca === undefined) {
      const need = 'set tls-ca-cert-file or tls-ca-cert-dir, or tls-auth-clients no';
      throw new GrammeError('CONFIG', `certificates can't be checked without a CA: ${need}`);
    }
    tls.createSecureContext(all);
    const options = {
      ...all,
      requestCert: auth !== 'no',
      // An optional certificate is checked in `entrance`.
      rejectUnauthorized: auth === 'yes',
      handshakeTimeout: TLS_HANDSHAKE_MS,
      // A client may resume its session at any thread.
      ticketKeys: randomBytes(TICKET_KEYS_BYTES),
      sessionIdContext: 'gramme',
    };
    return { options, allowsPlain: o.allowsPlain === true };
  });
}

const PEM_BLOCKS = /-----BEGIN ((?:TRUSTED |X509 )?CERTIFICATE)-----[^-]*-----END \1-----/g;

/** Describes the certificate and its chain. Throws `CONFIG` when the files can't be used. */
export function certificateFacts(o: TlsOptions): CertificateFacts {
  return withConfigErrors(() => {
    const { cert, ca, ciphers } = settings(o);
    const blocks = String(cert).match(PEM_BLOCKS) ?? [''];
    const chain = blocks.map((block) => new X509Certificate(block));
    return {
      expiresAt: minOf(chain.map(({ validTo }) => Date.parse(validTo))),
      issuer: (chain[0].issuer ?? '').replace(/[\r\n]+/g, ', '),
      digest: hash('sha256', `${blocks} ${ca} ${o.protocols} ${ciphers}`),
    };
  });
}

const contexts = new WeakMap<TlsOptions, { made: number; context: tls.SecureContext }>();

function clientContext(o: TlsOptions): tls.SecureContext {
  return withConfigErrors(() => {
    const all = settings(o);
    if (all.ca === undefined) {
      throw new GrammeError('CONFIG', "certificates can't be checked without a CA: set tls-ca-cert-file");
    }
    return tls.createSecureContext(all);
  });
}

/**
 * Options for an outgoing connection. Throws `CONFIG` when the files can't be used. Once they have worked, their last
 * good content is used while they can't be read.
 */
export function clientTls(o: TlsOptions): tls.ConnectionOptions {
  let known = contexts.get(o);
  if (known === undefined) known = { made: Date.now(), context: clientContext(o) };
  else if (Date.now() - known.made > CONTEXT_MS) {
    known.made = Date.now();
    try {
      known.context = clientContext(o);
    } catch (error) {
      // While a certificate is being renewed, it may not match its key for a moment.
      if (!(error instanceof GrammeError)) throw error;
    }
  }
  contexts.set(o, known);
  return { secureContext: known.context, rejectUnauthorized: true, checkServerIdentity: () => undefined };
}
