// Temporary CAs and certificates, made by `openssl`.

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { needs } from './programs.ts';

const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256'];
/** A certificate that expires within a month makes `gramme status` warn. */
const YEAR_DAYS = 365;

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
    const signed = ['-CA', 'ca.crt', '-CAkey', 'ca.key', '-CAcreateserial', '-days', `${days}`, '-out', `${file}.crt`];
    this.run('x509', '-req', '-in', `${file}.csr`, ...signed);
  }
}
