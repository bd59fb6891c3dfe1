/**
 * The timeout and retry rules for a forwarded command that has no reply yet. The functions are pure: `sender.ts` passes
 * in the facts and elapsed times, and acts on the result.
 */

import { transferMs } from '../../cluster/bus/fragments.ts';
import { ANSWER_MS, STALLED_MS } from '../../cluster/consensus/deps.ts';
import { ELECTION_TIMEOUT_MS } from '../../cluster/consensus/leadership.ts';

/** How long a command without a coordinator is retried, in ms. A large command gets its transfer time in addition. */
export const COMMAND_TIMEOUT_MS = 5000;
/**
 * The time limit for a command that was sent to a coordinator, in ms. It is long because the command itself may be what
 * keeps that node busy.
 */
const BUSY_TIMEOUT_MS = 30_000;
/** How long to wait for the reply of a node that no longer coordinates the command's keys, in ms. */
const REPLACED_TIMEOUT_MS = 1000;
/** The shortest wait for a reply after which the coordinator may be suspected of having failed, in ms. */
const MIN_FORWARD_MS = 250;

/** One attempt to forward a write, which has since been fenced (`fencing.ts`). */
interface Sending {
  /** When the attempt was sent, in monotonic ms. */
  readonly at: number;
  /** True if the keys have other replicas, so that the coordinator drops the write unless another node accepts it. */
  readonly mayBeFenced: boolean;
  /** True if the coordinator has reported that it dropped the write. */
  readonly isDropped: boolean;
}

/**
 * Decides the outcome of a fenced write. Returns the reply if the write has taken effect, `'again'` if it has had no
 * effect and may be sent again, and `'unknown'` if neither can be proved.
 * @param replies One reply for each member that has accepted the write. It is empty if that member does not know it.
 * @param completeSince The members' reports are complete for commands sent at or after this time.
 * @param takers The number of members that must have the write. The coordinator does not count, as it may drop its
 *   copy. It is 0 for a write that has been completed (`completion.ts`).
 */
export function outcomeOf(
  { at, mayBeFenced, isDropped }: Sending,
  replies: readonly Buffer[],
  completeSince: number,
  takers: number,
): Buffer | 'again' | 'unknown' {
  if (replies.length === 0) return mayBeFenced && completeSince <= at ? 'again' : 'unknown';
  const known = replies.filter((reply) => reply.length > 0);
  return known.length < Math.max(1, takers) || (isDropped && takers > 0) ? 'unknown' : known[0];
}

/**
 * Decides what to do when the oldest command at a seemingly healthy coordinator has waited for `ms`: keep waiting,
 * report a timeout to the failure detector, or fence the coordinator's commands.
 * @param isReplaced True if another node now coordinates the keys, for example because the old one has a slow disk.
 */
export function afterWaiting(
  ms: number,
  bytes: number,
  timeoutMs: number,
  isReplaced = false,
): 'wait' | 'suspect' | 'fence' {
  const waited = ms - transferMs(bytes);
  if (waited > (isReplaced ? REPLACED_TIMEOUT_MS : BUSY_TIMEOUT_MS)) return 'fence';
  return waited > Math.max(MIN_FORWARD_MS, timeoutMs) ? 'suspect' : 'wait';
}

/**
 * Returns true if a command has been retried for so long that it must fail.
 * @param wasServed True if the command's latest attempt was sent to a coordinator.
 */
export function isLate(ms: number, bytes: number, wasServed: boolean): boolean {
  return ms > (wasServed ? BUSY_TIMEOUT_MS : COMMAND_TIMEOUT_MS) + transferMs(bytes);
}

/**
 * Returns true if a command on a key group has waited for so long that it must fail.
 *
 * If the group loses its coordinator, the voters get the time for one election, however long the command has already
 * waited. Once the group has had no coordinator for `ANSWER_MS`, later commands fail sooner, so that a pipeline does
 * not wait the full time for each command.
 * @param unservedMs How long the group has had no coordinator, or null if it has one.
 * @param isAble True if the coordinator is reachable and has not refused the command because of its disk.
 */
export function isLateForGroup(waitedMs: number, unservedMs: number | null, isAble: boolean): boolean {
  if (unservedMs === null) return waitedMs > (isAble ? STALLED_MS : ANSWER_MS);
  return (waitedMs > ANSWER_MS && unservedMs > ELECTION_TIMEOUT_MS) || isGroupDown(waitedMs, unservedMs);
}

/** Returns true if a group has had no coordinator for so long that a command fails after a brief wait. */
export function isGroupDown(waitedMs: number, unservedMs: number): boolean {
  return unservedMs > ANSWER_MS && waitedMs > MIN_FORWARD_MS;
}
