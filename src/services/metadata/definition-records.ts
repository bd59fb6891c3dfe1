/**
 * Stores the definitions of search indexes in the node's metadata.
 *
 * One record has all entries. Rewriting it for each change would be slow with many indexes, so a second record then
 * holds the entries that have changed since. That record names the checksum of the first, and counts only beside it. A
 * change therefore always writes a single record.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { crcOf } from '../../base/hash.ts';
import type { Engine } from '../../ports/engine.ts';
import { readEntries, type SettingEntries, type SettingEntry, writeEntries } from './setting-entries.ts';

export const INDEXES_META = 'indexes';
const RECENT_META = 'indexes.recent';
/**
 * Up to this many indexes and aliases are all in the whole record, because 0.6.0 allows so many and reads only that.
 */
const MAX_ALWAYS_WHOLE = 256 + 1024;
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
   * @param live the number of entries that are no tombstones
   * @param encodeAll returns the whole record
   */
  async saveChanges(live: number, encodeAll: () => Buffer): Promise<void> {
    if (live <= MAX_ALWAYS_WHOLE) return this.saveAll(encodeAll());
    while (this.writingWhole !== null) await this.writingWhole.catch(() => {});
    if (this.checksum === null || this.recent.size >= MAX_RECENT) return this.saveAll(encodeAll());
    const w = new ByteWriter();
    w.u53(this.checksum);
    writeEntries(w, this.recent);
    await this.engine.setMeta(RECENT_META, w.toBuffer());
  }

  async saveAll(whole: Buffer): Promise<void> {
    this.recent.clear();
    this.checksum = null;
    const writing = (this.writingWhole = this.engine.setMeta(INDEXES_META, whole));
    try {
      await writing;
      if (this.writingWhole === writing) this.checksum = checksumOf(whole);
    } finally {
      if (this.writingWhole === writing) this.writingWhole = null;
    }
  }
}
