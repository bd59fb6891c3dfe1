/** Writes the texts with which the operator and the application log in to a new cluster. */

import { formatAddress } from '../../base/address.ts';
import { shellWord } from '../../base/logged-text.ts';
import type { Host } from './hosts.ts';
import { PORTS } from './node-config.ts';

function exports(variables: Record<string, string>): string {
  return Object.entries(variables)
    .map(([name, value]) => `export ${name}=${shellWord(value)}\n`)
    .join('');
}

const addressOf = ({ name }: Host) => formatAddress(name, PORTS.client);
const urlOf = (user: string, password: string, host: Host) => `rediss://${user}:${password}@${addressOf(host)}`;

/** @param authority the absolute path of `ca.crt` */
export function opsEnv(hosts: readonly Host[], password: string, authority: string): string {
  const nodes = hosts.map(addressOf).join();
  return exports({ GRAMME_URL: urlOf('ops', password, hosts[0]), GRAMME_NODES: nodes, GRAMME_CACERT: authority });
}

const NODES_LINE = /^((export )?(?:GRAMME_NODES|REDIS_HOSTS)=)(['"]?)([^'"\r\n]*)\3[ \t]*(?=\r?$)/m;

/** Returns the text of an `.env` file with further nodes in its list, if it has one. The operator's other edits stay. */
export function withNodes(text: string, added: readonly string[]): string {
  return text.replace(NODES_LINE, (_line, assignment: string, isForShell, _quote, listed: string) => {
    const nodes = [...new Set([...listed.split(/[\s,]+/), ...added].filter((address) => address !== ''))].join();
    return assignment + (isForShell ? shellWord(nodes) : nodes);
  });
}

/** The names differ from those that the tool reads, so that one shell can have both logins. */
export function appEnv(hosts: readonly Host[], password: string, authority: string): string {
  return exports({
    REDIS_HOSTS: hosts.map(addressOf).join(),
    REDIS_USERNAME: 'app',
    REDIS_PASSWORD: password,
    REDIS_CACERT: authority,
  });
}

/** @param ownClient the URL of this installation's client, because Node.js finds no global package by its name */
export const clientProgram = (ownClient: string) => `// Writes a key and reads it. It needs the variables of app.env.
import { readFileSync } from 'node:fs';

// Your own program needs only: import { connect } from 'gramme-client';
// The server's package has the same client. Outside of a project, this program uses the package that has written it.
const { connect } = await import('gramme/client')
  .catch(() => import('gramme-client'))
  .catch(() => import(${JSON.stringify(ownClient)}));

const { REDIS_HOSTS, REDIS_USERNAME, REDIS_PASSWORD, REDIS_CACERT } = process.env;
if (!REDIS_HOSTS) throw new Error('REDIS_HOSTS is not set. Load app.env into this shell first.');

const redis = connect(REDIS_HOSTS.split(','), {
  username: REDIS_USERNAME,
  password: REDIS_PASSWORD,
  tls: { ca: readFileSync(REDIS_CACERT) },
});
redis.on('error', (error) => console.error(error.message));

try {
  await redis.set('gramme:greeting', 'hello', 'EX', 60);
  console.log(await redis.get('gramme:greeting'));
} finally {
  redis.disconnect();
}
`;
