/** Reads arguments: integers, floats and options, with Redis's own error texts. */
import { INFINITY, parseDouble, parseShortDecimal } from '../../base/double.ts';
import { NOT_A_FLOAT, NOT_AN_INTEGER, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { INT64_MAX, parseInt64 } from '../../base/integer.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Items } from '../../crdt/core/items.ts';
import type { Argv } from '../../resp/argv.ts';
import { runSliced, type Waiter } from '../../store/keyspace/sliced-work.ts';
import type { CommandContext } from './command.ts';

/**
 * Argument i as an integer. Beyond 2^53 it returns the nearest double, which is enough for offsets and counts. Throws
 * "value is not an integer or out of range".
 */
export function integer(argv: Argv, i: number): number {
  const n = argv.int(i);
  if (!Number.isNaN(n)) return n;
  const big = parseInt64(argv.str(i));
  if (big === null) throw NOT_AN_INTEGER;
  return Number(big);
}

/** Argument i as an integer of at least `least`. The error has the command's own text. */
export function integerFrom(argv: Argv, i: number, least: number, message: string): number {
  const n = parseInt64(argv.str(i));
  if (n === null || n < least) throw new ReplyError(`ERR ${message}`);
  return Number(n);
}

export function integerWithin(argv: Argv, i: number, least: number, most: number, message: string): number {
  const n = argv.int(i);
  if (!(n >= least && n <= most)) throw new ReplyError(message);
  return n;
}

/** Argument i as a 32-bit integer, for database numbers. */
export function integer32(argv: Argv, i: number): number {
  const n = integer(argv, i);
  if (n > 2147483647 || n < -2147483648) {
    throw new ReplyError('ERR value is out of range, value must between -2147483648 and 2147483647');
  }
  return n;
}

export function integer64(argv: Argv, i: number): bigint {
  const big = parseInt64(argv.str(i));
  if (big === null) throw NOT_AN_INTEGER;
  return big;
}

/** Matches a number with digits other than 0 before its exponent. */
const NOT_ZERO = /^[^ep]*[1-9a-f]/i;

/** Argument i as a double. Numbers that are too large or too small for one are refused. */
export function double(argv: Argv, i: number, error = NOT_A_FLOAT): number {
  const short = parseShortDecimal(argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1]);
  if (!Number.isNaN(short)) return short;
  const text = argv.str(i);
  const n = parseDouble(text);
  if (Number.isNaN(n) || (!Number.isFinite(n) && !INFINITY.test(text)) || (n === 0 && NOT_ZERO.test(text))) throw error;
  return n;
}

/**
 * A deadline in wall-clock ms, from argument i in this unit.
 * @param relative counted from now
 * @param command its name for the error text; null also allows times in the past
 */
export function deadlineArgument(
  c: CommandContext,
  i: number,
  seconds: boolean,
  relative: boolean,
  command: string,
): number {
  const given = c.argv.int(i);
  const usual = (seconds ? 1000 * given : given) + (relative ? c.now : 0);
  if (given > 0 && Number.isSafeInteger(usual)) return usual;
  let ms = integer64(c.argv, i);
  if (ms <= 0n) throw invalidExpire(command);
  if (seconds) {
    if (ms > INT64_MAX / 1000n) throw invalidExpire(command);
    ms *= 1000n;
  }
  if (relative) {
    ms += BigInt(c.now);
    if (ms > INT64_MAX) throw invalidExpire(command);
  }
  return clampDeadline(ms);
}

/** Deadlines are doubles. Anything beyond 2^53 ms (285,000 years) is reduced to that. */
export function clampDeadline(ms: bigint): number {
  return ms > BigInt(Number.MAX_SAFE_INTEGER) ? Number.MAX_SAFE_INTEGER : Number(ms);
}

export function invalidExpire(command: string): ReplyError {
  return new ReplyError(`ERR invalid expire time in '${command}' command`);
}

/** The error of a subcommand whose arity allows wrong combinations of arguments. */
export function wrongArguments({ argv }: CommandContext): ReplyError {
  return new ReplyError(
    `ERR unknown subcommand or wrong number of arguments for '${argv.str(1)}'. Try ${argv.str(0).toUpperCase()} HELP.`,
  );
}

/** Argument i as the number of a partition. */
export function partitionArgument(c: CommandContext, i: number): number {
  const p = integer(c.argv, i);
  const { partitions } = c.keys;
  if (p < 0 || p >= partitions) throw new ReplyError(`ERR partitions are numbered from 0 to ${partitions - 1}`);
  return p;
}

/**
 * The client that waits for the command. Null for a part of a transaction or script, which can't run twice for long
 * work.
 */
export function waiterOf(c: CommandContext): Waiter | null {
  return c.whole === c.argv ? c.client.suspension : null;
}

/**
 * Does a command's work on the collection in argument i, for a large one in slices. Throws MISS until it is finished.
 */
export function workOutOf<T>(c: CommandContext, i: number, items: Items, begin: () => Work<T>, most = items.size): T {
  const place = { db: c.db, key: c.argv.str(i), slot: c.slot(i) };
  return runSliced(c.keys, place, { waiter: waiterOf(c), most, sources: items.sources, begin });
}

/** Reads `numkeys key [key ...] <end> [COUNT count]`. The keys come before argument `where`, which names the end. */
export function readPops(
  argv: Argv,
  at: number,
  readEnd: (argv: Argv, i: number) => boolean,
): { where: number; end: boolean; count: number } {
  const where = at + 1 + integerFrom(argv, at, 1, 'numkeys should be greater than 0');
  if (where >= argv.argc) throw SYNTAX_ERROR;
  const end = readEnd(argv, where);
  let count = 0;
  for (let i = where + 1; i < argv.argc; i += 2) {
    if (count > 0 || !argv.is(i, 'COUNT') || i + 1 >= argv.argc) throw SYNTAX_ERROR;
    count = integerFrom(argv, i + 1, 1, 'count should be greater than 0');
  }
  return { where, end, count: count || 1 };
}
