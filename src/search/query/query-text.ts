/** A cursor over the text of a search query. It substitutes parameters and enforces the limits on a query's size. */
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';
import type { Vector } from '../../ports/vectors.ts';
import type { Allowance } from '../core/allowance.ts';
import { shown } from '../core/arguments.ts';
import { type VectorSpace, vectorOfBytes } from '../core/distances.ts';
import { isBlank, unescaped, withoutEscapes } from '../core/words.ts';

/** A query, with the parameters that it uses for words, tags and numbers. */
const MAX_QUERY_BYTES = 256 * 1024;
/** Each word counts once, and so does a whole list of tags. */
const MAX_CONDITIONS = 4096;
/** An estimate of what one condition takes on the heap, in bytes. */
const CONDITION_BYTES = 1536;

export const NAME = /(?:[\w.\x80-\xff]|\\[\s\S])+/y;

export class QueryText {
  readonly dialect: number;
  /** The memory of the query. */
  readonly allowance: Allowance;
  private readonly text: string;
  private readonly parameters: ReadonlyMap<string, string>;
  private readonly isPlain: boolean;
  /** The vectors that have been read, by their type, dimensions and parameter. */
  private readonly vectors = new Map<string, Vector | null>();
  private at = 0;
  private bytes = 0;
  private conditions = 0;

  /** @param isPlain true to read parameters as 0.5.0 does, so that all nodes find the same during an upgrade */
  constructor(
    text: string,
    dialect: number,
    parameters: ReadonlyMap<string, string>,
    isPlain: boolean,
    allowance: Allowance,
  ) {
    this.allowance = allowance;
    this.isPlain = isPlain;
    this.text = text;
    this.dialect = dialect;
    this.parameters = parameters;
    this.countBytes(text);
  }

  /**
   * Returns the match if the pattern comes next, after any blanks.
   * @param pattern must be sticky, like all patterns that are passed to this class
   */
  sees(pattern: RegExp): RegExpExecArray | null {
    while (this.at < this.text.length && isBlank(this.text[this.at])) this.at++;
    pattern.lastIndex = this.at;
    return pattern.exec(this.text);
  }

  take(pattern: RegExp): RegExpExecArray | null {
    const match = this.sees(pattern);
    this.at += match?.[0].length ?? 0;
    return match;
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

  /** The value of `$name`; any other token stands for itself. */
  resolve(token: string): string {
    return token.startsWith('$') ? this.countBytes(this.parameter(token.slice(1))) : token;
  }

  /** Returns what a word or tag stands for: the token itself or the parameter that it names, without escapes. */
  literal(token: string): string {
    if (!/^\$\w+$/.test(token)) return unescaped(token);
    return this.isPlain ? this.resolve(token) : withoutEscapes(this.resolve(token));
  }

  /** Returns what an unquoted tag stands for. From dialect 2 on, each of its words may be a parameter. */
  tag(token: string): string {
    if (this.dialect === 1 || this.isPlain) return this.literal(token);
    return token.replace(/(?:[^\t-\r \\]|\\[\s\S])+/g, (word) => this.literal(word));
  }

  number(): number {
    const [, sign, token] = this.expect(/([-+]?)(\$\w+|[\w.][-+\w.]*)/y, 'a number');
    const n = parseDouble(this.resolve(token));
    if (Number.isNaN(n)) this.fail(`${shown(token)} is not a number`);
    return sign === '-' ? -n : n;
  }

  countConditions(more: number): void {
    this.conditions += more;
    if (this.conditions > MAX_CONDITIONS) throw new ReplyError(`ERR a query has at most ${MAX_CONDITIONS} terms`);
    this.allowance.take(more * CONDITION_BYTES);
  }

  private countBytes(text: string): string {
    this.bytes += text.length;
    if (this.bytes > MAX_QUERY_BYTES) throw new ReplyError(`ERR a query has at most ${MAX_QUERY_BYTES} bytes`);
    this.allowance.take(text.length);
    return text;
  }
}
