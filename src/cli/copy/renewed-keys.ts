/** Keeps an expiry at the source from removing a key or hash field that a moved program has renewed or written. */
import { SHIFT_MS } from './ttl-shift.ts';

/** The source's clock may be ahead of the tool's by this many ms. */
const SOURCE_AHEAD_MS = 1000;

/** Returns true if a removal that the source reports now may be the expiry at this deadline. */
export const mayBeExpiry = (deadline: number) => deadline > 0 && deadline <= Date.now() + SOURCE_AHEAD_MS;

const UNSURE = `redis.error_reply('ERR it may have expired or been deleted at the source, and is kept: compare it')`;

/**
 * The script that removes a key or its fields, except what was renewed. Its arguments are `isUnasked` and the deadline
 * of the key, or each field with its deadline. A target without TTLs on fields lacks `HPEXPIRETIME`, and loses the
 * fields in any case.
 */
const REMOVE = `local reply = 0
local function remove(at, expired, ...)
  if at > ${SHIFT_MS} then at = at - ${SHIFT_MS} end
  if at == -1 and expired < 0 and ARGV[1] == 'true' then reply = ${UNSURE}
  elseif at <= math.abs(expired) and (at ~= -1 or expired < 0) then redis.call(...) end
end
if #ARGV == 2 then remove(redis.call('PEXPIRETIME', KEYS[1]), tonumber(ARGV[2]), 'UNLINK', KEYS[1]) end
for i = 2, #ARGV - 1, 2 do
  local at = redis.pcall('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, ARGV[i])[1] or 0
  remove(at, tonumber(ARGV[i + 1]), 'HDEL', KEYS[1], ARGV[i])
end
return reply`;

const KEEP = `if ARGV[1] == 'false' and redis.call('EXISTS', KEYS[1]) == 1 then return ${UNSURE} end`;

/**
 * Returns the command to replay for a `DEL`, `UNLINK` or `HDEL`. It is an expiry if all of its deadlines have passed.
 * @param deadlines that of the key, or those of the fields; one is negated if the source has not confirmed it
 * @param isUnasked true if the source can't be asked, so that a negated deadline may still be valid
 */
export function unlessRenewed(args: string[], deadlines: readonly number[], isUnasked: boolean): string[] {
  if (!deadlines.every((at) => mayBeExpiry(Math.abs(at)))) return args;
  const named = deadlines.flatMap((at, i) => [...args.slice(2 + i, 3 + i), String(at)]);
  return ['EVAL', REMOVE, '1', args[1], String(isUnasked), ...named];
}

/**
 * Returns a command that removes nothing, in place of the `DEL` that Valkey adds to the expiry of a hash's last fields.
 * @param isSure false if a client may have sent that `DEL`; the command then fails if anything of the hash is left
 */
export const keepHash = (key: string, isSure: boolean) => ['EVAL', KEEP, '1', key, String(isSure)];

export const isRemovalOfExpired = ([, script]: readonly string[]) => script === REMOVE || script === KEEP;
