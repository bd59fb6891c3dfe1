/**
 * Implements the search commands (`FT.*`). They wait for other nodes and for indexes, so they cannot run inside a
 * transaction or script.
 */
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { Indexer } from '../../search/index/indexer.ts';
import { parseSchema } from '../../search/index/schema.ts';
import type { Server } from '../../services/context.ts';
import { indexId, nameOfId } from '../../services/metadata/index-definitions.ts';
import type { Access, Question } from '../../services/search/messages.ts';
import { noSuchIndex, OLD_RELEASE } from '../../services/search/searches.ts';
import { READ, WRITE } from '../../session/acl-rules.ts';
import type { Database } from '../../store/keyspace/database.ts';
import { informed, replyInformed } from '../core/barrier-replies.ts';
import { whoIs } from '../core/client-line.ts';
import { type CommandContext, family } from '../core/command.ts';
import { replyHits, replyInfo } from './replies.ts';

const MAX_INDEXES = 256;
/** All arguments of one command. */
const MAX_DEFINITION_BYTES = 64 * 1024;
const MAX_REQUEST_BYTES = 1024 * 1024;
/** The option `DD` finds up to FOUND_KEYS keys per search, and deletes DELETED_KEYS keys concurrently. */
const FOUND_KEYS = 20_000;
const DELETED_KEYS = 256;
const COUNT_ALL = ['*', 'LIMIT', '0', '0'];

// libraries compare these texts
const EXISTS = new ReplyError('Index already exists');
const UNKNOWN = new ReplyError('Unknown index name');

const ok = (out: ReplyWriter) => out.ok();

/** Those behind the name of the index. */
function argumentsOf({ argv }: CommandContext, maxBytes: number): string[] {
  let bytes = argv.argc;
  for (let i = 1; i < argv.argc; i++) bytes += argv.len(i);
  if (bytes > maxBytes) throw new ReplyError(`ERR the arguments of this command may have ${maxBytes} bytes`);
  return argv.strings(2);
}

function accessOf({ client, table, argv }: CommandContext, needs: number): Access | null {
  if (client.hasAllRights) return null;
  const command = table.resolve(argv)!;
  const selectors = client.user!.selectors.flatMap((selector, i) => (selector.mayCall(command, argv) ? i : []));
  return { user: client.user!.encode(), selectors, needs };
}

/**
 * Runs `work` on the index that argument 1 names. If the index is unknown, first waits for the peers, because its
 * definition may still be in flight.
 */
function withIndex(
  c: CommandContext,
  missing: ReplyError,
  work: (id: string, indexer: Indexer) => Promise<(out: ReplyWriter) => void>,
): void {
  c.server.allKeys.mustHaveJoined();
  const { indexes } = c.server.searches;
  const id = indexId(c.db, c.argv.str(1));
  const heard = indexes.get(id) === undefined ? informed(c) : null;
  c.defer(
    Promise.resolve(heard).then(() => {
      const indexer = indexes.get(id);
      if (indexer === undefined) throw missing;
      return work(id, indexer);
    }),
  );
}

function create(c: CommandContext): void {
  const { allKeys, routing, searches, keys } = c.server;
  const args = argumentsOf(c, MAX_DEFINITION_BYTES);
  const [id, by] = [indexId(c.db, c.argv.str(1)), whoIs(c.client)];
  // some programs try this before each write
  if (searches.indexes.ids.includes(id)) throw EXISTS;
  parseSchema(args);
  allKeys.mustHaveJoined();
  routing?.cluster.status.mustBeMember();
  const define = async () => {
    const { ids } = searches.indexes;
    if (ids.includes(id)) throw EXISTS;
    if (!keys.areAllUpgraded) throw OLD_RELEASE;
    if (ids.length >= MAX_INDEXES) throw new ReplyError(`ERR there can be at most ${MAX_INDEXES} indexes`);
    await searches.definitions.change(id, JSON.stringify(args), by);
    return ok;
  };
  c.defer(Promise.resolve(informed(c)).then(define));
}

function search(c: CommandContext): void {
  const { searches } = c.server;
  const [args, access] = [argumentsOf(c, MAX_REQUEST_BYTES), accessOf(c, READ)];
  withIndex(c, noSuchIndex(c.argv.str(1)), async (id) => {
    const result = await searches.search({ id, args, access });
    return (out) => replyHits(out, result);
  });
}

function info(c: CommandContext): void {
  const { searches } = c.server;
  const access = accessOf(c, READ);
  withIndex(c, UNKNOWN, async (id, indexer) => {
    const counted = await searches.search({ id, args: COUNT_ALL, access, countsFailures: true });
    return (out) => replyInfo(out, nameOfId(id), indexer, counted);
  });
}

function list(c: CommandContext): void {
  const { db, server } = c;
  server.allKeys.mustHaveJoined();
  replyInformed(c, (out) => {
    const names = server.searches.indexes.namesIn(db).sort();
    out.set(names.length);
    for (const name of names) out.bulk(name);
  });
}

/** Deletes none unless the user may delete all. */
async function deleteDocuments(server: Server, db: Database, id: string, access: Access | null): Promise<void> {
  const { searches, keys } = server;
  const forbidden = access && (await searches.search({ id, args: COUNT_ALL, access: { ...access, isInverted: true } }));
  if (forbidden?.total) throw new ReplyError('NOPERM No permissions to access a key');
  const remove = async ({ key }: { key: string }) => {
    const reply = (await server.ask(Argv.from(['DEL', key]), keys.databasesByNumber.indexOf(db), 2)).latin1Slice();
    if (reply.startsWith('-'))
      throw new ReplyError(`${reply.slice(1, -2)}; the index stays, and some of its keys may be deleted`);
  };
  for (let question: Question = { id, access, args: ['*', 'NOCONTENT', 'LIMIT', '0', String(FOUND_KEYS)] }; ; ) {
    const { hits } = await searches.search(question);
    for (let at = 0; at < hits.length; at += DELETED_KEYS)
      await Promise.all(hits.slice(at, at + DELETED_KEYS).map(remove));
    if (hits.length < FOUND_KEYS) return;
    question = { ...question, after: hits[hits.length - 1].key };
  }
}

function dropindex(c: CommandContext): void {
  const { argv, db, server } = c;
  // redis-py sends an empty argument in place of DD
  const deletes = argv.argc === 3 && argv.len(2) > 0;
  if (argv.argc > 3 || (deletes && argv.lower(2) !== 'dd')) throw SYNTAX_ERROR;
  server.routing?.cluster.status.mustBeMember();
  const [access, by] = [accessOf(c, WRITE), whoIs(c.client)];
  withIndex(c, UNKNOWN, async (id) => {
    if (deletes) await deleteDocuments(server, db, id, access);
    await server.searches.definitions.change(id, null, by);
    return ok;
  });
}

export const searchCommands = family({ group: 'search', categories: ['search'] }, [
  {
    name: 'ft.create',
    arity: -5,
    flags: ['write', 'denyoom', 'noscript', 'no_multi'],
    follows: true,
    summary: 'Defines an index of hashes or JSON documents.',
    since: '8.0.0',
    complexity: 'O(1), and O(N) in the background, where N is the number of keys.',
    syntax: 'index [ON type] [PREFIX count prefix [prefix ...]] [STOPWORDS count [word ...]] SCHEMA field [field ...]',
    handler: create,
  },
  {
    name: 'ft.search',
    arity: -3,
    flags: ['readonly', 'noscript', 'no_multi'],
    follows: true,
    summary: 'Gives the keys of an index that match a query.',
    since: '8.0.0',
    complexity: 'O(N), where N is the number of documents that match the narrowest part of the query.',
    syntax:
      'index query [NOCONTENT] [INKEYS count name [name ...]] [RETURN count field [field ...]] [SORTBY field [ASC | DESC]] [LIMIT offset count] [TIMEOUT milliseconds] [PARAMS count name value [name value ...]] [DIALECT dialect]',
    handler: search,
  },
  {
    name: 'ft.info',
    arity: 2,
    flags: ['readonly', 'noscript', 'no_multi'],
    follows: true,
    summary: 'Gives the definition and the size of an index.',
    since: '8.0.0',
    complexity: 'O(N), where N is the number of documents.',
    syntax: 'index',
    handler: info,
  },
  {
    name: 'ft._list',
    arity: 1,
    flags: ['readonly'],
    summary: 'Gives the names of the indexes of the database.',
    since: '8.0.0',
    complexity: 'O(N), where N is the number of indexes.',
    syntax: '',
    handler: list,
  },
  {
    name: 'ft.dropindex',
    arity: -2,
    flags: ['write', 'noscript', 'no_multi'],
    categories: ['search', 'dangerous'],
    follows: true,
    summary: 'Deletes an index, and with DD its keys.',
    since: '8.0.0',
    complexity: 'O(1); with DD O(N), where N is the number of documents.',
    syntax: 'index [DD]',
    handler: dropindex,
  },
]);
