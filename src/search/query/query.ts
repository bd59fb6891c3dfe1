/**
 * Parses the query language of `FT.SEARCH` and `FT.AGGREGATE`.
 *
 * From dialect 2 on, `-` and `@field:` apply to one term, and `|` has the lowest precedence. In dialect 1 a sequence of
 * words is one term, and `|` binds tighter than a blank. Redis does not document how far `-`, `~` and `@field:` extend
 * in dialect 1, so a query whose meaning depends on that is refused.
 */

import { ReplyError } from '../../base/errors.ts';
import type { Allowance } from '../core/allowance.ts';
import { notBuilt, shown } from '../core/arguments.ts';
import { isPlace, metersOf } from '../core/distances.ts';
import type { Stemmer } from '../core/stemmers.ts';
import { lowerCase, unescaped, WORD, wordsOf } from '../core/words.ts';
import { tagOf } from '../index/doc.ts';
import type { Field, FieldType, Schema } from '../index/schema.ts';
import { readAttributes, readKnn, readVector, withAttributes } from './attributes.ts';
import type { Bound, Condition, Proximity } from './conditions.ts';
import * as is from './conditions.ts';
import { PHRASE, together } from './proximity.ts';
import { NAME, type QueryText } from './query-text.ts';
import { QueryWords, similarTo, type TextFields } from './text-conditions.ts';
import { isWithinRadius, type Knn, type VectorQuery } from './vector-conditions.ts';

const MAX_DEPTH = 128;
/** An estimate of what one tag of a list takes on the heap beside its text, in bytes. */
const TAG_BYTES = 80;

const TERM = new RegExp(String.raw`(\*?)(\$\w+|-\d+\b|${WORD.source})(\*?)`, 'y');
const TAG = /(\*?)((?:[\t-\r ]*(?:[^\t-\r \\|{}*]|\\[\s\S]))+)(\*?)/y;
const QUOTED = /"((?:[^"\\]|\\[\s\S])*)"|'((?:[^'\\]|\\[\s\S])*)'/y;
const QUOTED_TAG = new RegExp(String.raw`(\*?)(?:${QUOTED.source})(\*?)`, 'y');
const END_OF_GROUP = /$|\)|=>/y;
const NEGATION = /-(?!\d+\b)/y;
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

class Parser {
  private readonly text: QueryText;
  private readonly schema: Schema;
  private readonly stemmer: Stemmer | null;
  private readonly proximity: Proximity;
  private readonly words: QueryWords;
  private readonly ranges = new Map<Condition, VectorQuery>();
  private readonly textFieldsByScope = new Map<Scope, TextFields>();
  private depth = 0;

  constructor(text: QueryText, schema: Schema, stemmer: Stemmer | null, proximity: Proximity) {
    this.text = text;
    this.schema = schema;
    this.stemmer = stemmer;
    this.proximity = proximity;
    this.words = new QueryWords(schema, text.allowance);
  }

  query(): Query {
    const { text, words } = this;
    const condition = (this.sees(/$/y) ? null : this.group(null)) ?? is.NOTHING;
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

  /** Punctuation without a meaning only separates words. */
  private sees(pattern: RegExp): boolean {
    this.text.take(this.text.dialect === 1 ? /[\t-\r ,./?!#&^+`']+/y : /[\t-\r ,./?!#&^+`]+/y);
    return this.text.sees(pattern) !== null;
  }

  private group(scope: Scope): Part {
    const union = (read: () => Part) => {
      const parts = [read()];
      while (this.sees(/\|/y) && this.text.take(/\|/y)) parts.push(read());
      return joined(parts, is.anyOf);
    };
    const intersection = (read: () => Part) => {
      const parts = [read()];
      while (!this.sees(END_OF_GROUP) && !this.sees(/\|/y)) parts.push(read());
      return this.allOf(parts);
    };
    const [outer, inner] = this.text.dialect === 1 ? [intersection, union] : [union, intersection];
    return outer(() => inner(() => this.term(scope)));
  }

  private term(scope: Scope): Part {
    if (++this.depth > MAX_DEPTH) throw new ReplyError(`ERR a query has at most ${MAX_DEPTH} levels`);
    const part = this.bareTerm(scope);
    const attributes = this.sees(/=>\s*\{/y) ? readAttributes(this.text) : null;
    this.depth--;
    return part && attributes ? withAttributes(part, attributes, this.ranges.get(part)) : part;
  }

  private bareTerm(scope: Scope): Part {
    const { text } = this;
    if (this.sees(/~/y) && text.take(/~/y)) {
      text.countConditions(1);
      const part = this.term(scope);
      if (text.dialect === 1 && !this.sees(END_OF_GROUP) && !this.sees(/~/y)) text.fail(AMBIGUOUS);
      return part && is.optional(part);
    }
    if (text.take(/\(/y)) {
      const part = this.group(scope);
      text.expect(/\)/y, ')');
      return part;
    }
    if (text.take(NEGATION)) {
      text.countConditions(1);
      const part = this.term(scope);
      if (text.dialect === 1 && !this.sees(END_OF_GROUP) && !this.sees(NEGATION)) text.fail(AMBIGUOUS);
      return part && is.not(part);
    }
    if (scope === null && text.take(/@/y)) return this.inFields();
    if (scope !== null && text.take(/\{/y)) return this.tags(scope);
    if (scope !== null && text.take(/\[/y)) return this.range(scope);
    if (text.take(/ismissing\(\s*@/iy)) return this.missing();
    if (text.sees(/["']/y)) return this.phrase(scope);
    if (text.sees(/%/y) || text.sees(TERM)) {
      const words = [this.word(scope)];
      while (text.dialect === 1 && (this.sees(/%/y) || this.sees(TERM))) words.push(this.word(scope));
      return this.allOf(words);
    }
    if (text.sees(/\*["']/y)) throw notBuilt('a * before a phrase');
    if (scope !== null || !text.take(/\*/y)) text.fail('expected a term');
    text.countConditions(1);
    return is.EVERYTHING;
  }

  /** As in Redis, an unknown field matches nothing in dialect 1. */
  private field(): Field[] {
    const name = unescaped(this.text.expect(NAME, 'the name of a field')[0]);
    const field = this.schema.byName.get(name);
    if (field === undefined && this.text.dialect > 1) throw new ReplyError(`Unknown field '${shown(name)}'`);
    if (field?.flags.has('NOINDEX')) throw new ReplyError(`ERR the field ${shown(name)} is NOINDEX`);
    return field === undefined ? [] : [field];
  }

  private inFields(): Part {
    const { text } = this;
    const named = new Set<Field>();
    do for (const field of this.field()) named.add(field);
    while (text.take(/\|/y));
    const fields = [...named];
    const operator = text.take(/[=!]=|[<>]=?/y);
    if (operator !== null) return this.comparison(fields, operator[0]);
    text.expect(/:/y, ':');
    const isClosed = text.dialect > 1 || text.sees(/[[{]/y);
    const part = this.term(fields);
    if (!isClosed && !this.sees(END_OF_GROUP) && !this.sees(/-|[-|(\s]*@/y)) text.fail(AMBIGUOUS);
    return part;
  }

  /** Returns the fields in which a term is sought, after checking their type. */
  private fieldsOf(scope: Scope, type: FieldType): readonly Field[] {
    const fields = scope ?? this.schema.textFields;
    const other = fields.find((field) => field.type !== type);
    if (other !== undefined) this.text.fail(`${shown(other.name)} is a ${other.type} field, and this is for ${type}`);
    return fields;
  }

  /** Returns the fields in which a word is sought. All words of a scope share the result. */
  private textFieldsOf(scope: Scope): TextFields {
    const known = this.textFieldsByScope;
    if (!known.has(scope)) known.set(scope, this.words.searchIn(this.fieldsOf(scope, 'TEXT')));
    return known.get(scope)!;
  }

  /** Builds a condition for each field. A match in any of the fields is enough. */
  private inAny(scope: readonly Field[], type: FieldType, make: (field: Field) => Condition): Condition {
    this.text.countConditions(Math.max(1, scope.length));
    return is.anyOf(this.fieldsOf(scope, type).map(make));
  }

  private refuseWildcards(): void {
    if (this.text.dialect > 1 && this.text.sees(/w['"]/y)) throw notBuilt("a wildcard pattern, w'...',");
  }

  private needFlag(scope: Scope, flag: 'INDEXEMPTY' | 'INDEXMISSING'): void {
    // Clients look for the second half of this text.
    if (scope?.some(({ flags }) => !flags.has(flag)))
      this.text.fail(`this needs a field with ${flag}. Use \`${flag}\` in field creation`);
  }

  private word(scope: Scope): Part {
    const { text, words } = this;
    this.refuseWildcards();
    const edits = text.take(/%{1,3}/y)?.[0].length ?? 0;
    const [, before, token, after] = text.expect(TERM, 'a word');
    if (after && text.sees(/(?<=\*)[\w\x80-\xff\\$]/y)) throw notBuilt('a * inside a word');
    const word = lowerCase(text.literal(token));
    const fields = this.textFieldsOf(scope);
    text.countConditions(1);
    if (edits > 0) {
      if (before || after || text.take(/%+/y)?.[0].length !== edits) text.fail('expected one word between as many %');
      return words.pattern(fields, similarTo(word, edits));
    }
    if (before || after) return words.pattern(fields, is.containing(word, !!before, !!after));
    if (word === '') this.needFlag(scope, 'INDEXEMPTY');
    return this.schema.stopWords.has(word) ? null : words.word(fields, word, this.stemmer);
  }

  /** Reads a phrase. As in Redis, its words are not stemmed. */
  private phrase(scope: Scope): Part {
    const [, double, phrase = double] = this.text.expect(QUOTED, 'a closing quote');
    if (this.text.sees(/(?<=["'])\*/y)) throw notBuilt('a * behind a phrase');
    if (phrase === '') this.needFlag(scope, 'INDEXEMPTY');
    const words = phrase === '' ? [''] : wordsOf(phrase, this.schema.stopWords);
    if (words.length === 0) return null;
    const fields = this.textFieldsOf(scope);
    this.text.countConditions(words.length);
    const parts = words.map((word) => this.words.word(fields, word, null));
    return together(parts, PHRASE);
  }

  private tags(scope: readonly Field[]): Condition {
    const { text } = this;
    if (scope.length > 1) text.fail('tags are sought in one field');
    const whole: string[] = [];
    const parts: Condition[] = [];
    do {
      this.refuseWildcards();
      const quoted = text.take(QUOTED_TAG);
      const match = quoted ?? text.expect(TAG, 'a tag');
      const [before, after] = [match[1], match.at(-1)];
      if (after && text.sees(/[^|}]/y)) throw notBuilt('a * inside a tag');
      const tag = quoted === null ? text.tag(match[2]) : unescaped(quoted[2] ?? quoted[3]);
      if (tag === '') this.needFlag(scope, 'INDEXEMPTY');
      text.allowance.take(TAG_BYTES);
      if (!before && !after) whole.push(tag);
      else {
        const patternFor = (field: Field) => is.containing(tagOf(field, tag), !!before, !!after);
        parts.push(this.inAny(scope, 'TAG', (field) => is.hasFitting(field, patternFor(field))));
      }
    } while (text.take(/\|/y));
    text.expect(/\}/y, '}');
    const tagsFor = (field: Field) => whole.map((tag) => tagOf(field, tag));
    return is.anyOf([this.inAny(scope, 'TAG', (field) => is.hasOneOf(field, tagsFor(field))), ...parts]);
  }

  private bound(): Bound {
    const bound = { isOpen: this.text.take(/\(/y) !== null, value: this.text.number() };
    this.text.take(/,/y);
    return bound;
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
    const other = text.sees(/WITHIN|CONTAINS|INTERSECTS|DISJOINT/iy);
    if (other !== null) throw notBuilt(other[0].toUpperCase());
    const low = this.bound();
    const high = !low.isOpen && text.sees(/\]/y) ? low : this.bound();
    if (text.take(/\]/y)) return this.inAny(scope, 'NUMERIC', (field) => is.inRange(field, low, high));
    const meters = metersOf(text.number(), text.resolve(text.expect(/\$?\w+/y, 'a unit')[0]));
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

/**
 * Parses a query.
 * @param stemmer finds the other forms of the query's words; null for `VERBATIM`
 * @param proximity applies to each sequence of words without attributes of its own
 */
export function parseQuery(text: QueryText, schema: Schema, stemmer: Stemmer | null, proximity: Proximity): Query {
  return new Parser(text, schema, stemmer, proximity).query();
}
