/**
 * Implements the string commands (https://redis.io/docs/latest/commands/?group=string).
 *
 * If a key has siblings (concurrent values), reads return the latest one. `SET` and its variants replace all siblings
 * that this node has seen.
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { NONE, STRING } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { RAW, type StoredKey } from '../../store/memory/stored-key.ts';
import { deadlineArgument, deleteKey, integer } from '../core/args.ts';
import {
  type CommandContext,
  family,
  type KeySpec,
  keyAt,
  RO,
  RO_ACCESS,
  RW_ACCESS_DELETE,
  RW_ACCESS_UPDATE,
  RW_INSERT,
  RW_UPDATE,
} from '../core/command.ts';
import { checkLength, checkValueReply } from '../core/size-limits.ts';
import { conditionAt, isMet } from './conditions.ts';

const OW_UPDATE: KeySpec[] = [keyAt(1, 'OW', 'update')];

// ---------------------------------------------------------------------- replies

/** Replies with a string's value, or with nil if there is no key. */
export function replyValueOrNil(out: ReplyWriter, o: StoredKey | null): void {
  if (o === null) out.nil();
  else if (typeof o.value === 'string') out.bulk(o.value);
  else if (o.value !== null) out.bulk(String(o.value));
  else out.bulkBytes(o.bytes!.subarray(0, o.length));
}

// ---------------------------------------------------------------------- GET and SET

/** Replies with the value of a packed key. Returns false, without a reply, for any other key. */
export function replyRecord(c: CommandContext, i: number): boolean {
  const { argv, keys, out } = c;
  const { buf, offsets } = argv;
  const address = keys.findRecord(c.db, buf, offsets[2 * i], offsets[2 * i + 1]);
  if (address === NOT_PACKED) return false;
  const { packed } = keys;
  const start = packed.valueStart(address);
  out.bulkFrom(packed.bytes(address), start, start + packed.valueBytes(address));
  return true;
}

function get(c: CommandContext): void {
  if (replyRecord(c, 1)) return;
  const o = c.keys.findString(c.db, c.argv.str(1), c.slot(1));
  replyValueOrNil(c.out, o);
}

export const NX = 1;
export const XX = 2;
const GET = 4;
export const KEEP = 8;
const PERSIST = 16;

/** The options of SET, GETEX and MSETEX. One instance is enough, as handlers run one at a time. */
export const options = {
  flags: 0,
  deadlineAt: 0,
  word: '',
  condition: '',
  matchAt: 0,
};

/** Reads the options that SET, GETEX and MSETEX share. Throws a syntax error. */
export function readOptions(argv: Argv, from: number, getex: boolean, several = false): void {
  options.flags = 0;
  options.deadlineAt = 0;
  options.word = '';
  options.condition = '';
  for (let i = from; i < argv.argc; i++) {
    const more = i + 1 < argv.argc;
    const timed = options.deadlineAt > 0;
    if (!getex && argv.is(i, 'NX') && !(options.flags & XX)) options.flags |= NX;
    else if (!getex && argv.is(i, 'XX') && !(options.flags & NX)) options.flags |= XX;
    else if (!getex && !several && argv.is(i, 'GET')) options.flags |= GET;
    else if (!getex && argv.is(i, 'KEEPTTL') && !timed) options.flags |= KEEP;
    else if (!getex && !several && more && !(options.flags & (NX | XX)) && readCondition(argv, i))
      options.matchAt = ++i;
    else if (getex && argv.is(i, 'PERSIST') && !timed) options.flags |= PERSIST;
    else if (more && !(options.flags & (KEEP | PERSIST)) && readDeadlineWord(argv, i)) options.deadlineAt = ++i;
    else throw SYNTAX_ERROR;
  }
}

/** Parses the expiry time that `readOptions` has found. Returns 0 if there is none. */
export function optionalDeadline(c: CommandContext, command: string): number {
  const { deadlineAt, word } = options;
  if (deadlineAt === 0) return 0;
  return deadlineArgument(c, deadlineAt, word === 'EX' || word === 'EXAT', word === 'EX' || word === 'PX', command);
}

/** Parses a condition on the key's value. The same option may be repeated, and its last value counts. */
function readCondition(argv: Argv, i: number): boolean {
  const word = conditionAt(argv, i);
  if (word === null || (options.condition !== '' && options.condition !== word)) return false;
  options.condition = word;
  return true;
}

/** Parses EX, PX, EXAT or PXAT. The same option may be repeated, and its last value counts. */
function readDeadlineWord(argv: Argv, i: number): boolean {
  for (const word of DEADLINE_WORDS) {
    if (!argv.is(i, word)) continue;
    if (options.word !== '' && options.word !== word) return false;
    options.word = word;
    return true;
  }
  return false;
}

const DEADLINE_WORDS = ['EX', 'PX', 'EXAT', 'PXAT'];

/**
 * Replaces whatever a key holds with a string.
 * @param deadline the expiry time, 0 for no expiry, or null to keep the key's current deadline
 */
export function replaceWithString(
  { keys, db }: CommandContext,
  key: string,
  slot: number,
  value: string,
  deadline: number | null,
): StoredKey {
  const old = keys.objectOf(db, key, slot);
  const oldType = old !== null && keys.isLive(old) ? old.type : NONE;
  const o =
    deadline === null
      ? keys.strings.setKeepingDeadline(db, key, slot, value)
      : keys.strings.set(db, old, key, slot, value, deadline);
  keys.listener.notifyOverwrite(db, key, oldType, STRING);
  return o;
}

/**
 * Sets the key to argument `i` without decoding it, and replies. Returns false, with nothing done, if the write needs
 * the general path.
 */
function setBytes(c: CommandContext, slot: number, i: number, deadline: number): boolean {
  const { keys, db } = c;
  const { buf, offsets } = c.argv;
  const [start, end] = [offsets[2 * i], offsets[2 * i + 1]];
  let oldType = NONE;
  if (keys.listener.notify !== null) {
    // Subscribers to keyspace events must be notified at once if the expiry time is already past.
    if (deadline !== 0 && deadline <= c.now) return false;
    const address = keys.peekRecord(db, buf, offsets[2], offsets[3]);
    if (address !== NOT_PACKED) oldType = keys.packed.type(address);
  }
  if (!keys.strings.setBytes(db, buf, offsets[2], offsets[3], slot, start, end, deadline)) return false;
  if (keys.listener.notify !== null) {
    keys.listener.notifyOverwrite(db, c.argv.str(1), oldType, STRING);
    keys.listener.notify(db, 'set', c.argv.str(1), '$');
    if (deadline !== 0) keys.listener.notify(db, 'expire', c.argv.str(1), 'g');
  }
  c.out.ok();
  return true;
}

/**
 * Returns true if the key is live and packed. A write that is refused for this reason must not unpack the key, because
 * rate limiters send such a write for each request.
 */
function isPackedAndLive({ argv: { buf, offsets }, keys, db }: CommandContext): boolean {
  const address = keys.peekRecord(db, buf, offsets[2], offsets[3]);
  if (address !== NOT_PACKED) keys.countRecordUse(address);
  return address !== NOT_PACKED;
}

function set(c: CommandContext): void {
  const { argv, keys, db, out } = c;
  const slot = c.slot(1);
  if (argv.argc === 3 && setBytes(c, slot, 2, 0)) return;
  const key = argv.str(1);
  if (argv.argc === 3) {
    replaceWithString(c, key, slot, argv.str(2), 0);
    if (keys.listener.notify !== null) keys.listener.notify(db, 'set', key, '$');
    out.ok();
    return;
  }
  readOptions(argv, 3, false);
  const { flags, condition, matchAt } = options;
  const deadline = optionalDeadline(c, 'set');
  if (flags === 0 && condition === '' && setBytes(c, slot, 2, deadline)) return;
  if ((flags & (NX | GET)) === NX && isPackedAndLive(c)) {
    out.nil();
    return;
  }
  const readsValue = flags & GET || (condition !== '' && !(flags & NX));
  const old = readsValue ? keys.findString(db, key, slot) : keys.peek(db, key, slot);
  const refused =
    (flags & NX && old !== null) ||
    (flags & XX && old === null) ||
    (condition !== '' && !isMet(condition, old, argv.str(matchAt)));
  if (flags & GET && old !== null) checkValueReply(c, old);
  if (flags & GET) replyValueOrNil(out, old);
  else if (refused) out.nil();
  if (refused) return;
  replaceWithString(c, key, slot, argv.str(2), flags & (KEEP | NX) && deadline === 0 ? null : deadline);
  if (keys.listener.notify !== null) {
    keys.listener.notify(db, 'set', key, '$');
    if (options.deadlineAt > 0) keys.listener.notify(db, 'expire', key, 'g');
  }
  // If the deadline is in the past, the lookup removes the key at once.
  if (deadline !== 0 && deadline <= c.now) keys.peekForWrite(db, key, slot);
  if (!(flags & GET)) out.ok();
}

function setnx(c: CommandContext): void {
  const { argv, keys, db } = c;
  const slot = c.slot(1);
  const key = argv.str(1);
  if (isPackedAndLive(c) || keys.peekForWrite(db, key, slot) !== null) {
    c.out.int(0);
    return;
  }
  keys.strings.setKeepingDeadline(db, key, slot, argv.str(2));
  keys.listener.notify?.(db, 'set', key, '$');
  c.out.int(1);
}

function setWithDeadline(seconds: boolean, name: string): (c: CommandContext) => void {
  return (c) => {
    const { argv, keys, db } = c;
    const slot = c.slot(1);
    const deadline = deadlineArgument(c, 2, seconds, true, name);
    if (setBytes(c, slot, 3, deadline)) return;
    const key = argv.str(1);
    replaceWithString(c, key, slot, argv.str(3), deadline);
    keys.listener.notify?.(db, 'set', key, '$');
    keys.listener.notify?.(db, 'expire', key, 'g');
    c.out.ok();
  };
}

function getset(c: CommandContext): void {
  const { argv, keys, db, out } = c;
  const slot = c.slot(1);
  const key = argv.str(1);
  replyValueOrNil(out, keys.findString(db, key, slot));
  replaceWithString(c, key, slot, argv.str(2), 0);
  keys.listener.notify?.(db, 'set', key, '$');
}

function getdel(c: CommandContext): void {
  const { keys, db, out } = c;
  const key = c.argv.str(1);
  const o = keys.findString(db, key, c.slot(1));
  replyValueOrNil(out, o);
  if (o !== null) deleteKey(c, o);
}

function getex(c: CommandContext): void {
  const { argv, keys, db, out } = c;
  readOptions(argv, 2, true);
  const { flags } = options;
  const key = argv.str(1);
  const o = keys.findString(db, key, c.slot(1));
  if (o === null) {
    // Redis looks the key up before it parses the time, so an invalid time is no error for a missing key.
    out.nil();
    return;
  }
  checkValueReply(c, o);
  const deadline = optionalDeadline(c, 'getex');
  replyValueOrNil(out, o);
  if (deadline !== 0 && deadline <= c.now) deleteKey(c, o);
  else if (deadline !== 0 || (flags & PERSIST && o.deadline !== 0)) {
    keys.wholeKeys.setDeadline(db, o, deadline);
    keys.listener.notify?.(db, deadline === 0 ? 'persist' : 'expire', key, 'g');
  }
}

// ---------------------------------------------------------------------- parts of strings

function strlen(c: CommandContext): void {
  const { buf, offsets } = c.argv;
  const address = c.keys.findRecord(c.db, buf, offsets[2], offsets[3]);
  if (address !== NOT_PACKED) {
    c.out.int(c.keys.packed.valueBytes(address));
    return;
  }
  c.out.int(c.keys.findString(c.db, c.argv.str(1), c.slot(1))?.size() ?? 0);
}

function append(c: CommandContext): void {
  const { argv, keys, db } = c;
  const slot = c.slot(1);
  const key = argv.str(1);
  const o = keys.findStringForWrite(db, key, slot);
  const size = o?.size() ?? 0;
  const added = argv.len(2);
  checkLength(c, size, size + added);
  const data = argv.str(2);
  if (o === null) {
    const made = keys.stringEdits.write(db, key, slot, [{ kind: 'append', data }]);
    (made ?? keys.strings.setKeepingDeadline(db, key, slot, data)).flags &= ~RAW;
  } else if (added > 0) keys.strings.patch(db, key, slot, size, data, [{ kind: 'append', data }]);
  keys.listener.notify?.(db, 'append', key, '$');
  c.out.int(size + added);
}

function setrange(c: CommandContext): void {
  const { argv, keys, db } = c;
  const offset = integer(argv, 2);
  if (offset < 0) throw new ReplyError('ERR offset is out of range');
  const slot = c.slot(1);
  const key = argv.str(1);
  const o = keys.findStringForWrite(db, key, slot);
  const n = argv.len(3);
  if (n === 0) {
    c.out.int(o?.size() ?? 0);
    return;
  }
  checkLength(c, o?.size() ?? 0, offset + n);
  keys.strings.patch(db, key, slot, offset, argv.str(3));
  keys.listener.notify?.(db, 'setrange', key, '$');
  c.out.int(Math.max(o?.size() ?? 0, offset + n));
}

function getrange(c: CommandContext): void {
  const { argv, out } = c;
  let start = integer(argv, 2);
  let end = integer(argv, 3);
  const o = c.keys.findString(c.db, argv.str(1), c.slot(1));
  const size = o?.size() ?? 0;
  const isReversed = start < 0 && end < 0 && start > end;
  if (start < 0) start = Math.max(0, size + start);
  if (end < 0) end = Math.max(0, size + end);
  end = Math.min(end, size - 1);
  if (o === null || isReversed || start > end) out.bulk('');
  else if (o.value === null) out.bulkBytes(o.bytes!.subarray(start, end + 1));
  else out.bulk(o.text().slice(start, end + 1));
}

/** Returns true if a SET does not depend on the key's old value. */
function isPlainSet(argv: Argv): boolean {
  for (let i = 3; i < argv.argc; i++)
    if (
      argv.is(i, 'NX') ||
      argv.is(i, 'XX') ||
      argv.is(i, 'GET') ||
      argv.is(i, 'KEEPTTL') ||
      conditionAt(argv, i) !== null
    )
      return false;
  return true;
}

// ---------------------------------------------------------------------- the table's part

const READS_RANGE = {
  arity: 4,
  flags: ['readonly'],
  keys: RO_ACCESS,
  summary: 'Gives part of a string.',
  complexity: 'O(N) where N is the length returned.',
  syntax: 'key start end',
  handler: getrange,
} as const;
const SETS_WITH_TTL = { arity: 4, flags: ['write', 'denyoom'], keys: OW_UPDATE, blind: true } as const;

export const stringCommands = family({ group: 'string', categories: ['string'], since: '1.0.0' }, [
  {
    name: 'get',
    arity: 2,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: 'Gives the value of a string key; of several siblings, the latest.',
    syntax: 'key',
    handler: get,
  },
  {
    name: 'set',
    arity: -3,
    flags: ['write', 'denyoom'],
    keys: [
      {
        ...keyAt(1, 'RW', 'access', 'update', 'variable_flags'),
        notes: 'RW and ACCESS due to the optional `GET` argument',
      },
    ],
    blind: isPlainSet,
    summary: 'Sets a key to a string, whatever it held, and settles its siblings.',
    syntax:
      'key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest:integer | IFDNE digest:integer] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]',
    history: [
      ['2.6.12', 'Added the `EX`, `PX`, `NX` and `XX` options.'],
      ['6.0.0', 'Added the `KEEPTTL` option.'],
      ['6.2.0', 'Added the `GET`, `EXAT` and `PXAT` option.'],
      ['7.0.0', 'Allowed the `NX` and `GET` options to be used together.'],
      ['8.4.0', 'Added the `IFEQ`, `IFNE`, `IFDEQ` and `IFDNE` options.'],
    ],
    handler: set,
  },
  {
    name: 'setnx',
    arity: 3,
    flags: ['write', 'denyoom', 'fast'],
    keys: [keyAt(1, 'OW', 'insert')],
    summary: 'Sets a key that does not exist.',
    syntax: 'key value',
    handler: setnx,
  },
  {
    ...SETS_WITH_TTL,
    name: 'setex',
    summary: 'Sets a key with a time to live in seconds.',
    since: '2.0.0',
    syntax: 'key seconds value',
    handler: setWithDeadline(true, 'setex'),
  },
  {
    ...SETS_WITH_TTL,
    name: 'psetex',
    summary: 'Sets a key with a time to live in milliseconds.',
    since: '2.6.0',
    syntax: 'key milliseconds value',
    handler: setWithDeadline(false, 'psetex'),
  },
  {
    name: 'getset',
    arity: 3,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_ACCESS_UPDATE,
    summary: 'Sets a key and gives the value that it had.',
    syntax: 'key value',
    deprecated: { since: '6.2.0', replacedBy: '`SET` with the `!GET` argument' },
    handler: getset,
  },
  {
    name: 'getdel',
    arity: 2,
    flags: ['write', 'fast'],
    keys: RW_ACCESS_DELETE,
    summary: 'Gives the value of a string key and deletes the key.',
    since: '6.2.0',
    syntax: 'key',
    handler: getdel,
  },
  {
    name: 'getex',
    arity: -2,
    flags: ['write', 'fast'],
    keys: [{ ...RW_ACCESS_UPDATE[0], notes: 'RW and UPDATE because it changes the TTL' }],
    summary: 'Gives the value of a string key and sets or removes its time to live.',
    since: '6.2.0',
    syntax: 'key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]',
    handler: getex,
  },
  {
    name: 'strlen',
    arity: 2,
    flags: ['readonly', 'fast'],
    keys: RO,
    summary: 'Gives the length of a string.',
    since: '2.2.0',
    syntax: 'key',
    handler: strlen,
  },
  {
    name: 'append',
    arity: 3,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_INSERT,
    summary: 'Adds bytes to the end of a string.',
    since: '2.0.0',
    complexity: 'O(1) amortised.',
    syntax: 'key value',
    handler: append,
  },
  {
    name: 'setrange',
    arity: 4,
    flags: ['write', 'denyoom'],
    keys: RW_UPDATE,
    summary: 'Overwrites part of a string, padding it with zero bytes where it is too short.',
    since: '2.2.0',
    complexity: 'O(M) where M is the length of the value.',
    syntax: 'key offset value',
    handler: setrange,
  },
  {
    ...READS_RANGE,
    name: 'getrange',
    since: '2.4.0',
  },
  {
    ...READS_RANGE,
    name: 'substr',
    deprecated: { since: '2.0.0', replacedBy: '`GETRANGE`' },
  },
]);
