/** Implements the commands that create, change and drop search indexes and their aliases. */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { WRITE } from '../../connection/acl-rules.ts';
import { Arguments, notBuilt } from '../../search/core/arguments.ts';
import { bytesOfSchema, checkLanguage, type Definition, parseSchema } from '../../search/index/schema.ts';
import type { Server } from '../../services/context.ts';
import { bytesOfEntry, indexId, nameOfId } from '../../services/metadata/index-definitions.ts';
import { subjectOf } from '../../services/metadata/repeated-changes.ts';
import { informed } from '../core/barrier-replies.ts';
import { whoIs } from '../core/client-line.ts';
import type { CommandContext } from '../core/command.ts';
import { type BegunChange, deferChange, readyToChange, replyWithDefinitions } from '../core/definition-changes.ts';
import { setOf } from '../core/reply-values.ts';
import { accessOf, argumentsOf, UNKNOWN_INDEX, withIndex } from './context.ts';
import { deleteDocuments } from './documents.ts';

export const MAX_INDEXES = 200_000;
export const MAX_ALIASES = 200_000;
/** The limit for the arguments of one command, and for the fields that `FT.ALTER` adds to an index in all. */
export const MAX_DEFINITION_BYTES = 64 * 1024;

// Libraries compare these texts. Redis has the capital letter only in the error of FT.DROPINDEX.
const EXISTS = new ReplyError('Index already exists');
const NOTHING_TO_DROP = new ReplyError('Unknown Index name');
const ALIAS_EXISTS = new ReplyError('Alias already exists');
const NO_SUCH_ALIAS = new ReplyError('Alias does not exist');
const NO_TARGET = new ReplyError('Unknown index name (or name is an alias itself)');
const NAME_OF_INDEX = new ReplyError('Alias conflicts with an existing index name');

/** Throws if the definitions would grow beyond their memory. Those that other nodes send are never refused. */
function mustHaveRoom({ searches: { definitions, indexes } }: Server, id: string, value: Definition | string): void {
  const bytesOf = (one: Definition | string | null) =>
    bytesOfEntry(id, JSON.stringify(one)) + (Array.isArray(one) ? bytesOfSchema(parseSchema(one)) : 0);
  const old = indexes.resolve(id) === null ? null : definitions.map.entries.get(id)!.value!;
  indexes.definitionMemory.mustFit(bytesOf(value) - (old === null ? 0 : bytesOf(JSON.parse(old))));
}

/** Defines or drops indexes and aliases on this node, and begins to save that. */
function define({ searches }: Server, by: string, ids: readonly string[], value: string | null): BegunChange {
  const saved = Promise.all(ids.map((id) => searches.definitions.change(id, value, by)));
  return { subjects: ids.map((id) => subjectOf('index', id)), reply: null, saved };
}

function readyToDefine(c: CommandContext): Promise<void> | null {
  c.server.allKeys.mustHaveJoined();
  c.server.routing?.cluster.status.mustBeMember();
  return readyToChange(c);
}

/**
 * Changes a definition, after this node has heard of the changes that were made at its peers.
 * @param decide returns the new definition, the name of an alias's index, or null to delete; it may throw
 */
function change(
  c: CommandContext,
  decide: () => [id: string, value: Definition | string | null],
  ready = readyToDefine(c),
): void {
  const { server } = c;
  const by = whoIs(c.client);
  deferChange(c, c.db.index, ready, () => {
    const [id, value] = decide();
    if (value !== null) mustHaveRoom(server, id, value);
    return define(server, by, [id], value === null ? null : JSON.stringify(value));
  });
}

export function create(c: CommandContext): void {
  const {
    searches: { indexes },
    definitionQuorum: quorum,
  } = c.server;
  const args = argumentsOf(c, MAX_DEFINITION_BYTES);
  const id = indexId(c.db, c.argv.str(1));
  const exists = () => indexes.resolve(id) !== null;
  const decide = (): [string, Definition] => {
    if (exists()) throw EXISTS;
    const { language } = parseSchema(args);
    if (language !== null) checkLanguage(language);
    if (indexes.size >= MAX_INDEXES) throw new ReplyError(`ERR there can be at most ${MAX_INDEXES} indexes`);
    return [id, args];
  };
  // Some programs try to create their index before each write, so the refusal waits for no more than a read quorum.
  if (exists())
    change(c, decide, quorum.confirmRead()?.then(() => (exists() ? undefined : quorum.confirmWrite())) ?? null);
  else change(c, decide);
}

export function alter(c: CommandContext): void {
  const { server } = c;
  const { indexes, definitions } = server.searches;
  const list = argumentsOf(c, MAX_DEFINITION_BYTES);
  const args = new Arguments(list);
  if (args.take('SKIPINITIALSCAN')) throw notBuilt('the option SKIPINITIALSCAN of FT.ALTER');
  if (!args.take('SCHEMA') || !args.take('ADD')) throw new ReplyError('ERR FT.ALTER needs SCHEMA ADD and then fields');
  const named = indexId(c.db, c.argv.str(1));
  change(c, () => {
    const id = indexes.resolve(named);
    if (id === null) throw UNKNOWN_INDEX;
    const definition: Definition = [...JSON.parse(definitions.map.entries.get(id)!.value!), list.slice(2)];
    if (definition.filter(Array.isArray).join().length > MAX_DEFINITION_BYTES)
      throw new ReplyError(`ERR the fields that are added to an index may have ${MAX_DEFINITION_BYTES} bytes in all`);
    parseSchema(definition);
    return [id, definition];
  });
}

function setAlias(c: CommandContext, mayExist: boolean): void {
  const { server } = c;
  const { indexes } = server.searches;
  const [name] = argumentsOf(c, MAX_DEFINITION_BYTES);
  const [id, target] = [indexId(c.db, c.argv.str(1)), indexId(c.db, name)];
  change(c, () => {
    const present = indexes.resolve(id);
    if (indexes.resolve(target) !== target) throw NO_TARGET;
    if (present === id) throw NAME_OF_INDEX;
    if (present !== null && !mayExist) throw ALIAS_EXISTS;
    if (!indexes.aliases.has(id) && indexes.aliases.size >= MAX_ALIASES)
      throw new ReplyError(`ERR there can be at most ${MAX_ALIASES} aliases`);
    return [id, name];
  });
}

export const aliasadd = (c: CommandContext) => setAlias(c, false);
export const aliasupdate = (c: CommandContext) => setAlias(c, true);

export function aliasdel(c: CommandContext): void {
  const { indexes } = c.server.searches;
  const id = indexId(c.db, c.argv.str(1));
  change(c, () => {
    if (!indexes.aliases.has(id)) throw NO_SUCH_ALIAS;
    return [id, null];
  });
}

export function aliaslist(c: CommandContext): void {
  const { indexes } = c.server.searches;
  withIndex(c, c.argv.str(1), UNKNOWN_INDEX, (id) => setOf(indexes.aliasesOf(id).map(nameOfId).sort()), false);
}

export function list(c: CommandContext): void {
  const { db, server } = c;
  server.allKeys.mustHaveJoined();
  replyWithDefinitions(c, (out) => setOf(server.searches.indexes.namesIn(db).sort())(out));
}

export function dropindex(c: CommandContext): void {
  const { argv, db, server } = c;
  const { indexes } = server.searches;
  // redis-py sends an empty argument in place of DD.
  const deletes = argv.argc === 3 && argv.len(2) > 0;
  if (argv.argc > 3 || (deletes && argv.lower(2) !== 'dd')) throw SYNTAX_ERROR;
  server.routing?.cluster.status.mustBeMember();
  const [access, by] = [accessOf(c, WRITE), whoIs(c.client)];
  server.allKeys.mustHaveAllKeys();
  const named = indexId(db, argv.str(1));
  let id = indexes.resolve(named);
  const prepare = async () => {
    // The definition of an unknown index may still be in flight.
    if (id === null) await informed(c);
    await server.definitionQuorum.confirmWrite();
    id = indexes.resolve(named);
    if (id === null) throw NOTHING_TO_DROP;
    if (deletes) await deleteDocuments(server, db, id, access);
  };
  deferChange(c, db.index, prepare(), () => define(server, by, [...indexes.aliasesOf(id!), id!], null));
}
