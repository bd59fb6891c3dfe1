/**
 * The table of the search commands (`FT.*`). They wait for other nodes and for indexes, so they cannot run inside a
 * transaction or script.
 */
import { family, RW_DELETE } from '../core/command.ts';
import { containerAlone } from '../core/help.ts';
import { aliasadd, aliasdel, aliaslist, aliasupdate, alter, create, dropindex, list } from './definitions.ts';
import { DELETE_DOCUMENT, deleteDocument } from './documents.ts';
import { aggregate, cursorDel, cursorRead, info, search, tagvals } from './queries.ts';

const READS = { flags: ['readonly', 'noscript', 'no_multi'], follows: true, since: '8.0.0' } as const;
const WRITES = { ...READS, flags: ['write', 'noscript', 'no_multi'] } as const;
const CREATES = { ...READS, flags: ['write', 'denyoom', 'noscript', 'no_multi'] } as const;
const OF_CURSOR = { ...READS, group: 'search', categories: ['search'], complexity: 'O(1)' } as const;
const PER_MATCH = 'O(N), where N is the number of documents that match the narrowest part of the query.';

export const searchCommands = family({ group: 'search', categories: ['search'], since: '8.0.0' }, [
  {
    ...CREATES,
    name: 'ft.create',
    arity: -5,
    summary: 'Defines an index of hashes or JSON documents.',
    complexity: 'O(1), and O(N) in the background, where N is the number of keys.',
    syntax:
      'index [ON type] [PREFIX count prefix [prefix ...]] [FILTER filter] [LANGUAGE language] [SCORE score] [STOPWORDS count [word ...]] SCHEMA field [field ...]',
    handler: create,
  },
  {
    ...CREATES,
    name: 'ft.alter',
    arity: -6,
    summary: 'Adds fields to an index.',
    complexity: 'O(1), and O(N) in the background, where N is the number of keys.',
    syntax: 'index SCHEMA ADD field [field ...]',
    handler: alter,
  },
  {
    ...READS,
    name: 'ft.search',
    arity: -3,
    summary: 'Gives the keys of an index that match a query.',
    complexity: PER_MATCH,
    syntax:
      'index query [NOCONTENT] [VERBATIM] [WITHSCORES] [FILTER field min max] [GEOFILTER field lon lat radius unit] [INKEYS count name [name ...]] [RETURN count field [field ...]] [SLOP slop] [INORDER] [LANGUAGE language] [SCORER scorer] [SORTBY field [ASC | DESC]] [LIMIT offset count] [TIMEOUT milliseconds] [PARAMS count name value [name value ...]] [DIALECT dialect]',
    handler: search,
  },
  {
    ...READS,
    name: 'ft.aggregate',
    arity: -3,
    summary: 'Groups, transforms and sorts the matches of a query.',
    complexity: PER_MATCH,
    syntax:
      'index query [VERBATIM] [ADDSCORES] [SCORER scorer] [LOAD count field [field ...]] [GROUPBY count [property ...]] [REDUCE function count [argument ...]] [APPLY expression AS name] [FILTER expression] [SORTBY count property [property ...]] [LIMIT offset count] [WITHCURSOR [COUNT count] [MAXIDLE milliseconds]] [TIMEOUT milliseconds] [PARAMS count name value [name value ...]] [DIALECT dialect]',
    handler: aggregate,
  },
  {
    ...READS,
    name: 'ft.cursor',
    arity: -2,
    summary: 'Reads and deletes the cursors of aggregations.',
    complexity: 'Depends on subcommand.',
    handler: containerAlone,
    subcommands: [
      {
        ...OF_CURSOR,
        name: 'read',
        arity: -4,
        summary: 'Gives the next rows of a cursor.',
        complexity: 'O(N), where N is the number of rows.',
        syntax: 'index cursor [COUNT count]',
        handler: cursorRead,
      },
      { ...OF_CURSOR, name: 'del', arity: 4, summary: 'Deletes a cursor.', syntax: 'index cursor', handler: cursorDel },
    ],
  },
  {
    ...READS,
    name: 'ft.tagvals',
    arity: 3,
    categories: ['search', 'dangerous'],
    summary: 'Gives the distinct tags of a field.',
    complexity: 'O(N), where N is the number of tags.',
    syntax: 'index field',
    handler: tagvals,
  },
  {
    ...READS,
    name: 'ft.info',
    arity: 2,
    summary: 'Gives the definition and the size of an index.',
    complexity: 'O(1); O(N) for a user who may not read all keys, where N is the number of documents.',
    syntax: 'index',
    handler: info,
  },
  {
    name: 'ft._list',
    arity: 1,
    flags: ['readonly'],
    summary: 'Gives the names of the indexes of the database.',
    complexity: 'O(N), where N is the number of indexes.',
    handler: list,
  },
  {
    ...WRITES,
    name: 'ft.dropindex',
    arity: -2,
    categories: ['search', 'dangerous'],
    summary: 'Deletes an index, and with DD its keys.',
    complexity: 'O(1); with DD O(N), where N is the number of documents.',
    syntax: 'index [DD]',
    handler: dropindex,
  },
  {
    name: DELETE_DOCUMENT,
    internal: 'del',
    arity: 3,
    flags: ['write', 'skip_monitor', 'skip_slowlog'],
    categories: [],
    keys: RW_DELETE,
    summary: 'Deletes a key if it belongs to an index.',
    complexity: 'O(N), where N is the size of the key.',
    syntax: 'key definition',
    handler: deleteDocument,
  },
  {
    ...CREATES,
    name: 'ft.aliasadd',
    arity: 3,
    summary: 'Gives an index another name.',
    syntax: 'alias index',
    handler: aliasadd,
  },
  {
    ...CREATES,
    name: 'ft.aliasupdate',
    arity: 3,
    summary: 'Points an alias at an index, even if it has named another one.',
    syntax: 'alias index',
    handler: aliasupdate,
  },
  {
    ...WRITES,
    name: 'ft.aliasdel',
    arity: 2,
    summary: 'Deletes an alias.',
    syntax: 'alias',
    handler: aliasdel,
  },
  {
    ...READS,
    name: 'ft.aliaslist',
    arity: 2,
    since: '8.10.0',
    summary: 'Gives the aliases of an index.',
    complexity: 'O(N), where N is the number of aliases.',
    syntax: 'index',
    handler: aliaslist,
  },
]);
