/** Parses the schema that `FT.CREATE` defines: which keys an index covers, and which of their fields. */
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';
import { DOCUMENT, HASH } from '../../crdt/core/kinds.ts';
import { type Path, parsePath } from '../../json/path.ts';
import { Arguments, badValue, notBuilt, shown } from '../core/arguments.ts';
import { METRICS, type VectorSpace } from '../core/distances.ts';
import { lowerCase, STOP_WORDS } from '../core/words.ts';

export const MAX_FIELDS = 1024;
const MAX_PREFIXES = 64;
const MAX_STOP_WORDS = 1024;
const MAX_DIMENSIONS = 32_768;
const MAX_VECTOR_ARGUMENTS = 32;

/** The types of fields, each with its options that take no value. */
const FLAGS = {
  TEXT: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING', 'INDEXEMPTY', 'WITHSUFFIXTRIE', 'NOSTEM'],
  TAG: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING', 'INDEXEMPTY', 'WITHSUFFIXTRIE', 'CASESENSITIVE'],
  NUMERIC: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING'],
  GEO: ['SORTABLE', 'UNF', 'NOINDEX', 'INDEXMISSING'],
  VECTOR: ['INDEXMISSING'],
} as const;
export type FieldType = keyof typeof FLAGS;

/** They save memory in Redis, or tune its graph of vectors, and change no answer here. */
const SAVING_OPTIONS = ['MAXTEXTFIELDS', 'NOOFFSETS', 'NOHL', 'NOFIELDS', 'NOFREQS'];
const VECTOR_TUNING = ['INITIAL_CAP', 'BLOCK_SIZE', 'M', 'EF_CONSTRUCTION', 'EF_RUNTIME', 'EPSILON'];

/** Where a value is: the field of a hash, or a path into a JSON document. */
export interface Source {
  readonly identifier: string;
  readonly path: Path | null;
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

export interface Schema {
  keyType: number;
  prefixes: string[];
  stopWords: Set<string>;
  readonly options: string[];
  readonly fields: Field[];
  readonly byName: Map<string, Field>;
}

function readNumber(args: Arguments, what: string): number {
  const text = args.next(what);
  if (!Number.isFinite(parseDouble(text))) throw badValue(what, text);
  return parseDouble(text);
}

/** A language only chooses a stemmer, except the one that has no blanks between words. */
export function skipLanguage(args: Arguments): void {
  if (args.keyword('LANGUAGE') === 'CHINESE') throw notBuilt('LANGUAGE chinese');
}

function readSpace(outer: Arguments): VectorSpace {
  const algorithm = outer.keyword('VECTOR');
  if (algorithm !== 'FLAT' && algorithm !== 'HNSW') throw notBuilt(`the vector algorithm ${algorithm}`);
  const args = new Arguments(outer.counted(algorithm, MAX_VECTOR_ARGUMENTS));
  let [type, metricName, dimensions] = ['', '', 0];
  while (!args.isDone) {
    const option = args.keyword('VECTOR');
    if (option === 'TYPE') type = args.keyword(option);
    else if (option === 'DIM') dimensions = args.integer(option, 1, MAX_DIMENSIONS);
    else if (option === 'DISTANCE_METRIC') metricName = args.keyword(option);
    else if (VECTOR_TUNING.includes(option)) readNumber(args, option);
    else throw notBuilt(`the vector option ${option}`);
  }
  if (!type || !metricName || !dimensions) throw new ReplyError('ERR a vector needs TYPE, DIM and DISTANCE_METRIC');
  if (type !== 'FLOAT32' && type !== 'FLOAT64') throw notBuilt(`the vector type ${type}`);
  const metric = METRICS.find((name) => name === metricName);
  if (metric === undefined) throw badValue('DISTANCE_METRIC', metricName);
  return { algorithm, type, dimensions, metric };
}

function readField(args: Arguments, { keyType, fields }: Schema): Field {
  const identifier = args.next('SCHEMA');
  const name = args.take('AS') ? args.next('AS') : identifier;
  const type = args.keyword(`the field ${shown(name)}`) as FieldType;
  if (!Object.hasOwn(FLAGS, type)) throw notBuilt(`the type ${type} of the field ${shown(name)}`);
  const field: Field = {
    identifier,
    name,
    type,
    number: fields.length,
    path: keyType === HASH ? null : parsePath(identifier),
    flags: new Set(),
    space: type === 'VECTOR' ? readSpace(args) : null,
    separator: keyType === HASH ? ',' : '',
    weight: 1,
  };
  for (;;) {
    const flag = FLAGS[type].find((word) => args.take(word));
    if (flag !== undefined) field.flags.add(flag);
    else if (type === 'TEXT' && args.take('WEIGHT')) field.weight = readNumber(args, 'WEIGHT');
    else if (type === 'TEXT' && args.take('PHONETIC')) throw notBuilt('PHONETIC');
    else if (type === 'TAG' && args.take('SEPARATOR')) {
      field.separator = args.next('SEPARATOR');
      if (field.separator.length !== 1) throw badValue('SEPARATOR', field.separator);
    } else return field;
  }
}

/** @param list the arguments behind the name of the index */
export function parseSchema(list: readonly string[]): Schema {
  const args = new Arguments(list);
  const stopWords = new Set(STOP_WORDS);
  const schema: Schema = { keyType: HASH, prefixes: [], stopWords, options: [], fields: [], byName: new Map() };
  while (!args.take('SCHEMA')) {
    const option = args.keyword('SCHEMA');
    if (option === 'ON') {
      const type = args.keyword(option);
      if (type !== 'HASH' && type !== 'JSON') throw badValue(option, type);
      schema.keyType = type === 'HASH' ? HASH : DOCUMENT;
    } else if (option === 'PREFIX') schema.prefixes = args.counted(option, MAX_PREFIXES);
    else if (option === 'STOPWORDS') schema.stopWords = new Set(args.counted(option, MAX_STOP_WORDS).map(lowerCase));
    else if (option === 'LANGUAGE') skipLanguage(args);
    else if (option === 'SCORE') readNumber(args, option);
    else if (SAVING_OPTIONS.includes(option)) schema.options.push(option);
    else throw notBuilt(`the option ${option} of FT.CREATE`);
  }
  if (schema.prefixes.length === 0) schema.prefixes = [''];
  do {
    const field = readField(args, schema);
    if (schema.byName.has(field.name)) throw new ReplyError(`Duplicate field in schema - ${shown(field.name)}`);
    if (schema.fields.push(field) > MAX_FIELDS) throw new ReplyError(`ERR an index has at most ${MAX_FIELDS} fields`);
    schema.byName.set(field.name, field);
  } while (!args.isDone);
  return schema;
}
