/**
 * Reads the hosts of `gramme init`. A host becomes the name of a folder, a word of the configuration and a word of shell
 * commands, so everything but a DNS name or an IP address is refused.
 */
import { isIP, SocketAddress } from 'node:net';
import { isLoopback } from '../../base/address.ts';
import { UsageError } from '../client/usage-error.ts';

export interface Host {
  /** The host as the operator has written it. */
  readonly folder: string;
  /** The name in lower case, or the address in its shortest form. The node announces it, and its certificate has it. */
  readonly name: string;
  readonly isAddress: boolean;
}

const MAX_NAME_LENGTH = 253;
const LABEL = /^[a-z\d]([a-z\d-]{0,61}[a-z\d])?$/i;
/** Resolvers take a name that ends in a number for an IPv4 address, as in `10.1` or `0x7f.1`. */
const ENDS_IN_NUMBER = /(^|\.)(\d+|0x[\da-f]*)$/i;
/** The unspecified, multicast, reserved, link-local IPv6 and IPv4-mapped addresses. */
const NO_MACHINE = /^(0\.|2(2[4-9]|[3-5]\d)\.|::$|ff[\da-f]{2}:|fe[89ab][\da-f]:|::ffff:)/;

/** Throws a UsageError unless the text is a host. */
export function readHost(text: string): Host {
  const refuse = (why: string) => new UsageError(`${JSON.stringify(text)} ${why}`);
  const folder = /^\[(.*:.*)\]$/.exec(text)?.[1] ?? text;
  const family = folder.includes('%') ? 0 : isIP(folder);
  if (family !== 0) {
    const name = new SocketAddress({ address: folder, family: family === 4 ? 'ipv4' : 'ipv6' }).address;
    if (NO_MACHINE.test(name)) throw refuse("can't be the address of a node; give the address that other machines use");
    return { folder, name, isAddress: true };
  }
  if (/^([^:]+|\[.+\]):\d+$/.test(text)) throw refuse('has a port; give the host alone, because all nodes use 6379');
  if (text.length > MAX_NAME_LENGTH || !text.split('.').every((label) => LABEL.test(label)))
    throw refuse("is no host; give an IP address, or a name of letters, digits, '-' and '.' with nothing around it");
  if (ENDS_IN_NUMBER.test(text)) throw refuse('is no valid IP address');
  return { folder, name: text.toLowerCase(), isAddress: false };
}

/**
 * Throws a UsageError unless these hosts can be the nodes of one cluster.
 * @param isLocal true if all nodes are to run on this machine
 */
export function checkHosts(hosts: readonly Host[], isLocal: boolean): void {
  for (const [i, { name, isAddress }] of hosts.entries()) {
    if (hosts.findIndex((other) => other.name === name) < i)
      throw new UsageError(`${name} would be in the cluster twice`);
    if (isLocal && !(isAddress && isLoopback(name)))
      throw new UsageError(
        `${name} is no loopback address, which a rehearsal needs: use 127.0.0.11, 127.0.0.12 and so on`,
      );
    if (!isLocal && hosts.length > 1 && isLoopback(name))
      throw new UsageError(`other machines can't reach ${name}; for a cluster on this machine, use --local`);
  }
}
