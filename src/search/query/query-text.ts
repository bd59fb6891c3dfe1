/** A cursor over the text of a search query. It substitutes parameters and enforces the limits on a query's size. */

import type { Allowance } from '../../base/budget.ts';
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';
import type { Vector } from '../../ports/vectors.ts';
import { shown } from '../core/arguments.ts';
import { type VectorSpace, vectorOfBytes } from '../core/distances.ts';
import { withoutEscapes } from '../core/words.ts';
import { behindSeparators, isPattern, LATER_LEXICON, type Lexicon, lexiconOf, type Token, tokenAt } from './tokens.ts';

/** A query, with the parameters that it uses for words, tags and numbers. */
export const MAX_QUERY_BYTES = 256 * 1024;
/** Each word counts once, and so does a whole list of tags. */
export const MAX_CONDITIONS = 4096;
/** An estimate of what one condition takes on the heap, in bytes. */
const CONDITION_BYTES = 1536;

export class QueryText {
  readonly dialect: number;
  /** The memory of the query. */
  readonly allowance: Allowance;
  lexicon: Lexicon;
  private readonly text: string;
  private readonly parameters: ReadonlyMap<string, string>;
  /** The vectors that have been read, by their type, dimensions and parameter. */
  private readonly vectors = new Map<string, Vector | null>();
  private at = 0;
  /** The offset at which the last run of separators has ended. */
  private skippedTo = -1;
  private bytes = 0;
  private conditions = 0;

  constructor(text: string, dialect: number, parameters: ReadonlyMap<string, string>, allowance: Allowance) {
    this.allowance = allowance;
    this.text = text;
    this.dialect = dialect;
    this.lexicon = lexiconOf(dialect);
    this.parameters = parameters;
    this.countBytes(text);
  }

  /**
   * Returns the match if the pattern comes next, after any separators.
   * @param pattern must be sticky, like all patterns that are passed to this class
   */
  sees(pattern: RegExp): RegExpExecArray | null {
    this.skipSeparators();
    pattern.lastIndex = this.at;
    return pattern.exec(this.text);
  }

  take(pattern: RegExp): RegExpExecArray | null {
    const match = this.sees(pattern);
    this.at += match?.[0].length ?? 0;
    return match;
  }

  /** Takes a pattern that always matches, and that begins with the separators at the cursor. */
  takeWithSeparators(pattern: RegExp): string {
    pattern.lastIndex = this.at;
    const [match] = pattern.exec(this.text)!;
    this.at += match.length;
    return match;
  }

  /** Returns the token that comes next, if any. */
  seesToken(): Token | null {
    this.skipSeparators();
    return tokenAt(this.text, this.at, this.lexicon);
  }

  expectToken(what: string): Token {
    const token = this.seesToken() ?? this.fail(`expected ${what}`);
    this.at = token.end;
    return token;
  }

  /** Runs `read` with the numbers of dialect 2. In dialect 1, Redis would read a bound of `.5` as 5. */
  withAllNumbers<T>(read: () => T): T {
    this.lexicon = LATER_LEXICON;
    const result = read();
    this.lexicon = lexiconOf(this.dialect);
    return result;
  }

  expect(pattern: RegExp, what: string): RegExpExecArray {
    return this.take(pattern) ?? this.fail(`expected ${what}`);
  }

  fail(why: string): never {
    throw new ReplyError(`Syntax error at offset ${this.at} near '${shown(this.text.slice(this.at))}': ${why}`);
  }

  needDialect2(what: string): void {
    if (this.dialect === 1) this.fail(`${what} needs DIALECT 2`);
  }

  hasParameter(name: string): boolean {
    return this.dialect > 1 && this.parameters.has(name);
  }

  parameter(name: string): string {
    this.needDialect2('a parameter');
    const value = this.parameters.get(name);
    if (value === undefined) throw new ReplyError(`No such parameter \`${shown(name)}\``);
    return value;
  }

  /** Returns the vector in a parameter, or null if it does not fit the space. All its uses share one copy. */
  vector(name: string, space: VectorSpace): Vector | null {
    const id = `${space.type} ${space.dimensions} ${name}`;
    if (!this.vectors.has(id)) {
      const bytes = this.parameter(name);
      this.allowance.take(bytes.length);
      this.vectors.set(id, vectorOfBytes(space, bytes));
    }
    return this.vectors.get(id)!;
  }

  /** Returns what a token stands for: its own text or that of the parameter that it names, without escapes. */
  valueOf({ kind, text }: Pick<Token, 'kind' | 'text'>): string {
    return withoutEscapes(kind === 'parameter' ? this.countBytes(this.parameter(text)) : text);
  }

  /** Returns what a text stands for that may be the name of a parameter. */
  literal(text: string): string {
    return /^\$\w+$/.test(text) ? this.valueOf({ kind: 'parameter', text: text.slice(1) }) : withoutEscapes(text);
  }

  number(): number {
    let sign = 1;
    while (this.take(this.lexicon.minus)) sign = -sign;
    const token = this.expectToken('a number');
    const n = token.kind === 'quoted' || isPattern(token) ? Number.NaN : parseDouble(this.valueOf(token));
    if (Number.isNaN(n)) this.fail(`${shown(token.text)} is not a number`);
    return sign * n;
  }

  countConditions(more: number): void {
    this.conditions += more;
    if (this.conditions > MAX_CONDITIONS) throw new ReplyError(`ERR a query has at most ${MAX_CONDITIONS} terms`);
    this.allowance.take(more * CONDITION_BYTES);
  }

  private skipSeparators(): void {
    // A quote is a separator only if nothing closes it, so a second try would read a whole phrase again.
    if (this.at !== this.skippedTo) this.skippedTo = this.at = behindSeparators(this.text, this.at, this.lexicon);
  }

  private countBytes(text: string): string {
    this.bytes += text.length;
    if (this.bytes > MAX_QUERY_BYTES) throw new ReplyError(`ERR a query has at most ${MAX_QUERY_BYTES} bytes`);
    this.allowance.take(text.length);
    return text;
  }
}
