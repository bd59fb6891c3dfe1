/**
 * A node that has lost data, and what it may do (docs/STORAGE.md, "Lost data").
 *
 * It can't tell which keys are missing or old. So it serves nothing unless other replicas stand in for what it lacks
 * (`cluster/healing`). The state is on disk, and ends in two ways only: the node is healed, or a person accepts the loss.
 */
import { ReplyError } from '../base/errors.ts';
import type { Engine } from '../ports/engine.ts';
import type { Log } from '../ports/log.ts';
import type { Journal } from './journal/journal.ts';

const NO_REPLICA = 'no other node has a copy';
const WAYS_OUT = 'Restore a backup, or run DYNAMO ACCEPT-LOSS here to go on with what is left';
/** The named value with the last batch of the journal at the time when a loss ended. */
const SETTLED = 'loss-settled';

const ofThisNode = (trouble: string) => trouble.replace(/^it/, 'this node');

export class DataLoss {
  /** What commands get; null while the node serves. */
  refusal: ReplyError | null = null;
  /** Why other nodes can't heal this one; null if they can. */
  private whyAlone: string | null = NO_REPLICA;
  /** Gaps in the journal up to this batch are known, and no new loss. */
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

  /** Something is lost, and that is neither healed nor accepted. */
  get isOpen(): boolean {
    return (this.engine.losses?.findings.length ?? 0) > 0;
  }

  /** For operators; null if nothing is lost. */
  get trouble(): string | null {
    if (!this.isOpen) return null;
    const lost = `it has lost data (${this.engine.losses!.findings.join('; ')})`;
    if (this.whyAlone === null) return `${lost}, and is getting it back from other replicas`;
    return `${lost} and serves nothing, since ${this.whyAlone}. ${WAYS_OUT}`;
  }

  /** Why the node is not ready; null if a loss is no reason. */
  get whyNotServing(): string | null {
    return this.refusal === null ? null : this.trouble;
  }

  /** Resolves when the finding is on disk. */
  async note(finding: string): Promise<void> {
    this.log.error({}, `${finding}: acknowledged writes may be missing`);
    await this.engine.losses?.note(finding);
    this.update();
  }

  /** The journal lacks these batches, and has later ones. */
  async noteGap(from: number, to: number): Promise<void> {
    if (to > this.settledUpTo) await this.note(`journal batches ${from} to ${to} are missing`);
  }

  /** @param why null if other nodes can heal this one */
  setWhyAlone(why: string | null): void {
    if (why === this.whyAlone) return;
    this.whyAlone = why;
    this.update();
  }

  /** Logs the state, if something is lost and the log does not say so yet. */
  tell(): void {
    const { trouble } = this;
    if (trouble === null || trouble === this.told) return;
    this.told = trouble;
    this.log[this.refusal === null ? 'warn' : 'error']({}, ofThisNode(trouble));
  }

  /** What the node has now counts as whole. Resolves when that is on disk. @param how for the log */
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
    this.refusal = refuses ? new ReplyError(`DATALOSS ${ofThisNode(this.trouble!)}`) : null;
  }
}
