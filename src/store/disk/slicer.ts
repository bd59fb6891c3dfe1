/**
 * Runs long computations on large keys in slices, between which other clients' commands run. Examples are the
 * preparation of a command (`keyspace/sliced-work`), and the encoding or decoding of a state that nodes exchange.
 */

import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import { AHEAD_BYTES, AHEAD_ITEMS, AHEAD_KEPT_MS } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { encodeState, encodeStateInSlices, itemsOfState } from '../../crdt/state/encoding.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Journal } from '../journal/journal.ts';
import type { Preparation } from '../keyspace/database.ts';

/** The most preparations that run side by side. Each holds its whole result, and more would not finish sooner. */
const AT_ONCE = tunable('concurrent-preparations', 2, 1);

export class Slicer {
  /** The tail of the queue of preparations that may wait (`Preparation.mayWait`). They run one after another. */
  private deferredWork: Promise<void> = Promise.resolve();
  /** The number of other preparations that are running, and the callbacks that start those which wait for them. */
  private running = 0;
  private readonly waiting: (() => void)[] = [];
  private readonly journal: Journal;
  private readonly timers: Timers;

  constructor(journal: Journal, timers: Timers) {
    this.journal = journal;
    this.timers = timers;
  }

  /** Runs, in slices, the long computations that commands need before they can execute. */
  async runPreparations(all: readonly Preparation[]): Promise<void> {
    for (const ahead of all) {
      if (ahead.mayWait) await (this.deferredWork = this.deferredWork.then(() => this.inSlices(ahead)));
      else await this.inTurn(ahead);
      if (ahead.eventBytes > 0) await this.makeRoom(ahead.eventBytes);
      this.timers.after(AHEAD_KEPT_MS, () => ahead.drop());
    }
  }

  private async inTurn(ahead: Preparation): Promise<void> {
    if (AT_ONCE.isReachedBy(this.running)) await new Promise<void>((start) => this.waiting.push(start));
    else this.running++;
    try {
      await this.inSlices(ahead);
    } finally {
      const next = this.waiting.shift();
      if (next === undefined) this.running--;
      else next();
    }
  }

  /** Runs a long computation in slices, and lets clients run between the slices. */
  async inSlices(work: { step(most: number): boolean }): Promise<void> {
    while (work.step(AHEAD_ITEMS.value)) await this.pause();
  }

  /** Encodes a state, in slices if it is large. The state must not change until the promise resolves. */
  async encode(w: ByteWriter, state: KeyState): Promise<void> {
    if (!AHEAD_ITEMS.isExceededBy(state.count)) return encodeState(w, state, false);
    const work = encodeStateInSlices(w, state);
    await this.inSlices({ step: () => !work.next().done });
  }

  /**
   * Decodes in slices the items of the state that is encoded at `start`, if there are many. The next `decodeState` of
   * these bytes uses the result, and so does not block for long.
   */
  async readAhead(buf: Buffer, start: number): Promise<void> {
    const items = itemsOfState(new ByteReader(buf, start));
    if (items === null) return;
    await this.inSlices(items);
    items.offerToNextReader();
    await this.makeRoom(items.size);
  }

  /** Gives the journal a buffer for this many bytes. The buffer is touched in slices first, so that no write stalls. */
  async makeRoom(bytes: number): Promise<void> {
    if (this.journal.w.buf.length >= bytes + AHEAD_BYTES.value) return;
    const room = Buffer.allocUnsafeSlow(bytes + AHEAD_BYTES.value);
    for (let at = 0; at < room.length; at += AHEAD_BYTES.value) {
      room.fill(0, at, Math.min(at + AHEAD_BYTES.value, room.length));
      await this.pause();
    }
    this.journal.offerBuffer(room);
  }

  private pause(): Promise<void> {
    return new Promise((resolve) => this.timers.endOfTick(resolve));
  }
}
