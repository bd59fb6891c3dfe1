/**
 * Parses the query language of `FT.SEARCH`.
 *
 * From dialect 2 on, `-` and `@field:` apply to one term, and `|` has the lowest precedence. In dialect 1 a sequence of
 * words is one term, and `|` binds tighter than a blank. Redis does not document how far `-` and `@field:` extend in
 * dialect 1, so a query whose meaning depends on that is refused.
 */
import { ReplyError } from '../../base/errors.ts';
import { notBuilt, shown, wholeNumber } from '../core/arguments.ts';
import { isPlace, type Vector, vectorOfBytes } from '../core/distances.ts';
import { lowerCase, unescaped, WORD, wordsOf } from '../core/words.ts';
import { tagOf } from '../index/doc.ts';
import type { Field, FieldType, Schema } from '../index/schema.ts';
import type { Bound, Condition } from './conditions.ts';
import * as is from './conditions.ts';
import type { QueryText } from './query-text.ts';

/** Of `KNN`, and of offset and count of `LIMIT` together. */
export const MAX_HITS = 1_000_000;
const MAX_DEPTH = 128;
const METERS: Record<string, number> = { m: 1, km: 1000, mi: 1609.34, ft: 0.3048 };

const NAME = /(?:[\w.\x80-\xff]|\\[\s\S])+/y;
const TERM = new RegExp(String.raw`(\*?)(\$\w+|-\d+\b|${WORD.source})(\*?)`, 'y');
const TAG = /(\*?)((?:[\t-\r ]*(?:[^\t-\r \\|{}*]|\\[\s\S]))+)(\*?)/y;
const QUOTED = /"((?:[^"\\]|\\[\s\S])*)"|'((?:[^'\\]|\\[\s\S])*)'/y;
const END_OF_GROUP = /$|\)|=>/y;
const NEGATION = /-(?!\d+\b)/y;
const AMBIGUOUS = 'this is ambiguous in DIALECT 1: put what comes before in parentheses, or use DIALECT 2';

export interface Knn {
  readonly count: number;
  readonly field: Field;
  readonly vector: Vector;
  /** What the reply calls the distance. */
  readonly name: string;
}

export interface Query {
  readonly condition: Condition;
  readonly knn: Knn | null;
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
  private readonly textFields: Field[];
  private depth = 0;

  constructor(text: QueryText, schema: Schema) {
    this.text = text;
    this.schema = schema;
    this.textFields = schema.fields.filter(({ type, flags }) => type === 'TEXT' && !flags.has('NOINDEX'));
  }

  query(): Query {
    const { text } = this;
    const condition = (this.sees(/$/y) ? null : this.group(null)) ?? is.NOTHING;
    const knn = text.take(/=>/y) ? this.knn() : null;
    text.expect(/$/y, 'the end of the query');
    return { condition, knn };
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
      return joined(parts, is.allOf);
    };
    const [outer, inner] = this.text.dialect === 1 ? [intersection, union] : [union, intersection];
    return outer(() => inner(() => this.term(scope)));
  }

  private term(scope: Scope): Part {
    if (++this.depth > MAX_DEPTH) throw new ReplyError(`ERR a query has at most ${MAX_DEPTH} levels`);
    const part = this.bareTerm(scope);
    if (this.sees(/=>\s*\{/y)) throw notBuilt('a list of attributes, =>{...},');
    this.depth--;
    return part;
  }

  private bareTerm(scope: Scope): Part {
    const { text } = this;
    if (this.sees(/~/y)) throw notBuilt('an optional term, ~,');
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
      return joined(words, is.allOf);
    }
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
    const fields = this.field();
    while (text.take(/\|/y)) fields.push(...this.field());
    const operator = text.take(/[=!]=|[<>]=?/y);
    if (operator !== null) return this.comparison(fields, operator[0]);
    text.expect(/:/y, ':');
    const isClosed = text.dialect > 1 || text.sees(/[[{]/y);
    const part = this.term(fields);
    if (!isClosed && !this.sees(END_OF_GROUP) && !this.sees(/-|[-|(\s]*@/y)) text.fail(AMBIGUOUS);
    return part;
  }

  /** A match in any of the fields is enough. */
  private inAny(scope: Scope, type: FieldType, make: (field: Field) => Condition, terms = 1): Condition {
    const fields = scope ?? this.textFields;
    this.text.countConditions(Math.max(1, fields.length) * terms);
    const other = fields.find((field) => field.type !== type);
    if (other !== undefined) this.text.fail(`${shown(other.name)} is a ${other.type} field, and this is for ${type}`);
    return is.anyOf(fields.map(make));
  }

  private refuseWildcards(): void {
    if (this.text.dialect > 1 && this.text.sees(/w['"]/y)) throw notBuilt("a wildcard pattern, w'...',");
  }

  private needFlag(scope: Scope, flag: 'INDEXEMPTY' | 'INDEXMISSING'): void {
    if (scope?.some(({ flags }) => !flags.has(flag))) this.text.fail(`this needs a field with ${flag}`);
  }

  private valueOf(token: string): string {
    return /^\$\w+$/.test(token) ? this.text.resolve(token) : unescaped(token);
  }

  private word(scope: Scope): Part {
    const { text } = this;
    this.refuseWildcards();
    if (text.sees(/\*?\w+\*\w/y)) throw notBuilt('a * inside a word');
    const edits = text.take(/%{1,3}/y)?.[0].length ?? 0;
    const [, before, token, after] = text.expect(TERM, 'a word');
    const word = lowerCase(this.valueOf(token));
    if (edits > 0) {
      if (before || after || text.take(/%+/y)?.[0].length !== edits) text.fail('expected one word between as many %');
      return this.inAny(scope, 'TEXT', (field) => is.hasSimilar(field, word, edits));
    }
    if (before || after) return this.inAny(scope, 'TEXT', (field) => is.hasPart(field, word, !!before, !!after));
    const condition = this.inAny(scope, 'TEXT', (field) => is.hasOneOf(field, [word]));
    return this.schema.stopWords.has(word) ? null : condition;
  }

  private phrase(scope: Scope): Part {
    const [, double, phrase = double] = this.text.expect(QUOTED, 'a closing quote');
    if (this.text.sees(/(?<=["'])\*/y)) throw notBuilt('a * behind a phrase');
    if (phrase === '') this.needFlag(scope, 'INDEXEMPTY');
    const words = phrase === '' ? [''] : wordsOf(phrase, this.schema.stopWords);
    return words.length === 0 ? null : this.inAny(scope, 'TEXT', (field) => is.hasPhrase(field, words), words.length);
  }

  private tags(scope: readonly Field[]): Condition {
    const { text } = this;
    if (scope.length > 1) text.fail('tags are sought in one field');
    const whole: string[] = [];
    const parts: Condition[] = [];
    do {
      this.refuseWildcards();
      const quoted = text.take(QUOTED);
      const [, before, token, after] = quoted === null ? text.expect(TAG, 'a tag') : [];
      const tag = quoted === null ? this.valueOf(token!) : unescaped(quoted[1] ?? quoted[2]);
      if (tag === '') this.needFlag(scope, 'INDEXEMPTY');
      if (!before && !after) whole.push(tag);
      else parts.push(this.inAny(scope, 'TAG', (field) => is.hasPart(field, tagOf(field, tag), !!before, !!after)));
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

  private range(scope: Scope): Condition {
    const { text } = this;
    const other = text.sees(/VECTOR_RANGE|WITHIN|CONTAINS|INTERSECTS|DISJOINT/iy);
    if (other !== null) throw notBuilt(other[0].toUpperCase());
    const low = this.bound();
    const high = !low.isOpen && text.sees(/\]/y) ? low : this.bound();
    if (text.take(/\]/y)) return this.inAny(scope, 'NUMERIC', (field) => is.inRange(field, low, high));
    const radius = text.number();
    const meters = radius * METERS[text.resolve(text.expect(/\$?\w+/y, 'a unit')[0]).toLowerCase()];
    if (!(meters >= 0) || !isPlace(low.value, high.value)) text.fail('expected longitude, latitude, radius and unit');
    text.expect(/\]/y, ']');
    return this.inAny(scope, 'GEO', (field) => is.isNear(field, low.value, high.value, meters));
  }

  private comparison(scope: Scope, operator: string): Condition {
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

  private knn(): Knn {
    const { text } = this;
    const value = (what: string) => this.valueOf((text.take(/\$\w+/y) ?? text.expect(NAME, what))[0]);
    text.needDialect2('KNN');
    text.expect(/\[\s*KNN\b/iy, '[KNN');
    const count = wholeNumber('the count of KNN', value('a count'), 0, MAX_HITS);
    text.expect(/@/y, 'a field');
    const [field] = this.field();
    const space = field.space ?? text.fail(`${shown(field.name)} is no VECTOR field`);
    const vector = vectorOfBytes(space, text.parameter(text.expect(/\$(\w+)/y, 'a parameter')[1]));
    if (vector === null)
      throw new ReplyError(`ERR the vector of the query must be ${space.dimensions} finite numbers of ${space.type}`);
    let name = `__${field.name}_score`;
    const option = (word: string) => {
      const given = value('a value');
      if (/^(AS|YIELD_DISTANCE_AS)$/i.test(word)) name = given;
      // these tune a search that is not exact
      else if (!/^(EF_RUNTIME|EPSILON|HYBRID_POLICY|BATCH_SIZE)$/i.test(word)) throw notBuilt(`${shown(word)} of KNN`);
    };
    while (!text.take(/\]/y)) option(text.expect(/\w+/y, ']')[0]);
    if (text.take(/=>\s*\{/y))
      while (!text.take(/;?\s*\}/y)) option(text.expect(/;?\s*\$(\w+)\s*:/y, 'an attribute')[1]);
    if (this.schema.byName.has(name)) throw new ReplyError(`Property \`${shown(name)}\` already exists in schema`);
    return { count, field, vector, name };
  }
}

export const parseQuery = (text: QueryText, schema: Schema): Query => new Parser(text, schema).query();
