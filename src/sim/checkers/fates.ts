/**
 * The *fates* checker judges keys that get one `SET`, at most one further write, and then rest (`clients/fates`). No
 * later write can hide that such a key has come back or has gone, so its end is certain under every fault.
 */
import { byKey, type Op, show } from './history.ts';
import type { FinalValues } from './lost.ts';
import { type Verdict, verdict } from './verdict.ts';

/** @param areClocksRight false if a wrong clock may have ended a TTL early */
export function checkFates(history: readonly Op[], final: FinalValues, areClocksRight: boolean): Verdict {
  const v = verdict('keys meet their fates');
  for (const [key, ops] of byKey(history)) {
    const [set] = ops;
    const last = ops.at(-1)!;
    const values = final.get(key);
    if (values === undefined || ops.some((o) => o.result !== 'ok')) continue;
    const isDeleted = last.name === 'getdel' && last.reply === set.value;
    const isProlonged = last.name === 'pexpire' && last.reply === '1' && areClocksRight;
    const isKept = last === set && set.ttlMs === null;
    if (!isDeleted && !isProlonged && !isKept) continue;
    v.judged++;
    if (values.join() !== (isDeleted ? '' : set.value))
      v.problems.push(`${key} ends with [${values.join(' ')}] after ${ops.map(show).join(' and ')}`);
  }
  return v;
}
