/** What the tests of `connect` share. */
import { once } from 'node:events';
import { type ConnectOptions, connect, type GrammeClient } from '../../src/client.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { arrival, eventually } from '../harness/waiting.ts';

/** Returns a client that ends with the test. Its errors about connections are ignored. */
export function kept(scope: Scope, client: GrammeClient): GrammeClient {
  atEnd(scope, () => client.disconnect());
  return client.on('error', () => {});
}

export async function open(scope: Scope, hosts: string[], options: ConnectOptions = {}): Promise<GrammeClient> {
  const client = kept(scope, connect(hosts, options as object));
  await client.ping();
  return client;
}

export const hostsOf = (nodes: readonly { port: number }[]) => nodes.map(({ port }) => `127.0.0.1:${port}`);

export function nodeOf<T extends { port: number }>(nodes: readonly T[], client: GrammeClient): T {
  return nodes.find(({ port }) => port === client.options.port)!;
}

/** Waits until the client has a connection to a node for which `isRight` returns true. */
export function reaches(client: GrammeClient, isRight: (port: number) => boolean): Promise<void> {
  return eventually(() => {
    if (client.status !== 'ready' || !isRight(client.options.port!)) throw new Error('the client has not moved');
  });
}

export const readyAgain = (client: GrammeClient) =>
  arrival(
    'a new connection',
    once(client, 'ready').catch(() => {}),
  );

/** Resolves with a command's reply, or with the code of its error. */
export const outcome = (command: Promise<unknown>) => command.catch((error) => error.code ?? error.message);
