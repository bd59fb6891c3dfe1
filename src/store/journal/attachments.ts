/**
 * Keeps a transaction atomic if it writes keys and also changes something that is not in the journal, namely the
 * libraries of functions. That change is an *attachment* of the writes: opaque bytes that travel with them to the
 * replicas and into a group's log. This file gives an attachment the same fate as its writes on this node's disk.
 *
 * The technique is a write-ahead intent. Just before the journal stores a batch, the batch's attachments are saved with
 * its number. When the batch is fsynced, their owner applies and saves them. A start applies the saved attachments
 * whose batches it finds, and discards the others.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Engine } from '../../ports/engine.ts';

/** The part of `Journal` that attachments use. */
interface JournalView {
  readonly committed: number;
  readonly w: ByteWriter;
  readonly latestBatch: number;
  flush(): Promise<void>;
  sync(force?: boolean): Promise<void>;
}

const META = 'attachments';

/** Applies an attachment, and resolves when its change is saved. Applying one twice must be harmless. */
type Owner = (bytes: Buffer) => Promise<void>;

/** The undo record of a command's writes. The journal's gate holds their batch back while they may be undone. */
type Writes = { readonly undone: boolean } | null;

interface Attachment {
  readonly bytes: Buffer;
  readonly writes: Writes;
  /** The number of the journal batch that has the writes. */
  batch: number;
}

export class Attachments {
  /** The attachment of the command that has just run, until `take` is called. */
  current: Buffer | null = null;
  /** Resolves when the writes of all attachments so far are fsynced. No change may be saved before its writes. */
  whenSynced: Promise<void> = Promise.resolve();
  private readonly engine: Pick<Engine, 'getMeta' | 'setMeta'>;
  private readonly journal: JournalView;
  /** The attachments that their owner has not saved yet, each with the promise that it will. */
  private readonly pending = new Map<Attachment, Promise<void>>();
  private readonly owner: Promise<Owner>;
  private setOwner!: (owner: Owner) => void;

  constructor(engine: Pick<Engine, 'getMeta' | 'setMeta'>, journal: JournalView) {
    this.engine = engine;
    this.journal = journal;
    this.owner = new Promise((resolve) => (this.setOwner = resolve));
  }

  /** Reads the saved attachments. The journal must have been read, and must not have begun a new batch. */
  async open(): Promise<void> {
    const r = new ByteReader((await this.engine.getMeta(META)) ?? Buffer.alloc(0));
    let hasDiscarded = false;
    while (!r.done) {
      const [batch, bytes] = [r.u53(), Buffer.from(r.str(), 'latin1')];
      if (batch <= this.journal.committed) this.track({ bytes, writes: null, batch });
      else hasDiscarded = true;
    }
    // The number of a lost batch is used again.
    if (hasDiscarded) await this.save();
  }

  /** Sets the owner, and resolves when it has been given the attachments so far. */
  async listen(owner: Owner): Promise<void> {
    this.setOwner(owner);
    await Promise.all(this.pending.values());
  }

  /** Returns the attachment of the command that has just run, and ties it to that command's writes. */
  take(writes: Writes): Buffer | null {
    const bytes = this.current;
    this.current = null;
    if (bytes !== null) this.add(bytes, writes);
    return bytes;
  }

  /** Ties an attachment to writes that have just been appended to the journal. */
  add(bytes: Buffer, writes: Writes = null): void {
    if (this.journal.w.pos > 0) this.track({ bytes, writes, batch: this.journal.latestBatch });
  }

  private track(attachment: Attachment): void {
    const { journal } = this;
    // The journal reports disk failures itself.
    this.whenSynced = this.whenSynced
      .then(() => journal.flush())
      .then(() => journal.sync(true))
      .catch(() => {});
    const deliver = async (owner: Owner) => {
      if (!attachment.writes?.undone) await owner(attachment.bytes);
      this.pending.delete(attachment);
      await this.save();
    };
    // If the owner can't save the change, the attachment stays for the next start.
    const delivered = this.whenSynced.then(() => this.owner).then(deliver);
    this.pending.set(
      attachment,
      delivered.catch(() => {}),
    );
  }

  /** Notes that the records of the open batch have been copied into the earlier batch with this number. */
  onCopiedInto(batch: number): void {
    for (const attachment of this.pending.keys()) attachment.batch = Math.min(attachment.batch, batch);
  }

  /** Returns true if `save` must finish before the batch with this number is stored. */
  hasAnyIn(batch: number): boolean {
    return this.pending.size > 0 && [...this.pending.keys()].some((attachment) => attachment.batch === batch);
  }

  save(): Promise<void> {
    const w = new ByteWriter();
    for (const { batch, bytes, writes } of this.pending.keys()) {
      if (writes?.undone) continue;
      w.u53(batch);
      w.str(bytes.latin1Slice());
    }
    return this.engine.setMeta(META, w.toBuffer());
  }
}
