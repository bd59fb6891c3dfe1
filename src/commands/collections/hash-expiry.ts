/**
 * Implements the expiry of hash fields (since Redis 7.4), and the commands that read, write or delete fields together
 * with their expiry times (since 8.0). `crdt/collections/field-expiry` describes how expiry times are stored.
 */

import { ReplyError, SYNTAX_ERROR, WRONG_TYPE, wrongArity } from '../../base/errors.ts';
import { parseInt64 } from '../../base/integer.ts';
import { MAX_TIMED_MS } from '../../base/limits.ts';
import { fieldNamedBy } from '../../crdt/collections/argv-fields.ts';
import { deadlineOfField, itemsShown } from '../../crdt/collections/field-expiry.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { integer64, integerWithin, invalidExpire } from '../core/args.ts';
import {
  type CommandContext,
  type CommandSpec,
  type Handler,
  RO_ACCESS,
  RW_ACCESS_DELETE,
  RW_ACCESS_UPDATE,
  RW_UPDATE,
  withDefaults,
} from '../core/command.ts';
import { conditionFlag, conditionsHold } from '../core/deadlines.ts';
import { replyValue } from '../core/reply-values.ts';
import { checkReply, replyChecker } from '../core/size-limits.ts';
import { putField } from './hashes.ts';

const NEGATIVE = new ReplyError('ERR invalid expire time, must be >= 0');
const NO_FIELDS = new ReplyError('ERR Mandatory argument FIELDS is missing or not at the right position');
const WRONG_COUNT = new ReplyError('ERR The `numfields` parameter must match the number of arguments');
const NOT_POSITIVE = new ReplyError('ERR Number of fields must be a positive integer');
const NOT_ABOVE_ZERO = 'ERR Parameter `numFields` should be greater than 0';
const FIELDS_TWICE = new ReplyError('ERR FIELDS keyword specified multiple times');
const FIELDS_MISSING = new ReplyError('ERR missing FIELDS argument');
const MAX_FIELDS = 2 ** 31 - 1;

// These are the codes that a reply gives for each field.
const MISSING = -2;
const NO_DEADLINE = -1;
const REFUSED = 0;
const DONE = 1;
const DELETED = 2;

/** Reads `FIELDS n field ...` at the end of the arguments. Returns the position of the first field. */
function readFieldsClause(argv: Argv, i: number): number {
  if (i >= argv.argc || !argv.is(i, 'FIELDS')) throw NO_FIELDS;
  const count = i + 1 < argv.argc ? parseInt64(argv.str(i + 1)) : null;
  if (count === null || count < 1n) throw NOT_POSITIVE;
  if (count !== BigInt(argv.argc - i - 2)) throw WRONG_COUNT;
  return i + 2;
}

/**
 * Returns the position after the clause `FIELDS n field ...` that begins at argument i. Options may follow the clause.
 * @param per the number of arguments for each field
 */
function endOfFields(argv: Argv, i: number, per: number, badCount: string): number {
  const end = i + 2 + per * integerWithin(argv, i + 1, 1, MAX_FIELDS, badCount);
  if (end > argv.argc) throw new ReplyError('ERR wrong number of arguments');
  return end;
}

/** Parses argument i as an expiry time, and returns it in ms since 1970. 0 is allowed, as a time in the past. */
function readDeadline(c: CommandContext, i: number, seconds: boolean, relative: boolean, name: string): number {
  const n = integer64(c.argv, i);
  if (n < 0n) throw NEGATIVE;
  const ms = (seconds ? n * 1000n : n) + (relative ? BigInt(c.now) : 0n);
  if (ms > BigInt(MAX_TIMED_MS)) throw invalidExpire(name);
  return Number(ms);
}

/** Sets the deadline of an existing field. A deadline in the past deletes the field, which then counts as expired. */
function expireField(c: CommandContext, hash: CollectionChange, field: string, deadline: number): number {
  if (deadline <= c.now) {
    hash.remove(field);
    c.keys.stats.expiredFields++;
    return DELETED;
  }
  hash.setFieldDeadline(field, deadline);
  return DONE;
}

// ---------------------------------------------------------------------- HEXPIRE and its kin

/** Parses the condition and the fields of HEXPIRE and its variants, which may come in any order. */
function readExpireOptions(argv: Argv): { condition: number; first: number; end: number } {
  let condition = 0;
  let areSeveral = false;
  let first = 0;
  let end = 0;
  for (let i = 3; i < argv.argc; i++) {
    const flag = conditionFlag(argv, i);
    if (argv.is(i, 'FIELDS')) {
      if (first !== 0) throw FIELDS_TWICE;
      first = i + 2;
      if (first >= argv.argc) throw new ReplyError('ERR FIELDS requires at least numfields and one field argument');
      end = endOfFields(argv, i, 1, NOT_ABOVE_ZERO);
      i = end - 1;
    } else if (flag !== 0) {
      areSeveral ||= condition !== 0 && condition !== flag;
      condition = flag;
    } else throw new ReplyError(`ERR unknown argument: ${argv.str(i)}`);
  }
  if (first === 0) throw FIELDS_MISSING;
  if (areSeveral) throw new ReplyError('ERR Multiple condition flags specified');
  return { condition, first, end };
}

function expireHandler(name: string, seconds: boolean, relative: boolean): Handler {
  return (c) => {
    const { argv, out } = c;
    const hash = c.change(1, HASH);
    const deadline = readDeadline(c, 2, seconds, relative, name);
    const { condition, first, end } = readExpireOptions(argv);
    const replies: number[] = [];
    for (let i = first; i < end; i++) {
      const field = fieldNamedBy(HASH, argv, i);
      if (hash.get(field) === null) replies.push(MISSING);
      else if (condition !== 0 && !conditionsHold(condition, hash.deadlineOf(field), deadline)) replies.push(REFUSED);
      else {
        replies.push(expireField(c, hash, field, deadline));
        hash.noteField(i);
      }
    }
    hash.done(deadline <= c.now ? 'hdel' : 'hexpire');
    replyValue(out, replies);
  };
}

function ttlHandler(seconds: boolean, absolute: boolean): Handler {
  return (c) => {
    const { argv, out, keys } = c;
    const o = keys.findToRead(c.db, argv.str(1), c.slot(1));
    if (o !== null && o.type !== HASH) throw WRONG_TYPE;
    const first = readFieldsClause(argv, 2);
    const state = o?.state ?? null;
    const items = state === null ? null : itemsShown(state, HASH, c.now);
    const deadlines = o?.fieldDeadlines ?? null;
    out.array(argv.argc - first);
    for (let i = first; i < argv.argc; i++) {
      const field = fieldNamedBy(HASH, argv, i);
      const deadline = deadlineOfField(deadlines, field);
      if ((items?.get(field) ?? null) === null) out.int(MISSING);
      else if (deadline === 0) out.int(NO_DEADLINE);
      else {
        const ms = absolute ? deadline : deadline - c.now;
        out.int(seconds ? Math.ceil(ms / 1000) : ms);
      }
    }
  };
}

function hpersist(c: CommandContext): void {
  const { argv, out } = c;
  const hash = c.change(1, HASH);
  const first = readFieldsClause(argv, 2);
  const replies: number[] = [];
  for (let i = first; i < argv.argc; i++) {
    const field = fieldNamedBy(HASH, argv, i);
    if (hash.get(field) === null) replies.push(MISSING);
    else if (hash.deadlineOf(field) === 0) replies.push(NO_DEADLINE);
    else {
      hash.persist(field);
      hash.noteField(i);
      replies.push(DONE);
    }
  }
  hash.done('hpersist');
  replyValue(out, replies);
}

// ---------------------------------------------------------------------- HGETEX, HSETEX, HGETDEL

class Options {
  /** The new deadline, or null if none is given. */
  deadline: number | null = null;
  /** True if PERSIST or KEEPTTL is given. */
  hasPersistOrKeepTtl = false;
  /** The condition on the fields: FNX, FXX, or '' for none. */
  condition = '';
  /** Valkey's condition on the key: NX, XX, or '' for none. */
  keyCondition = '';
  /** The position of the first field. `end` is the position after the last field's arguments. */
  first = 0;
  end = 0;
}

const TIMES: Readonly<Record<string, readonly [seconds: boolean, relative: boolean]>> = {
  EX: [true, true],
  PX: [false, true],
  EXAT: [true, false],
  PXAT: [false, false],
};

/**
 * Parses the options of HGETEX and HSETEX, which may come in any order.
 * @param per the number of arguments for each field
 */
function readOptions(c: CommandContext, name: string, other: 'PERSIST' | 'KEEPTTL', per: number): Options {
  const { argv } = c;
  const options = new Options();
  for (let i = 2; i < argv.argc; i++) {
    const word = argv.str(i).toUpperCase();
    if (word === 'FIELDS') {
      if (options.first !== 0) throw FIELDS_TWICE;
      if (i + 1 >= argv.argc) throw wrongArity(name);
      options.first = i + 2;
      options.end = endOfFields(argv, i, per, 'ERR invalid number of fields');
      i = options.end - 1;
    } else if (Object.hasOwn(TIMES, word) || word === other) {
      if (options.deadline !== null || options.hasPersistOrKeepTtl)
        throw new ReplyError(`ERR Only one of EX, PX, EXAT, PXAT or ${other} arguments can be specified`);
      if (word === other) options.hasPersistOrKeepTtl = true;
      else {
        if (++i >= argv.argc) throw new ReplyError('ERR missing expire time');
        options.deadline = readDeadline(c, i, ...TIMES[word], name);
      }
    } else if (other === 'KEEPTTL' && (word === 'FNX' || word === 'FXX')) {
      if (options.condition !== '') throw new ReplyError('ERR Only one of FXX or FNX arguments can be specified');
      options.condition = word;
    } else if (other === 'KEEPTTL' && (word === 'NX' || word === 'XX')) {
      if (options.keyCondition !== '' && options.keyCondition !== word) throw SYNTAX_ERROR;
      options.keyCondition = word;
    } else throw new ReplyError(`ERR unknown argument: ${argv.str(i)}`);
  }
  if (options.first === 0) throw FIELDS_MISSING;
  return options;
}

function hgetex(c: CommandContext): void {
  const { argv } = c;
  const hash = c.change(1, HASH);
  const { deadline, hasPersistOrKeepTtl, first, end } = readOptions(c, 'hgetex', 'PERSIST', 1);
  const values: (string | null)[] = [];
  let event = '';
  let bytes = 0;
  for (let i = first; i < end; i++) {
    const field = fieldNamedBy(HASH, argv, i);
    const item = hash.get(field);
    values.push(item?.data ?? null);
    if (item === null) continue;
    checkReply(c, bytes);
    bytes += item.data.length;
    if (deadline !== null) event = expireField(c, hash, field, deadline) === DELETED ? 'hdel' : 'hexpire';
    else if (hasPersistOrKeepTtl && hash.deadlineOf(field) !== 0) {
      hash.persist(field);
      event = 'hpersist';
    } else continue;
    hash.noteField(i);
  }
  if (event !== '') hash.done(event);
  replyValue(c.out, values);
}

function hsetex(c: CommandContext): void {
  const { argv, out } = c;
  const { deadline, hasPersistOrKeepTtl, condition, keyCondition, first, end } = readOptions(c, 'hsetex', 'KEEPTTL', 2);
  const hash = c.change(1, HASH);
  if (keyCondition === (hash.size > 0 ? 'NX' : 'XX')) {
    out.int(0);
    return;
  }
  for (let i = first; i < end && condition !== ''; i += 2) {
    if ((hash.get(fieldNamedBy(HASH, argv, i)) !== null) === (condition === 'FXX')) continue;
    out.int(0);
    return;
  }
  const events = ['hset'];
  for (let i = first; i < end; i += 2) {
    const field = fieldNamedBy(HASH, argv, i);
    putField(c, hash, field, argv.str(i + 1), hasPersistOrKeepTtl);
    hash.noteField(i);
    if (deadline !== null) events[1] = expireField(c, hash, field, deadline) === DELETED ? 'hdel' : 'hexpire';
  }
  hash.done(...events);
  out.int(1);
}

function hgetdel(c: CommandContext): void {
  const { argv } = c;
  const hash = c.change(1, HASH);
  const first = readFieldsClause(argv, 2);
  const values: (string | null)[] = [];
  const check = replyChecker(c);
  for (let i = first; i < argv.argc; i++) {
    const field = fieldNamedBy(HASH, argv, i);
    const item = hash.get(field);
    values.push(item?.data ?? null);
    if (item === null) continue;
    check(item);
    hash.noteField(i);
    hash.remove(field);
  }
  hash.done('hdel');
  replyValue(c.out, values);
}

// ---------------------------------------------------------------------- the table's part

const CONDITION = '[condition:<NX | XX | GT | LT>]';
const FIELDS = 'FIELDS numfields field [field ...]';
const EXPIRATION = 'EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds';

/** Returns a table entry with the defaults that the commands of this file share. */
const fieldCommand = withDefaults({
  arity: -5,
  flags: ['readonly', 'fast'],
  categories: ['hash'],
  keys: RO_ACCESS,
  since: '7.4.0',
  group: 'hash',
  complexity: 'O(N) where N is the number of specified fields',
  syntax: `key ${FIELDS}`,
});

function expireCommand(name: string, time: string, summary: string, seconds: boolean, relative: boolean): CommandSpec {
  return fieldCommand({
    name,
    arity: -6,
    flags: ['write', 'fast'],
    keys: RW_UPDATE,
    syntax: `key ${time} ${CONDITION} ${FIELDS}`,
    summary,
    handler: expireHandler(name, seconds, relative),
  });
}

export const hashDeadlineCommands: CommandSpec[] = [
  expireCommand('hexpire', 'seconds', 'Gives fields of a hash a time to live in seconds.', true, true),
  expireCommand('hexpireat', 'unix-time-seconds', 'Sets when fields expire, in Unix seconds.', true, false),
  expireCommand('hpexpire', 'milliseconds', 'Gives fields of a hash a time to live in milliseconds.', false, true),
  expireCommand('hpexpireat', 'unix-time-milliseconds', 'Sets when fields expire, in Unix milliseconds.', false, false),
  fieldCommand({
    name: 'hexpiretime',
    summary: 'Gives the times at which fields expire, in Unix seconds.',
    handler: ttlHandler(true, true),
  }),
  fieldCommand({
    name: 'hpexpiretime',
    summary: 'Gives the times at which fields expire, in Unix milliseconds.',
    handler: ttlHandler(false, true),
  }),
  fieldCommand({
    name: 'httl',
    tips: ['nondeterministic_output'],
    summary: 'Gives the time that fields have left, in seconds.',
    handler: ttlHandler(true, false),
  }),
  fieldCommand({
    name: 'hpttl',
    tips: ['nondeterministic_output'],
    summary: 'Gives the time that fields have left, in milliseconds.',
    handler: ttlHandler(false, false),
  }),
  fieldCommand({
    name: 'hpersist',
    flags: ['write', 'fast'],
    keys: RW_UPDATE,
    summary: 'Takes the TTLs of fields away.',
    handler: hpersist,
  }),
  fieldCommand({
    name: 'hgetdel',
    flags: ['write', 'fast'],
    keys: RW_ACCESS_DELETE,
    since: '8.0.0',
    summary: 'Gives the values of fields and deletes them; the last one takes the key with it.',
    handler: hgetdel,
  }),
  fieldCommand({
    name: 'hgetex',
    flags: ['write', 'fast'],
    keys: [{ ...RW_ACCESS_UPDATE[0], notes: 'RW and UPDATE because it changes the TTL' }],
    since: '8.0.0',
    syntax: `key [expiration:<${EXPIRATION} | PERSIST>] ${FIELDS}`,
    summary: 'Gives the values of fields, and gives them a TTL or takes it away.',
    handler: hgetex,
  }),
  fieldCommand({
    name: 'hsetex',
    arity: -6,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_UPDATE,
    since: '8.0.0',
    complexity: 'O(N) where N is the number of fields being set.',
    syntax: `key [key-condition:<NX | XX>] [condition:<FNX | FXX>] [expiration:<${EXPIRATION} | KEEPTTL>] FIELDS numfields field value [field value ...]`,
    summary: 'Sets fields of a hash with a TTL, and if all of them exist or none does.',
    handler: hsetex,
  }),
];
