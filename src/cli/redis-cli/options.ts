/**
 * Parses the command line of `redis-cli`. The options end at the first argument that is not an option, which begins the
 * command.
 */
import type { TlsChoices } from '../client/dial-tls.ts';

export const USAGE = `Usage: redis-cli [options] [command [argument ...]]
Gramme's stand-in for redis-cli. Without a command it reads commands, one a line.

  -h host, -p port, -s socket, -u URL, -n database, -t seconds to connect
  -a password (or --pass, REDISCLI_AUTH, VALKEYCLI_AUTH), --user name, --no-auth-warning
  --tls, --cacert, --cacertdir, --cert, --key, --sni, --insecure, --tls-ciphers, --tls-ciphersuites
  --raw, --no-raw         replies for programs, or as on a terminal
  -d text, -D text        what stands between raw values, and after a reply
  -c                      follow MOVED to another node
  -e                      exit code 1 if a reply is an error
  -x                      standard input is the last argument
  -r times, -i seconds    repeat the command; -1 for ever
  --scan [--pattern p] [--count n]
  --eval file [key ...] [, argument ...]
`;

const WITH_VALUE = {
  '-h': 'host',
  '-p': 'port',
  '-s': 'socket',
  '-n': 'db',
  '-t': 'timeout',
  '-a': 'password',
  '--pass': 'password',
  '--user': 'user',
  '-r': 'repeat',
  '-i': 'interval',
  '-d': 'between',
  '-D': 'after',
  '--pattern': 'pattern',
  '--count': 'count',
  '--eval': 'script',
  '--cacert': 'cacert',
  '--cacertdir': 'cacertdir',
  '--cert': 'cert',
  '--key': 'key',
  '--sni': 'sni',
  '--tls-ciphers': 'tlsCiphers',
  '--tls-ciphersuites': 'tlsCiphersuites',
} as const;

export interface Options extends TlsChoices, Partial<Record<(typeof WITH_VALUE)[keyof typeof WITH_VALUE], string>> {
  host: string;
  port: string;
  command: string[];
  mode?: 'help' | 'version' | 'scan';
  isSecure?: boolean;
  isRaw?: boolean;
  failsOnError?: boolean;
  readsArgument?: boolean;
  followsRedirects?: boolean;
  hidesWarning?: boolean;
}

const SWITCHES: Record<string, Partial<Options>> = {
  '--help': { mode: 'help' },
  '-h': { mode: 'help' },
  '--version': { mode: 'version' },
  '-v': { mode: 'version' },
  '--scan': { mode: 'scan' },
  '--tls': { isSecure: true },
  '--insecure': { insecure: true },
  '--raw': { isRaw: true },
  '--no-raw': { isRaw: false },
  '--no-auth-warning': { hidesWarning: true },
  '-e': { failsOnError: true },
  '-x': { readsArgument: true },
  '-c': { followsRedirects: true },
  // These options have no effect, because RESP2 is always used, and all addresses of a name are tried.
  '-2': {},
  '-4': {},
  '-6': {},
};

const URL_PARTS = /^(?:redis|valkey)(s?):\/\/(?:(?:([^:@]*):)?([^@]*)@)?(?:\[(.*)\]|([^:/]*))(?::(\d+))?(?:\/(\d*))?$/i;

/** Copies the parts of a URL into the options. Unlike in other URLs, a single word before the `@` is the password. */
function applyUrl(options: Options, url: string): void {
  const parts = URL_PARTS.exec(url);
  if (parts === null) throw new Error('Invalid URI scheme');
  const [, secure, user, password, ipv6, host, port, db] = parts;
  if (secure) options.isSecure = true;
  if (user) options.user = decodeURIComponent(user);
  if (password !== undefined) options.password = decodeURIComponent(password);
  options.host = ipv6 || host || options.host;
  options.port = port ?? options.port;
  options.db = db || options.db;
}

export function parseOptions(argv: readonly string[]): Options {
  const words = [...argv];
  const options: Options = { host: '127.0.0.1', port: '6379', command: words };
  while (words[0]?.startsWith('-')) {
    const flag = words.shift()!;
    if (flag === '-u' && words.length > 0) applyUrl(options, words.shift()!);
    else if (flag in WITH_VALUE && words.length > 0)
      options[WITH_VALUE[flag as keyof typeof WITH_VALUE]] = words.shift()!;
    else if (flag in SWITCHES) Object.assign(options, SWITCHES[flag]);
    else throw new Error(`Unrecognized option or bad number of args for: '${flag}'`);
  }
  return options;
}
