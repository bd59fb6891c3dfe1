/**
 * Repairs keys that this node wrote after a FLUSHDB or FLUSHALL had run elsewhere, but before the flush arrived here. A
 * flush deletes everything with a timestamp up to its *flush floor*. Later writes survive, but they may depend on older
 * entries. So two things are written again when the flush arrives:
 *
 * - The key's expiry time, if the flush has deleted the entry that held it.
 * - The sum of a *run* (a series of this node's increments) that began before the floor, since the flush deletes such a
 *   run as a whole. A node starts new runs when it loses contact with a peer. So a run that continued long after the
 *   floor began while the flushing node could not see it, and its increments must still count.
 */
import { UNNOTICED_MS } from '../../base/limits.ts';
import { COUNTS_PER_MS } from '../../causality/clock.ts';
import { subtractDecimals } from '../../crdt/core/decimals.ts';
import { ENTRY_CODEC, type Entry, plainNumber } from '../../crdt/core/entry.ts';
import type { Addition } from '../../crdt/core/event.ts';
import { liveRunsOf, stepBeside } from '../../crdt/core/item-counter.ts';
import { COUNTING_TYPES, INCREMENT, NONE } from '../../crdt/core/kinds.ts';
import { NO_RESULT, recordedSum, runField, runStart, sumPayload, sumText } from '../../crdt/state/counter.ts';
import { foundDeadline } from '../../crdt/state/key-deadline.ts';
import type { Database } from '../keyspace/database.ts';
import { writerOf } from '../keyspace/item-records.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { deadlineOf } from './collections.ts';
import type { KeysWithEvents } from './general-path.ts';

export class FlushSurvivor {
  private readonly keys: KeysWithEvents;
  private readonly o: StoredKey;
  private readonly deadline: number;
  /** The sums of the increments that must survive the flush: for a string counter, and for a collection's items. */
  private stringSum: string | null = null;
  private readonly itemSums: { entry: Entry; sum: string }[] = [];

  /** Captures the key's expiry time and surviving increments. Call it before the flush floor is applied to the key. */
  constructor(keys: KeysWithEvents, o: StoredKey, floor: number) {
    this.keys = keys;
    this.o = o;
    this.deadline = o.type === NONE ? 0 : deadlineOf(o);
    const s = o.toState();
    const late = floor + UNNOTICED_MS * COUNTS_PER_MS;
    if (s.context.highestOf(keys.actor) <= late) return;
    for (const e of s.nonItemEntries())
      if (e.field.charAt(0) === INCREMENT && e.actor === keys.actor && e.hlc > late && runStart(e.field) <= floor)
        this.stringSum = subtractDecimals(sumText(e), recordedSum(s, e.field.slice(1)) ?? '0');
    for (const type of COUNTING_TYPES)
      s.itemsOf(type)?.leaves.visit(0, 1, (leaf) => {
        if (plainNumber(leaf) !== null) return;
        for (const { entry, start, at, sum } of liveRunsOf(ENTRY_CODEC.read(leaf, null), keys.actor))
          if (start <= floor && at > late) this.itemSums.push({ entry, sum });
      });
  }

  /** Writes the captured expiry time and increments again. Call it after the flush floor has been applied. */
  writeAgain(db: Database): void {
    const { keys, o, stringSum, deadline } = this;
    const s = o.toState();
    if (s.context.highestOf(keys.actor) === 0) return;
    const to = keys.clock.next();
    const by = writerOf(keys, to, s.context);
    const adds: Addition[] = this.itemSums.map(({ entry, sum }) => stepBeside(entry, sum, by));
    if (stringSum !== null) adds.push({ field: runField(keys.actor, to), ...sumPayload(stringSum), aux: NO_RESULT });
    const isLive = o.type !== NONE || adds.length > 0;
    if (isLive && deadline !== 0 && (o.type === NONE || deadlineOf(o) === 0)) adds.push(foundDeadline(deadline));
    if (adds.length > 0) keys.writer.commit(db, o, { adds }, to);
  }
}
