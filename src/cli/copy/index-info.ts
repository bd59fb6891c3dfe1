/**
 * Rebuilds the definition of a search index from the RESP2 reply of `FT.INFO`, as Redis, Valkey and Gramme give it.
 *
 * The definition keeps options that Gramme lacks. The target then refuses the index and names the reason, which is
 * better than an index that silently gives other answers.
 */
import { pushAll } from '../../base/lists.ts';
import type { Definition } from '../../search/index/schema.ts';
import type { Reply } from '../client/connection.ts';
import { pairs } from '../client/node-options.ts';

/** The entries of a reply, by their names in lower case. */
type Facts = Map<string, Reply>;

/** The options of a field that take no value. Redis accepts the last three only after the others, and in this order. */
const LAST_FLAGS = ['SORTABLE', 'UNF', 'NOINDEX'];
const COMMON_FLAGS = ['WITHSUFFIXTRIE', 'INDEXEMPTY', 'INDEXMISSING', ...LAST_FLAGS];
const FLAGS = ['NOSTEM', 'CASESENSITIVE', ...COMMON_FLAGS];
/** The further words that `FT.CREATE` takes for an option after a field of each type. */
const OPTIONS_OF_TYPE: Record<string, string[] | undefined> = {
  TEXT: ['WEIGHT', 'NOSTEM', 'PHONETIC'],
  TAG: ['SEPARATOR', 'CASESENSITIVE'],
  GEOSHAPE: ['FLAT', 'SPHERICAL'],
};
const VECTOR_TUNING = ['m', 'ef_construction', 'ef_runtime', 'epsilon'];

/** The entries of `index_definition`, each with its option of `FT.CREATE`, and the value that needs no option. */
const INDEX_OPTIONS = [
  ['filter', 'FILTER', ''],
  ['default_language', 'LANGUAGE', ''],
  ['language_field', 'LANGUAGE_FIELD', '__language'],
  ['default_score', 'SCORE', '1'],
  ['score_field', 'SCORE_FIELD', '__score'],
  ['payload_field', 'PAYLOAD_FIELD', '__payload'],
] as const;

const listIn = (reply: Reply | undefined): Reply[] => (Array.isArray(reply) ? reply : []);
const wordsIn = (reply: Reply | undefined): string[] => listIn(reply).map(String);
const counted = (words: readonly string[]) => [String(words.length), ...words];

function factsIn(reply: Reply | undefined): Facts {
  return new Map(Object.entries(pairs(listIn(reply))).map(([name, value]) => [name.toLowerCase(), value]));
}

/** Returns the first of these entries that the reply has. Throws if it has none. */
function required(facts: Facts, ...names: string[]): string {
  const value = names.map((name) => facts.get(name)).find((found) => found !== undefined);
  if (value === undefined) throw new Error(`the source's FT.INFO does not show its ${names[0]}`);
  return String(value);
}

function option(facts: Facts, name: string, keyword: string, usual = ''): string[] {
  const value = String(facts.get(name) ?? '');
  return value === '' || value === usual ? [] : [keyword, value];
}

/** Separates a field's flags from the entries that have values. */
function splitAttribute(attribute: readonly Reply[]): { facts: Facts; flags: string[] } {
  const entries: Reply[] = [];
  const flags: string[] = [];
  for (let i = 0; i < attribute.length;) {
    const word = String(attribute[i++]);
    // Valkey writes some flags with underscores, and follows each flag with 0 or 1.
    const flag = word.toUpperCase().replaceAll('_', '');
    if (FLAGS.includes(flag)) {
      const state = /^[01]$/.test(String(attribute[i])) ? String(attribute[i++]) : '1';
      if (state === '1') flags.push(flag);
    } else if (i < attribute.length) entries.push(word, attribute[i++]);
    else throw new Error(`the source's FT.INFO shows the unknown option ${word}`);
  }
  flags.sort((a, b) => LAST_FLAGS.indexOf(a) - LAST_FLAGS.indexOf(b));
  return { facts: factsIn(entries), flags };
}

function vectorOptions(field: Facts): string[] {
  // Valkey nests these entries under `index`, and those of the algorithm once more.
  const space = new Map([...field, ...factsIn(field.get('index'))]);
  const facts = new Map([...space, ...factsIn(space.get('algorithm'))]);
  const algorithm = required(facts, Array.isArray(facts.get('algorithm')) ? 'name' : 'algorithm').toUpperCase();
  const options = [
    ...['TYPE', required(facts, 'data_type')],
    ...['DIM', required(facts, 'dim', 'dimensions')],
    ...['DISTANCE_METRIC', required(facts, 'distance_metric').toUpperCase()],
    ...VECTOR_TUNING.flatMap((name) => option(facts, name, name.toUpperCase())),
  ];
  return [algorithm, ...counted(options)];
}

function fieldIn(attribute: Reply): { type: string; words: string[] } {
  const { facts, flags } = splitAttribute(listIn(attribute));
  const [identifier, type] = [required(facts, 'identifier'), required(facts, 'type').toUpperCase()];
  const words = [identifier, ...option(facts, 'attribute', 'AS', identifier), type];
  if (type === 'VECTOR') pushAll(words, vectorOptions(facts));
  if (facts.has('coord_system')) words.push(required(facts, 'coord_system'));
  pushAll(words, [...option(facts, 'weight', 'WEIGHT', '1'), ...option(facts, 'separator', 'SEPARATOR')]);
  return { type, words: [...words, ...option(facts, 'phonetic', 'PHONETIC'), ...flags] };
}

/**
 * Returns the fields for `FT.CREATE`, and then those for each `FT.ALTER`. A field begins a new list if its name, such
 * as `weight`, would be taken for an option of the field before it.
 */
function fieldLists(attributes: readonly Reply[]): string[][] {
  const lists: string[][] = [[]];
  let options: string[] = [];
  for (const { type, words } of attributes.map(fieldIn)) {
    if (options.includes(words[0].toUpperCase())) lists.push([]);
    pushAll(lists[lists.length - 1], words);
    options = [...COMMON_FLAGS, ...(OPTIONS_OF_TYPE[type] ?? [])];
  }
  return lists;
}

/** Returns the definition of an index. Throws if the reply does not show all that `FT.CREATE` needs. */
export function definitionIn(info: Reply): Definition {
  const outer = factsIn(info);
  const facts = new Map([...outer, ...factsIn(outer.get('index_definition'))]);
  const attributes = listIn(facts.get('attributes'));
  if (attributes.length === 0) throw new Error("the source's FT.INFO does not show its attributes");
  const [created, ...added] = fieldLists(attributes);
  const prefixes = wordsIn(facts.get('prefixes'));
  return [
    ...['ON', required(facts, 'key_type')],
    ...(prefixes.some((prefix) => prefix !== '') ? ['PREFIX', ...counted(prefixes)] : []),
    ...INDEX_OPTIONS.flatMap(([name, keyword, usual]) => option(facts, name, keyword, usual)),
    ...wordsIn(facts.get('index_options')),
    ...(facts.has('stopwords_list') ? ['STOPWORDS', ...counted(wordsIn(facts.get('stopwords_list')))] : []),
    'SCHEMA',
    ...created,
    ...added,
  ];
}
