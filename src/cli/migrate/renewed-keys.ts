/** Keeps a key's expiry at the source from removing a key that a moved program has renewed or written at the target. */
import { SHIFT_MS } from './ttl-shift.ts';

const REMOVE_UNLESS_RENEWED = `local at, expired = redis.call('PEXPIRETIME', KEYS[1]), tonumber(ARGV[1])
if at > ${SHIFT_MS} then at = at - ${SHIFT_MS} end
if at > math.abs(expired) or (at == -1 and expired > 0) then return 0 end
return redis.call('UNLINK', KEYS[1])`;

/** @param deadline the key's passed deadline, which is negated if the key may have lost it at the source */
export function removalOfExpired(key: string, deadline: number): string[] {
  return ['EVAL', REMOVE_UNLESS_RENEWED, '1', key, String(deadline)];
}

export const isRemovalOfExpired = (args: readonly string[]): boolean => args[1] === REMOVE_UNLESS_RENEWED;
