/** Parses command arguments (integers, floats and options), and throws the same errors as Redis for invalid ones. */
import { INFINITY, parseDouble, parseShortDecimal } from '../../base/double.ts';
import {
  NOT_A_FLOAT,
  NOT_AN_INTEGER,
  ReplyError,
  SYNTAX_ERROR,
  TIMEOUT_NEGATIVE,
  TIMEOUT_NOT_INTEGER,
  WRONG_TYPE,
} from '../../base/errors.ts';
import { INT64_MAX, INT64_MIN, parseInt64 } from '../../base/integer.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Items } from '../../crdt/core/items.ts';
import type { Argv } from '../../resp/argv.ts';
import { runSliced, type Waiter } from '../../store/keyspace/sliced-work.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { CommandContext } from './command.ts';

/**
 * Parses argument i as an integer, or throws "value is not an integer or out of range". Beyond 2^53 the result is the
 * nearest double, which is precise enough for offsets and counts.
 */
export function integer(argv: Argv, i: number): number {
  const n = argv.int(i);
  return Number.isNaN(n) ? Number(integer64(argv, i)) : n;
}

/** Parses argument i as an integer of at least `least`, or throws an error with `message`. */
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

/** Parses argument i as a 32-bit integer, such as a database number. */
export function integer32(argv: Argv, i: number): number {
  const n = integer(argv, i);
  if (n > 2147483647 || n < -2147483648) {
    throw new ReplyError('ERR value is out of range, value must between -2147483648 and 2147483647');
  }
  return n;
}

/** Parses argument i as a timeout in ms. */
export function timeoutArgument(argv: Argv, i: number): number {
  const ms = argv.int(i);
  if (Number.isNaN(ms)) throw TIMEOUT_NOT_INTEGER;
  if (ms < 0) throw TIMEOUT_NEGATIVE;
  return ms;
}

export function integer64(argv: Argv, i: number): bigint {
  const big = parseInt64(argv.str(i));
  if (big === null) throw NOT_AN_INTEGER;
  return big;
}

/** Reads a count whose sign chooses a direction or a mode. The lowest integer is refused, as it has no opposite. */
export function signedCount(argv: Argv, i: number): bigint {
  const count = integer64(argv, i);
  if (count !== INT64_MIN) return count;
  throw new ReplyError(`ERR value is out of range, value must between ${-INT64_MAX} and ${INT64_MAX}`);
}

/** Parses argument i, which must be one of two words. Returns true for the first. */
export function isFirstOf(argv: Argv, i: number, first: string, second: string): boolean {
  if (argv.is(i, first)) return true;
  if (argv.is(i, second)) return false;
  throw SYNTAX_ERROR;
}

/** Matches a number with digits other than 0 before its exponent. */
const NOT_ZERO = /^[^ep]*[1-9]|x[^p]*[1-9a-f]/i;

/** Parses argument i as a double. Throws `error` for an invalid number, and for one that overflows or underflows. */
export function double(argv: Argv, i: number, error = NOT_A_FLOAT): number {
  const short = parseShortDecimal(argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1]);
  if (!Number.isNaN(short)) return short;
  const text = argv.str(i);
  const n = parseDouble(text);
  if (Number.isNaN(n) || (!Number.isFinite(n) && !INFINITY.test(text)) || (n === 0 && NOT_ZERO.test(text))) throw error;
  return n;
}

/**
 * Parses argument i as an expiry time, and returns that time in ms since 1970.
 * @param seconds true if the argument is in seconds, false if it is in ms
 * @param relative true if the argument counts from now
 * @param command the command's name, for the error text
 * @param acceptsAny true if the argument need not be positive, as for EXPIRE. A time before 1970 then gives 0
 */
export function deadlineArgument(
  c: CommandContext,
  i: number,
  seconds: boolean,
  relative: boolean,
  command: string,
  acceptsAny = false,
): number {
  const n = integer(c.argv, i);
  if (n <= 0 && !acceptsAny) throw invalidExpire(command);
  const usual = n * (seconds ? 1000 : 1) + (relative ? c.now : 0);
  if (usual > 0 && Number.isSafeInteger(usual)) return usual;
  const given = integer64(c.argv, i) * (seconds ? 1000n : 1n);
  const ms = given + (relative ? BigInt(c.now) : 0n);
  if (given < INT64_MIN || ms > INT64_MAX) throw invalidExpire(command);
  return ms <= 0n ? 0 : clampDeadline(ms);
}

/** Converts an expiry time to a double. A time beyond 2^53 ms (285,000 years) is reduced to that limit. */
export function clampDeadline(ms: bigint): number {
  return ms > BigInt(Number.MAX_SAFE_INTEGER) ? Number.MAX_SAFE_INTEGER : Number(ms);
}

export function invalidExpire(command: string): ReplyError {
  return new ReplyError(`ERR invalid expire time in '${command}' command`);
}

/** Returns the error for a subcommand whose arguments pass the arity check but do not form a valid combination. */
export function wrongArguments({ argv }: Pick<CommandContext, 'argv'>): ReplyError {
  return new ReplyError(
    `ERR unknown subcommand or wrong number of arguments for '${argv.str(1)}'. Try ${argv.str(0).toUpperCase()} HELP.`,
  );
}

/** Parses argument i as a partition number. */
export function partitionArgument(c: CommandContext, i: number): number {
  const p = integer(c.argv, i);
  const { partitions } = c.keys;
  if (p < 0 || p >= partitions) throw new ReplyError(`ERR partitions are numbered from 0 to ${partitions - 1}`);
  return p;
}

/**
 * Returns the object through which the client can wait for long work. Returns null inside a transaction or script,
 * because a nested command cannot be suspended and run again for such work.
 */
export function waiterOf(c: CommandContext): Waiter | null {
  return c.whole === c.argv ? c.client.suspension : null;
}

/**
 * Runs a computation on the collection in argument i, and returns its result. A large collection is processed in time
 * slices. In that case the function throws MISS, which suspends the command, until the result is ready.
 */
export function workOutOf<T>(c: CommandContext, i: number, items: Items, begin: () => Work<T>, most = items.size): T {
  const place = { db: c.db, key: c.argv.str(i), slot: c.slot(i) };
  return runSliced(c.keys, place, { waiter: waiterOf(c), most, sources: items.sources, begin });
}

/**
 * Parses `numkeys key [key ...] <end> [COUNT count]`, as in LMPOP and ZMPOP. The keys come before the returned position
 * `where`, which holds the end to pop from (LEFT, MIN ...). `end` is true for `one`, and false for `other`.
 */
export function readPops(argv: Argv, at: number, one: string, other: string) {
  const where = at + 1 + integerFrom(argv, at, 1, 'numkeys should be greater than 0');
  if (where >= argv.argc) throw SYNTAX_ERROR;
  const end = isFirstOf(argv, where, one, other);
  let count = 0;
  for (let i = where + 1; i < argv.argc; i += 2) {
    if (count > 0 || !argv.is(i, 'COUNT') || i + 1 >= argv.argc) throw SYNTAX_ERROR;
    count = integerFrom(argv, i + 1, 1, 'count should be greater than 0');
  }
  return { where, end, count: count || 1 };
}

/** Like `CommandContext.read`, but a key of another type counts as missing. */
export function readIfOfType(c: CommandContext, i: number, type: number): Items | null {
  try {
    return c.read(i, type);
  } catch (error) {
    if (error === WRONG_TYPE) return null;
    throw error;
  }
}

/** Deletes a key that an argument names, and announces that as `DEL` does. */
export function deleteKey({ keys, db }: CommandContext, o: StoredKey): void {
  keys.writer.remove(db, o);
  keys.listener.notify?.(db, 'del', o.key, 'g');
}

/** Returns the number of arguments of the option of `DGET`, `DSET` or `DDEL` that begins at argument i. */
export function optionLength(argv: Argv, i: number): number {
  return argv.is(i, 'KEEPTTL') ? 1 : 2;
}
