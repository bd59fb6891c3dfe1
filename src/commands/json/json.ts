/** The table entries of the JSON commands. `since` refers to versions of the RedisJSON module. */
import { family, keyAt, RO_ACCESS, RW_ACCESS_DELETE, RW_ACCESS_UPDATE, RW_DELETE, RW_UPDATE } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { jsonArrAppend, jsonArrInsert, jsonArrPop, jsonArrTrim } from './arrays.ts';
import { jsonGet, jsonMget } from './get.ts';
import { jsonArrIndex, jsonDebugMemory, jsonObjKeys, jsonResp, jsonType, lengthCommand } from './inspect.ts';
import { jsonMerge } from './merge.ts';
import { jsonStrAppend, jsonToggle, numberCommand } from './scalars.ts';
import { jsonClear, jsonDel, jsonMset, jsonSet } from './set.ts';

const since = '1.0.0';
const READS = { since, flags: ['readonly'], keys: RO_ACCESS } as const;
const GROWS = { since, flags: ['write', 'denyoom'], keys: RW_UPDATE } as const;
const CHANGES = { since, flags: ['write', 'denyoom'], keys: RW_ACCESS_UPDATE } as const;
const SHRINKS = { since, flags: ['write'], keys: RW_DELETE } as const;

const BY_MATCH = 'O(log(N)) for each match, where N is the size of the document.';
const BY_SIZE = 'O(N) where N is the size of the values.';
const INSPECTS = { ...READS, arity: -2, syntax: 'key [path]' } as const;
const CALCULATES = { ...CHANGES, arity: 4, complexity: BY_MATCH, syntax: 'key path value' } as const;
const REMOVES = { ...SHRINKS, arity: -2, syntax: 'key [path]' } as const;

export const jsonCommands = family({ group: 'json', categories: ['json'], complexity: BY_SIZE }, [
  {
    name: 'json.set',
    arity: -4,
    ...GROWS,
    summary: 'Sets a document, or the values at a path.',
    syntax: 'key path value [NX | XX]',
    handler: jsonSet,
  },
  {
    name: 'json.get',
    arity: -2,
    ...READS,
    summary: 'Gives a document, or the values at paths, as text.',
    syntax: 'key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]]',
    handler: jsonGet,
  },
  {
    name: 'json.mset',
    arity: -4,
    ...GROWS,
    since: '2.6.0',
    keys: [{ flags: ['RW', 'update'], begin: 1, range: { last: -1, step: 3 } }],
    summary: 'Sets values in several documents: all of them, or none.',
    syntax: 'key path value [key path value ...]',
    handler: jsonMset,
  },
  {
    name: 'json.mget',
    arity: -3,
    ...READS,
    keys: [{ flags: ['RO', 'access'], begin: 1, range: { last: -2, step: 1 } }],
    summary: 'Gives the values at one path in several documents.',
    syntax: 'key [key ...] path',
    handler: jsonMget,
  },
  {
    name: 'json.merge',
    arity: 4,
    ...GROWS,
    since: '2.6.0',
    summary: 'Applies a merge patch to the values at a path.',
    syntax: 'key path value',
    handler: jsonMerge,
  },
  {
    ...REMOVES,
    name: 'json.del',
    summary: 'Removes a document, or the values at a path.',
    handler: jsonDel,
  },
  {
    ...REMOVES,
    name: 'json.forget',
    summary: 'The same as JSON.DEL.',
    handler: jsonDel,
  },
  {
    ...REMOVES,
    name: 'json.clear',
    since: '2.0.0',
    summary: 'Empties objects and arrays, and sets numbers to 0.',
    handler: jsonClear,
  },
  {
    ...INSPECTS,
    name: 'json.type',
    summary: 'Gives the types of the values at a path.',
    complexity: BY_MATCH,
    handler: jsonType,
  },
  {
    name: 'json.toggle',
    arity: -2,
    ...CHANGES,
    since: '2.0.0',
    summary: 'Turns true into false, and false into true.',
    complexity: BY_MATCH,
    syntax: 'key [path]',
    handler: jsonToggle,
  },
  {
    ...CALCULATES,
    name: 'json.numincrby',
    summary: 'Adds to the numbers at a path.',
    handler: numberCommand('+'),
  },
  {
    ...CALCULATES,
    name: 'json.nummultby',
    summary: 'Multiplies the numbers at a path.',
    handler: numberCommand('*'),
  },
  {
    ...CALCULATES,
    name: 'json.numpowby',
    summary: 'Raises the numbers at a path to a power.',
    handler: numberCommand('**'),
  },
  {
    name: 'json.strappend',
    arity: -3,
    ...GROWS,
    summary: 'Appends to the strings at a path.',
    syntax: 'key [path] value',
    handler: jsonStrAppend,
  },
  {
    ...INSPECTS,
    name: 'json.strlen',
    summary: 'Gives the lengths of the strings at a path, in bytes.',
    handler: lengthCommand('string'),
  },
  {
    name: 'json.arrappend',
    arity: -3,
    ...GROWS,
    summary: 'Adds elements at the end of the arrays at a path.',
    complexity: BY_MATCH,
    syntax: 'key [path] value [value ...]',
    handler: jsonArrAppend,
  },
  {
    name: 'json.arrinsert',
    arity: -5,
    ...GROWS,
    summary: 'Adds elements before an index of the arrays at a path.',
    complexity: BY_MATCH,
    syntax: 'key path index value [value ...]',
    handler: jsonArrInsert,
  },
  {
    name: 'json.arrindex',
    arity: -4,
    ...READS,
    summary: 'Finds a value in the arrays at a path.',
    syntax: 'key path value [start [stop]]',
    handler: jsonArrIndex,
  },
  {
    ...INSPECTS,
    name: 'json.arrlen',
    summary: 'Gives the lengths of the arrays at a path.',
    complexity: BY_MATCH,
    handler: lengthCommand('array'),
  },
  {
    name: 'json.arrpop',
    arity: -2,
    ...SHRINKS,
    keys: RW_ACCESS_DELETE,
    summary: 'Takes an element from the arrays at a path.',
    complexity: BY_MATCH,
    syntax: 'key [path [index]]',
    handler: jsonArrPop,
  },
  {
    name: 'json.arrtrim',
    arity: 5,
    ...SHRINKS,
    summary: 'Keeps a range of the arrays at a path.',
    syntax: 'key path start stop',
    handler: jsonArrTrim,
  },
  {
    ...INSPECTS,
    name: 'json.objkeys',
    summary: 'Gives the names of the members of the objects at a path.',
    handler: jsonObjKeys,
  },
  {
    ...INSPECTS,
    name: 'json.objlen',
    summary: 'Counts the members of the objects at a path.',
    handler: lengthCommand('object'),
  },
  {
    ...INSPECTS,
    name: 'json.resp',
    summary: 'Gives the values at a path as nested replies.',
    handler: jsonResp,
  },
  container('json.debug', 'json', since, 'Facts about how documents are stored.', [
    helpCommand('json', since, ['json']),
    {
      name: 'memory',
      group: 'json',
      arity: -3,
      ...READS,
      categories: ['json'],
      keys: [keyAt(2, 'RO')],
      summary: 'Gives the bytes that a document takes, or the values at a path.',
      complexity: BY_SIZE,
      syntax: 'key [path]',
      handler: jsonDebugMemory,
    },
  ]),
]);
