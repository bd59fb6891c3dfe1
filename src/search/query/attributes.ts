/** Parses the parts of a query that follow `=>`: lists of attributes, such as `{$weight: 2}`, and the `KNN` clause. */
import { ReplyError } from '../../base/errors.ts';
import { badValue, finiteNumber, notBuilt, shown, wholeNumber } from '../core/arguments.ts';
import type { Field } from '../index/schema.ts';
import { type Condition, EVERYTHING, type Proximity, weighted } from './conditions.ts';
import { slopOf } from './proximity.ts';
import type { QueryText } from './query-text.ts';
import { LETTER, NAME } from './tokens.ts';
import { type Knn, VectorQuery } from './vector-conditions.ts';

/** The limit for the count of `KNN`, and for the offset and count of `LIMIT` together. */
export const MAX_HITS = 1_000_000;
/** Redis tunes an approximate search with these attributes. Gramme chooses its own strategy. */
const TUNING = ['EPSILON', 'BATCH_SIZE', 'SHARD_K_RATIO'];
/** These options of `KNN` belong to indexes on disk and to the algorithm `SVS-VAMANA`. */
const ABSENT_TUNING = ['RERANK', 'SEARCH_WINDOW_SIZE', 'SEARCH_BUFFER_CAPACITY', 'USE_SEARCH_HISTORY'];
/** Any part of a query may have these attributes. They have no effect on `KNN`. */
const OF_ANY_PART = ['WEIGHT', 'SLOP', 'INORDER', 'PHONETIC'];
const PARAMETER = new RegExp(String.raw`\$(${LETTER}+)`, 'y');

/** The values of attributes by their names in capitals. */
export type Attributes = Map<string, string>;

const invalidAttribute = (name: string) => new ReplyError(`Invalid attribute ${shown(name).toLowerCase()}`);
const invalidOption = (name: string) =>
  new ReplyError(`Invalid option ${shown(name)} (Error parsing vector similarity parameters)`);

function readValue(text: QueryText, what: string): string {
  if (text.sees(/["'$]/y)) return text.valueOf(text.expectToken(what));
  return text.literal((text.take(/[-+]?[\d.]+(?:e[-+]?\d+)?(?![\w.])/iy) ?? text.expect(NAME, what))[0]);
}

/** Reads `=>{$name: value; ...}` if that comes next. */
export function readAttributes(text: QueryText): Attributes {
  const attributes: Attributes = new Map();
  while (text.take(/=>\s*\{/y))
    text.withAllNumbers(() => {
      for (text.take(/;/y); !text.take(/\}/y); text.take(/;/y)) {
        const name = text.expect(PARAMETER, 'an attribute')[1].toUpperCase();
        text.expect(/:/y, ':');
        attributes.set(name, readValue(text, 'a value'));
      }
    });
  return attributes;
}

function booleanOf(name: string, value: string): boolean {
  if (!/^(true|false|1|0)$/i.test(value)) throw badValue(`$${name.toLowerCase()}`, value);
  return /^(true|1)$/i.test(value);
}

/**
 * Applies attributes to a part of a query.
 * @param range the part's vector query, if the part is a `VECTOR_RANGE`
 */
export function withAttributes(
  condition: Condition,
  attributes: Attributes,
  range: VectorQuery | undefined,
): Condition {
  let proximity: Partial<Proximity> | undefined;
  let weight = 1;
  for (const [name, value] of attributes) {
    if (name === 'WEIGHT') weight = finiteNumber('$weight', value, 0);
    else if (name === 'SLOP') proximity = { ...proximity, slop: slopOf(finiteNumber('$slop', value)) };
    else if (name === 'INORDER') proximity = { ...proximity, isInOrder: booleanOf(name, value) };
    else if (name === 'PHONETIC') {
      if (booleanOf(name, value)) throw notBuilt('PHONETIC');
    } else if (range !== undefined && name === 'YIELD_DISTANCE_AS') range.name = value;
    else if (range !== undefined && name === 'EPSILON') finiteNumber('$epsilon', value, 0);
    else throw invalidAttribute(name);
  }
  const near = (proximity && condition.withProximity?.(proximity)) ?? condition;
  return weight === 1 ? near : weighted(near, weight);
}

/** Reads the parameter that holds a query's vector. */
export function readVector(text: QueryText, field: Field, radius: number): VectorQuery {
  const space = field.space ?? text.fail(`${shown(field.name)} is no VECTOR field`);
  const vector = text.vector(text.expect(PARAMETER, 'a parameter')[1], space);
  if (vector === null)
    throw new ReplyError(`ERR the vector of the query must be ${space.dimensions} finite numbers of ${space.type}`);
  return new VectorQuery(field, vector, radius);
}

/** Reads `[KNN count @field $vector ...]` and its attributes. */
export function readKnn(text: QueryText, readField: () => Field): Knn {
  text.needDialect2('KNN');
  text.expect(/\[\s*KNN\b/iy, '[KNN');
  const count = wholeNumber('the count of KNN', readValue(text, 'a count'), 0, MAX_HITS);
  text.expect(/@/y, 'a field');
  const query = readVector(text, readField(), Infinity);
  const options: [string, string][] = [];
  while (!text.take(/\]/y)) options.push([text.expect(/\w+/y, ']')[0].toUpperCase(), readValue(text, 'a value')]);
  query.name = `__${query.field.name}_score`;
  let breadth = query.field.space!.tuning.get('EF_RUNTIME') ?? 0;
  let isExact = false;
  const attributes = readAttributes(text);
  for (const [name, value] of [...options, ...attributes]) {
    if (name === 'AS' || name === 'YIELD_DISTANCE_AS') query.name = value;
    else if (name === 'EF_RUNTIME') breadth = finiteNumber(name, value, 0);
    else if (name === 'HYBRID_POLICY') {
      if (!/^(ADHOC_BF|BATCHES)$/i.test(value)) throw badValue(name, value);
      isExact = /^ADHOC_BF$/i.test(value);
    } else if (ABSENT_TUNING.includes(name)) throw notBuilt(`${name} of KNN`);
    else if (attributes.has(name) && OF_ANY_PART.includes(name))
      withAttributes(EVERYTHING, new Map([[name, value]]), undefined);
    else if (!TUNING.includes(name)) throw attributes.has(name) ? invalidAttribute(name) : invalidOption(name);
  }
  return { query, count, breadth: isExact ? Infinity : breadth };
}
