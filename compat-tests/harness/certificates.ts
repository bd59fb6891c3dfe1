// Temporary CAs and certificates, made by `openssl`.

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { needs } from './programs.ts';

const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256'];

/** The `skip` option of a test that makes certificates. */
export const noOpenssl = needs('openssl');

export class Certificates {
  private readonly directory: string;

  /** Makes a CA, `ca.crt`, in the directory. */
  constructor(directory: string) {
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
      '2',
      '-subj',
      '/CN=ca',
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
    const signed = ['-CA', 'ca.crt', '-CAkey', 'ca.key', '-CAcreateserial', '-days', '2', '-out', `${file}.crt`];
    this.run('x509', '-req', '-in', `${file}.csr`, ...signed);
  }
}
