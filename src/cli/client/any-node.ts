/**
 * Lets a command that concerns the whole cluster use another node when the one in `GRAMME_URL` does not serve. The other
 * nodes are listed in `GRAMME_NODES`.
 *
 * The list applies only if it has the URL's own address. An operator who points `GRAMME_URL` at another cluster may
 * forget the list, and a command must then not reach the former cluster.
 */
import type { Command } from 'commander';
import { formatAddress, hostAndPort } from '../../base/address.ts';
import type { ToolConnection } from './connection.ts';
import { hasMajority, NO_MAJORITY, whyNotReady } from './node-fitness.ts';
import {
  type Address,
  CONNECT_MS,
  infoFields,
  listOf,
  pairs,
  printProgress,
  type Target,
  withNode,
} from './node-options.ts';
import { UsageError } from './usage-error.ts';

const LISTED_NODE = /^([^\s:/@]+|\[[\da-f:.]+\]):\d{1,5}$/i;

/** Returns the addresses to try, beginning with the target's. */
function candidatesFor({ host, port }: Target): string[] {
  const own = formatAddress(host, Number(port));
  const listed = (process.env['GRAMME_NODES'] ?? '').split(/[\s,]+/).filter((entry) => entry !== '');
  const malformed = listed.findIndex((entry) => !LISTED_NODE.test(entry));
  // The entry is not quoted, because it may be a URL with a password.
  if (malformed >= 0) throw new UsageError(`entry ${malformed + 1} of GRAMME_NODES is not of the form host:port`);
  const others = listed.filter((entry) => entry.toLowerCase() !== own.toLowerCase());
  return others.length < listed.length ? [own, ...others] : [own];
}

/** Returns why a node can't speak for its cluster, or null if it can. A user who may not ask gets no reason. */
async function whyUnfit(node: ToolConnection): Promise<string | null> {
  const ask = (...words: string[]) =>
    node.ask(CONNECT_MS, words).catch((error: Error) => (/^NOPERM/.test(error.message) ? null : Promise.reject(error)));
  const info = await ask('INFO', 'persistence');
  const notReady = info === null ? null : whyNotReady(infoFields(String(info)));
  if (notReady !== null) return `it is not ready: ${notReady}`;
  const ring = await ask('DYNAMO', 'RING');
  return ring === null || hasMajority(listOf(pairs(ring)['nodes'])) ? null : NO_MAJORITY;
}

/** Returns the first node that serves, or else the first that answers. Rejects if none answers. */
async function chooseNode(target: Target, addresses: readonly string[]): Promise<string> {
  const reasons: string[] = [];
  const answering: string[] = [];
  const chosen = (address: string) => {
    if (address !== addresses[0]) printProgress(`gramme: ${address} has answered in place of ${reasons[0]}`);
    return address;
  };
  for (const address of addresses) {
    try {
      const why = await withNode(target, whyUnfit, address);
      if (why === null) return chosen(address);
      answering.push(address);
      reasons.push(`${address} (${why})`);
    } catch (error) {
      reasons.push(`${address} (${(error as Error).message.replace(`can't connect to ${address}: `, '')})`);
    }
  }
  if (answering.length === 0) throw new Error(`no node of GRAMME_NODES answers:\n  ${reasons.join('\n  ')}`);
  return chosen(answering[0]);
}

/** Returns the address from which to read the keys of a server that a URL names. Only a listed node has a substitute. */
export async function readableAt(address: Address): Promise<Address> {
  const { host, port, user, password, isSecure, tls } = address;
  const target = {
    ...tls,
    host,
    port: String(port),
    user: user || undefined,
    password: password || undefined,
    tls: isSecure,
  };
  const addresses = candidatesFor(target);
  return addresses.length === 1 ? address : { ...address, ...hostAndPort(await chooseNode(target, addresses)) };
}

/**
 * Makes a command of `nodeCommand` move to another node, unless its command line names one.
 * @param concernsCluster returns false for the options with which the command concerns only its own node
 */
export function atAnyNode(command: Command, concernsCluster = (_options: Record<string, unknown>) => true): Command {
  return command.hook('preAction', async () => {
    const target = command.opts<Target>();
    const argument = command.args[command.registeredArguments.findIndex((each) => each.name() === 'server')];
    const isNamed = ['host', 'port', 'url'].some((name) => command.getOptionValueSource(name) === 'cli');
    if (isNamed || argument !== undefined || !target.url || !concernsCluster(command.opts())) return;
    const addresses = candidatesFor(target);
    if (addresses.length === 1) return;
    const { host, port } = hostAndPort(await chooseNode(target, addresses));
    command.setOptionValue('host', host).setOptionValue('port', String(port));
  });
}
