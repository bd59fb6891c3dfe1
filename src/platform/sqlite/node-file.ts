/**
 * `node.db`: stores the node's named values, each with an fsync, and holds the lock on the data directory.
 *
 * The file also says how the node's write-ahead logs are fsynced, which a start needs to check them (`wal-check`). That
 * can't be left to a sync mark, which a power cut may take back. The value `syncing` is stored in one transaction with
 * the identity, and names the identity's checksum. Every start changes the identity, so the value becomes void when a
 * release up to 0.8.0 runs on the directory.
 *
 * A change to `appendfsync always` first fsyncs the journal, and then stores `syncing`. A change from `always` first
 * stores the value, and then stops the fsyncs.
 */
import { crc32 } from 'node:zlib';
import { confirmed, DATA, type DataFiles, type Handle, isCorrupt, JOURNAL, NODE } from './files.ts';
import { isSound, META_SCHEMA, putMetas, readMeta } from './meta.ts';
import type { Syncing } from './wal-check.ts';
import { WalRecovery } from './wal-recovery.ts';
import { WalSync } from './wal-sync.ts';

export const IDENTITY = 'identity';
const SYNCING = 'syncing';

/** The ways in which this release fsyncs the journal's log. */
export type JournalSyncing = Exclude<Syncing, 'unknown'>;

const formatSyncing = (syncing: JournalSyncing, identity: Buffer | undefined) =>
  Buffer.from(`${syncing} ${identity === undefined ? 0 : crc32(identity)}`);

export class NodeFile {
  readonly handle: Handle;
  /** How the journal's log was fsynced before this start. */
  private earlier: Syncing = 'unknown';
  /** How the journal's log is fsynced now, as far as the file says. */
  journalSyncing: JournalSyncing = 'sometimes';
  private identity: Buffer | undefined;
  private readonly files: DataFiles;
  private readonly wal: WalSync;

  constructor(files: DataFiles) {
    this.files = files;
    this.handle = files.handle(NODE);
    this.wal = new WalSync(this.handle);
  }

  /** Opens the file. It is created and fsynced before the other files, so if only they exist, it has been lost. */
  async open(): Promise<void> {
    const { files } = this;
    const hasOthers = !(await files.isGone(JOURNAL)) || !(await files.isGone(DATA));
    if (hasOthers && (await files.isGone(NODE))) await files.noteGone(NODE);
    const log = new WalRecovery(files, NODE);
    await files.open(this.handle, NODE, META_SCHEMA, 'FULL', 'EXCLUSIVE', async (_, version) => {
      await this.readSyncing();
      await log.recoverIfDamaged(this.syncingOf(NODE));
      if (hasOthers && version === 0) await files.noteGone(NODE);
    });
    // The log is inspected before the first write, but only under the lock, because another server may be writing it.
    await this.readSyncing();
    await log.recover(this.syncingOf(NODE));
  }

  /** Reads the value `syncing`. Damaged values are skipped, because the engine reports them when it reads them. */
  private async readSyncing(): Promise<void> {
    const rows = await confirmed(() => readMeta(this.handle)).catch((error) => {
      if (!isCorrupt(error)) throw error;
      return [];
    });
    const values = new Map(rows.filter(isSound).map(({ name, value }) => [name, value]));
    this.identity = values.get(IDENTITY);
    const stored = (['each-commit', 'sometimes'] as const).find((syncing) =>
      values.get(SYNCING)?.equals(formatSyncing(syncing, this.identity)),
    );
    this.journalSyncing = stored ?? 'sometimes';
    // No release has served from a directory without an identity.
    this.earlier = stored ?? (this.identity === undefined ? 'sometimes' : 'unknown');
  }

  /** Returns how the log of a file was fsynced before this start. */
  syncingOf(name: string): Syncing {
    if (this.earlier === 'unknown' || name === JOURNAL) return this.earlier;
    return name === DATA ? 'sometimes' : 'each-commit';
  }

  put(name: string, value: Buffer): Promise<void> {
    return this.handle.inTurn(async () => {
      if (name !== IDENTITY) return this.write({ [name]: value });
      await this.write({ [IDENTITY]: value, [SYNCING]: formatSyncing(this.journalSyncing, value) });
      this.identity = value;
    });
  }

  /** Stores how the journal's log is fsynced. `each-commit` must hold for the whole log while it is stored. */
  setJournalSyncing(syncing: JournalSyncing): Promise<void> {
    return this.handle.inTurn(async () => {
      await this.write({ [SYNCING]: formatSyncing(syncing, this.identity) });
      this.journalSyncing = syncing;
    });
  }

  private async write(values: Record<string, Buffer>): Promise<void> {
    await putMetas(this.handle, values);
    await this.wal.noteSynced();
  }

  async close(): Promise<void> {
    await this.handle.inTurn(() => this.handle.close());
    await this.wal.close();
  }
}
