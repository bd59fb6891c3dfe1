/**
 * Three members of etcd with TLS, as an opponent that also has a write on two disks before it replies. Its client is the
 * npm package etcd3, which speaks gRPC. The variable `ETCD` names the program.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Etcd3 } from 'etcd3';
import { Child } from '../../compat-tests/harness/child.ts';
import { HOST } from '../../compat-tests/harness/clients.ts';
import { temporaryDirectory } from '../../compat-tests/harness/directories.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { atEnd, type Scope } from '../../compat-tests/harness/scope.ts';
import { eventually } from '../../compat-tests/harness/waiting.ts';
import { issue, newAuthority, newKey } from '../../src/cli/init/certificates.ts';
import { readHost } from '../../src/cli/init/hosts.ts';

/** Starts the members. Resolves with etcd's name, and a function that connects to its leader. */
export async function startEtcd(scope: Scope): Promise<{ name: string; open: () => Etcd3 }> {
  // The client takes a stack trace for each request, which would cost more than the request does.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  atEnd(scope, () => void (Error.stackTraceLimit = stackTraceLimit));
  const cwd = temporaryDirectory(scope);
  const authority = await newAuthority();
  // gRPC takes only a host name for TLS.
  const { certificate, key } = await issue(authority, readHost('localhost'), [readHost(HOST)], newKey());
  for (const [file, text] of Object.entries({ ca: authority.certificate, certificate, key }))
    writeFileSync(join(cwd, file), text);
  const ports = [await freePort(2), await freePort(2), await freePort(2)];
  const peerUrl = (port: number) => `https://${HOST}:${port + 1}`;
  for (const port of ports) {
    const [client, peer] = [`https://${HOST}:${port}`, peerUrl(port)];
    const flags = {
      ...{ name: port, 'log-level': 'error', 'peer-trusted-ca-file': 'ca' },
      ...{ 'listen-client-urls': client, 'advertise-client-urls': client },
      ...{ 'listen-peer-urls': peer, 'initial-advertise-peer-urls': peer },
      ...{ 'cert-file': 'certificate', 'key-file': 'key', 'peer-cert-file': 'certificate', 'peer-key-file': 'key' },
      'initial-cluster': ports.map((member) => `${member}=${peerUrl(member)}`).join(),
    };
    const args = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`);
    new Child(scope, [process.env['ETCD'] ?? 'etcd', ...args], { cwd });
  }
  const at = (port: number) => {
    const credentials = { rootCertificate: Buffer.from(authority.certificate) };
    const client = new Etcd3({ hosts: `https://localhost:${port}`, credentials });
    atEnd(scope, () => client.close());
    return client;
  };
  return eventually(async () => {
    for (const port of ports) {
      const { leader, header, version } = await at(port).maintenance.status();
      if (leader === header.member_id) return { name: `etcd ${version.split('.', 2).join('.')}`, open: () => at(port) };
    }
    throw new Error('etcd has no leader');
  });
}
