/**
 * Stores the definitions of search indexes in the node's metadata.
 *
 * One record has all entries. Rewriting it for each change would be slow with many indexes, so a second record then
 * holds the entries that have changed since. That record names the checksum of the first, and counts only beside it. So
 * a crash between the writes of the two records leaves either the old entries or the new ones.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { crcOf } from '../../base/hash.ts';
import type { Engine } from '../../ports/engine.ts';
import { readEntries, type SettingEntries, type SettingEntry, writeEntries } from './setting-entries.ts';

export const INDEXES_META = 'indexes';
const RECENT_META = 'indexes.recent';
/** With this many recent entries, the whole record is rewritten. */
const MAX_RECENT = 512;

const checksumOf = (bytes: Buffer) => crcOf(bytes, 0, bytes.length);

export async function readDefinitions(engine: Pick<Engine, 'getMeta'>): Promise<SettingEntries> {
  const whole = await engine.getMeta(INDEXES_META);
  if (whole === null) return new Map();
  const entries = readEntries(new ByteReader(whole));
  const recent = await engine.getMeta(RECENT_META);
  const r = recent && new ByteReader(recent);
  if (r?.u53() === checksumOf(whole)) for (const [id, entry] of readEntries(r)) entries.set(id, entry);
  return entries;
}

export class DefinitionRecords {
  private readonly engine: Pick<Engine, 'setMeta'>;
  private readonly recent: SettingEntries = new Map();
  /** The checksum of the whole record, or null unless that record and `recent` together have all entries. */
  private checksum: number | null = null;
  private writingWhole: Promise<void> | null = null;

  constructor(engine: Pick<Engine, 'setMeta'>) {
    this.engine = engine;
  }

  note(id: string, entry: SettingEntry): void {
    this.recent.set(id, entry);
  }

  /**
   * Resolves when the noted changes are on disk.
   * @param encodeAll returns the whole record
   */
  async saveChanges(encodeAll: () => Buffer): Promise<void> {
    while (this.writingWhole !== null) await this.writingWhole.catch(() => {});
    if (this.checksum === null || this.recent.size >= MAX_RECENT) return this.saveAll(encodeAll());
    await this.writeRecent(this.checksum, this.recent);
  }

  async saveAll(whole: Buffer): Promise<void> {
    this.recent.clear();
    this.checksum = null;
    const checksum = checksumOf(whole);
    // The whole record may return to the bytes that an earlier recent record names, so that record is emptied too.
    const writing = this.engine.setMeta(INDEXES_META, whole).then(() => this.writeRecent(checksum, new Map()));
    this.writingWhole = writing;
    try {
      await writing;
      if (this.writingWhole === writing) this.checksum = checksum;
    } finally {
      if (this.writingWhole === writing) this.writingWhole = null;
    }
  }

  private writeRecent(checksum: number, entries: SettingEntries): Promise<void> {
    const w = new ByteWriter();
    w.u53(checksum);
    writeEntries(w, entries);
    return this.engine.setMeta(RECENT_META, w.toBuffer());
  }
}
