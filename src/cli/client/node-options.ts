/**
 * Shared parts of all `gramme` commands: the options that select a node, and functions that parse the node's replies
 * and print them as tables or JSON.
 */

import { isUtf8 } from 'node:buffer';
import { type Command, Option } from 'commander';
import { hostAndPort } from '../../base/address.ts';
import { maxOf } from '../../base/lists.ts';
import { type Reply, ToolConnection } from './connection.ts';
import type { DialTarget } from './dial.ts';
import type { TlsChoices } from './dial-tls.ts';
import { UsageError } from './usage-error.ts';

/** The options that say how to reach the node. A URL is merged into these fields before a command runs. */
export interface Target extends TlsChoices {
  host: string;
  port: string;
  user?: string;
  password?: string;
  tls?: boolean;
  json?: boolean;
  url?: string;
}

/** A server's address, and the user to log in as. */
export interface Address extends DialTarget {
  user: string;
  password: string;
}

export const URL_FORM = 'redis://[[user]:password@]host[:port], rediss:// for TLS';

/**
 * Returns the address in a Redis URL, or null if the text has another scheme or none. Throws if the URL is malformed.
 */
export function addressIn(text: string): Address | null {
  if (!/^rediss?:\/\//.test(text)) return null;
  try {
    const url = new URL(text);
    // A password with `/`, `?` or `#` that is not encoded would put a part of itself in place of the host.
    if ((url.pathname + url.search + url.hash).includes('@')) throw noAddress(text);
    return {
      host: url.hostname.replace(/^\[|\]$/g, ''),
      port: Number(url.port) || 6379,
      user: decodeURIComponent(url.username),
      password: decodeURIComponent(url.password),
      isSecure: url.protocol === 'rediss:',
    };
  } catch {
    throw noAddress(text);
  }
}

/** Returns the database that a URL names, or undefined if it names none or database 0. */
export const databaseIn = (url = ''): string | undefined => /^rediss?:\/\/.*\/0*([1-9]\d*)\/?(\?.*)?$/.exec(url)?.[1];

/** Throws if the URL names a database other than 0, since the caller would change all databases all the same. */
export function refuseDatabaseIn(url = ''): void {
  const db = databaseIn(url);
  if (db !== undefined)
    throw new UsageError(`the URL names database ${db}, but each database is copied to its own number`);
}

/** Returns the error for a malformed URL. The message leaves out the password, since it may end up in a log. */
export function noAddress(text: string): Error {
  return new UsageError(
    `${text.replace(/^(\w+:\/\/)?.*@/, '$1')} is no address: ${URL_FORM}. Percent-encode signs in a password`,
  );
}

/**
 * The TLS options of `redis-cli`. Each has its flags, its help text, and an environment variable that can replace it.
 */
const TLS_OPTIONS: readonly (readonly [flags: string, text: string, variable?: string])[] = [
  ['--cacert <file>', "the authority that has signed the node's certificate; the system's unless set", 'GRAMME_CACERT'],
  ['--cacertdir <directory>', 'a directory of such authorities'],
  ['--cert <file>', 'the certificate to show', 'GRAMME_CERT'],
  ['--key <file>', 'its private key', 'GRAMME_KEY'],
  ['--sni <name>', 'the name to ask for in the handshake'],
  ['--insecure', 'accept any certificate'],
  ['--tls-ciphers <list>', 'ciphers up to TLS 1.2'],
  ['--tls-ciphersuites <list>', 'cipher suites of TLS 1.3'],
];

/** Turns TLS on if the command line or the environment, whichever `source` selects, names a file for TLS. */
function implyTls(command: Command, source: 'cli' | 'env'): void {
  const isNamed = (name: string) => command.getOptionValueSource(name) === source && command.getOptionValue(name);
  if (['cacert', 'cacertdir', 'cert'].some(isNamed)) command.setOptionValue('tls', true);
}

/** Adds the options for logging in and for TLS. */
export function accessOptions(command: Command): Command {
  command
    .option('--user <name>', 'user to log in as; the default user unless set')
    .option('-a, --password <password>', "the user's password (or GRAMME_PASSWORD)")
    .option('--tls', 'speak TLS; --cacert, --cacertdir and --cert imply it')
    .hook('preAction', () => implyTls(command, 'cli'));
  return tlsOptions(command);
}

export function tlsOptions(command: Command): Command {
  for (const [flags, text, variable] of TLS_OPTIONS) {
    const option = new Option(flags, text);
    command.addOption(variable === undefined ? option : option.env(variable));
  }
  return command;
}

/** Returns the fields of a target that a URL specifies. */
export function targetIn(url: string): Pick<Target, 'host' | 'port' | 'user' | 'password' | 'tls'> {
  const address = addressIn(url);
  if (address === null) throw noAddress(url);
  const { host, port, user, password, isSecure } = address;
  return {
    host: host || '127.0.0.1',
    port: String(port),
    ...(user === '' ? {} : { user }),
    ...(password === '' ? {} : { password }),
    ...(isSecure ? { tls: true } : {}),
  };
}

/**
 * Merges the URL into the other options. Options on the command line override a URL from the environment. They must
 * agree with a URL on the command line, because a guess could make the wrong node leave.
 */
function applyUrl(command: Command): void {
  const port = Number(command.getOptionValue('port'));
  if (!Number.isInteger(port) || port < 1 || port > 65_535) throw new UsageError('--port is a number from 1 to 65535');
  const argument = command.args[command.registeredArguments.findIndex((a) => a.name() === 'server')];
  const url: string = argument ?? command.getOptionValue('url') ?? '';
  // The variables for TLS may be meant for another server, so they do not override the scheme of a URL.
  if (url === '') {
    implyTls(command, 'env');
    return;
  }
  const isGiven = (name: string) => command.getOptionValueSource(name) === 'cli';
  for (const [name, value] of Object.entries({ url, ...targetIn(url) })) {
    if (!isGiven(name)) command.setOptionValue(name, value);
    else if ((argument !== undefined || isGiven('url')) && command.getOptionValue(name) !== value)
      throw new UsageError(`--${name} contradicts the URL: give only one of them`);
  }
}

/** Adds a command that talks to a node. If it gets an argument named `server`, that is the node's URL. */
export function nodeCommand(program: Command, name: string, description: string): Command {
  const command = program
    .command(name)
    .description(description)
    .helpOption('--help', 'show this help')
    .option('-h, --host <host>', "the node's address", '127.0.0.1')
    .option('-p, --port <port>', "the node's client port", '6379')
    .addOption(new Option('-u, --url <url>', URL_FORM).env('GRAMME_URL'));
  return accessOptions(command).option('--json', 'print JSON for scripts').hook('preAction', applyUrl);
}

/** Adds a command whose only argument is the node's URL. The command's action finds the URL merged into the options. */
export function serverCommand(program: Command, name: string, description: string): Command {
  return nodeCommand(program, name, description).argument('[server]', 'the same as --url');
}

/** How long connecting to a node may take, in ms. */
export const CONNECT_MS = 3000;

/** Returns the arguments of `AUTH`, or undefined if no login is needed. */
export function loginOf({ user, password }: Pick<Target, 'user' | 'password'>): string[] | undefined {
  const given = password ?? process.env['GRAMME_PASSWORD'];
  if (user !== undefined) return [user, given ?? ''];
  return given === undefined ? undefined : [given];
}

/**
 * Returns how to dial the target, or another node of its cluster.
 * @param address the other node's `host:port`, as `DYNAMO RING` reports it
 */
export function placeOf(target: Target, address?: string): DialTarget {
  const { host, port } = address === undefined ? target : hostAndPort(address);
  return { host, port: Number(port), isSecure: target.tls === true, tls: target, named: target.host };
}

/** Returns the target's address together with its login. */
export function addressOfTarget(target: Target): Address {
  return { ...placeOf(target), user: target.user ?? '', password: loginOf(target)?.at(-1) ?? '' };
}

/**
 * Connects to the target, or in the same way to another node of its cluster.
 * @param address the other node's `host:port`, as `DYNAMO RING` reports it
 * @param binary true if strings hold one character per byte
 */
export function connectTo(target: Target, address?: string, binary = false): Promise<ToolConnection> {
  return ToolConnection.to(placeOf(target, address), loginOf(target), CONNECT_MS, binary);
}

/** Runs `work` on a connection to the target. Its commands fail if the node freezes. */
export async function withNode<T>(
  target: Target,
  work: (node: ToolConnection) => Promise<T>,
  address?: string,
): Promise<T> {
  using node = await connectTo(target, address);
  node.dropIfFrozen(placeOf(target, address));
  return await work(node);
}

export type Fields = Record<string, Reply>;

/** Turns a flat list (name, value, name, value ...) into an object. */
export function pairs(reply: Reply): Fields {
  const list = (reply ?? []) as Reply[];
  const out: Fields = {};
  for (let i = 0; i + 1 < list.length; i += 2) out[String(list[i])] = list[i + 1];
  return out;
}

export function listOf(reply: Reply): Fields[] {
  return ((reply ?? []) as Reply[]).map(pairs);
}

export function infoFields(text: string): Record<string, string> {
  const fields: Record<string, string> = {};
  for (const line of text.split('\r\n')) {
    const colon = line.indexOf(':');
    if (colon > 0 && !line.startsWith('#')) fields[line.slice(0, colon)] = line.slice(colon + 1);
  }
  return fields;
}

export function printLine(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Prints progress and warnings to standard error, so that standard output holds only the answer. */
export function printProgress(line: string): void {
  process.stderr.write(`${line}\n`);
}

/** Returns bytes for JSON: as text if they are valid UTF-8, and otherwise as `{ base64 }`. */
export function printable(bytes: string): string | { base64: string } {
  const buffer = Buffer.from(bytes, 'latin1');
  return isUtf8(buffer) ? buffer.toString() : { base64: buffer.toString('base64') };
}

export function sayJson(value: unknown): void {
  printLine(JSON.stringify(value, null, 2));
}

/** Prints one name and value per line, or a JSON object. */
export function print(target: Pick<Target, 'json'>, fields: Record<string, unknown>): void {
  if (target.json) {
    sayJson(fields);
    return;
  }
  const width = maxOf(Object.keys(fields).map((name) => name.length));
  for (const [name, value] of Object.entries(fields)) {
    const text = Array.isArray(value) ? value.join(' ') : String(value);
    printLine(`${name.padEnd(width)}  ${text}`.trimEnd());
  }
}

/** Formats a table, with numbers aligned to the right. */
export function table(head: readonly string[], rows: readonly (readonly (string | number)[])[]): string {
  const widths = head.map((h, i) => Math.max(h.length, maxOf(rows.map((r) => String(r[i]).length))));
  const line = (cells: readonly (string | number)[]) =>
    cells
      .map((cell, i) => (typeof cell === 'number' ? String(cell).padStart(widths[i]) : cell.padEnd(widths[i])))
      .join('  ')
      .trimEnd();
  return [line(head), ...rows.map(line)].join('\n');
}

export function size(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return power === 0 ? `${Math.round(bytes)} B` : `${(bytes / 1024 ** power).toFixed(1)} ${'KMGT'[power - 1]}B`;
}
