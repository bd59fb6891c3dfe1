/** The flags of `gramme proxy`, with their defaults and their checks. */
import { type Command, InvalidArgumentError } from 'commander';
import { readHosts } from '../../connect/addresses.ts';
import { type Login, loginOf } from '../../connect/wire/login.ts';
import type { Address } from '../../connect/wire/ports.ts';
import { UsageError } from '../client/usage-error.ts';

export interface ProxyOptions {
  port: number;
  bind: string;
  unixsocket?: string;
  metricsPort?: number;
  metricsBind?: string;
  defaultUser?: string;
  tls?: boolean;
  cacert?: string;
  cert?: string;
  key?: string;
  waitMs: number;
  silenceMs: number;
  resubscribe?: boolean;
  sessions: boolean;
  maxClients: number;
  maxRequestBytes: number;
  maxPendingBytes: number;
  maxOutputBytes: number;
  maxMemoryBytes: number;
}

export interface Nodes {
  readonly addresses: readonly Address[];
  /** The login of the probes, or null if they must borrow one. */
  readonly login: Login | null;
  readonly isSecure: boolean;
}

const MAX_PORT = 65_535;
const MB = 2 ** 20;
const UNITS: Record<string, number> = { '': 1, kb: 2 ** 10, mb: MB, gb: 2 ** 30 };

/** Parses a number of bytes, which may have a unit as in a Redis configuration. */
function bytes(text: string): number {
  const [, digits, unit = ''] = /^(\d+)(kb|mb|gb)?$/.exec(text.toLowerCase()) ?? [];
  if (Number(digits) > 0) return Number(digits) * UNITS[unit];
  throw new InvalidArgumentError('It must be a number of bytes from 1 on, which may end with kb, mb or gb.');
}

export type NumberFrom = (least: number, most?: number) => (text: string) => number;

export function addOptions(command: Command, numberFrom: NumberFrom): Command {
  return command
    .option('-p, --port <port>', 'where programs connect, without TLS', numberFrom(0, MAX_PORT), 6379)
    .option('--bind <address>', 'the address to listen at, or * for all', '127.0.0.1')
    .option('--unixsocket <path>', 'listen at this socket too')
    .option('--metrics-port <port>', 'serve /metrics and /ready there', numberFrom(0, MAX_PORT))
    .option('--metrics-bind <address>', 'the address of --metrics-port, or *; that of --bind unless set')
    .option('--default-user <name>', 'the user of a program that sends only a password, or names the user default')
    .option('--tls', 'speak TLS to the nodes; --cacert and --cert imply it')
    .option('--cacert <file>', "the nodes' authority; the system's unless set")
    .option('--cert <file>', 'the certificate to show')
    .option('--key <file>', 'its private key')
    .option('--wait-ms <ms>', 'how long a client is held without a node', numberFrom(0), 30_000)
    .option('--silence-ms <ms>', 'how long a node may be silent', numberFrom(1), 6000)
    .option('--resubscribe', 'keep a subscriber that may have missed messages')
    .option('--no-sessions', 'leave every write in doubt that has lost its node')
    .option('--max-clients <n>', 'further connections are refused', numberFrom(1), 10_000)
    .option('--max-request-bytes <n>', 'a longer request closes its client', bytes, 513 * MB)
    .option('--max-pending-bytes <n>', 'more unanswered requests pause their client', bytes, 16 * MB)
    .option('--max-output-bytes <n>', 'more unread output closes its client', bytes, 256 * MB)
    .option('--max-memory-bytes <n>', 'more for all clients closes the largest client', bytes, 1024 * MB);
}

/** Returns the nodes that the arguments name. Throws a UsageError if the arguments are bad or contradict each other. */
export function nodesOf(hosts: readonly string[], options: ProxyOptions): Nodes {
  if ((options.cert === undefined) !== (options.key === undefined))
    throw new UsageError('--cert and --key need each other');
  if (options.metricsBind !== undefined && options.metricsPort === undefined)
    throw new UsageError('--metrics-bind needs --metrics-port');
  if (options.bind === '' || options.metricsBind === '') throw new UsageError('the address to listen at is empty');
  if (options.defaultUser === '') throw new UsageError('the name of --default-user is empty');
  const { addresses, options: carried } = read(hosts.flatMap((entry) => entry.split(',')));
  if (carried.username || carried.password || carried.db)
    throw new UsageError(
      'a host must name no login and no database. Clients choose their own, and the probes use REDIS_USERNAME and REDIS_PASSWORD',
    );
  const isSecure = Boolean(options.tls || carried.tls) || options.cacert !== undefined || options.cert !== undefined;
  const { REDIS_USERNAME: user, REDIS_PASSWORD: password } = process.env;
  return { addresses, login: loginOf(user || (password && options.defaultUser), password), isSecure };
}

function read(hosts: readonly string[]) {
  try {
    return readHosts(hosts, {});
  } catch (error) {
    throw new UsageError((error as Error).message);
  }
}
