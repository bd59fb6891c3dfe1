/** Implements `CLIENT`, which shows and controls the server's connections. */
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { type Client, REPLY_OFF, REPLY_ON, REPLY_SKIP_NEXT } from '../../connection/client.ts';
import { integer, isFirstOf, timeoutArgument, wrongArguments } from '../core/args.ts';
import { describeClient } from '../core/client-line.ts';
import { type CommandContext, type CommandSpec, withDefaults } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { filterClients } from './client-filters.ts';
import { BAD_CLIENT_NAME, isClientName } from './connection.ts';
import { caching, getRedirect, tracking, trackingInfo } from './tracking.ts';

const NO_SUCH_CLIENT = new ReplyError('ERR No such client');
const BAD_ID = new ReplyError('ERR Invalid client ID');
const PAUSE_MODE = new ReplyError('ERR CLIENT PAUSE mode must be WRITE or ALL');
const UNBLOCK_REASON = new ReplyError('ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR');

// ------------------------------------------------------------------ describing clients

function list(c: CommandContext): void {
  c.out.verbatim(
    listed(c)
      .map((client) => `${describeClient(c, client)}\n`)
      .join(''),
  );
}

function listed(c: CommandContext): Client[] {
  const { argv, server } = c;
  if (argv.argc < 4 || !argv.is(2, 'ID')) return filterClients(c, false);
  // The clients are listed in the order in which their ids are given. Other filters may follow the ids.
  const ids: number[] = [];
  let i = 3;
  for (; i < argv.argc && !Number.isNaN(argv.int(i)); i++) ids.push(argv.int(i));
  if (ids.length === 0 || i === argv.argc - 1) throw BAD_ID;
  return filterClients(
    c,
    false,
    i,
    ids.flatMap((id) => server.clients.get(id) ?? []),
  );
}

function info(c: CommandContext): void {
  c.out.verbatim(`${describeClient(c, c.client)}\n`);
}

// ------------------------------------------------------------------ KILL

function kill(c: CommandContext): void {
  const { argv, out, server } = c;
  const isOldForm = argv.argc === 3;
  const chosen = isOldForm
    ? [...server.clients.values()].filter((client) => client.connection.remote === argv.str(2)).slice(0, 1)
    : filterClients(c, true);
  // A client that kills itself still gets the reply.
  for (const client of chosen) server.closeClient(client, client === c.client);
  if (!isOldForm) out.int(chosen.length);
  else if (chosen.length === 0) throw NO_SUCH_CLIENT;
  else out.ok();
}

// ------------------------------------------------------------------ the client's own settings

function id(c: CommandContext): void {
  c.out.int(c.client.id);
}

function getname(c: CommandContext): void {
  if (c.client.name === '') c.out.nil();
  else c.out.bulk(c.client.name);
}

function setname(c: CommandContext): void {
  const name = c.argv.str(2);
  if (!isClientName(name)) throw BAD_CLIENT_NAME;
  c.client.name = c.server.connectionMemory.rename(c.client, c.client.name, name);
  c.out.ok();
}

function setinfo(c: CommandContext): void {
  const { argv, client } = c;
  const attribute = argv.lower(2);
  const value = argv.str(3);
  if (attribute !== 'lib-name' && attribute !== 'lib-ver') {
    throw new ReplyError(`ERR Unrecognized option '${argv.str(2)}'`);
  }
  if (!isClientName(value)) {
    throw new ReplyError(`ERR ${attribute} cannot contain spaces, newlines or special characters.`);
  }
  const field = attribute === 'lib-name' ? 'libName' : 'libVersion';
  client[field] = c.server.connectionMemory.rename(client, client[field], value);
  c.out.ok();
}

/** Records the capabilities that a client announces. Unknown ones are ignored, as in Valkey. */
function capa({ argv, client, out }: CommandContext): void {
  for (let i = 2; i < argv.argc; i++) {
    if (argv.is(i, 'GOODBYE')) client.wantsGoodbye = true;
    else if (argv.is(i, 'MESSAGE-IDS')) client.wantsMessageIds = true;
    else if (argv.is(i, 'RESUME')) client.wantsResume = true;
    else if (argv.is(i, 'WHOLE-CLUSTER')) client.wantsWholeCluster = true;
  }
  out.ok();
}

function noEvict(c: CommandContext): void {
  c.client.noEvict = isFirstOf(c.argv, 2, 'ON', 'OFF');
  c.out.ok();
}

function noTouch(c: CommandContext): void {
  c.client.noTouch = isFirstOf(c.argv, 2, 'ON', 'OFF');
  c.out.ok();
}

function reply(c: CommandContext): void {
  const { argv, client } = c;
  if (argv.is(2, 'ON')) {
    client.replyMode = REPLY_ON;
    // The reply is pushed, because `c.out` is discarded if replies were off when the command began.
    c.server.push(client, (out) => out.ok());
  } else if (argv.is(2, 'OFF')) client.replyMode = REPLY_OFF;
  else if (argv.is(2, 'SKIP')) {
    if (client.replyMode !== REPLY_OFF) client.replyMode = REPLY_SKIP_NEXT;
  } else throw SYNTAX_ERROR;
  // Commands will run without a reply, so a goodbye would no longer be true.
  if (client.replyMode !== REPLY_ON) client.wantsGoodbye = false;
}

// ------------------------------------------------------------------ other clients

function pause(c: CommandContext): void {
  const { argv, server } = c;
  if (argv.argc > 4) throw wrongArguments(c);
  const writesOnly = argv.argc === 4 && argv.is(3, 'WRITE');
  if (argv.argc === 4 && !writesOnly && !argv.is(3, 'ALL')) throw PAUSE_MODE;
  const ms = timeoutArgument(argv, 2);
  server.clientPause.pause(c.now + ms, writesOnly);
  c.out.ok();
}

function unpause(c: CommandContext): void {
  c.server.clientPause.pause(0, false);
  c.out.ok();
}

function unblock(c: CommandContext): void {
  const { argv } = c;
  if (argv.argc > 4) throw wrongArguments(c);
  if (argv.argc === 4 && !argv.is(3, 'TIMEOUT') && !argv.is(3, 'ERROR')) throw UNBLOCK_REASON;
  const client = c.server.clients.get(integer(argv, 2));
  const withError = argv.argc === 4 && argv.is(3, 'ERROR');
  const unblocked = client !== undefined && c.server.unblock(client, withError);
  if (typeof unblocked === 'boolean') c.out.int(unblocked ? 1 : 0);
  else c.defer(unblocked.then((isSo) => (out) => out.int(isSo ? 1 : 0)));
}

// ------------------------------------------------------------------ the table's part

const OWN = ['noscript', 'loading', 'stale'] as const;
const ADMIN = ['admin', 'noscript', 'loading', 'stale'] as const;

const sub = withDefaults({ group: 'connection', categories: ['connection'], flags: OWN });

const PER_CLIENT = { complexity: 'O(N) where N is the number of client connections' };

export const clientCommands: CommandSpec[] = [
  container('client', 'connection', '2.4.0', 'Looks at connections and steers them.', [
    sub({
      name: 'caching',
      arity: 3,
      since: '6.0.0',
      syntax: '<YES | NO>',
      summary: 'Says whether the keys of the next command are to be tracked.',
      handler: caching,
    }),
    sub({
      name: 'capa',
      needsNoRight: true,
      arity: -3,
      since: '8.0.0',
      syntax: 'capability [capability ...]',
      summary:
        'Announces what the client can do. The words `goodbye` and `message-ids` ask for further pushes, and `whole-cluster` for the keys and subscribers of all nodes, without `MOVED`. Every user may run it.',
      handler: capa,
    }),
    sub({
      name: 'getname',
      arity: 2,
      since: '2.6.9',
      summary: "Gives the connection's name.",
      handler: getname,
    }),
    sub({
      name: 'getredir',
      arity: 2,
      since: '6.0.0',
      summary: 'Gives the connection that invalidation messages go to.',
      handler: getRedirect,
    }),
    helpCommand('connection', '5.0.0', ['connection']),
    sub({ name: 'id', arity: 2, since: '5.0.0', summary: "Gives the connection's number.", handler: id }),
    sub({
      name: 'info',
      arity: 2,
      since: '6.2.0',
      summary: 'Describes this connection.',
      handler: info,
      tips: ['nondeterministic_output'],
    }),
    sub({
      name: 'kill',
      arity: -3,
      flags: ADMIN,
      since: '2.4.0',
      syntax:
        '<ip:port | <[ID client-id] | [TYPE <NORMAL | MASTER | SLAVE | REPLICA | PUBSUB>] | [USER username] | [ADDR ip:port] | [LADDR ip:port] | [SKIPME yes/no] | [MAXAGE seconds]> [...]>',
      summary: 'Closes connections, by address or by any of several properties.',
      handler: kill,
      ...PER_CLIENT,
    }),
    sub({
      name: 'list',
      arity: -2,
      flags: ADMIN,
      since: '2.4.0',
      syntax: '[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]]',
      summary: 'Describes all connections, or some.',
      handler: list,
      ...PER_CLIENT,
      tips: ['nondeterministic_output'],
    }),
    sub({
      name: 'no-evict',
      arity: 3,
      flags: ADMIN,
      since: '7.0.0',
      syntax: '<ON | OFF>',
      summary: 'Keeps this connection when memory for clients runs short.',
      handler: noEvict,
    }),
    sub({
      name: 'no-touch',
      arity: 3,
      since: '7.2.0',
      syntax: '<ON | OFF>',
      summary: 'Lets this connection read keys without making them look used.',
      handler: noTouch,
    }),
    sub({
      name: 'pause',
      arity: -3,
      flags: ADMIN,
      since: '2.9.50',
      syntax: 'timeout [WRITE | ALL]',
      summary: 'Holds back all commands, or all writes, for some milliseconds.',
      handler: pause,
      history: [['6.2.0', 'Writes alone can be held back.']],
    }),
    sub({
      name: 'reply',
      arity: 3,
      since: '3.2.0',
      syntax: '<ON | OFF | SKIP>',
      summary: 'Chooses whether this connection gets replies.',
      handler: reply,
    }),
    sub({
      name: 'setinfo',
      arity: 4,
      since: '7.2.0',
      syntax: '<LIB-NAME libname | LIB-VER libver>',
      summary: "Notes the client library's name or version.",
      handler: setinfo,
      tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
    }),
    sub({
      name: 'setname',
      arity: 3,
      since: '2.6.9',
      syntax: 'connection-name',
      summary: 'Names this connection.',
      handler: setname,
      tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
    }),
    sub({
      name: 'tracking',
      arity: -3,
      since: '6.0.0',
      syntax: '<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]',
      summary: 'Has this connection, or another one, told of changes to keys that it has read.',
      handler: tracking,
      complexity: 'O(1). Some options may introduce additional complexity.',
    }),
    sub({
      name: 'trackinginfo',
      arity: 2,
      since: '6.2.0',
      summary: 'Tells how client-side caching is set for this connection.',
      handler: trackingInfo,
    }),
    sub({
      name: 'unblock',
      arity: -3,
      flags: ADMIN,
      since: '5.0.0',
      syntax: 'client-id [TIMEOUT | ERROR]',
      summary: 'Ends the wait of another connection in a blocking command.',
      handler: unblock,
      complexity: 'O(log N) where N is the number of client connections',
    }),
    sub({
      name: 'unpause',
      arity: 2,
      flags: ADMIN,
      since: '6.2.0',
      summary: 'Ends a pause.',
      handler: unpause,
      complexity: 'O(N) Where N is the number of paused clients',
    }),
  ]),
];
