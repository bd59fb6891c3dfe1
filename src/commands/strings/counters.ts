/**
 * Implements INCR and the other counter commands on strings. An increment is stored as a delta, so that concurrent
 * increments on different nodes add up.
 */

import { INFINITY } from '../../base/double.ts';
import { INCR_NOT_FINITE, INCR_OVERFLOW, NOT_A_FLOAT, NOT_AN_INTEGER, ReplyError } from '../../base/errors.ts';
import { INT64_MAX, INT64_MIN, parseInt64, parseSafeInteger } from '../../base/integer.ts';
import { addLongDouble, formatLongDouble, isInfinite, parseLongDouble } from '../../base/longdouble.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { integer64 } from '../core/args.ts';
import { type CommandContext, family, RW_ACCESS_UPDATE } from '../core/command.ts';

/** Finds the string in argument 1 for a write. */
function findCounter(c: CommandContext): StoredKey | null {
  return c.keys.findStringForWrite(c.db, c.argv.str(1), c.slot(1));
}

/**
 * Adds to the integer in argument 1, and returns the sum.
 * @param delta the increment, as a bigint if a double cannot hold it exactly
 */
export function addInteger(c: CommandContext, delta: number | bigint): number | bigint {
  if (typeof delta !== 'number') return addWide(c, findCounter(c), delta);
  const { argv, keys, db } = c;
  const slot = c.slot(1);
  const { buf, offsets } = argv;
  let sum = keys.strings.incrementBytes(db, buf, offsets[2], offsets[3], slot, delta);
  if (Number.isNaN(sum)) {
    const key = argv.str(1);
    const o = keys.findStringForWrite(db, key, slot);
    let value = 0;
    if (o !== null) value = typeof o.value === 'number' ? o.value : parseSafeInteger(o.text());
    sum = value + delta;
    if (!Number.isSafeInteger(sum)) return addWide(c, o, BigInt(delta));
    keys.strings.increment(db, o ?? keys.objectOf(db, key, slot), key, slot, value, sum);
  }
  if (keys.listener.notify !== null) keys.listener.notify(db, 'incrby', argv.str(1), '$');
  return sum;
}

/** Like `addInteger`, for a value, an increment or a sum that a double cannot hold exactly. */
function addWide(c: CommandContext, o: StoredKey | null, delta: bigint): bigint {
  const value = o === null ? 0n : parseInt64(o.text());
  if (value === null) throw NOT_AN_INTEGER;
  const sum = value + delta;
  if (sum > INT64_MAX || sum < INT64_MIN) throw INCR_OVERFLOW;
  writeStep(c, o, String(delta), String(sum), false);
  return sum;
}

/**
 * Writes an increment whose resulting sum the caller has computed.
 * @param o the key's object if the caller has it, and otherwise null
 */
export function writeStep(c: CommandContext, o: StoredKey | null, delta: string, sum: string, isFloat: boolean): void {
  const { keys, db } = c;
  const key = c.argv.str(1);
  keys.strings.incrementBy(db, o, key, c.slot(1), delta, sum, isFloat);
  keys.listener.notify?.(db, isFloat ? 'incrbyfloat' : 'incrby', key, '$');
}

function incrby(c: CommandContext): void {
  const delta = c.argv.int(2);
  c.out.bigint(addInteger(c, Number.isNaN(delta) ? integer64(c.argv, 2) : delta));
}

function decrby(c: CommandContext): void {
  const small = c.argv.int(2);
  const delta = Number.isNaN(small) ? integer64(c.argv, 2) : small;
  if (delta === INT64_MIN) throw new ReplyError('ERR decrement would overflow');
  c.out.bigint(addInteger(c, -delta));
}

function incrbyfloat(c: CommandContext): void {
  const o = findCounter(c);
  const old = o === null ? '0' : o.text();
  const value = parseLongDouble(old);
  if (value === null && !INFINITY.test(old)) throw NOT_A_FLOAT;
  const text = c.argv.str(2);
  const delta = parseLongDouble(text);
  if (delta === null && !INFINITY.test(text)) throw NOT_A_FLOAT;
  if (value === null || delta === null) throw INCR_NOT_FINITE;
  const sum = addLongDouble(value, delta);
  if (isInfinite(sum)) throw INCR_NOT_FINITE;
  const result = formatLongDouble(sum);
  writeStep(c, o, formatLongDouble(delta), result, true);
  c.out.bulk(result);
}

// ---------------------------------------------------------------------- the table's part

const COUNTS = { flags: ['write', 'denyoom', 'fast'], keys: RW_ACCESS_UPDATE, since: '1.0.0' } as const;

export const counterCommands = family({ group: 'string', categories: ['string'], ...COUNTS }, [
  {
    name: 'incr',
    arity: 2,
    summary: 'Adds one to a counter.',
    syntax: 'key',
    handler: (c) => c.out.bigint(addInteger(c, 1)),
  },
  {
    name: 'decr',
    arity: 2,
    summary: 'Takes one from a counter.',
    syntax: 'key',
    handler: (c) => c.out.bigint(addInteger(c, -1)),
  },
  {
    name: 'incrby',
    arity: 3,
    summary: 'Adds an integer to a counter.',
    syntax: 'key increment',
    handler: incrby,
  },
  {
    name: 'decrby',
    arity: 3,
    summary: 'Takes an integer from a counter.',
    syntax: 'key decrement',
    handler: decrby,
  },
  {
    name: 'incrbyfloat',
    arity: 3,
    summary: 'Adds a floating point number to a counter.',
    since: '2.6.0',
    syntax: 'key increment:double',
    handler: incrbyfloat,
  },
]);
