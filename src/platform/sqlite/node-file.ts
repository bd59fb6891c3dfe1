/**
 * `node.db`: stores the node's named values, each with an fsync, and holds the lock on the data directory.
 *
 * The file's schema is that of the whole directory (`conversion.ts`). Up to schema 7, its value `syncing` says how the
 * write-ahead logs were fsynced, which a start needs to check them (`wal-check`). That value names the checksum of the
 * identity, which every start changes. So it is void if a release up to 0.8.0 has run on the directory since.
 */
import { crc32 } from 'node:zlib';
import {
  confirmed,
  DATA,
  type DataFiles,
  type Handle,
  isCorrupt,
  JOURNAL,
  NODE,
  OLD_JOURNAL,
  SCHEMA_VERSION,
} from './files.ts';
import { isSound, META_SCHEMA, putMeta, readMeta } from './meta.ts';
import type { Syncing } from './wal-check.ts';
import { WalRecovery } from './wal-recovery.ts';
import { WalSync } from './wal-sync.ts';

export const IDENTITY = 'identity';
const SYNCING = 'syncing';

const formatSyncing = (syncing: Syncing, identity: Buffer | undefined) =>
  Buffer.from(`${syncing} ${identity === undefined ? 0 : crc32(identity)}`);

export class NodeFile {
  readonly handle: Handle;
  /** True until the directory has the present schema. */
  isOld = true;
  /** How the write-ahead log of an old journal was fsynced. */
  private earlier: Syncing = 'unknown';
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
    const identity = values.get(IDENTITY);
    const stored = (['each-commit', 'sometimes'] as const).find((syncing) =>
      values.get(SYNCING)?.equals(formatSyncing(syncing, identity)),
    );
    this.isOld = (await this.handle.schema()) < SCHEMA_VERSION;
    // No release has served from a directory without an identity.
    this.earlier = stored ?? (identity === undefined || !this.isOld ? 'sometimes' : 'unknown');
  }

  /** Returns how the log of a file was fsynced before this start. */
  syncingOf(name: string): Syncing {
    if (this.earlier === 'unknown' || name === OLD_JOURNAL) return this.earlier;
    return name === DATA ? 'sometimes' : 'each-commit';
  }

  put(name: string, value: Buffer): Promise<void> {
    return this.write(() => putMeta(this.handle, name, value));
  }

  async raiseSchema(): Promise<void> {
    await this.write(() => this.handle.raiseSchema());
    this.isOld = false;
  }

  private write(transaction: () => Promise<void>): Promise<void> {
    return this.handle.exclusively(async () => {
      await transaction();
      await this.wal.noteSynced();
    });
  }

  async close(): Promise<void> {
    await this.handle.exclusively(() => this.handle.close());
    await this.wal.close();
  }
}
