/**
 * Implements the commands that act on the connection itself: authenticate, choose a protocol or database, and close.
 */

import { DB_RANGE, REBUILDING, ReplyError, SYNTAX_ERROR, wrongArity } from '../../base/errors.ts';
import { REDIS_VERSION } from '../../base/version.ts';
import { REPLY_ON } from '../../connection/client.ts';
import { clusterEnabled } from '../cluster/cluster.ts';
import { login } from '../core/acl-check.ts';
import { integer32 } from '../core/args.ts';
import { type CommandContext, family } from '../core/command.ts';
import { replyModules } from '../core/modules.ts';
import { replyValue } from '../core/reply-values.ts';
import { endTransaction } from '../scripting/transactions.ts';

const NO_PASSWORD_SET = new ReplyError(
  'ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?',
);
const HELLO_NO_AUTH = new ReplyError(
  'NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time',
);
const PROTOVER = new ReplyError('ERR Protocol version is not an integer or out of range');
const NO_PROTO = new ReplyError('NOPROTO unsupported protocol version');
export const BAD_CLIENT_NAME = new ReplyError(
  'ERR Client names cannot contain spaces, newlines or special characters.',
);

/** Returns true if the name is printable ASCII without blanks, so that it cannot break a line of CLIENT LIST. */
export function isClientName(name: string): boolean {
  return /^[!-~]*$/.test(name);
}

// ------------------------------------------------------------------ authentication

function auth(c: CommandContext): void {
  const { argv } = c;
  if (argv.argc > 3) throw SYNTAX_ERROR;
  if (argv.argc === 2) {
    if (c.server.users.default.noPass) throw NO_PASSWORD_SET;
    login(c, 'default', argv.str(1));
  } else login(c, argv.str(1), argv.str(2));
  c.out.ok();
}

function hello(c: CommandContext): void {
  const { argv, client, out, server } = c;
  let version: number = client.resp;
  if (argv.argc > 1) {
    version = argv.int(1);
    if (Number.isNaN(version)) throw PROTOVER;
    if (version !== 2 && version !== 3) throw NO_PROTO;
  }
  let name: string | null = null;
  let userAt = 0;
  for (let i = 2; i < argv.argc; i++) {
    const more = argv.argc - 1 - i;
    if (argv.is(i, 'AUTH') && more >= 2) {
      userAt = i + 1;
      i += 2;
    } else if (argv.is(i, 'SETNAME') && more >= 1) {
      name = argv.str(++i);
      if (!isClientName(name)) throw BAD_CLIENT_NAME;
    } else throw new ReplyError(`ERR Syntax error in HELLO option '${argv.str(i)}'`);
  }
  if (userAt > 0) login(c, argv.str(userAt), argv.str(userAt + 1));
  if (!client.isAuthenticated) throw HELLO_NO_AUTH;
  if (name !== null) client.name = server.connectionMemory.rename(client, client.name, name);
  setProtocol(c, version === 3 ? 3 : 2);
  replyValue(out, {
    server: 'redis',
    version: REDIS_VERSION,
    proto: client.resp,
    id: client.id,
    ...(client.isSentinel
      ? { mode: 'sentinel', modules: [] }
      : { mode: clusterEnabled(server) ? 'cluster' : 'standalone', role: 'master', modules: replyModules }),
  });
}

/** Switches the client's protocol. The reply to the current command already uses the new protocol. */
function setProtocol(c: CommandContext, resp: 2 | 3): void {
  c.client.resp = resp;
  c.out.resp3 = resp === 3;
}

// ------------------------------------------------------------------ the rest

function ping(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.argc > 2) throw wrongArity('ping');
  // Clients use PING to test whether the node is ready, so it fails with the error that their first command would get.
  if (!c.client.isSentinel) c.server.allKeys.mustHaveJoined();
  if (!c.client.isSentinel && c.server.routing?.cluster.status.isRebuilding) throw REBUILDING;
  if (c.client.subscriptions !== null && c.client.resp === 2) {
    // In RESP2, a subscribed client expects every reply in the form of a pub/sub message.
    replyValue(out, ['pong', argv.argc === 1 ? '' : argv.str(1)]);
  } else if (argv.argc === 1) out.simple('PONG');
  else out.bulk(argv.str(1));
}

function echo(c: CommandContext): void {
  const text = c.argv.str(1);
  const ready = c.whole === c.argv ? c.server.roles?.onEcho(c.client, text) : null;
  if (ready) c.defer(ready.then(() => (out) => out.bulk(text)));
  else c.out.bulk(text);
}

function select(c: CommandContext): void {
  const index = integer32(c.argv, 1);
  if (index < 0 || index >= c.keys.databasesByNumber.length) throw DB_RANGE;
  c.client.db = index;
  c.out.ok();
}

function quit(c: CommandContext): void {
  c.out.ok();
  c.server.closeClient(c.client, true);
}

function reset(c: CommandContext): void {
  const { client, server } = c;
  server.monitors.delete(client);
  client.isMonitor = false;
  endTransaction(c);
  server.channels.subscribers.unsubscribeAll(client);
  if (client.tracking !== null) server.tracking.stop(client);
  client.db = 0;
  client.name = server.connectionMemory.rename(client, client.name, '');
  client.noEvict = false;
  client.noTouch = false;
  client.wantsGoodbye = false;
  client.wantsMessageIds = false;
  client.wantsResume = false;
  client.wantsWholeCluster = false;
  client.readsReplicas = false;
  client.replyMode = REPLY_ON;
  server.users.beginAsDefault(client);
  setProtocol(c, 2);
  // The reply is pushed, so that it is sent even if the client had turned replies off.
  server.push(client, (out) => out.simple('RESET'));
}

const ALWAYS = ['noscript', 'loading', 'stale', 'fast', 'no_auth', 'allow_busy'] as const;

export const connectionCommands = family({ group: 'connection', categories: ['connection'], since: '1.0.0' }, [
  {
    name: 'ping',
    arity: -1,
    flags: ['fast'],
    summary: 'Answers PONG, or the message, to show that the connection works.',
    syntax: '[message]',
    tips: ['request_policy:all_shards', 'response_policy:all_succeeded'],
    handler: ping,
  },
  {
    name: 'echo',
    arity: 2,
    flags: ['loading', 'stale', 'fast'],
    summary: 'Answers the message.',
    syntax: 'message',
    handler: echo,
  },
  {
    name: 'hello',
    arity: -1,
    flags: ALWAYS,
    summary: 'Chooses the protocol version, optionally logging in and naming the connection; tells about the server.',
    since: '6.0.0',
    syntax: '[protover [AUTH username password] [SETNAME clientname]]',
    history: [['6.2.0', 'The protocol version may be left out.']],
    secret: (argv, i) => argv.is(i - 1, 'AUTH') || (i > 2 && argv.is(i - 2, 'AUTH')),
    handler: hello,
  },
  {
    name: 'auth',
    arity: -2,
    flags: ALWAYS,
    summary: 'Logs the connection in.',
    complexity: 'O(N) where N is the number of passwords of the user',
    syntax: '[username] password',
    history: [['6.0.0', 'Takes a username.']],
    secret: () => true,
    handler: auth,
  },
  {
    name: 'select',
    arity: 2,
    flags: ['loading', 'stale', 'fast'],
    summary: 'Chooses the database that the connection works on.',
    syntax: 'index',
    handler: select,
  },
  {
    name: 'quit',
    arity: -1,
    flags: ALWAYS,
    summary: 'Closes the connection.',
    handler: quit,
  },
  {
    name: 'reset',
    arity: 1,
    flags: ALWAYS,
    summary: 'Puts the connection back into the state of a new one.',
    since: '6.2.0',
    handler: reset,
  },
]);
