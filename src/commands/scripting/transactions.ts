/**
 * Implements MULTI, EXEC, DISCARD, WATCH and UNWATCH (https://redis.io/docs/latest/develop/interact/transactions/).
 *
 * EXEC is a single command over the keys of all queued commands. It is routed, waits for its keys, and is replicated,
 * refused and undone as a unit. For this purpose an internal command (`BODY`) runs in its place. `BODY` has the whole
 * transaction in its arguments, and so can be forwarded to another node.
 *
 * `watch.ts` has the version tokens of watched keys, which EXEC compares once it has exclusive use of all its keys.
 */

import { errorFromText } from '../../base/error-codes.ts';
import { READ_ONLY_DISK, ReplyError, writesTooMuch } from '../../base/errors.ts';
import type { Client } from '../../connection/client.ts';
import { ANY_KEY, Transaction, widerOf } from '../../connection/transaction.ts';
import { Argv } from '../../resp/argv.ts';
import { MISS } from '../../store/keyspace/command-scope.ts';
import { NO_LEAVES } from '../../store/keyspace/database.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { Abort, type CommandContext, family, type Part, RunAgain } from '../core/command.ts';
import { refusalOf, rightsOf } from '../core/permission.ts';
import type { Command, CommandTable } from '../core/table.ts';
import { needConfirmedLibraries } from './confirmed-libraries.ts';
import { callsBeforeTheirScript } from './later-scripts.ts';
import { traitsOf } from './queued-traits.ts';
import { isFlush, transactionNeedsRehearsal, WAITS_AFTER_FLUSH } from './rehearsal.ts';
import { withKeys } from './script-body.ts';
import { NO_SCRIPT } from './script-cache.ts';
import { TransactionBody } from './transaction-body.ts';
import { ANY_TOKEN, isUnchanged, tokens, WATCH_TOKENS, watch } from './watch.ts';

const NESTED = new ReplyError('ERR MULTI calls can not be nested');
const NO_MULTI = (name: string) => new ReplyError(`ERR ${name} without MULTI`);
const ABORTED = new ReplyError('EXECABORT Transaction discarded because of previous errors.');
const NOT_INSIDE = new ReplyError('ERR Command not allowed inside a transaction');
const TOO_LARGE = new ReplyError(
  'ERR the transaction is larger than client-query-buffer-limit; split it, or raise that limit',
);

/** The heap memory of a queued command, and of each of its arguments, in bytes. */
const QUEUED_BYTES = 350;
const QUEUED_ARGUMENT_BYTES = 8;

const BODY_SUFFIX = '|body';
/** The command that runs in place of EXEC. Its name begins with EXEC as the client wrote it. */
export const BODY = `exec${BODY_SUFFIX}`;
const REFUSED = 'exec|refused';
const DISK_IS_FULL = discarded(READ_ONLY_DISK.message);

// ---------------------------------------------------------------------- queueing

/** Returns true if the command must be queued until EXEC. */
export function isQueued(client: Client, command: Command): boolean {
  return client.transaction !== null && !traitsOf(command).runsAtOnce;
}

/** Queues a command whose name and arity are valid. */
export function queue({ client, keys, server }: CommandContext, command: Command, argv: Argv): void {
  const transaction = client.transaction!;
  const traits = traitsOf(command);
  if (traits.isForbidden) throw NOT_INSIDE;
  const own = argv.copy();
  // A command that is refused takes no memory, and so is not counted.
  const bytes = transaction.bytes + own.buf.length;
  if (bytes > server.config.num('client-query-buffer-limit')) throw TOO_LARGE;
  if (bytes > server.memory.command) throw writesTooMuch(server.memory.command, 'command limit');
  const heapBytes = QUEUED_BYTES + QUEUED_ARGUMENT_BYTES * own.argc;
  server.connectionMemory.mustFit(client, heapBytes);
  server.connectionMemory.add(client, heapBytes);
  transaction.bytes = bytes;
  transaction.heapBytes += heapBytes;
  transaction.commands.push({ db: transaction.db, argv: own });
  if (traits.concernsConnection) transaction.concernsConnection = true;
  if (traits.asksNode) transaction.asksNode = true;
  if (traits.isScriptCommand) transaction.hasScriptCommand = true;
  if (command.follows) transaction.seesMore = true;
  // A script's reach was determined from its source.
  if (!command.usesAnyKey) transaction.reach = widerOf(transaction.reach, traits.reach);
  if (command.name !== 'select') return;
  const db = own.int(1);
  if (db >= 0 && db < keys.databasesByNumber.length) transaction.db = db;
}

/** Discards the client's transaction and its watched keys. */
export function endTransaction({ client, server }: Pick<CommandContext, 'client' | 'server'>): void {
  server.connectionMemory.add(client, -(client.transaction?.heapBytes ?? 0));
  client.transaction = null;
  server.watchedKeys.clear(client);
}

/** Drops the transaction because EXEC itself is refused. Returns the error for the client. */
export function abandonTransaction(c: Pick<CommandContext, 'client' | 'server'>, why: string): string {
  endTransaction(c);
  return discarded(why).message;
}

/** Returns the error of an EXEC that has no effect because of another error. */
export function discarded(why: string): ReplyError {
  return new ReplyError(`EXECABORT Transaction discarded because of: ${why.replace(/^ERR /, '')}`);
}

// ---------------------------------------------------------------------- EXEC

/**
 * Returns the replacement for a queued command that its client may no longer run, which only replies with the error.
 */
function refusedPart(why: string): Argv {
  return Argv.from([REFUSED, why]);
}

/** Like `refusedPart`, for a command that counts as a call that has failed. */
function failedPart({ stat }: Command, why: string): Argv {
  stat.calls++;
  stat.failed++;
  return refusedPart(why);
}

/**
 * Returns the form in which EXEC runs a queued command. The client's rights may have changed since.
 *
 * A refusal is counted as in Redis. A forbidden command counts for nothing, but as the last one it makes EXEC count as
 * failed. A command with a forbidden option counts as a call that has failed.
 */
export function asAllowed(c: CommandContext, part: Argv, isLast: boolean): Argv {
  const { client, table } = c;
  // A script in a running transaction may carry the rules of an earlier user, which must be replaced.
  const isFree = client.hasAllRights && table.siteOwners?.isOpen !== false && !client.isInExec;
  if (isFree || part.equals(0, REFUSED)) return part;
  const command = table.resolve(part)!;
  const refusal = refusalOf(c, rightsOf(client), command, part, 'exec');
  if (refusal === null)
    return command.spec.withRights?.(part, client.hasAllRights ? null : client.user!.encode()) ?? part;
  if (refusal.isFailure) return failedPart(command, refusal.message);
  if (isLast) table.command('exec')!.stat.failed++;
  return refusedPart(refusal.message);
}

/**
 * Returns true if the transaction must not be forwarded. A forwarded command may be returned and then sent again with
 * its original arguments. By then the transaction may have flushed, which is possible only without key groups.
 */
function canNotBeSentTwice({ keys, table }: CommandContext, { reach, commands }: Transaction): boolean {
  return reach === ANY_KEY && keys.groups.isEmpty && commands.some(({ argv }) => isFlush(table.resolve(argv)!));
}

/** Combines the queued commands into the arguments of one command. Throws if it may not run. */
function takeTransaction(c: CommandContext): Argv {
  const { client } = c;
  const { transaction } = client;
  if (transaction === null) throw NO_MULTI('EXEC');
  const watched = client.watched && [...client.watched.values()];
  endTransaction(c);
  if (transaction.hasFailed) throw ABORTED;
  const list: (string | Argv)[] = [c.argv.str(0) + BODY_SUFFIX, String(watched?.length ?? 0)];
  for (const { db, key, token } of watched ?? []) list.push(String(db), key, token);
  const changesScripts = transaction.hasScriptCommand || transaction.newScripts !== null;
  const early = changesScripts ? callsBeforeTheirScript(c, transaction) : null;
  for (const { db, argv } of transaction.commands) {
    let part = asAllowed(c, argv, argv === transaction.commands.at(-1)!.argv);
    if (early?.has(argv) && !part.equals(0, REFUSED)) part = failedPart(c.table.resolve(argv)!, NO_SCRIPT.message);
    list.push(String(db), String(part.argc), part);
  }
  const body = Argv.from(list);
  // Only a group's coordinator can run a transaction on its keys, so INFO then reports on that node.
  const isInGroup = (i: number) => c.keys.groups.at(body.slot(i, c.keys.groups)) !== null;
  const asksHere = transaction.asksNode && !keysOfBody(body, c.table).some(isInGroup);
  client.routing.mustRunHere = transaction.concernsConnection || asksHere || canNotBeSentTwice(c, transaction);
  client.routing.concernsConnection = transaction.concernsConnection;
  client.routing.seesMore = transaction.seesMore;
  client.routing.reach = transaction.reach;
  if (client.stamp !== null)
    client.stamp.hasScript = transaction.commands.some(({ argv }) => c.table.resolve(argv)!.group === 'scripting');
  return body;
}

function keysOfBody(argv: Argv, table: CommandTable): readonly number[] {
  return TransactionBody.of(argv, table).positions;
}

const addsData = ({ command }: Part) => command.addsData;
const mayWriteMore = ({ command }: Part) => traitsOf(command).mayWriteMore;
const usesDefinitions = ({ command }: Part) => traitsOf(command).usesDefinitions;
const takesPartialKeys = ({ command }: Part) => traitsOf(command).takesPartialKeys;

function body(c: CommandContext): void {
  const { out } = c;
  const transaction = TransactionBody.of(c.argv, c.table);
  const { parts, positions } = transaction;
  if (c.refusesNewData && parts.some(addsData)) throw DISK_IS_FULL;
  if (c.server.definitionQuorum.hasReadMinimum && parts.some(usesDefinitions))
    needConfirmedLibraries(c, positions.length > 0);
  const hasPartialKey = needAll(c, transaction);
  let isChanged = false;
  for (let k = 0; k < transaction.watchedCount; k++)
    if (!isUnchanged(c, transaction.databaseAt(positions[k]), positions[k])) isChanged = true;
  if (isChanged) {
    out.nilArray();
    return;
  }
  out.array(parts.length);
  // The queued commands fit into the command limit, so only a command that copies or finds data can write much more.
  // `RunMemory.check` limits the large values that short commands such as SETBIT make.
  const maxBytes = hasPartialKey || parts.some(mayWriteMore) ? c.server.memory.command : Number.POSITIVE_INFINITY;
  c.isRehearsal = transactionNeedsRehearsal(c, parts);
  noted(c, () => c.inOne(parts, maxBytes));
}

/** Returns EXEC as its client has sent it, for MONITOR. */
export function execAsSent(body: Argv): Argv {
  return Argv.from([body.str(0).slice(0, -BODY_SUFFIX.length)]);
}

/** Returns the commands of a transaction, in the form in which EXEC runs them. */
export function partsOf(argv: Argv, table: CommandTable): readonly Part[] {
  return TransactionBody.of(argv, table).parts;
}

/** Returns true if a command may write, or may send a message to other clients. */
export function mayWrite(c: CommandContext, command: Command, argv: Argv): boolean {
  return command.mayReplicate && !command.spec.onlyReads?.(c, argv);
}

function onlyReads(c: CommandContext, argv: Argv): boolean {
  return partsOf(argv, c.table).every((part) => !mayWrite(c, part.command, part.argv));
}

/**
 * Adds keys that a nested command turned out to need. If a key must be fetched from another node, the whole script or
 * transaction runs again.
 */
export function needKeys(c: CommandContext, keys: Iterable<string>, database = c.db): void {
  const db = c.keys.databasesByNumber.indexOf(database);
  const { namedKeys } = c;
  const more = [...new Set(keys)].filter((key) => !namedKeys.has(db, key));
  if (more.length === 0) return;
  const mustAsk = !more.every((key) => c.mayAlsoUse(database, key, c.keys.groups.slotOf(key)));
  if (mustAsk && c.hasFlushed) throw WAITS_AFTER_FLUSH;
  for (const key of more) namedKeys.add(db, key);
  if (mustAsk) throw new RunAgain();
}

/** Returns true if the current run will be undone, however it ends. */
export function isTentative(c: CommandContext): boolean {
  return c.lookahead !== null || c.isRehearsal;
}

/**
 * Runs `run` while the undo log records its writes. A single node records writes only for a command that may fail
 * halfway, so the recording may have to begin here.
 */
export function noted(c: CommandContext, run: (c: CommandContext) => void): void {
  const { undoLog } = c.keys;
  if (undoLog.isRecording) {
    run(c);
    return;
  }
  undoLog.begin();
  try {
    run(c);
  } catch (error) {
    // The records are kept if the command is aborted or runs again, because all its writes are then undone.
    const isUndone = error === MISS || error instanceof RunAgain || error instanceof Abort || isTentative(c);
    if (!isUndone) undoLog.forget(undoLog.endCommand());
    throw error;
  }
  if (!isTentative(c)) undoLog.forget(undoLog.endCommand());
}

/**
 * Loads all keys into memory before the transaction runs. Returns true if leaves of a large collection may still be on
 * disk. The transaction is then undone and run again when it needs such a leaf.
 */
function needAll({ argv, keys }: CommandContext, transaction: TransactionBody): boolean {
  let hasPartialKey = false;
  for (const i of transaction.positions) {
    const db = keys.databasesByNumber[transaction.databaseAt(i)];
    if (keys.packed.find(db.index, argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1]) !== NOT_PACKED) continue;
    const place = { db, key: argv.str(i), slot: argv.slot(i, keys.groups) };
    if (keys.isResident(place.db, place.key, place.slot)) continue;
    if (!hasPartialKey && (transaction.watchedCount > 0 || !transaction.parts.every(takesPartialKeys)))
      keys.scope.miss(place);
    if (!keys.isKnown(place.db, place.key, place.slot)) keys.scope.miss({ ...place, leaves: NO_LEAVES });
    hasPartialKey = true;
  }
  return hasPartialKey;
}

// ---------------------------------------------------------------------- the table

const COMMON = { since: '1.2.0', flags: ['noscript', 'loading', 'stale', 'fast', 'allow_busy'] } as const;

export const transactionCommands = family({ group: 'transactions', categories: ['transaction'], ...COMMON }, [
  {
    name: 'multi',
    arity: 1,
    summary: 'Begins a transaction: commands are queued until EXEC.',
    handler: (c) => {
      if (c.client.transaction !== null) throw NESTED;
      c.client.transaction = new Transaction(c.client.db);
      c.out.ok();
    },
  },
  {
    name: 'exec',
    arity: 1,
    flags: ['noscript', 'loading', 'stale', 'skip_slowlog'],
    summary: 'Runs all queued commands as one.',
    complexity: 'Depends on the commands',
    becomes: takeTransaction,
    handler: () => {
      throw NO_MULTI('EXEC');
    },
  },
  {
    name: 'discard',
    arity: 1,
    summary: 'Forgets what has been queued, and what is watched.',
    since: '2.0.0',
    complexity: 'O(N), where N is the number of queued commands',
    handler: (c) => {
      if (c.client.transaction === null) throw NO_MULTI('DISCARD');
      endTransaction(c);
      c.out.ok();
    },
  },
  {
    name: 'watch',
    arity: -2,
    follows: true,
    own: true,
    keys: [{ flags: ['RO'], begin: 1, range: { last: -1, step: 1 } }],
    summary: 'Lets the next EXEC do nothing if somebody writes to one of these keys before it.',
    since: '2.2.0',
    complexity: 'O(1) for every key',
    syntax: 'key [key ...]',
    handler: watch,
  },
  {
    name: 'unwatch',
    arity: 1,
    summary: 'Forgets what is watched.',
    since: '2.2.0',
    handler: (c) => {
      c.server.watchedKeys.clear(c.client);
      c.out.ok();
    },
  },
  {
    name: BODY,
    internal: 'exec',
    arity: -2,
    flags: ['write', 'skip_monitor', 'skip_slowlog'],
    categories: [],
    getKeys: keysOfBody,
    // Keys that a nested command turned out to need are listed like watched keys, with a version token that always
    // matches.
    withKeys: (argv, more) => withKeys(argv, more, [ANY_TOKEN]),
    onlyReads,
    summary: 'What EXEC becomes.',
    complexity: 'Depends on the commands',
    handler: body,
  },
  {
    name: REFUSED,
    internal: 'exec',
    uncounted: true,
    arity: 2,
    flags: ['skip_monitor', 'skip_slowlog'],
    categories: [],
    summary: 'What EXEC says in place of a command that has been forbidden since it was queued.',
    since: '6.0.0',
    syntax: 'error',
    handler: (c) => {
      throw errorFromText(c.argv.str(1));
    },
  },
  {
    name: WATCH_TOKENS,
    internal: 'watch',
    arity: -2,
    flags: ['readonly', 'skip_monitor', 'skip_slowlog'],
    coordinated: true,
    categories: [],
    keys: [{ flags: ['RO'], begin: 1, range: { last: -1, step: 1 } }],
    tips: ['request_policy:multi_shard'],
    summary: 'What WATCH remembers of keys.',
    since: '2.2.0',
    complexity: 'O(1) for every key',
    syntax: 'key [key ...]',
    handler: tokens,
  },
]);
