/**
 * What this node has written after a flush that it did not know of may rest on what is void now. That part is written
 * again when the flush arrives:
 *
 * - The key's deadline, as found.
 * - A run of increments that began before the flush, and so is void as a whole. A node begins new runs when it loses
 *   touch with somebody. So one that has gone on for long after the flush began out of the flush's sight, and counts.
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
import type { WritableKeyspace } from './writable-keyspace.ts';

export class FlushSurvivor {
  private readonly keys: WritableKeyspace;
  private readonly o: StoredKey;
  private readonly deadline: number;
  /** What the runs that count have added: to the string, and to items. */
  private stringSum: string | null = null;
  private readonly itemSums: { entry: Entry; sum: string }[] = [];

  /** Looks at a key before the floor applies to it. */
  constructor(keys: WritableKeyspace, o: StoredKey, floor: number) {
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

  /** The floor has been applied. */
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
