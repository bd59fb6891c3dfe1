/** Reads the files for TLS towards the nodes. Unusable files are noticed here, and not by each later socket. */
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { type ConnectionOptions, createSecureContext } from 'node:tls';
import type { ProxyOptions } from './options.ts';

/** Throws if a file is missing or damaged, or if the key does not belong to the certificate. */
export function readCertificates({ cacert, cert, key }: ProxyOptions): ConnectionOptions {
  const read = (flag: string, file: string | undefined, check = (_: Buffer): unknown => null) => {
    if (file === undefined) return undefined;
    try {
      const content = readFileSync(file);
      check(content);
      return content;
    } catch (error) {
      throw new Error(`${flag} ${file} is unusable: ${(error as Error).message}`);
    }
  };
  // OpenSSL silently ignores an authority that it can't parse.
  const parse = (content: Buffer) => new X509Certificate(content);
  const files = { ca: read('--cacert', cacert, parse), cert: read('--cert', cert, parse), key: read('--key', key) };
  try {
    return { secureContext: createSecureContext(files) };
  } catch (error) {
    throw new Error(`--key ${key} is unusable with --cert ${cert}: ${(error as Error).message}`);
  }
}
