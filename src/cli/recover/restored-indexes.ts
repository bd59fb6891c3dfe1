/** Reads the definitions of search indexes and their aliases from backups. */
import { ByteReader } from '../../base/bytes.ts';
import type { Engine } from '../../ports/engine.ts';
import type { Definition } from '../../search/index/schema.ts';
import { databaseOfId, INDEXES_META, nameOfId } from '../../services/metadata/index-definitions.ts';
import { readEntries, replaces, type SettingEntries } from '../../services/metadata/setting-entries.ts';
import type { SearchIndex } from '../redis-files/search-indexes.ts';

interface Backup {
  engine: Pick<Engine, 'getMeta'>;
  databases: { floor: number; number: number }[];
}

export async function indexesOf(backups: readonly Backup[]): Promise<SearchIndex[]> {
  const latest: SettingEntries = new Map();
  for (const { engine } of backups) {
    const bytes = await engine.getMeta(INDEXES_META);
    for (const [id, entry] of bytes === null ? [] : readEntries(new ByteReader(bytes)))
      if (replaces(entry, latest.get(id))) latest.set(id, entry);
  }
  const saved = [...latest].flatMap(([id, { value, timestamp }]) => {
    const copies = backups.flatMap(({ databases }) => databases[databaseOfId(id)] ?? []);
    if (value === null || copies.some(({ floor }) => timestamp <= floor)) return [];
    const meaning: Definition | string = JSON.parse(value);
    return { db: copies[0]?.number ?? databaseOfId(id), name: nameOfId(id), meaning };
  });
  // The entry of an alias holds the name of its index. An alias whose index has been dropped is not restored.
  return saved.flatMap(({ db, name, meaning }) => {
    if (typeof meaning === 'string') return [];
    const aliases = saved.filter((other) => other.db === db && other.meaning === name).map((alias) => alias.name);
    return { db, name, definition: meaning, aliases };
  });
}
