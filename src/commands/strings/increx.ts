/**
 * Implements INCREX, which increments within bounds and sets a TTL in the same step.
 *
 * The command writes what INCRBY and EXPIRE would write, and so merges as they do. The bounds only decide how much this
 * call adds, and are not stored. Concurrent increments on different nodes may therefore exceed the bounds together.
 */

import { INFINITY } from '../../base/double.ts';
import { NOT_A_FLOAT, NOT_AN_INTEGER, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { INT64_MAX, INT64_MIN, parseInt64 } from '../../base/integer.ts';
import {
  addLongDouble,
  formatLongDouble,
  INFINITE_LONG_DOUBLE,
  isInfinite,
  type LongDouble,
  MAX_LONG_DOUBLE,
  negateLongDouble,
  parseLongDouble,
} from '../../base/longdouble.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { deadlineOf } from '../../store/write/collections.ts';
import { deadlineArgument, deleteKey } from '../core/args.ts';
import { type CommandContext, type CommandSpec, RW_ACCESS_UPDATE } from '../core/command.ts';
import { setDeadline } from '../core/deadlines.ts';
import { addInteger, writeStep } from './counters.ts';

const CROSSED_BOUNDS = new ReplyError("ERR LBOUND can't be greater than UBOUND");
const ENX_WITHOUT_TIME = new ReplyError('ERR ENX flag requires an expiration');
const INFINITE_INCREMENT = new ReplyError('ERR BYFLOAT increment cannot be Infinity');
const INFINITE_VALUE = new ReplyError('ERR value cannot be Infinity');

/** The operations on one kind of counter, which holds either integers or floats. */
interface Arithmetic<N> {
  readonly least: N;
  readonly most: N;
  /** The name of this kind of number in error texts. */
  readonly name: string;
  readonly notANumber: ReplyError;
  readonly stepTooLarge: ReplyError;
  parse(text: string): N | null;
  add(a: N, b: N): N;
  subtract(a: N, b: N): N;
  isLess(a: N, b: N): boolean;
  overflows(n: N): boolean;
  write(c: CommandContext, step: N, sum: N): void;
  reply(out: ReplyWriter, n: N): void;
}

const INTEGERS: Arithmetic<bigint> = {
  least: INT64_MIN,
  most: INT64_MAX,
  name: 'an integer or out of range',
  notANumber: NOT_AN_INTEGER,
  stepTooLarge: new ReplyError('ERR applied increment would overflow'),
  parse: parseInt64,
  add: (a, b) => a + b,
  subtract: (a, b) => a - b,
  isLess: (a, b) => a < b,
  overflows: (n) => n < INT64_MIN || n > INT64_MAX,
  write: (c, step) => addInteger(c, Number.isSafeInteger(Number(step)) ? Number(step) : step),
  reply: (out, n) => out.bigint(n),
};

const FLOATS: Arithmetic<LongDouble> = {
  least: negateLongDouble(MAX_LONG_DOUBLE),
  most: MAX_LONG_DOUBLE,
  name: 'a valid float',
  notANumber: NOT_A_FLOAT,
  stepTooLarge: new ReplyError('ERR applied increment would be Infinity'),
  parse(text) {
    if (!INFINITY.test(text)) return parseLongDouble(text);
    return text.startsWith('-') ? negateLongDouble(INFINITE_LONG_DOUBLE) : INFINITE_LONG_DOUBLE;
  },
  add: addLongDouble,
  subtract: (a, b) => addLongDouble(a, negateLongDouble(b)),
  isLess: (a, b) => FLOATS.subtract(a, b).mantissa < 0n,
  overflows: isInfinite,
  write: (c, step, sum) => writeStep(c, null, formatLongDouble(step), formatLongDouble(sum), true),
  reply: (out, n) => out.double(formatLongDouble(n)),
};

// ---------------------------------------------------------------------- arguments

class Options {
  isFloat = false;
  increment: string | null = null;
  lower: string | null = null;
  upper: string | null = null;
  saturates = false;
  /** EX, PX, EXAT or PXAT in lower case. `timeAt` is the position of the time, or 0 if no time is given. */
  timeWord = '';
  timeAt = 0;
  persists = false;
  /** True with ENX, which keeps an existing deadline. */
  keepsDeadline = false;
}

const TIME_WORDS = ['ex', 'px', 'exat', 'pxat'];

function readNumber<N>(numbers: Arithmetic<N>, text: string, what: string): N {
  const n = numbers.parse(text);
  if (n === null) throw new ReplyError(`ERR ${what} is not ${numbers.name}`);
  return n;
}

/** Parses the options. Each may be given once, in any order. */
function readOptions(argv: Argv): Options {
  const o = new Options();
  for (let i = 2; i < argv.argc; i++) {
    const word = argv.lower(i);
    if (word === 'saturate' && !o.saturates) o.saturates = true;
    else if (word === 'enx' && !o.keepsDeadline && !o.persists) o.keepsDeadline = true;
    else if (word === 'persist' && !o.keepsDeadline && !o.persists && o.timeAt === 0) o.persists = true;
    else if (++i === argv.argc) throw SYNTAX_ERROR;
    else if (word === 'lbound' && o.lower === null) o.lower = argv.str(i);
    else if (word === 'ubound' && o.upper === null) o.upper = argv.str(i);
    else if (TIME_WORDS.includes(word) && o.timeAt === 0 && !o.persists) {
      o.timeWord = word;
      o.timeAt = i;
    } else if ((word === 'byint' || word === 'byfloat') && o.increment === null) {
      o.isFloat = word === 'byfloat';
      o.increment = argv.str(i);
      if (!o.isFloat) readNumber(INTEGERS, o.increment, 'Increment');
      else if (isInfinite(readNumber(FLOATS, o.increment, 'Increment'))) throw INFINITE_INCREMENT;
    } else throw SYNTAX_ERROR;
  }
  return o;
}

/** Returns the requested deadline, 0 to remove the deadline, or null to leave it unchanged. */
function readDeadline(c: CommandContext, { timeAt, timeWord, persists, keepsDeadline }: Options): number | null {
  if (timeAt > 0) return deadlineArgument(c, timeAt, timeWord.startsWith('ex'), !timeWord.endsWith('at'), 'increx');
  if (keepsDeadline) throw ENX_WITHOUT_TIME;
  return persists ? 0 : null;
}

// ---------------------------------------------------------------------- the command

function recordOfKey({ keys, db, argv: { buf, offsets } }: CommandContext) {
  return keys.peekRecord(db, buf, offsets[2], offsets[3]);
}

/**
 * Returns the counter's text and deadline. A packed key is not unpacked, as rate limiters call this for each request.
 */
function readCounter(c: CommandContext): { text: string; deadline: number } {
  const { keys } = c;
  const { packed } = keys;
  const address = recordOfKey(c);
  if (address !== NOT_PACKED && !packed.isCollection(address)) {
    keys.countRecordUse(address);
    const start = packed.valueStart(address);
    const text = packed.bytes(address).latin1Slice(start, start + packed.valueBytes(address));
    return { text, deadline: packed.deadline(address) };
  }
  const o = keys.findStringForWrite(c.db, c.argv.str(1), c.slot(1));
  return o === null ? { text: '0', deadline: 0 } : { text: o.text(), deadline: deadlineOf(o) };
}

/** @param deadline the new deadline, 0 to remove it, or null to leave it unchanged. A past deadline deletes the key */
function writeCounter<N>(c: CommandContext, numbers: Arithmetic<N>, step: N, sum: N, deadline: number | null): void {
  const { argv, keys, db } = c;
  if (deadline !== null && deadline !== 0 && deadline <= c.now) {
    const o = keys.peekForWrite(db, argv.str(1), c.slot(1));
    if (o !== null) deleteKey(c, o);
    return;
  }
  numbers.write(c, step, sum);
  if (deadline === null) return;
  setDeadline(c, recordOfKey(c), deadline);
  keys.listener.notify?.(db, deadline === 0 ? 'persist' : 'expire', argv.str(1), 'g');
}

function count<N>(c: CommandContext, numbers: Arithmetic<N>, options: Options): void {
  const lower = options.lower === null ? numbers.least : readNumber(numbers, options.lower, 'LBOUND');
  const upper = options.upper === null ? numbers.most : readNumber(numbers, options.upper, 'UBOUND');
  if (numbers.isLess(upper, lower)) throw CROSSED_BOUNDS;
  const deadline = readDeadline(c, options);
  const old = readCounter(c);
  const value = numbers.parse(old.text);
  if (value === null) throw numbers.notANumber;
  if (numbers.overflows(value)) throw INFINITE_VALUE;

  const sum = numbers.add(value, numbers.parse(options.increment ?? '1')!);
  const bounded = numbers.isLess(upper, sum) ? upper : numbers.isLess(sum, lower) ? lower : sum;
  const isRefused = !options.saturates && (bounded !== sum || numbers.overflows(sum));
  const result = isRefused ? value : bounded;
  const step = numbers.subtract(result, value);
  if (numbers.overflows(result) || numbers.overflows(step)) throw numbers.stepTooLarge;

  const isDeadlineKept = old.deadline === 0 ? options.persists : options.keepsDeadline;
  if (!isRefused) writeCounter(c, numbers, step, result, isDeadlineKept ? null : deadline);
  c.out.array(2);
  numbers.reply(c.out, result);
  numbers.reply(c.out, step);
}

function increx(c: CommandContext): void {
  const options = readOptions(c.argv);
  if (options.isFloat) count(c, FLOATS, options);
  else count(c, INTEGERS, options);
}

export const increxCommand: CommandSpec = {
  name: 'increx',
  arity: -2,
  flags: ['write', 'denyoom', 'fast'],
  categories: ['string'],
  keys: RW_ACCESS_UPDATE,
  summary: 'Adds to a counter within bounds, and sets its time to live. Gives the new value and what was added.',
  since: '8.8.0',
  group: 'string',
  complexity: 'O(1)',
  syntax:
    'key [BYFLOAT float:double | BYINT integer:integer] [SATURATE] [LBOUND lowerbound] [UBOUND upperbound] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] [ENX]',
  handler: increx,
};
