/**
 * Reads the entries of `connect(hosts)`. A URL may carry a login, TLS and a database, which then apply to all hosts.
 */
import { isIPv6 } from 'node:net';
import type { RedisOptions } from 'ioredis';
import type { Address } from './wire/ports.ts';

type Shared = Pick<RedisOptions, 'username' | 'password' | 'db'> & { isSecure?: boolean };

const DEFAULT_PORT = 6379;
const MAX_PORT = 65_535;
const HAS_SCHEME = /^[a-z][a-z\d+.-]*:\/\//i;
/** The options of ioredis that would choose the server in another way. */
const OTHER_WAYS = ['sentinels', 'path', 'Connector'] as const;
const NAMES = { username: 'user name', password: 'password', db: 'database', isSecure: 'scheme' };

/** Returns the distinct addresses, and the options with what the URLs add. Throws a TypeError for a bad entry. */
export function readHosts(hosts: readonly string[], given: RedisOptions) {
  if (!Array.isArray(hosts) || hosts.length === 0)
    throw new TypeError("connect needs a list of hosts, such as ['10.0.0.1', '10.0.0.2:6380']");
  refuseOtherWays(given);
  const addresses = new Map<string, Address>();
  const shared: Shared = { username: given.username ?? undefined, password: given.password ?? undefined, db: given.db };
  for (const [i, entry] of hosts.entries()) {
    // An entry may hold a password, so errors name only its position.
    const refuse = (why: string) => new TypeError(`entry ${i + 1} of the hosts ${why}`);
    const { address, carried } = readEntry(entry, Number(given.port ?? DEFAULT_PORT), refuse);
    addresses.set(`${address.host} ${address.port}`, address);
    for (const name of Object.keys(NAMES) as (keyof Shared)[]) {
      if (carried[name] === undefined) continue;
      if (String(shared[name] ?? carried[name]) !== String(carried[name]))
        throw refuse(`has another ${NAMES[name]} than an earlier entry or the options`);
      Object.assign(shared, { [name]: carried[name] });
    }
  }
  const { isSecure, ...login } = shared;
  const options: RedisOptions = { ...given, ...login, tls: given.tls || (isSecure ? {} : undefined) };
  return { addresses: [...addresses.values()], options };
}

export function refuseOtherWays(options: RedisOptions): void {
  for (const name of OTHER_WAYS) if (options[name]) throw new TypeError(`connect does not take the option ${name}`);
}

function readEntry(entry: unknown, defaultPort: number, refuse: (why: string) => Error) {
  const text = typeof entry === 'string' ? entry.trim() : '';
  if (isIPv6(text)) return { address: { host: text, port: defaultPort }, carried: {} as Shared };
  const isUrl = HAS_SCHEME.test(text);
  const written = isUrl ? text : `redis://${text}`;
  const url = URL.canParse(written) ? new URL(written) : null;
  if (url === null || !/^([\w.-]+|\[.+\])$/.test(url.hostname) || (!isUrl && /[@/]/.test(text)))
    throw refuse('is no host, host:port or URL');
  if (!/^rediss?:$/.test(url.protocol)) throw refuse('is neither a redis:// nor a rediss:// URL');
  if (url.search !== '' || url.hash !== '') throw refuse('has a query or a fragment; give further settings as options');
  if (!/^(\/\d*)?$/.test(url.pathname)) throw refuse('has a path that is not the number of a database');
  const port = url.port === '' ? defaultPort : Number(url.port);
  if (!Number.isInteger(port) || port < 1 || port > MAX_PORT) throw refuse(`needs a port from 1 to ${MAX_PORT}`);
  const decode = (part: string) => {
    try {
      return decodeURIComponent(part) || undefined;
    } catch {
      throw refuse('has a % in its login; write it as %25');
    }
  };
  const carried: Shared = {
    username: decode(url.username),
    password: decode(url.password),
    db: url.pathname.length > 1 ? Number(url.pathname.slice(1)) : undefined,
    isSecure: isUrl ? url.protocol === 'rediss:' : undefined,
  };
  return { address: { host: url.hostname.replace(/^\[|\]$/g, ''), port }, carried };
}
