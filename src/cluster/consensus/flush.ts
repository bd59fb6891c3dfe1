/**
 * Flushes databases that hold key groups, in two phases: the coordinators of all groups pause, and then each logs the
 * flush. If one of them can't be paused, nothing is flushed.
 */
import { FLUSH_IN_DOUBT, FLUSH_NO_MAJORITY, KEYS_MOVING } from '../../base/errors.ts';
import { ANSWER_MS, type GroupDeps } from './deps.ts';
import { writeFloors } from './encoding.ts';
import type { Group } from './group.ts';
import * as q from './questions.ts';

/**
 * Runs a FLUSHDB or FLUSHALL, and records it in every group's log. All groups pause their commands first, so that one
 * flush floor (the timestamp up to which writes are deleted) is later than all their writes. Rejects with the error
 * for the client.
 * @param flush sets the flush floors synchronously, and resolves when the other nodes have them
 */
export async function flushGroups(
  deps: GroupDeps,
  all: readonly Group[],
  flush: () => Promise<void> | null,
): Promise<void> {
  const { store, listChanges } = deps;
  const list = store.keys.groups;
  const makesRoom = listChanges.allowsFlush;
  // A group that still waits for its keys has no log to record the flush, and has had no writes.
  const groups = all.filter(({ log }) => !makesRoom || log.head.configuration.n > 0);
  const holds = await Promise.allSettled(groups.map((group) => holdGroup(deps, group)));
  const held = holds.flatMap((hold) => (hold.status === 'fulfilled' ? hold.value : []));
  // A change of the list may have begun during the wait, and allows a flush only after a full disk has held it up.
  const isStalled = makesRoom && listChanges.allowsFlush;
  const isMoving = ((store.keys.frozen ?? store.keys.lock.move) !== null && !isStalled) || store.keys.groups !== list;
  const isHeld = !isMoving && held.length === groups.length;
  if (isHeld) for (const { timestamp } of held) store.keys.clock.pass(timestamp);
  const elsewhere = isHeld ? flush() : null;
  const floors = isHeld ? store.keys.databases.map((db) => db.floor) : [];
  const [, ...ends] = await Promise.allSettled([elsewhere, ...held.map(({ end }) => end(floors))]);
  if (!isHeld) throw isMoving ? KEYS_MOVING : FLUSH_NO_MAJORITY;
  if (ends.some(({ status }) => status === 'rejected')) throw FLUSH_IN_DOUBT;
  await elsewhere;
}

/**
 * Makes a group's coordinator pause for a flush. Resolves with the coordinator's latest timestamp, and with a
 * function that logs the flush and ends the pause.
 */
async function holdGroup(
  deps: GroupDeps,
  group: Group,
): Promise<{ timestamp: number; end: (floors: readonly number[]) => Promise<unknown> }> {
  const { rpc, store, sleep } = deps;
  await Promise.race([sleep(ANSWER_MS / 2), group.until(() => !group.route.isUnreachable)]);
  const { coordinator, route, name } = group;
  if (route.isUnreachable) throw FLUSH_NO_MAJORITY;
  const peer = route.coordinator;
  if (peer === null) {
    await coordinator!.hold();
    return { timestamp: store.keys.clock.current(), end: (floors) => coordinator!.flush(floors) };
  }
  const timestamp = (await q.askGroup(rpc, peer, name, q.HOLD, ANSWER_MS / 2)).u53();
  return {
    timestamp,
    end: (floors) => q.askGroup(rpc, peer, name, q.FLUSH, ANSWER_MS, (w) => writeFloors(w, floors)),
  };
}
