/**
 * Parses the query language of `FT.SEARCH` and `FT.AGGREGATE`.
 *
 * From dialect 2 on, `-` and `@field:` apply to one term, and `|` has the lowest precedence. In dialect 1 a sequence of
 * words is one term, and `|` binds tighter than a blank. Redis does not document how far `-`, `~` and `@field:` extend
 * in dialect 1, so a query whose meaning depends on that is refused.
 *
 * The parser accepts some queries that Redis refuses: a `*` beside other terms, several terms before `=>[KNN ...]`, a
 * dot in a field's name, and a range whose bounds are reversed. In dialect 1 it also accepts operators in a phrase and
 * quoted tags. Unlike in Redis, a list of tags there ends at its one `}`, and a bound such as `.5` keeps its point.
 */

import type { Allowance } from '../../base/budget.ts';
import { ReplyError } from '../../base/errors.ts';
import { notBuilt, shown } from '../core/arguments.ts';
import { isPlace, metersOf } from '../core/distances.ts';
import type { Stemmer } from '../core/stemmers.ts';
import { lowerCase, unescaped } from '../core/words.ts';
import { tagOf } from '../index/doc.ts';
import { type Field, type FieldType, isIndexed, type Schema } from '../index/schema.ts';
import { readAttributes, readKnn, readVector, withAttributes } from './attributes.ts';
import type { Bound, Condition, Proximity } from './conditions.ts';
import * as is from './conditions.ts';
import { PHRASE, together } from './proximity.ts';
import type { QueryText } from './query-text.ts';
import { readTag } from './tags.ts';
import { QueryWords, similarTo, type TextFields } from './text-conditions.ts';
import { isPattern, NAME, type Token, wordsOfPhrase } from './tokens.ts';
import { isWithinRadius, type Knn, type VectorQuery } from './vector-conditions.ts';

export const MAX_DEPTH = 128;
/** The most `%` on each side of a fuzzy word. */
const MAX_EDITS = 3;
/** An estimate of what one tag of a list takes on the heap beside its text, in bytes. */
const TAG_BYTES = 80;

const END_OF_GROUP = /$|\)|=>/y;
/** A comparison follows the name of a field. Without a number, its characters are separators. */
const COMPARISON = /(?:[\t-\r ]*(?:[=!]=|[<>]=?)(?=[\t-\r ]*[-+\w.$]))?/y;
/** Unlike `NAME`, this pattern also matches if no name comes next. */
const ANY_NAME = new RegExp(`${NAME.source}|`, 'y');
const WILDCARD = /w(?:"(?:[^"\\]|\\[\s\S])+"|'(?:[^'\\]|\\[\s\S])+')/y;
const WILDCARD_TAG = new RegExp(String.raw`[\t-\r ]*(?:${WILDCARD.source})|`, 'y');
const NO_WILDCARDS = notBuilt("a wildcard pattern, w'...',");
const AMBIGUOUS = 'this is ambiguous in DIALECT 1: put what comes before in parentheses, or use DIALECT 2';

export interface Query {
  readonly condition: Condition;
  readonly knn: Knn | null;
  readonly words: QueryWords;
  /** The vectors whose distances have names, by which a command can show them or sort by them. */
  readonly distances: readonly VectorQuery[];
  /** The memory of the query, which counts both its parsed form and what it keeps while it runs. */
  readonly allowance: Allowance;
}

/** The fields that `@field:` has named; null outside of it. */
type Scope = readonly Field[] | null;
/** Null for stop words, which count as not written. */
type Part = Condition | null;

function joined(parts: Part[], join: (parts: Condition[]) => Condition): Part {
  const written = parts.filter((part) => part !== null);
  return written.length === 0 ? null : join(written);
}

const isPhrase = (token: Token) => token.kind === 'quoted' && !isPattern(token);

export class QueryParser {
  private readonly text: QueryText;
  private readonly schema: Schema;
  private readonly stemmer: Stemmer | null;
  private readonly proximity: Proximity;
  private readonly words: QueryWords;
  private readonly ranges = new Map<Condition, VectorQuery>();
  private readonly textFieldsByScope = new Map<Scope, TextFields>();
  private depth = 0;
  /** True once a list of tags has had a field with `INDEXEMPTY`. As in Redis, any later tag may then be empty. */
  private allowsEmptyTags = false;

  /**
   * @param stemmer finds the other forms of the query's words; null for `VERBATIM`
   * @param proximity applies to each sequence of words without attributes of its own
   */
  constructor(text: QueryText, schema: Schema, stemmer: Stemmer | null, proximity: Proximity) {
    this.text = text;
    this.schema = schema;
    this.stemmer = stemmer;
    this.proximity = proximity;
    this.words = new QueryWords(schema, text.allowance);
  }

  query(): Query {
    const { text, words } = this;
    const condition = (text.sees(/$/y) ? null : this.group(null)) ?? is.NOTHING;
    const knn = text.take(/=>/y) ? readKnn(text, () => this.field()[0]) : null;
    text.expect(/$/y, 'the end of the query');
    const distances = [...(knn === null ? [] : [knn.query]), ...this.ranges.values()].filter(
      ({ name }) => name !== null,
    );
    const names = new Set<string>();
    for (const { name } of distances) {
      if (this.schema.byName.has(name!)) throw new ReplyError(`Property \`${shown(name!)}\` already exists in schema`);
      if (names.has(name!)) throw new ReplyError(`Property \`${shown(name!)}\` specified more than once`);
      names.add(name!);
    }
    return { condition, knn, words, distances, allowance: text.allowance };
  }

  private allOf(parts: Part[]): Part {
    return joined(parts, (written) => together(written, this.proximity));
  }

  private group(scope: Scope): Part {
    const { text } = this;
    const union = (read: () => Part) => {
      const parts = [read()];
      while (text.take(/\|/y)) parts.push(read());
      return joined(parts, is.anyOf);
    };
    const intersection = (read: () => Part) => {
      const parts = [read()];
      while (!text.sees(END_OF_GROUP) && !text.sees(/\|/y)) parts.push(read());
      return this.allOf(parts);
    };
    const [outer, inner] = text.dialect === 1 ? [intersection, union] : [union, intersection];
    return outer(() => inner(() => this.term(scope)));
  }

  private term(scope: Scope): Part {
    if (++this.depth > MAX_DEPTH) throw new ReplyError(`ERR a query has at most ${MAX_DEPTH} levels`);
    const part = this.bareTerm(scope);
    const attributes = this.text.sees(/=>\s*\{/y) ? readAttributes(this.text) : null;
    this.depth--;
    return part && attributes ? withAttributes(part, attributes, this.ranges.get(part)) : part;
  }

  private bareTerm(scope: Scope): Part {
    const { text } = this;
    if (text.take(/~/y)) {
      text.countConditions(1);
      const part = this.term(scope);
      if (text.dialect === 1 && !text.sees(END_OF_GROUP) && !text.sees(/~/y)) text.fail(AMBIGUOUS);
      return part && is.optional(part);
    }
    if (text.take(/\(/y)) {
      const part = this.group(scope);
      text.expect(/\)/y, ')');
      return part;
    }
    if (text.take(text.lexicon.minus)) {
      text.countConditions(1);
      const part = this.term(scope);
      if (text.dialect === 1 && !text.sees(END_OF_GROUP) && !text.sees(text.lexicon.minus)) text.fail(AMBIGUOUS);
      return part && is.not(part);
    }
    if (scope === null && text.take(/@/y)) return this.inFields();
    if (scope !== null && text.take(/\{/y)) return this.tags(scope);
    if (scope !== null && text.take(/\[/y)) return text.withAllNumbers(() => this.range(scope));
    if (text.take(/ismissing\s*\(\s*@/iy)) return this.missing();
    const token = text.seesToken();
    if (token !== null && isPhrase(token)) return this.phrase(scope);
    if (token !== null || text.sees(/%/y)) {
      const words = [this.word(scope)];
      while (text.dialect === 1 && this.seesWord()) words.push(this.word(scope));
      return this.allOf(words);
    }
    if (text.sees(/"/y)) text.fail('expected a closing quote');
    if (scope !== null || !text.take(/\*/y)) text.fail('expected a term');
    text.countConditions(1);
    return is.EVERYTHING;
  }

  /** As in Redis, an unknown field matches nothing in dialect 1. */
  private field(): Field[] {
    const { byName } = this.schema;
    const name = unescaped(this.text.takeWithSeparators(ANY_NAME) || this.text.expect(NAME, 'the name of a field')[0]);
    // Dots at the end of a name are separators, unless a field has that name.
    const field = byName.get(name) ?? byName.get(/^([^.]+)\.+$/.exec(name)?.[1] ?? name);
    if (field === undefined && this.text.dialect > 1) throw new ReplyError(`Unknown field '${shown(name)}'`);
    return field === undefined ? [] : [field];
  }

  private inFields(): Part {
    const { text } = this;
    const named = new Set<Field>();
    do {
      for (const field of this.field()) named.add(field);
      const operator = text.takeWithSeparators(COMPARISON).trim();
      if (operator !== '') return this.comparison([...named], operator);
    } while (text.take(/\|/y));
    text.expect(/:/y, ':');
    const isClosed = text.dialect > 1 || text.sees(/[[{]/y);
    const part = this.term([...named]);
    if (!isClosed && !text.sees(END_OF_GROUP) && !text.sees(/-|[-|(\s]*@/y)) text.fail(AMBIGUOUS);
    return part;
  }

  /**
   * Returns the fields in which a term is sought. As in Redis, nothing is found in a `NOINDEX` field, nor in dialect 1
   * in a field of another type.
   */
  private fieldsOf(scope: Scope, type: FieldType): readonly Field[] {
    const fields = scope ?? this.schema.textFields;
    const other = fields.find((field) => field.type !== type);
    if (other !== undefined && this.text.dialect > 1)
      this.text.fail(`${shown(other.name)} is a ${other.type} field, and this is for ${type}`);
    return fields.filter((field) => field.type === type && isIndexed(field));
  }

  /** Returns the fields in which a word is sought. All words of a scope share the result. */
  private textFieldsOf(scope: Scope): TextFields {
    const known = this.textFieldsByScope;
    return known.getOrInsertComputed(scope, () => this.words.searchIn(this.fieldsOf(scope, 'TEXT')));
  }

  /** Builds a condition for each field. A match in any of the fields is enough. */
  private inAny(scope: readonly Field[], type: FieldType, make: (field: Field) => Condition): Condition {
    this.text.countConditions(Math.max(1, scope.length));
    return is.anyOf(this.fieldsOf(scope, type).map(make));
  }

  private needFlag(scope: Scope, flag: 'INDEXEMPTY' | 'INDEXMISSING'): void {
    // Clients look for the second half of this text.
    if (scope !== null && scope.length > 0 && !scope.some(({ flags }) => flags.has(flag)))
      this.text.fail(`this needs a field with ${flag}. Use \`${flag}\` in field creation`);
  }

  private seesWord(): boolean {
    const token = this.text.seesToken();
    return token === null ? this.text.sees(/%/y) !== null : !isPhrase(token);
  }

  private word(scope: Scope): Part {
    const { text, words } = this;
    let edits = 0;
    while (edits < MAX_EDITS && text.take(/%/y)) edits++;
    if (text.dialect > 1 && text.sees(WILDCARD)) throw NO_WILDCARDS;
    const token = text.expectToken('a word');
    const word = lowerCase(text.valueOf(token));
    const fields = this.textFieldsOf(scope);
    text.countConditions(1);
    if (edits > 0) {
      for (let i = 0; i < edits; i++)
        if (isPattern(token) || !text.take(/%/y)) text.fail('expected one word between as many %');
      return words.pattern(fields, similarTo(word, edits));
    }
    if (isPattern(token)) return words.pattern(fields, is.containing(word, token.anyBefore, token.anyAfter));
    if (word === '') this.needFlag(scope, 'INDEXEMPTY');
    return this.schema.stopWords.has(word) ? null : words.word(fields, word, this.stemmer);
  }

  /** Reads a phrase. As in Redis, its words are not stemmed. */
  private phrase(scope: Scope): Part {
    const phrase = this.text.expectToken('a phrase').text;
    if (phrase === '') this.needFlag(scope, 'INDEXEMPTY');
    const written = wordsOfPhrase(phrase, this.text.dialect).map(lowerCase);
    const words = phrase === '' ? [''] : written.filter((word) => !this.schema.stopWords.has(word));
    if (words.length === 0) return null;
    const fields = this.textFieldsOf(scope);
    this.text.countConditions(words.length);
    const parts = words.map((word) => this.words.word(fields, word, null));
    return together(parts, PHRASE);
  }

  private tags(scope: readonly Field[]): Condition {
    const { text } = this;
    if (scope.length > 1) text.fail('tags are sought in one field');
    this.allowsEmptyTags ||= scope.some(({ flags }) => flags.has('INDEXEMPTY'));
    const whole: string[] = [];
    const parts: Condition[] = [];
    do {
      if (text.dialect > 1 && text.takeWithSeparators(WILDCARD_TAG)) throw NO_WILDCARDS;
      for (const tag of readTag(text)) {
        if (tag.text === '' && !tag.isParameter && !this.allowsEmptyTags) this.needFlag(scope, 'INDEXEMPTY');
        text.allowance.take(TAG_BYTES);
        const patternFor = (field: Field) => is.containing(tagOf(field, tag.text), tag.anyBefore, tag.anyAfter);
        if (isPattern(tag)) parts.push(this.inAny(scope, 'TAG', (field) => is.hasFitting(field, patternFor(field))));
        else whole.push(tag.text);
      }
    } while (text.take(/\|/y));
    text.expect(/\}/y, '}');
    const tagsFor = (field: Field) => whole.map((tag) => tagOf(field, tag));
    return is.anyOf([this.inAny(scope, 'TAG', (field) => is.hasOneOf(field, tagsFor(field))), ...parts]);
  }

  private bound(): Bound {
    return { isOpen: this.text.take(/\(/y) !== null, value: this.text.number() };
  }

  private vectorRange(scope: readonly Field[]): Condition {
    const { text } = this;
    text.needDialect2('VECTOR_RANGE');
    if (scope.length > 1) text.fail('vectors are compared in one field');
    const radius = text.number();
    if (radius < 0) text.fail('the radius must not be negative');
    const query = readVector(text, scope[0], radius);
    text.expect(/\]/y, ']');
    text.countConditions(1);
    const condition = isWithinRadius(query);
    this.ranges.set(condition, query);
    return condition;
  }

  private range(scope: readonly Field[]): Condition {
    const { text } = this;
    if (text.take(/VECTOR_RANGE\b/iy)) return this.vectorRange(scope);
    const other = text.sees(/(?:WITHIN|CONTAINS|INTERSECTS|DISJOINT)\b/iy);
    if (other !== null) throw notBuilt(other[0].toUpperCase());
    const low = this.bound();
    const high = !low.isOpen && text.sees(/\]/y) ? low : this.bound();
    if (text.take(/\]/y)) return this.inAny(scope, 'NUMERIC', (field) => is.inRange(field, low, high));
    const meters = metersOf(text.number(), text.valueOf(text.expectToken('a unit')));
    if (meters === null || !isPlace(low.value, high.value))
      return text.fail('expected longitude, latitude, radius and unit');
    text.expect(/\]/y, ']');
    return this.inAny(scope, 'GEO', (field) => is.isNear(field, low.value, high.value, meters));
  }

  private comparison(scope: readonly Field[], operator: string): Condition {
    this.text.needDialect2(operator);
    const bound = { value: this.text.number(), isOpen: operator.length === 1 };
    const low = operator[0] === '<' ? { value: -Infinity, isOpen: false } : bound;
    const high = operator[0] === '>' ? { value: Infinity, isOpen: false } : bound;
    const condition = this.inAny(scope, 'NUMERIC', (field) => is.inRange(field, low, high));
    return operator === '!=' ? is.not(condition) : condition;
  }

  private missing(): Condition {
    this.text.needDialect2('ismissing');
    const fields = this.field();
    this.needFlag(fields, 'INDEXMISSING');
    this.text.expect(/\)/y, ')');
    return this.inAny(fields, fields[0].type, is.lacks);
  }
}
