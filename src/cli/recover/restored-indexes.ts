/** Reads the definitions of search indexes and their aliases from backups. */
import type { Definition } from '../../search/index/schema.ts';
import { readDefinitions } from '../../services/metadata/definition-records.ts';
import { databaseOfId, nameOfId } from '../../services/metadata/index-definitions.ts';
import { replaces, type SettingEntries } from '../../services/metadata/setting-entries.ts';
import type { SearchIndex } from '../redis-files/search-indexes.ts';
import type { CheckpointedBackup } from './joined-backups.ts';

export async function indexesOf(backups: readonly CheckpointedBackup[]): Promise<SearchIndex[]> {
  const latest: SettingEntries = new Map();
  for (const { engine } of backups)
    for (const [id, entry] of await readDefinitions(engine)) if (replaces(entry, latest.get(id))) latest.set(id, entry);
  const saved = [...latest].flatMap(([id, { value, timestamp }]) => {
    const copies = backups.flatMap(({ databases }) => databases[databaseOfId(id)] ?? []);
    if (value === null || copies.some(({ floor }) => timestamp <= floor)) return [];
    const meaning: Definition | string = JSON.parse(value);
    return { db: copies[0]?.number ?? databaseOfId(id), name: nameOfId(id), meaning };
  });
  // The entry of an alias holds the name of its index. An alias whose index has been dropped is not restored.
  const indexes = new Map<string, SearchIndex & { aliases: string[] }>();
  for (const { db, name, meaning } of saved)
    if (typeof meaning !== 'string') indexes.set(`${db} ${name}`, { db, name, definition: meaning, aliases: [] });
  for (const { db, name, meaning } of saved)
    if (typeof meaning === 'string') indexes.get(`${db} ${meaning}`)?.aliases.push(name);
  return [...indexes.values()];
}
