/** Implements the filters of `CLIENT LIST` and `CLIENT KILL`: those of Redis, and those that Valkey has added. */

import { hostAndPort } from '../../base/address.ts';
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import type { Client } from '../../connection/client.ts';
import { integerWithin, isFirstOf } from '../core/args.ts';
import { flagsOf } from '../core/client-line.ts';
import type { CommandContext } from '../core/command.ts';

type Filter = (client: Client) => boolean;

const CLASSES = new Set(['normal', 'master', 'replica', 'pubsub']);

function classArgument(c: CommandContext, i: number): string {
  const given = c.argv.lower(i);
  const name = given === 'slave' ? 'replica' : given;
  if (!CLASSES.has(name)) throw new ReplyError(`ERR Unknown client type '${c.argv.str(i)}'`);
  return name;
}

function integerArgument({ argv }: CommandContext, i: number, name: string): number {
  return integerWithin(argv, i, -Infinity, Infinity, `ERR ${name} is not an integer or out of range`);
}

function millisecondsArgument(c: CommandContext, i: number, name: string): number {
  const seconds = integerArgument(c, i, name);
  if (seconds <= 0) throw new ReplyError(`ERR ${name} should be greater than 0`);
  return seconds * 1000;
}

/**
 * Parses one of the filters that also have a `NOT-` form.
 * @param i the position of the filter's value
 */
function propertyFilter(c: CommandContext, name: string, i: number): Filter {
  const value = c.argv.str(i);
  // An empty value matches no client, not even one without a name.
  const equals = (text: (client: Client) => string | undefined) => (client: Client) =>
    value !== '' && text(client) === value;
  switch (name) {
    case 'id': {
      const id = integerWithin(c.argv, i, 1, Infinity, 'ERR client-id should be greater than 0');
      return (client) => client.id === id;
    }
    case 'type': {
      const type = classArgument(c, i);
      return (client) => type === (client.subscriptions === null ? 'normal' : 'pubsub');
    }
    case 'db': {
      const [db, last] = [integerArgument(c, i, 'DB'), c.keys.databasesByNumber.length - 1];
      if (db < 0 || db > last) throw new ReplyError(`ERR DB number should be between 0 and ${last}`);
      return (client) => client.db === db;
    }
    case 'user':
      if (c.server.users.get(value) === undefined) throw new ReplyError(`ERR No such user '${value}'`);
      return (client) => client.user?.name === value;
    case 'flags': {
      if (!/^[OSMPxbtRBdcuAUreTIiEN]+$/.test(value))
        throw new ReplyError(`ERR Unknown flags found in the provided filter: ${value}`);
      const flags = [...new Set(value)];
      return (client) => flags.every((flag) => flagsOf(client).includes(flag));
    }
    case 'addr':
      return equals((client) => client.connection.remote);
    case 'laddr':
      return equals((client) => client.connection.local);
    case 'ip':
      return equals((client) => hostAndPort(client.connection.remote).host);
    case 'name':
      return equals((client) => client.name);
    case 'lib-name':
      return equals((client) => client.libName);
    case 'lib-ver':
      return equals((client) => client.libVersion);
    default:
      throw SYNTAX_ERROR;
  }
}

function readFilter(c: CommandContext, name: string, i: number): Filter {
  if (name === 'maxage' || name === 'idle') {
    const ms = millisecondsArgument(c, i, name);
    return (client) => c.now - (name === 'idle' ? client.lastMs : client.createdMs) >= ms;
  }
  if (!name.startsWith('not-')) return propertyFilter(c, name, i);
  const filter = propertyFilter(c, name.slice('not-'.length), i);
  return (client) => !filter(client);
}

/** Returns the clients that pass all filters from argument `from` on. Of two filters of a kind, the later counts. */
export function filterClients(
  c: CommandContext,
  skipsSelf: boolean,
  from = 2,
  among = [...c.server.clients.values()],
): Client[] {
  const { argv } = c;
  const filters = new Map<string, Filter>();
  for (let i = from; i < argv.argc; i += 2) {
    if (i + 1 === argv.argc) throw SYNTAX_ERROR;
    const name = argv.lower(i);
    // NOT-ID is an exception, because it is stored under its id. Several of these filters exclude several clients.
    if (name !== 'skipme') filters.set(name === 'not-id' ? String(argv.int(i + 1)) : name, readFilter(c, name, i + 1));
    else skipsSelf = isFirstOf(argv, i + 1, 'YES', 'NO');
  }
  const all = [...filters.values()];
  return among.filter((client) => !(skipsSelf && client === c.client) && all.every((passes) => passes(client)));
}
