// Temporary CAs and certificates, made by `openssl`.

import { execFileSync, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { needs } from './programs.ts';

/** The `openssl` of macOS must be told to name the curve, or Node.js refuses the certificate. */
const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-pkeyopt', 'ec_param_enc:named_curve'];
/** A certificate that expires within a month makes `gramme status` warn. */
const YEAR_DAYS = 365;

/**
 * Returns the options of `openssl x509` for a certificate that ends in this many days, which may be negative. OpenSSL
 * 3.4 and later refuse an end before the start, and only they can be given the start.
 */
export function validFor(days: number): string[] {
  if (days >= 0) return ['-days', String(days)];
  const { stdout, stderr } = spawnSync('openssl', ['x509', '-help'], { encoding: 'utf8' });
  if (!`${stdout}${stderr}`.includes('-not_before')) return ['-days', String(days)];
  const inDays = (n: number) => new Date(Date.now() + n * 86_400_000).toISOString().replace(/[-:T]|\.\d+/g, '');
  return ['-not_before', inDays(days - 1), '-not_after', inDays(days)];
}

/** The `skip` option of a test that makes certificates. */
export const noOpenssl = needs('openssl');

export class Certificates {
  private readonly directory: string;

  /** Makes a CA with this name, `ca.crt`, in the directory. */
  constructor(directory: string, name = 'ca') {
    this.directory = directory;
    this.run(
      'req',
      '-x509',
      ...NEW_KEY,
      '-nodes',
      '-keyout',
      'ca.key',
      '-out',
      'ca.crt',
      '-days',
      String(YEAR_DAYS),
      '-subj',
      `/CN=${name}`,
    );
  }

  private run(...args: string[]): void {
    execFileSync('openssl', args, { cwd: this.directory, stdio: ['ignore', 'ignore', 'pipe'] });
  }

  file(name: string): string {
    return join(this.directory, name);
  }

  /** Makes `<file>.crt` and `<file>.key` for this name. */
  make(file: string, name = file, passphrase?: string): void {
    const protect = passphrase === undefined ? ['-nodes'] : ['-passout', `pass:${passphrase}`];
    this.run(
      'req',
      '-new',
      ...NEW_KEY,
      ...protect,
      '-keyout',
      `${file}.key`,
      '-out',
      `${file}.csr`,
      '-subj',
      `/CN=${name}`,
    );
    this.sign(file, YEAR_DAYS);
  }

  /** Issues `<file>.crt` anew. With -1 days it has expired already. */
  sign(file: string, days: number): void {
    const signed = ['-CA', 'ca.crt', '-CAkey', 'ca.key', '-CAcreateserial', ...validFor(days), '-out', `${file}.crt`];
    this.run('x509', '-req', '-in', `${file}.csr`, ...signed);
  }
}
