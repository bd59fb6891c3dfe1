/** Parses the schema that `FT.CREATE` defines: which keys an index covers, and which of their fields. */
import { ReplyError } from '../../base/errors.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { DOCUMENT, HASH } from '../../crdt/core/kinds.ts';
import { type Path, parsePath } from '../../json/path.ts';
import { Arguments, badValue, notBuilt, shown, unknownArgument } from '../core/arguments.ts';
import { METRICS, type VectorSpace } from '../core/distances.ts';
import { DEFAULT_LANGUAGE, isLanguage, stemmerOf } from '../core/stemmers.ts';
import { lowerCase, STOP_WORDS } from '../core/words.ts';
import { type ParsedExpression, parseExpression } from '../expressions/expression.ts';

export const MAX_FIELDS = 1024;
export const MAX_PREFIXES = 64;
export const MAX_STOP_WORDS = 1024;
export const MAX_DIMENSIONS = 32_768;
const MAX_VECTOR_ARGUMENTS = 32;
/** Estimates in bytes: a source, each step of its path, a stop word or prefix, and an empty index and its fields. */
const SOURCE_BYTES = 200;
const PATH_STEP_BYTES = 200;
const WORD_BYTES = 64;
const INDEX_BYTES = 8192;
const FIELD_BYTES = 800;

/** The types of fields, each with its options that take no value. */
const FLAGS = {
  TEXT: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING', 'INDEXEMPTY', 'WITHSUFFIXTRIE', 'NOSTEM'],
  TAG: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING', 'INDEXEMPTY', 'WITHSUFFIXTRIE', 'CASESENSITIVE'],
  NUMERIC: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING'],
  GEO: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING'],
  VECTOR: ['INDEXMISSING'],
} as const;
export type FieldType = keyof typeof FLAGS;

/** These options save memory in Redis, and have no effect here. */
const SAVING_OPTIONS = ['MAXTEXTFIELDS', 'NOOFFSETS', 'NOHL', 'NOFIELDS', 'NOFREQS'];
const VECTOR_TUNING = ['INITIAL_CAP', 'BLOCK_SIZE', 'M', 'EF_CONSTRUCTION', 'EF_RUNTIME', 'EPSILON'];
/** Redis has these options of an index and these types of vectors, and Gramme does not. */
const ABSENT_OPTIONS =
  'ASYNC INDEXALL LANGUAGE_FIELD NOSCOREIDX PAYLOAD_FIELD SCORE_FIELD SKIPINITIALSCAN TEMPORARY'.split(' ');
const ABSENT_VECTOR_TYPES = ['FLOAT16', 'BFLOAT16', 'INT8', 'UINT8'];

/** The property that stands for the name of a key. */
export const KEY_PROPERTY = '__key';

/**
 * The arguments of `FT.CREATE` after the index's name, followed by one list for each `FT.ALTER`. The lists stay apart
 * because the name of a field, such as `weight`, could be taken for an option of the field before it.
 */
export type Definition = readonly (string | readonly string[])[];

/** Where a value is: the field of a hash, or a path into a JSON document. */
export interface Source {
  readonly identifier: string;
  readonly path: Path | null;
  /** The field of a hash in the form in which the store finds it. Only the fields of a schema have it ready. */
  readonly itemField?: string;
  /** What queries and replies call it. */
  readonly name: string;
}

export interface Field extends Source {
  readonly number: number;
  readonly type: FieldType;
  readonly flags: Set<(typeof FLAGS)[FieldType][number]>;
  readonly space: VectorSpace | null;
  /** Between tags; '' for none. */
  separator: string;
  weight: number;
}

/** The `FILTER` of an index. Its expression takes a row with the values of `sources`. */
export interface KeyFilter {
  readonly text: string;
  readonly sources: readonly Source[];
  readonly expression: ParsedExpression;
}

export class Schema {
  keyType = HASH;
  prefixes: string[] = [];
  filter: KeyFilter | null = null;
  /** The language in lower case, or null if the definition names none. */
  language: string | null = null;
  stemmer = stemmerOf(DEFAULT_LANGUAGE);
  /** The factor of every document's score. */
  score = 1;
  stopWords = new Set(STOP_WORDS);
  hasOwnStopWords = false;
  readonly options: string[] = [];
  readonly fields: Field[] = [];
  /** The `TEXT` fields that queries can search. */
  readonly textFields: Field[] = [];
  readonly byName = new Map<string, Field>();
}

export const isIndexed = ({ flags }: Field) => !flags.has('NOINDEX');
export const isStemmed = ({ flags }: Field) => !flags.has('NOSTEM');

/** In search, `$title` means `$.title`, as in Redis. The JSON commands take it for a member whose name has the `$`. */
const pathOf = (identifier: string): Path => parsePath(identifier.replace(/^\$(?=[^.[ ])/, '$$.'));

/** Returns where the value is that a request calls `identifier`: in a field of the schema, or elsewhere in the key. */
export function sourceOf({ byName, keyType }: Schema, identifier: string, name = identifier): Source | Field {
  const field = byName.get(identifier);
  if (field !== undefined) return { ...field, name };
  return { identifier, name, path: keyType !== HASH && identifier.startsWith('$') ? pathOf(identifier) : null };
}

export const isField = (source: Source): source is Field => 'type' in source;

/** Estimates what a source takes on the heap. Each step of a path, and each part of a filter, has some punctuation. */
export function bytesOfSource({ identifier, path }: Source): number {
  const steps = path === null ? 0 : identifier.replace(/[\w\x80-\xff]+/g, '').length;
  return SOURCE_BYTES + identifier.length + steps * PATH_STEP_BYTES;
}

/** Estimates what a schema and its index take on the heap while the index has no docs. */
export function bytesOfSchema({ fields, filter, stopWords, prefixes, options }: Schema): number {
  const words = stopWords.size + prefixes.length + options.length;
  let bytes = INDEX_BYTES + fields.length * FIELD_BYTES + words * WORD_BYTES + (filter?.expression.bytes ?? 0);
  for (const source of [...fields, ...(filter?.sources ?? [])]) bytes += bytesOfSource(source);
  return bytes;
}

export function checkLanguage(language: string): string {
  // Chinese has no blanks between its words, and would need a tokenizer of its own.
  if (language === 'chinese') throw notBuilt('LANGUAGE chinese');
  if (!isLanguage(language)) throw new ReplyError(`Invalid language '${shown(language)}'`);
  return language;
}

const unknownIn = (what: string, word: string) =>
  new ReplyError(`Bad arguments for ${what}: ${unknownArgument(word).message}`);

function readSpace(outer: Arguments): VectorSpace {
  const algorithm = outer.keyword('VECTOR');
  if (algorithm === 'SVS-VAMANA') throw notBuilt(`the vector algorithm ${algorithm}`);
  if (algorithm !== 'FLAT' && algorithm !== 'HNSW') throw unknownIn('vector similarity algorithm', outer.last);
  const args = new Arguments(outer.counted(algorithm, MAX_VECTOR_ARGUMENTS));
  let [type, metricName, dimensions] = ['', '', 0];
  const tuning = new Map<string, number>();
  while (!args.isDone) {
    const option = args.keyword('VECTOR');
    if (option === 'TYPE') type = args.keyword(option);
    else if (option === 'DIM') dimensions = args.integer(option, 1, MAX_DIMENSIONS);
    else if (option === 'DISTANCE_METRIC') metricName = args.keyword(option);
    else if (VECTOR_TUNING.includes(option)) tuning.set(option, args.number(option));
    else if (option === 'RERANK') throw notBuilt(`the vector option ${option}`);
    else throw new ReplyError(`Bad arguments for algorithm ${algorithm}: ${shown(args.last)}`);
  }
  if (!type || !metricName || !dimensions) throw new ReplyError('ERR a vector needs TYPE, DIM and DISTANCE_METRIC');
  if (ABSENT_VECTOR_TYPES.includes(type)) throw notBuilt(`the vector type ${type}`);
  if (type !== 'FLOAT32' && type !== 'FLOAT64') throw unknownIn(`vector similarity ${algorithm} index \`TYPE\``, type);
  const metric = METRICS.find((name) => name === metricName);
  if (metric === undefined) throw badValue('DISTANCE_METRIC', metricName);
  return { algorithm, type, dimensions, metric, tuning };
}

function readField(args: Arguments, { keyType, fields }: Schema): Field {
  const identifier = args.next('SCHEMA');
  const name = args.take('AS') ? args.next('AS') : identifier;
  if (args.isDone) throw new ReplyError(`Field \`${shown(name)}\` does not have a type`);
  const word = args.keyword('SCHEMA');
  if (word === 'GEOSHAPE') throw notBuilt(`the type ${word} of the field ${shown(name)}`);
  if (!Object.hasOwn(FLAGS, word)) throw new ReplyError(`Invalid field type for field \`${shown(name)}\``);
  const type = word as FieldType;
  const field: Field = {
    identifier,
    name,
    type,
    number: fields.length,
    path: keyType === HASH ? null : pathOf(identifier),
    itemField: hashField(identifier),
    flags: new Set(),
    space: type === 'VECTOR' ? readSpace(args) : null,
    separator: keyType === HASH ? ',' : '',
    weight: 1,
  };
  for (;;) {
    const flag = FLAGS[type].find((word) => args.take(word));
    if (flag !== undefined) field.flags.add(flag);
    else if (type === 'TEXT' && args.take('WEIGHT')) field.weight = Math.max(0, args.number('WEIGHT'));
    else if (type === 'TEXT' && args.take('PHONETIC')) throw notBuilt('PHONETIC');
    else if (type === 'TAG' && args.take('SEPARATOR')) {
      field.separator = args.next('SEPARATOR');
      if (field.separator.length !== 1) throw badValue('SEPARATOR', field.separator);
    } else return field;
  }
}

function readFields(args: Arguments, schema: Schema): void {
  do {
    const field = readField(args, schema);
    if (schema.byName.has(field.name)) throw new ReplyError(`Duplicate field in schema - ${shown(field.name)}`);
    if (schema.fields.push(field) > MAX_FIELDS) throw new ReplyError(`ERR an index has at most ${MAX_FIELDS} fields`);
    schema.byName.set(field.name, field);
    if (field.type === 'TEXT' && isIndexed(field)) schema.textFields.push(field);
  } while (!args.isDone);
}

function parseFilter(text: string, schema: Schema): KeyFilter {
  const sources: Source[] = [];
  const slots = new Map<string, number>();
  const expression = parseExpression(text, {
    isOfIndex: true,
    slotOf(property) {
      return slots.getOrInsertComputed(property, () => sources.push(sourceOf(schema, property)) - 1);
    },
    parameter: () => {
      throw new ReplyError('ERR the FILTER of an index cannot have parameters');
    },
  });
  return { text, sources, expression };
}

/** Parses a definition. Any word passes as a language, because 0.5.0 has stored definitions without checking it. */
export function parseSchema(definition: Definition): Schema {
  const args = new Arguments(definition.filter((part) => typeof part === 'string'));
  const schema = new Schema();
  let filter: string | null = null;
  while (!args.take('SCHEMA')) {
    const option = args.keyword('SCHEMA');
    if (option === 'ON') {
      const type = args.keyword(option);
      if (type !== 'HASH' && type !== 'JSON') throw badValue(option, type);
      schema.keyType = type === 'HASH' ? HASH : DOCUMENT;
    } else if (option === 'STOPWORDS') {
      schema.stopWords = new Set(args.counted(option, MAX_STOP_WORDS).map(lowerCase));
      schema.hasOwnStopWords = true;
    } else if (option === 'LANGUAGE') {
      schema.language = args.keyword(option).toLowerCase();
      schema.stemmer = stemmerOf(schema.language);
    } else if (option === 'PREFIX') schema.prefixes = args.counted(option, MAX_PREFIXES);
    else if (option === 'FILTER') filter = args.next(option);
    else if (option === 'SCORE') schema.score = args.number(option);
    else if (SAVING_OPTIONS.includes(option)) schema.options.push(option);
    else if (ABSENT_OPTIONS.includes(option)) throw notBuilt(`the option ${option} of FT.CREATE`);
    else throw unknownArgument(args.last);
  }
  if (schema.prefixes.length === 0) schema.prefixes = [''];
  readFields(args, schema);
  for (const added of definition) if (typeof added !== 'string') readFields(new Arguments(added), schema);
  if (filter !== null) schema.filter = parseFilter(filter, schema);
  return schema;
}
