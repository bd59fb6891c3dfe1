/**
 * Stores the replicated logs of all key groups in one `RecordLog`. Each save of a group, a *step*, is one synced record,
 * which also says from which step on that group's steps are still *live*.
 *
 * The steps that arrive during a write share the next one (group commit), so busy groups do not queue for fsyncs.
 *
 * A file is given up when it has no live step. The last step of an idle group stays live for ever, so the live steps of
 * an old file are appended again.
 */
import { ByteReader, encode } from '../../base/bytes.ts';
import { GrammeError } from '../../base/errors.ts';
import { sumOf } from '../../base/lists.ts';
import type { Random } from '../../ports/clock.ts';
import type { LogStep } from '../../ports/engine.ts';
import type { LogFolder } from '../../ports/log-folder.ts';
import { type LogRecord, lengthOf } from './format.ts';
import { RecordLog } from './record-log.ts';

/** Every file's name begins with this, so that an operator can delete them all with one pattern. */
export const GROUP_LOGS = 'groups.db';
/** Steps are appended again only if the log has more files than this, and if most of its bytes are obsolete. */
const MAX_FILES = 2;
/** A write takes no further step once it has this many bytes. The disk then needs longer for them than for the fsync. */
const WRITE_BYTES = 8 * 1024 * 1024;

/** A record that waits for the next write. */
interface Waiting {
  readonly parts: readonly Buffer[];
  /** Is called with the record's number when it is synced. */
  readonly onSynced: (number: number) => void;
  readonly done: PromiseWithResolvers<void>;
}

interface LiveStep {
  readonly seq: number;
  /** The number and the size of the step's latest record. */
  number: number;
  readonly bytes: number;
}

/** Returns the parts of a step's record. */
export function partsOfStep({ group, seq, before = [], bytes }: LogStep, keepFrom: number): Buffer[] {
  const head = encode((w) => {
    w.str(group);
    w.u53(seq);
    w.u53(keepFrom);
  });
  return [head].concat(before, [bytes]);
}

function stepOf({ bytes }: LogRecord): LogStep & { keepFrom: number } {
  const r = new ByteReader(bytes);
  return { group: r.str(), seq: r.u53(), keepFrom: r.u53(), bytes: bytes.subarray(r.pos) };
}

const damaged = (why: string) => new GrammeError('DATA_DAMAGED', why);

export class GroupLogs {
  readonly log: RecordLog;
  /** The live steps of each group, in order. */
  private live = new Map<string, LiveStep[]>();
  /** A failed append uses up its number, because its record may have been stored. */
  private lastNumber = 0;
  private readonly waiting: Waiting[] = [];
  private writing: Promise<void> | null = null;
  private tidying: Promise<void> | null = null;

  constructor(folder: LogFolder, random: Random) {
    this.log = new RecordLog(folder, GROUP_LOGS, random);
    this.log.syncsEach = true;
  }

  /**
   * Reads the live steps of all groups. It rejects with `DATA_DAMAGED`, and changes no file, if a synced step is
   * missing, because that step may have held a promise.
   */
  async read(): Promise<LogStep[]> {
    await this.tidying;
    const groups = new Map<string, { keepFrom: number; steps: Map<number, LogStep & { number: number }> }>();
    await this.log.read(
      (record) => {
        const { keepFrom, ...step } = stepOf(record);
        const group = groups.getOrInsertComputed(step.group, () => ({ keepFrom, steps: new Map() }));
        group.steps.set(step.seq, { ...step, number: record.number });
        for (; group.keepFrom < keepFrom; group.keepFrom++) group.steps.delete(group.keepFrom);
        if (step.seq < group.keepFrom) group.steps.delete(step.seq);
      },
      async ({ isDamage, isUnreadable, recordsBehind }) => {
        if (isUnreadable) throw damaged("its end can't be read");
        if (isDamage) throw damaged(recordsBehind > 0 ? 'a step is damaged' : 'its latest steps are missing');
      },
    );
    this.lastNumber = Math.max(this.lastNumber, this.log.last);
    this.live = new Map();
    return [...groups].flatMap(([name, group]) => {
      const steps = [...group.steps.values()].sort((a, b) => a.seq - b.seq);
      if (steps.some(({ seq }, i) => seq !== group.keepFrom + i)) throw damaged('its first steps are missing');
      this.live.set(
        name,
        steps.map(({ seq, number, bytes }) => ({ seq, number, bytes: bytes.length })),
      );
      return steps.map(({ group, seq, bytes }) => ({ group, seq, bytes }));
    });
  }

  /** Appends a step, and ends the life of its group's steps before `keepFrom`. Resolves when the step is synced. */
  append(step: LogStep, keepFrom: number): Promise<void> {
    const parts = partsOfStep(step, keepFrom);
    return this.write(parts, (number) => {
      const steps = this.live.getOrInsertComputed(step.group, () => []);
      steps.push({ seq: step.seq, number, bytes: lengthOf(parts) });
      steps.splice(
        0,
        steps.findIndex(({ seq }) => seq >= keepFrom),
      );
    });
  }

  private write(parts: readonly Buffer[], onSynced: Waiting['onSynced']): Promise<void> {
    const done = Promise.withResolvers<void>();
    this.waiting.push({ parts, onSynced, done });
    // The first write begins after the caller's turn, in which other groups may save too.
    this.writing ??= Promise.resolve().then(() => this.writeWaiting());
    return done.promise;
  }

  private async writeWaiting(): Promise<void> {
    const { waiting } = this;
    while (waiting.length > 0) {
      let count = 0;
      for (let bytes = 0; count < waiting.length && bytes < WRITE_BYTES;) bytes += lengthOf(waiting[count++].parts);
      const records = waiting.splice(0, count).map((record) => ({ ...record, number: ++this.lastNumber }));
      try {
        await this.log.appendAll(records);
      } catch (error) {
        for (const { done } of records) done.reject(error);
        continue;
      }
      for (const { number, onSynced, done } of records) {
        onSynced(number);
        done.resolve();
      }
      if (this.log.files.length < 2) continue;
      // After a failure the files stay, and the next write tries again.
      this.tidying ??= this.tidy()
        .catch(() => {})
        .finally(() => (this.tidying = null));
    }
    this.writing = null;
  }

  /** Gives up the oldest files, as far as they have no live steps or those are worth moving. */
  private async tidy(): Promise<void> {
    const { log } = this;
    for (let hasMoved = false; log.files.length > 1;) {
      let [oldest, liveBytes] = [Number.POSITIVE_INFINITY, 0];
      for (const steps of this.live.values())
        for (const { number, bytes } of steps) [oldest, liveBytes] = [Math.min(oldest, number), liveBytes + bytes];
      if (log.files[0].last < oldest) await log.drop(oldest - 1);
      else if (hasMoved || log.files.length <= MAX_FILES || sumOf(log.files, ({ end }) => end) < 4 * liveBytes) return;
      else {
        await log.readOldestFile((record) => this.move(record));
        hasMoved = true;
      }
    }
  }

  /** Appends a record again if its step is live. */
  private move(record: LogRecord): Promise<void> | void {
    const { group, seq } = stepOf(record);
    const steps = this.live.get(group);
    const step = steps?.[seq - steps[0].seq];
    // If the step's life ends before it is written, a start ignores the copy.
    if (step?.number === record.number) return this.write([record.bytes], (number) => (step.number = number));
  }

  async close(): Promise<void> {
    while (this.writing !== null || this.tidying !== null) await (this.writing ?? this.tidying);
    await this.log.close();
  }
}
