/** Keeps an expiry at the source from removing a key or hash field that a moved program has renewed or written. */
import { SHIFT_MS } from './ttl-shift.ts';

/** The source's clock may be ahead of the tool's by this many ms. */
const SOURCE_AHEAD_MS = 1000;

/** Returns true if a removal that the source reports now may be the expiry at this deadline. */
export const mayBeExpiry = (deadline: number) => deadline > 0 && deadline <= Date.now() + SOURCE_AHEAD_MS;

const IS_RENEWED = `local function isRenewed(at, expired)
  if at > ${SHIFT_MS} then at = at - ${SHIFT_MS} end
  return at > math.abs(expired) or (at == -1 and expired > 0)
end`;

const REMOVE_KEY = `${IS_RENEWED}
if isRenewed(redis.call('PEXPIRETIME', KEYS[1]), tonumber(ARGV[1])) then return 0 end
return redis.call('UNLINK', KEYS[1])`;

/** A target without TTLs on fields lacks `HPEXPIRETIME`, and loses the fields in any case. */
const REMOVE_FIELDS = `${IS_RENEWED}
for i = 1, #ARGV, 2 do
  local at = redis.pcall('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, ARGV[i])[1] or 0
  if not isRenewed(at, tonumber(ARGV[i + 1])) then redis.call('HDEL', KEYS[1], ARGV[i]) end
end`;

/**
 * Returns the command to replay for a `DEL`, `UNLINK` or `HDEL`. It is an expiry if all of its deadlines have passed.
 * @param deadlines that of the key, or those of the fields; one is negated if it may have been lost at the source
 */
export function unlessRenewed(args: string[], deadlines: readonly number[]): string[] {
  if (!deadlines.every((at) => mayBeExpiry(Math.abs(at)))) return args;
  if (!/^hdel$/i.test(args[0])) return ['EVAL', REMOVE_KEY, '1', args[1], String(deadlines[0])];
  return ['EVAL', REMOVE_FIELDS, '1', args[1], ...deadlines.flatMap((at, i) => [args[2 + i], String(at)])];
}

export const isRemovalOfExpired = ([, script]: readonly string[]) => script === REMOVE_KEY || script === REMOVE_FIELDS;

/** Drops from a transaction the removal of a hash, which Valkey adds to the expiry of the hash's last fields. */
export function withoutEmptiedHash(commands: string[][]): string[][] {
  const [expiry, [name, key] = []] = commands.slice(-2);
  const isEmptied = expiry?.[1] === REMOVE_FIELDS && /^(del|unlink)$/i.test(name) && key === expiry[3];
  return isEmptied ? commands.slice(0, -1) : commands;
}
