/**
 * Makes the cluster look like a single Redis, so that no library finds the nodes and goes around the proxy.
 *
 * A command that a single Redis refuses never reaches a node. An `ECHO` takes its place, so that the node still checks
 * the login and counts the command in a transaction. `ROLE` needs no mask, because every node answers it as a master
 * without replicas.
 */
import { userAtInHello } from '../../connect/core/admission.ts';
import { errorReply } from '../../connect/core/answers.ts';
import type { CircuitOptions, Masked } from '../../connect/core/front.ts';
import { BULK, bytesOf, ERROR, LF, VERBATIM, type Words } from '../../connect/wire/values.ts';

/** An error quotes at most this many bytes of a request, as in Redis. */
const QUOTED_BYTES = 128;

/** The subcommands of `CLUSTER` in Redis by their arity, which is negative for a minimum. */
const SUBCOMMANDS: readonly (readonly [number, string])[] = [
  [2, 'bumpepoch flushslots help info links myid myshardid nodes saveconfig shards slots'],
  [3, 'count-failure-reports countkeysinslot forget keyslot replicas replicate set-config-epoch slaves'],
  [4, 'getkeysinslot'],
  [-2, 'failover reset'],
  [-3, 'addslots delslots syncslots'],
  [-4, 'addslotsrange delslotsrange meet migration setslot slot-stats'],
];
const ARITIES = new Map(SUBCOMMANDS.flatMap(([arity, names]) => names.split(' ').map((name) => [name, arity])));

const DISABLED = errorReply('ERR This instance has cluster support disabled');

/**
 * Returns the mask of a command that Redis refuses before it checks the login. In a transaction it fails the `EXEC`.
 */
function malformed(text: string): Masked {
  return { words: ['ECHO'], rewrite: () => errorReply(`ERR ${text.replace(/[\r\n]/g, ' ')}`) };
}

const wrongArity = (name: string) => malformed(`wrong number of arguments for '${name}' command`);

/** Returns the mask of a command that Redis accepts, and then refuses because it is no cluster. */
function disabled(name: string): Masked {
  const rewrite = (reply: Buffer) => {
    const text = reply.toString('latin1');
    if (reply[0] !== ERROR || text.startsWith('-NOPERM')) return DISABLED;
    return bytesOf(text.replace("'echo'", `'${name}'`));
  };
  return { words: ['ECHO', ''], rewrite };
}

function cluster(words: Words): Masked {
  if (words.length === 1) return wrongArity('cluster');
  const subcommand = words[1].toLowerCase();
  const arity = ARITIES.get(subcommand);
  if (arity === undefined)
    return malformed(`unknown subcommand '${words[1].slice(0, QUOTED_BYTES)}'. Try CLUSTER HELP.`);
  const fits = arity > 0 ? words.length === arity : words.length >= -arity;
  return (fits ? disabled : wrongArity)(`cluster|${subcommand}`);
}

const clusterOnly = (words: Words) => (words.length === 1 ? disabled : wrongArity)(words[0].toLowerCase());

function rewriteInfo(reply: Buffer): Buffer {
  if (reply[0] !== BULK && reply[0] !== VERBATIM) return reply;
  const text = reply
    .toString('latin1', reply.indexOf(LF) + 1, reply.length - 2)
    .replace(/^redis_mode:\w+/m, 'redis_mode:standalone')
    .replace(/^role:\w+/m, 'role:master')
    .replace(/# Cluster\r\n(.+\r\n)*/, '# Cluster\r\ncluster_enabled:0\r\n');
  return bytesOf(`${String.fromCharCode(reply[0])}${text.length}\r\n${text}\r\n`);
}

function rewriteHello(reply: Buffer): Buffer {
  const withField = (text: string, name: string, value: string) =>
    text.replace(new RegExp(`(?<=\\n${name}\\r\\n)\\$\\d+\\r\\n\\w+`), () => `$${value.length}\r\n${value}`);
  return bytesOf(withField(withField(reply.toString('latin1'), 'mode', 'standalone'), 'role', 'master'));
}

/** Returns a login with `user` in place of the default user. Any other login stays as it is. */
function loginAs(user: string, words: Words): Words | undefined {
  const isHello = words[0].toLowerCase() === 'hello';
  if (!isHello && words.length === 2) return [words[0], user, words[1]];
  const at = isHello ? userAtInHello(words) : 1;
  return words[at] === 'default' ? words.with(at, user) : undefined;
}

/** @param defaultUser the user of the programs that send only a password, or that name `default` */
export function masksFor(defaultUser: string | undefined): CircuitOptions['masks'] {
  const user = defaultUser && Buffer.from(defaultUser).toString('latin1');
  const login = (words: Words) => ({ words: user ? loginAs(user, words) : undefined });
  return new Map<string, (words: Words) => Masked>([
    ['info', () => ({ rewrite: rewriteInfo })],
    ['auth', login],
    ['hello', (words) => ({ ...login(words), rewrite: rewriteHello })],
    ['cluster', cluster],
    ['readonly', clusterOnly],
    ['readwrite', clusterOnly],
    ['asking', clusterOnly],
  ]);
}
