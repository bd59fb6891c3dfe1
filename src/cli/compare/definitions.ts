/** Compares the libraries of functions and the search indexes of two servers. */
import type { Definition } from '../../search/index/schema.ts';
import { readIndexes } from '../copy/index-reader.ts';
import { indexTitle } from '../copy/index-writer.ts';
import { readLibraries } from '../copy/libraries.ts';
import { keyName } from '../redis-files/omissions.ts';
import type { SearchIndex } from '../redis-files/search-indexes.ts';
import type { Side } from './side.ts';

export const ONLY_AT_SOURCE = 'is missing at the target';
export const ONLY_AT_TARGET = 'is missing at the source';

/** The options of a vector that only some servers show. */
const TUNING = ['M', 'EF_CONSTRUCTION', 'EF_RUNTIME', 'EPSILON'];

export interface Difference {
  kind: 'key' | 'library' | 'index';
  db?: number;
  name: string;
  /** What differs, as the end of a sentence that begins with `title`. */
  how: string;
  title: string;
}

/** Returns the words of a definition, without the options of a vector that the other definition does not show. */
function wordsOf(definition: Definition, other: Definition): string {
  const [words, shown] = [definition.flat(), other.flat()];
  const isHidden = (word?: string) => TUNING.includes(word ?? '') && !shown.includes(word!);
  const isCount = (i: number) => words[i - 2] === 'VECTOR';
  return JSON.stringify(words.filter((word, i) => !isHidden(word) && !isHidden(words[i - 1]) && !isCount(i)));
}

function howIndexesDiffer(a: SearchIndex, b: SearchIndex): string | null {
  if (wordsOf(a.definition, b.definition) !== wordsOf(b.definition, a.definition)) return 'differs in its definition';
  // Redis lists aliases only since 8.10.
  if (a.aliases === null || b.aliases === null) return null;
  return JSON.stringify(a.aliases.toSorted()) === JSON.stringify(b.aliases.toSorted())
    ? null
    : 'differs in its aliases';
}

async function indexesOf(side: Side): Promise<Map<string, SearchIndex>> {
  const found = await readIndexes(side.masters[0].server);
  if ('whyUnlisted' in found) throw new Error(`the search indexes can't be compared: ${found.whyUnlisted}`);
  for (const index of found.unread) throw new Error(`${indexTitle(index)} can't be compared: ${index.why}`);
  return new Map(found.indexes.map((index) => [indexTitle(index), index]));
}

/** Yields each name of the two maps whose values differ, with one of its values and what differs. */
function* unequal<T>([a, b]: Map<string, T>[], how: (a: T, b: T) => string | null): Generator<[string, T, string]> {
  for (const [name, value] of a) {
    const difference = b.has(name) ? how(value, b.get(name)!) : ONLY_AT_SOURCE;
    if (difference !== null) yield [name, value, difference];
  }
  for (const [name, value] of b) if (!a.has(name)) yield [name, value, ONLY_AT_TARGET];
}

export async function compareDefinitions(sides: readonly Side[]): Promise<Difference[]> {
  const found: Difference[] = [];
  const refuse = (why: string) => {
    throw new Error(`the libraries can't be compared: ${why}. With --match only keys are compared`);
  };
  const libraries = await Promise.all(
    sides.map(async (side) => (await readLibraries(side.masters[0].server, refuse)) ?? new Map()),
  );
  for (const [name, , how] of unequal(libraries, (a, b) => (a === b ? null : 'differs in its code')))
    found.push({ kind: 'library', name, how, title: `the library ${keyName(name)}` });
  for (const [title, { db, name }, how] of unequal(await Promise.all(sides.map(indexesOf)), howIndexesDiffer))
    found.push({ kind: 'index', db, name, how, title });
  return found;
}
