/**
 * Tracks whether this node has lost data, and refuses commands if nothing makes up for the loss
 * (docs/TROUBLE.md#lost-data).
 *
 * Such a node can't tell which of its keys are missing or outdated. So it serves commands only while other replicas can
 * supply the lost data (`cluster/healing`). The state is stored on disk, and ends only when the node has been healed or
 * an operator accepts the loss.
 */
import { OwnError, type ReplyError } from '../base/errors.ts';
import type { Engine } from '../ports/engine.ts';
import type { Log } from '../ports/log.ts';
import type { Journal } from './journal/journal.ts';

const NO_REPLICA = 'no other node has a copy';
const WAYS_OUT = 'Restore a backup, or run DYNAMO ACCEPT-LOSS here to go on with what is left';
/**
 * The name of the stored value that holds the journal's last batch number at the time a loss was healed or accepted.
 */
const SETTLED = 'loss-settled';

const ofThisNode = (trouble: string) => trouble.replace(/^it/, 'this node');

export class DataLoss {
  /** The `DATALOSS` error that commands get, or null while the node serves them. */
  refusal: ReplyError | null = null;
  /** The reason why other nodes can't heal this node, or null if they can. */
  private whyAlone: string | null = NO_REPLICA;
  /**
   * Gaps in the journal up to this batch belong to a loss that has been healed or accepted, and are not reported again.
   */
  private settledUpTo = 0;
  private told = '';
  private ending: Promise<void> | null = null;
  private readonly engine: Engine;
  private readonly journal: Journal;
  private readonly log: Log;

  constructor(engine: Engine, journal: Journal, log: Log) {
    this.engine = engine;
    this.journal = journal;
    this.log = log;
  }

  async open(): Promise<void> {
    this.settledUpTo = Number((await this.engine.getMeta(SETTLED))?.latin1Slice() ?? 0);
    this.update();
  }

  /** True if the node has lost data, and the loss has been neither healed nor accepted. */
  get isOpen(): boolean {
    return (this.engine.losses?.findings.length ?? 0) > 0;
  }

  /** A description of the loss for operators, or null if nothing is lost. */
  get trouble(): string | null {
    if (!this.isOpen) return null;
    const lost = `it has lost data (${this.engine.losses!.findings.join('; ')})`;
    if (this.whyAlone === null) return `${lost}, and is getting it back from other replicas`;
    return `${lost} and serves nothing, since ${this.whyAlone}. ${WAYS_OUT}`;
  }

  /** The description of the loss if the node refuses commands because of it, otherwise null. */
  get whyNotServing(): string | null {
    return this.refusal === null ? null : this.trouble;
  }

  /** Records a loss, and resolves when the finding is on disk. */
  async note(finding: string): Promise<void> {
    this.log.error({}, `${finding}: acknowledged writes may be missing`);
    await this.engine.losses?.note(finding);
    this.update();
  }

  /** Records as a loss that the journal lacks the batches `from` to `to`, unless that gap is already known. */
  async noteGap(from: number, to: number): Promise<void> {
    if (to > this.settledUpTo) await this.note(`journal batches ${from} to ${to} are missing`);
  }

  /**
   * Takes note of a journal that has been read. It is a loss if the journal has dropped batches that the rows lack.
   * @param covered the last batch that the rows or the journal have
   * @param reached the last batch that the journal has had
   */
  async noteEnd(covered: number, reached: number): Promise<void> {
    if (!this.isOpen && reached > Math.max(covered, this.settledUpTo))
      await this.note(`the files end at journal batch ${covered}, and had reached ${reached}`);
    // The engine records a damaged journal by itself.
    this.update();
  }

  /** Sets the reason why other nodes can't heal this node, or null if they can. */
  setWhyAlone(why: string | null): void {
    if (why === this.whyAlone) return;
    this.whyAlone = why;
    this.update();
  }

  /** Logs the description of the loss, unless the same description has just been logged. */
  tell(): void {
    const { trouble } = this;
    if (trouble === null || trouble === this.told) return;
    this.told = trouble;
    this.log[this.refusal === null ? 'warn' : 'error']({}, ofThisNode(trouble));
  }

  /**
   * Ends the loss, so that the node's current data counts as complete. Resolves when that is on disk.
   * @param how the log message, which says whether the loss was healed or accepted
   */
  end(how: string): Promise<void> {
    const end = async () => {
      const { engine, journal } = this;
      const { findings } = engine.losses!;
      await journal.flush();
      await journal.sync(true);
      await engine.setMeta(SETTLED, Buffer.from(String(journal.committed)));
      await engine.losses!.clear();
      this.update();
      this.log.warn({ findings }, how);
    };
    if (!this.isOpen) return Promise.resolve();
    this.ending ??= end().finally(() => {
      this.ending = null;
    });
    return this.ending;
  }

  private update(): void {
    const refuses = this.isOpen && this.whyAlone !== null;
    this.refusal = refuses ? new OwnError(`DATALOSS ${ofThisNode(this.trouble!)}`) : null;
  }
}
