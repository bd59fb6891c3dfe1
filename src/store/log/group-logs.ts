/**
 * Stores the replicated logs of all key groups in one `RecordLog`. Each save of a group, a *step*, is one synced record,
 * which also says from which step on that group's steps are still *live*.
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
import type { LogRecord } from './format.ts';
import { RecordLog } from './record-log.ts';

/** Every file's name begins with this, so that an operator can delete them all with one pattern. */
export const GROUP_LOGS = 'groups.db';
/** Steps are appended again only if the log has more files than this, and if most of its bytes are obsolete. */
const MAX_FILES = 2;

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
  private lastAppend: Promise<unknown> = Promise.resolve();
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
      async ({ isDamage, recordsBehind }) => {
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
    return this.inTurn(async () => {
      const number = ++this.lastNumber;
      await this.log.append(number, parts);
      const steps = this.live.getOrInsertComputed(step.group, () => []);
      steps.push({ seq: step.seq, number, bytes: sumOf(parts, (part) => part.length) });
      steps.splice(
        0,
        steps.findIndex(({ seq }) => seq >= keepFrom),
      );
      if (this.log.files.length < 2) return;
      // After a failure the files stay, and the next step tries again.
      this.tidying ??= this.tidy()
        .catch(() => {})
        .finally(() => (this.tidying = null));
    });
  }

  private inTurn(work: () => Promise<void>): Promise<void> {
    const done = this.lastAppend.then(work);
    this.lastAppend = done.catch(() => {});
    return done;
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
    const find = () => {
      const steps = this.live.get(group)!;
      const step = steps[seq - steps[0].seq];
      return step?.number === record.number ? step : undefined;
    };
    if (!this.live.has(group) || find() === undefined) return;
    return this.inTurn(async () => {
      const step = find();
      if (step === undefined) return;
      const number = ++this.lastNumber;
      await this.log.append(number, [record.bytes]);
      step.number = number;
    });
  }

  async close(): Promise<void> {
    await this.lastAppend;
    await this.tidying;
    await this.log.close();
  }
}
