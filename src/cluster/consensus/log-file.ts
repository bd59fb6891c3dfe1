/**
 * Stores a key group's log on disk. Each save appends one record, called a *step*. A step holds the cluster's id, the
 * log's head, the entries from some index on, and the other voters' save counts (`save-counts.ts`). Replaying the steps
 * in order rebuilds the log. An old step is deleted once the log contains none of its entries.
 */
import { assert } from '../../base/assert.ts';
import { ByteReader } from '../../base/bytes.ts';
import { type Engine, LOG_PART_BYTES, type LogStep } from '../../ports/engine.ts';
import type { Store } from '../../store/store.ts';
import { MessageWriter } from '../bus/fragments.ts';
import { readAttachments, readSave, readSaveCounts, writeAttachments, writeSave, writeSaveCounts } from './encoding.ts';
import { bytesOf, type Entry, type Head, type Save } from './protocol.ts';
import type { SaveCount } from './save-counts.ts';

export interface SavedLog {
  /** The id of the cluster in which the log was written. A log of another cluster is ignored. */
  readonly clusterId: string;
  readonly head: Head;
  readonly entries: readonly Entry[];
}

/** A step, with the indexes of its first and last entry that no later step has replaced. */
interface NeededStep {
  readonly seq: number;
  readonly start: number;
  last: number;
}

/** Returns true if the step will still hold an entry of the log after the given save. */
function outlasts(step: NeededStep, { head, start }: Save): boolean {
  return Math.min(step.last, start - 1) >= Math.max(step.start, head.first);
}

export class LogFile {
  /** The log as rebuilt from its steps at startup, or null if there were no steps. */
  readonly found: SavedLog | null = null;
  /** The other voters' save counts, from the last step found at startup. A step written by 0.5.0 has none. */
  readonly foundCounts: readonly SaveCount[] = [];
  private readonly engine: Pick<Engine, 'appendLog'>;
  private readonly group: string;
  private lastSeq = 0;
  /** The steps that still hold entries of the log, in the order of those entries. */
  private readonly needed: NeededStep[] = [];

  /** @param steps the steps of all groups, in the order in which they were written */
  constructor(engine: Pick<Engine, 'appendLog'>, group: string, steps: readonly LogStep[]) {
    this.engine = engine;
    this.group = group;
    const byNumber = new Map<number, Entry>();
    let latest: { clusterId: string; save: Save } | null = null;
    for (const { seq, bytes } of steps.filter((step) => step.group === group)) {
      const r = new ByteReader(bytes);
      latest = { clusterId: r.str(), save: readSave(r) };
      this.foundCounts = r.done ? [] : readSaveCounts(r);
      readAttachments(r, latest.save.entries);
      for (const [i, entry] of latest.save.entries.entries()) byNumber.set(latest.save.start + i, entry);
      this.note(seq, latest.save);
    }
    if (latest === null) return;
    const { head, start, entries } = latest.save;
    const all = Array.from({ length: start + entries.length - head.first }, (_, i) => byNumber.get(head.first + i)!);
    assert(!all.includes(undefined!), 'the saved steps of a log contain all its entries');
    this.found = { clusterId: latest.clusterId, head, entries: all };
  }

  /** The log's save count, which is the sequence number of its latest step. */
  get saves(): number {
    return this.lastSeq;
  }

  /**
   * Appends a save, and resolves when it is on disk. The caller runs one save at a time, and retries the same save
   * after a failure.
   */
  async save(clusterId: string, save: Save, counts: readonly SaveCount[] = []): Promise<void> {
    const out = new MessageWriter(512 + Math.min(bytesOf(save.entries), LOG_PART_BYTES) + 8 * save.entries.length);
    const { w } = out;
    w.str(clusterId);
    writeSave(out, save);
    writeSaveCounts(w, counts);
    writeAttachments(w, save.entries);
    const seq = this.lastSeq + 1;
    const keepFrom = this.needed.find((step) => outlasts(step, save))?.seq ?? seq;
    const pieces = out.pieces();
    await this.engine.appendLog({ group: this.group, seq, bytes: pieces.pop()!, before: pieces }, keepFrom);
    this.note(seq, save);
  }

  /** Records a step. A save replaces entries only at the log's end, and drops entries only at its beginning. */
  private note(seq: number, save: Save): void {
    const { needed } = this;
    const { start, entries } = save;
    this.lastSeq = seq;
    needed.length = needed.findLastIndex((step) => outlasts(step, save)) + 1;
    const dropped = needed.findIndex((step) => outlasts(step, save));
    if (dropped > 0) needed.splice(0, dropped);
    const previous = needed.at(-1);
    if (previous !== undefined) previous.last = Math.min(previous.last, start - 1);
    if (entries.length > 0) needed.push({ seq, start, last: start + entries.length - 1 });
  }
}

/**
 * Reads the logs of a store whose groups are not running. Returns the logs that belong to the store's cluster and still
 * have entries.
 */
export async function logsWithEntries({
  engine,
  identity,
}: Store): Promise<{ group: string; entries: readonly Entry[] }[]> {
  const steps = await engine.readLogs();
  return [...new Set(steps.map(({ group }) => group))].flatMap((group) => {
    const { clusterId, entries } = new LogFile(engine, group, steps).found!;
    return clusterId === identity.clusterId && entries.length > 0 ? [{ group, entries }] : [];
  });
}
