/**
 * Describes the search indexes that the tool carries between servers, and their form in a snapshot.
 *
 * Redis and Valkey store indexes in formats that are private to their search modules. `gramme export` therefore writes
 * its own form, as JSON in an AUX field. Both servers skip an AUX field that they do not know.
 */
import type { Definition } from '../../search/index/schema.ts';

/** The name of the AUX field. */
export const INDEXES_FIELD = 'gramme-search-indexes';

export interface IndexName {
  db: number;
  name: string;
}

export interface SearchIndex extends IndexName {
  definition: Definition;
  /** The index's aliases, or null if the source cannot list aliases. */
  aliases: string[] | null;
}

export interface SourceIndexes {
  indexes: SearchIndex[];
  /** The indexes whose definitions could not be read. */
  unread: (IndexName & { why: string })[];
}

/** Stands for the indexes of a source if not even their names are known. */
export interface UnlistedIndexes {
  whyUnlisted: string;
}

export const IN_PRIVATE_FORMAT: UnlistedIndexes = {
  whyUnlisted: "the snapshot has them in its search module's private format",
};

const isWords = (value: unknown) => Array.isArray(value) && value.every((word) => typeof word === 'string');

function isIndex({ db, name, definition, aliases }: SearchIndex): boolean {
  const isNamed = Number.isSafeInteger(db) && db >= 0 && typeof name === 'string';
  return isNamed && isWords(definition.flat()) && (aliases === null || isWords(aliases));
}

/** Parses the value of the AUX field. A value in an unknown form must not keep the snapshot's keys from being read. */
export function indexesIn(json: string): SourceIndexes | UnlistedIndexes {
  const unknown = { whyUnlisted: `the snapshot's field ${INDEXES_FIELD} is from a later release, or damaged` };
  try {
    const indexes: SearchIndex[] = JSON.parse(json);
    return indexes.every(isIndex) ? { indexes, unread: [] } : unknown;
  } catch {
    return unknown;
  }
}
