/**
 * Implements the commands on keys of any type, such as EXISTS, DEL, RENAME and MOVE
 * (https://redis.io/docs/latest/commands/?group=generic).
 */

import { DB_RANGE, NO_SUCH_KEY, OwnError, ReplyError, RetryableError, SYNTAX_ERROR } from '../../base/errors.ts';
import { NONE, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { WHOLE_KEYS } from '../../store/keyspace/command-scope.ts';
import type { Database } from '../../store/keyspace/database.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { byLeaves } from '../collections/by-leaves.ts';
import { encodingOf } from '../collections/encodings.ts';
import { integer32, integerFrom } from '../core/args.ts';
import { whoIs } from '../core/client-line.ts';
import { type CommandContext, family, type KeySpec, keyAt, RO, RW_ACCESS_UPDATE } from '../core/command.ts';
import { container, helpCommand, replyHelp } from '../core/help.ts';
import type { CommandTable } from '../core/table.ts';
import { needKeys } from '../scripting/transactions.ts';
import { isListed, listSize } from './listed-keys.ts';

const KEYS_RO: KeySpec[] = [{ flags: ['RO'], begin: 1, range: { last: -1, step: 1 } }];
const SUM_TIPS = ['request_policy:multi_shard', 'response_policy:agg_sum'];

/** Redis's UNLINK frees keys with more entries than this in the background, and counts them in INFO. */
const LAZY_ENTRIES = 64;

function del(c: CommandContext): void {
  const { argv, keys, db } = c;
  const { buf, offsets } = argv;
  // A deletion needs all items of a collection in memory if it may be undone, or if it records the items' increments.
  if (keys.undoLog.isRecording || keys.writesChanges) keys.scope.leafUse = WHOLE_KEYS;
  // The later keys are looked up first, because no lookup may throw MISS once a key has been removed.
  for (let i = 2; i < argv.argc; i++)
    if (keys.peekRecord(db, buf, offsets[2 * i], offsets[2 * i + 1]) === 0) keys.objectOf(db, argv.str(i), c.slot(i));
  let n = 0;
  for (let i = 1; i < argv.argc; i++) {
    const address = keys.peekRecord(db, buf, offsets[2 * i], offsets[2 * i + 1]);
    let entries = address !== NOT_PACKED && keys.packed.isCollection(address) ? keys.packed.itemCount(address) : 0;
    if (address === NOT_PACKED || !(keys.writer.removeRecord(db, address) || keys.packedDeletes.remove(db, address))) {
      const o = keys.peekForWrite(db, argv.str(i), c.slot(i));
      if (o === null) {
        keys.writer.removeHidden(db, keys.scope.lastFound);
        if (c.server.store.damage.wasDiscarded(db, argv, i)) n++;
        continue;
      }
      entries = o.state?.count ?? 0;
      keys.writer.remove(db, o);
    }
    if (entries > LAZY_ENTRIES && argv.is(0, 'UNLINK')) c.server.stats.lazyFreed++;
    if (keys.listener.notify !== null) keys.listener.notify(db, 'del', argv.str(i), 'g');
    n++;
  }
  c.out.int(n);
}

function exists(c: CommandContext): void {
  const { argv, keys, db } = c;
  let n = 0;
  const { buf, offsets } = argv;
  for (let i = 1; i < argv.argc; i++) {
    if (keys.findRecordWithoutUse(db, buf, offsets[2 * i], offsets[2 * i + 1]) !== 0) n++;
    else if (keys.findWithoutUse(db, argv.str(i), c.slot(i)) !== null) n++;
  }
  c.out.int(n);
}

function touch(c: CommandContext): void {
  const { argv, keys, db } = c;
  let n = 0;
  const { buf, offsets } = argv;
  for (let i = 1; i < argv.argc; i++) {
    const address = keys.findRecordWithoutUse(db, buf, offsets[2 * i], offsets[2 * i + 1]);
    if (address !== NOT_PACKED) keys.countRecordUse(address);
    if (address !== NOT_PACKED || keys.find(db, argv.str(i), c.slot(i)) !== null) n++;
  }
  c.out.int(n);
}

function type(c: CommandContext): void {
  const { buf, offsets } = c.argv;
  const address = c.keys.findRecordWithoutUse(c.db, buf, offsets[2], offsets[3]);
  const found =
    address !== NOT_PACKED ? c.keys.packed.type(address) : c.keys.findWithoutUse(c.db, c.argv.str(1), c.slot(1))?.type;
  c.out.simple(TYPE_NAMES[found ?? NONE]);
}

// ---------------------------------------------------------------------- names

/**
 * Returns true if the command is not nested. Only then can it wait for a long copy, because earlier commands of a
 * transaction or script may have run already, and cannot run again.
 */
function isStandaloneCommand(c: CommandContext): boolean {
  return c.whole === c.argv;
}

/** Renames a key. Returns false if the names are the same, or if `onlyNew` is true and the destination exists. */
function rename(c: CommandContext, onlyNew: boolean): boolean {
  const { argv, keys, db } = c;
  const from = argv.str(1);
  const to = argv.str(2);
  const source = keys.peekForWrite(db, from, c.slot(1));
  const target = keys.peekForWrite(db, to, c.slot(2));
  if (source === null) throw NO_SUCH_KEY;
  if (from === to || (onlyNew && target !== null)) return false;
  const [oldType, newType] = [target?.type ?? NONE, source.type];
  keys.wholeKeys.copyTo(source, db, to, c.slot(2), isStandaloneCommand(c));
  keys.writer.remove(db, source);
  // Redis deletes a destination that exists, so the key counts as new.
  if (target !== null) keys.listener.notify?.(db, 'new', to, 'n');
  keys.listener.notify?.(db, 'rename_from', from, 'g');
  keys.listener.notify?.(db, 'rename_to', to, 'g');
  keys.listener.notifyOverwrite(db, to, oldType, newType);
  return true;
}

/** Returns the database whose number is in argument i. */
function databaseArgument(c: CommandContext, i: number): Database {
  const n = integer32(c.argv, i);
  const db = c.keys.databasesByNumber[n];
  if (db === undefined) throw DB_RANGE;
  return db;
}

/** Returns the key positions of COPY. With the option DB, it also records the destination's database in `argv`. */
function keysOfCopy(argv: Argv, table: CommandTable): number[] {
  const positions = [1, 2];
  for (let i = 3; i + 1 < argv.argc; i++) {
    const n = argv.is(i, 'DB') ? argv.int(++i) : -1;
    if (n >= 0 && n < table.databases) argv.keyList = { positions, databaseAt: (at) => (at === 2 ? n : undefined) };
  }
  return positions;
}

function copy(c: CommandContext): void {
  const { argv, keys, db } = c;
  let target = db;
  let replace = false;
  for (let i = 3; i < argv.argc; i++) {
    if (argv.is(i, 'REPLACE')) replace = true;
    else if (argv.is(i, 'DB') && i + 1 < argv.argc) target = databaseArgument(c, ++i);
    else throw SYNTAX_ERROR;
  }
  const from = argv.str(1);
  const to = argv.str(2);
  if (target === db && from === to) throw new ReplyError('ERR source and destination objects are the same');
  const source = keys.peek(db, from, c.slot(1));
  const old = keys.peekForWrite(target, to, c.slot(2));
  if (source === null || (old !== null && !replace)) {
    c.out.int(0);
    return;
  }
  const oldType = old?.type ?? NONE;
  keys.wholeKeys.copyTo(source, target, to, c.slot(2), isStandaloneCommand(c));
  // Redis deletes a destination that exists, so the key counts as new.
  if (old !== null) keys.listener.notify?.(target, 'new', to, 'n');
  keys.listener.notify?.(target, 'copy_to', to, 'g');
  keys.listener.notifyOverwrite(target, to, oldType, source.type);
  c.out.int(1);
}

function move(c: CommandContext): void {
  const { argv, keys, db } = c;
  const target = databaseArgument(c, 2);
  if (target === db) throw new ReplyError('ERR source and destination objects are the same');
  const key = argv.str(1);
  const slot = c.slot(1);
  if (!isStandaloneCommand(c) && !c.server.allKeys.isAlone) needKeys(c, [key], target);
  const source = keys.peekForWrite(db, key, slot);
  const old = keys.peekForWrite(target, key, slot);
  if (source === null || old !== null) {
    c.out.int(0);
    return;
  }
  keys.wholeKeys.copyTo(source, target, key, slot, isStandaloneCommand(c));
  keys.writer.remove(db, source);
  keys.listener.notify?.(db, 'move_from', key, 'g');
  keys.listener.notify?.(target, 'move_to', key, 'g');
  c.out.int(1);
}

function swapdb(c: CommandContext): void {
  const numbers = ['first', 'second'].map((nth, i) => integerFrom(c.argv, 1 + i, -Infinity, `invalid ${nth} DB index`));
  for (const n of numbers) if (n < 0 || n >= c.keys.databasesByNumber.length) throw DB_RANGE;
  if (!c.server.allKeys.isAlone || c.server.sites?.mayExist)
    throw new OwnError(
      'ERR SWAPDB works only on a single node, because the nodes of a cluster or of linked sites can not all swap two databases at the same moment. Have clients SELECT the other database, or MOVE the keys',
    );
  if (numbers[0] !== numbers[1]) c.keys.wholeDatabases.swap(numbers[0], numbers[1]);
  c.out.ok();
}

function dbsize(c: CommandContext): void {
  const { fileError } = c.server.store.damage;
  if (fileError !== null) throw fileError;
  c.keys.requireAllKeys();
  const count = isListed(c) ? listSize(c) : c.server.allKeys.count(c.db, c.client);
  if (typeof count === 'number') c.out.int(count);
  else c.defer(count.then((n) => (out) => out.int(n)));
}

function flushHandler(all: boolean): (c: CommandContext) => void {
  return (c) => {
    const { argv } = c;
    if (argv.argc > 2 || (argv.argc === 2 && !argv.is(1, 'ASYNC') && !argv.is(1, 'SYNC'))) throw SYNTAX_ERROR;
    const databases = all ? c.keys.databases : [c.db];
    // An unused database needs no flush record, unless other nodes or sites may have keys in it.
    const alone = c.server.allKeys.isAlone && !c.server.sites?.mayExist;
    if (!c.server.listChanges.allowsFlush) c.server.allKeys.mustHaveAllKeys();
    c.server.routing?.cluster.status.mustBeMember();
    c.server.allKeys.mustHaveHomesToWrite();
    const { server, client } = c;
    const isUsed = (db: Database) => !isPristine(db) || server.searches.indexes.namesIn(db).length > 0;
    const flush = () => {
      server.tracking.invalidateAll();
      return server.flushes.flush(alone ? databases.filter(isUsed) : databases, whoIs(client));
    };
    const done = server.routing === null || c.keys.groups.isEmpty ? flush() : flushThroughLogs(c, flush);
    if (done === null) c.out.ok();
    else c.defer(done.then(() => (out) => out.ok()));
  };
}

const FLUSH_NOT_ALONE = new OwnError(
  'ERR a cluster with groups of keys can not flush in a transaction or script; send FLUSHDB or FLUSHALL as a command of its own',
);

/** Flushes a cluster with key groups, where the flush must also be an entry in each group's log. */
function flushThroughLogs(
  { server, keys, whole, argv }: CommandContext,
  flush: () => Promise<void> | null,
): Promise<void> {
  const { groups, readGrants } = server.routing!.cluster;
  if (whole !== argv) throw FLUSH_NOT_ALONE;
  const fed = keys.groups.list.find(groups.isFed);
  if (fed !== undefined)
    throw new RetryableError(`READONLY another site owns the group ${fed.name}: flush there (site-owner)`);
  return readGrants.whileWriting(() => groups.flush(flush));
}

function isPristine(db: Database): boolean {
  return db.keys === 0 && db.shards.every((shard) => shard.complete && shard.size === 0);
}

// ---------------------------------------------------------------------- OBJECT

function objectCommand(reply: (c: CommandContext, o: StoredKey) => void): (c: CommandContext) => void {
  return byLeaves((c) => {
    const { keys, db } = c;
    const { buf, offsets } = c.argv;
    const address = keys.findRecordWithoutUse(db, buf, offsets[4], offsets[5]);
    const o =
      address !== NOT_PACKED ? keys.packed.toObject(address) : keys.findWithoutUse(db, c.argv.str(2), c.slot(2));
    if (o === null) c.out.nil();
    else reply(c, o);
  });
}

const OBJECT_HELP = [
  'ENCODING <key>',
  '    Return the kind of internal representation used in order to store the value',
  '    associated with a <key>.',
  'FREQ <key>',
  '    Return the access frequency index of the <key>. The returned integer is',
  '    proportional to the logarithm of the recent access frequency of the key.',
  'IDLETIME <key>',
  '    Return the idle time of the <key>, that is the approximated number of',
  '    seconds elapsed since the last access to the key.',
  'REFCOUNT <key>',
  '    Return the number of references of the value associated with the specified',
  '    <key>.',
];

const UNTRACKED =
  'not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.';

/** The fields of the subcommands that look at a key. */
const OF_OBJECT = {
  arity: 3,
  flags: ['readonly'],
  coordinated: true,
  keys: [keyAt(2, 'RO')],
  tips: ['nondeterministic_output'],
  syntax: 'key',
} as const;

const objectSubcommands = family({ group: 'generic', categories: ['keyspace'], since: '2.2.3' }, [
  {
    ...OF_OBJECT,
    name: 'encoding',
    summary: "Gives the encoding that Redis would keep a key's value in.",
    handler: objectCommand((c, o) => c.out.bulk(encodingOf(o, c.server.config))),
  },
  {
    ...OF_OBJECT,
    name: 'freq',
    summary: 'Gives how often a key is used, under an LFU policy: a number that grows as the logarithm.',
    since: '4.0.0',
    handler: objectCommand((c, o) => {
      const { eviction } = c.server.store.keyCache;
      if (!eviction.isLfu)
        throw new ReplyError(`ERR An LFU maxmemory policy is not selected, access frequency ${UNTRACKED}`);
      c.out.int(eviction.useCount(o.flags, o.used));
    }),
  },
  { ...helpCommand('generic', '6.2.0', ['keyspace']), handler: (c) => replyHelp(c, OBJECT_HELP) },
  {
    ...OF_OBJECT,
    name: 'idletime',
    summary: 'Gives the seconds since a key was last used. In a cluster it may miss reads.',
    handler: objectCommand((c, o) => {
      const { eviction } = c.server.store.keyCache;
      if (eviction.isLfu) throw new ReplyError(`ERR An LFU maxmemory policy is selected, idle time ${UNTRACKED}`);
      c.out.int(eviction.idleSeconds(o));
    }),
  },
  {
    ...OF_OBJECT,
    name: 'refcount',
    summary: 'Gives the number of references to a value, as Redis would count them.',
    handler: objectCommand((c) => c.out.int(1)),
  },
]);

// ---------------------------------------------------------------------- the table's part

/** The fields that FLUSHALL and FLUSHDB share. */
const FLUSHES = {
  arity: -1,
  flags: ['write'],
  follows: true,
  categories: ['keyspace', 'dangerous'],
  tips: ['request_policy:all_shards', 'response_policy:all_succeeded'],
  since: '1.0.0',
  group: 'server',
  syntax: '[ASYNC | SYNC]',
  history: [
    ['4.0.0', 'Added the `ASYNC` flushing mode modifier.'],
    ['6.2.0', 'Added the `SYNC` flushing mode modifier.'],
  ],
} as const;
const OF_SEVERAL_KEYS = { arity: -2, tips: SUM_TIPS, syntax: 'key [key ...]' } as const;

export const keyCommands = family({ group: 'generic', categories: ['keyspace'], since: '1.0.0' }, [
  {
    name: 'copy',
    arity: -3,
    flags: ['write', 'denyoom'],
    keys: [keyAt(1, 'RO', 'access'), keyAt(2, 'OW', 'update')],
    getKeys: keysOfCopy,
    summary: 'Copies a key, with its siblings and its TTL.',
    since: '6.2.0',
    complexity: 'O(N) worst case for collections, where N is the number of nested items. O(1) for string values.',
    syntax: 'source destination [DB destination-db] [REPLACE]',
    handler: copy,
  },
  {
    name: 'dbsize',
    listsKeys: true,
    arity: 1,
    flags: ['readonly', 'fast'],
    follows: true,
    tips: ['request_policy:all_shards', 'response_policy:agg_sum'],
    summary: 'Gives the number of keys in the database.',
    group: 'server',
    handler: dbsize,
  },
  {
    ...OF_SEVERAL_KEYS,
    name: 'del',
    flags: ['write'],
    keys: [{ flags: ['RM', 'delete'], begin: 1, range: { last: -1, step: 1 } }],
    deletes: true,
    summary: 'Deletes keys, with everything of them that has been seen.',
    complexity: 'O(N) where N is the number of keys that will be removed.',
    handler: byLeaves(del),
  },
  {
    ...OF_SEVERAL_KEYS,
    name: 'exists',
    flags: ['readonly', 'fast'],
    looks: true,
    keys: KEYS_RO,
    summary: 'Counts how many of the named keys exist.',
    complexity: 'O(N) where N is the number of keys to check.',
    history: [['3.0.3', 'Accepts multiple `key` arguments.']],
    handler: byLeaves(exists),
  },
  {
    ...FLUSHES,
    name: 'flushall',
    summary: 'Deletes all keys of all databases.',
    complexity: 'O(N) where N is the total number of keys in all databases',
    handler: flushHandler(true),
  },
  {
    ...FLUSHES,
    name: 'flushdb',
    summary: 'Deletes all keys of the current database.',
    complexity: 'O(N) where N is the number of keys in the selected database',
    handler: flushHandler(false),
  },
  {
    name: 'move',
    arity: 3,
    flags: ['write', 'fast'],
    keys: RW_ACCESS_UPDATE,
    findsKeys: true,
    databaseAt: 2,
    summary: 'Moves a key to another database.',
    syntax: 'key db',
    handler: move,
  },
  container(
    'object',
    'generic',
    '2.2.3',
    'A container for commands that look at how keys are kept.',
    objectSubcommands,
  ),
  {
    name: 'rename',
    arity: 3,
    flags: ['write'],
    keys: [keyAt(1, 'RW', 'access', 'delete'), keyAt(2, 'OW', 'update')],
    summary: 'Renames a key, overwriting the one that had the name.',
    syntax: 'key newkey',
    history: [['3.2.0', 'The command no longer returns an error when source and destination names are the same.']],
    handler: (c) => {
      rename(c, false);
      c.out.ok();
    },
  },
  {
    name: 'renamenx',
    arity: 3,
    flags: ['write', 'fast'],
    keys: [keyAt(1, 'RW', 'access', 'delete'), keyAt(2, 'OW', 'insert')],
    summary: 'Renames a key, if no key has the new name.',
    syntax: 'key newkey',
    history: [['3.2.0', 'The command no longer returns an error when source and destination names are the same.']],
    handler: (c) => c.out.int(rename(c, true) ? 1 : 0),
  },
  {
    name: 'swapdb',
    arity: 3,
    flags: ['write', 'fast'],
    follows: true,
    categories: ['keyspace', 'dangerous'],
    summary: 'Exchanges two databases.',
    since: '4.0.0',
    group: 'server',
    syntax: 'index1 index2',
    handler: swapdb,
  },
  {
    ...OF_SEVERAL_KEYS,
    name: 'touch',
    flags: ['readonly', 'fast'],
    keys: KEYS_RO,
    blind: true,
    summary: 'Marks keys as used, and counts those that exist.',
    since: '3.2.1',
    complexity: 'O(N) where N is the number of keys that will be touched.',
    handler: byLeaves(touch),
  },
  {
    name: 'type',
    arity: 2,
    flags: ['readonly', 'fast'],
    looks: true,
    keys: RO,
    summary: "Gives the type of a key's value.",
    syntax: 'key',
    handler: byLeaves(type),
  },
  {
    ...OF_SEVERAL_KEYS,
    name: 'unlink',
    flags: ['write', 'fast'],
    keys: [{ flags: ['RM', 'delete'], begin: 1, range: { last: -1, step: 1 } }],
    deletes: true,
    summary: 'Deletes keys; the same as DEL here.',
    since: '4.0.0',
    complexity: 'O(1) for each key removed regardless of its size.',
    handler: byLeaves(del),
  },
]);
