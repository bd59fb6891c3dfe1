/** Reads the search indexes of a running server with `FT._LIST`, `FT.INFO` and `FT.ALIASLIST`. */
import { isUnknownCommand } from '../client/connection.ts';
import { infoFields } from '../client/node-options.ts';
import type { SourceIndexes, UnlistedIndexes } from '../redis-files/search-indexes.ts';
import { countDatabases, maySelect, type Server } from './databases.ts';
import { definitionIn } from './index-info.ts';

/** Selects each database that may have indexes, and yields its number. */
async function* selectDatabases(server: Server): AsyncGenerator<number> {
  const info = infoFields(String(await server.call('INFO', 'server').catch(() => '')));
  // Redis has indexes only in database 0, but lists them in every database.
  const hasMore = info['gramme_version'] !== undefined || info['valkey_version'] !== undefined;
  const count = hasMore ? await countDatabases(server) : 1;
  for (let db = 0; db < count && (await maySelect(server, db)); db++) yield db;
}

/** Returns true if the server reports indexes in `INFO`, which shows them even if it hides `FT._LIST`. */
async function countsIndexes(server: Server): Promise<boolean> {
  const info = infoFields(String(await server.call('INFO', 'everything').catch(() => '')));
  return Number(info['search_number_of_indexes']) > 0;
}

/**
 * Returns the indexes of all databases. This function never rejects, because the keys are copied in any case.
 * @param server a connection whose selected database may be changed
 */
export async function readIndexes(server: Server): Promise<SourceIndexes | UnlistedIndexes> {
  const found: SourceIndexes = { indexes: [], unread: [] };
  try {
    for await (const db of selectDatabases(server))
      for (const name of (await server.call('FT._LIST')) as string[])
        try {
          const definition = definitionIn(await server.call('FT.INFO', name));
          const aliases = (await server.call('FT.ALIASLIST', name).catch(() => null)) as string[] | null;
          found.indexes.push({ db, name, definition, aliases });
        } catch (error) {
          found.unread.push({ db, name, why: (error as Error).message });
        }
  } catch (error) {
    // Most servers have no search.
    if (!isUnknownCommand(error) || (await countsIndexes(server))) return { whyUnlisted: (error as Error).message };
  }
  return found;
}
