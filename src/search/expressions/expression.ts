/**
 * Parses the expressions of `APPLY` and `FILTER` into functions of a row (`evaluation.ts`), by precedence climbing.
 *
 * Unlike Redis, the parser accepts `@n-1`, `-@n`, `.5`, `1 < 2 < 3`, `null` in lower case, `$parameter`, and `.` and
 * `$` in a property's name.
 */
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';
import { notBuilt, shown } from '../core/arguments.ts';
import { NIL, type Value } from '../core/values.ts';
import { isBlank, withoutEscapes } from '../core/words.ts';
import { Evaluation, type Expression } from './evaluation.ts';
import { FUNCTIONS } from './functions.ts';
import { COMPARISONS, PRODUCTS, SUMS } from './operators.ts';

export const MAX_TOKENS = 4096;
export const MAX_DEPTH = 128;
/** An estimate of what the functions for one token take on the heap, in bytes. */
const TOKEN_BYTES = 128;

export interface ParsedExpression extends Expression {
  /** An estimate of what the expression takes on the heap, in bytes. */
  readonly bytes: number;
}

/** Says where an expression stands, and resolves its names. Both methods throw a `ReplyError` for an unknown name. */
export interface Context {
  /** True for the `FILTER` of an index. */
  readonly isOfIndex?: boolean;
  /** Returns the position of a property in the row. */
  slotOf(property: string): number;
  parameter(name: string): string;
}

const constant = (value: Value) => () => value;

/** The binary operators apart from `^`, from the lowest precedence to the highest. */
const LEVELS = [['||'], ['&&'], Object.keys(COMPARISONS), Object.keys(SUMS), Object.keys(PRODUCTS)];
/** The operand of `!` reaches as far as the operators of this level and above do, so `!a == b` is `!(a == b)`. */
const COMPARISON_LEVEL = 2;

/** A sign directly before a number belongs to it, so `-2^2` is 4. */
const NUMBER = /[-+]?(?:(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?|inf\b)/iy;
const STRING = /"((?:[^"\\]|\\[\s\S])*)"|'((?:[^'\\]|\\[\s\S])*)'/y;
const PROPERTY = /@((?:[\w.$\x80-\xff]|\\[\s\S])+)/y;

class Parser {
  private readonly text: string;
  private readonly context: Context;
  private readonly evaluation: Evaluation;
  private at = 0;
  private tokens = 0;
  private depth = 0;

  constructor(text: string, context: Context) {
    this.text = text;
    this.context = context;
    this.evaluation = new Evaluation(context.isOfIndex ?? false);
  }

  whole(): ParsedExpression {
    const expression = this.binary(0);
    if (this.match(/$/y) === null) this.fail('an operator');
    const { tokens, text } = this;
    return Object.assign(this.evaluation.whole(expression, tokens), { bytes: tokens * TOKEN_BYTES + text.length });
  }

  private match(pattern: RegExp): RegExpExecArray | null {
    while (this.at < this.text.length && isBlank(this.text[this.at])) this.at++;
    pattern.lastIndex = this.at;
    const match = pattern.exec(this.text);
    if (match !== null) this.advance(match[0]);
    return match;
  }

  private take(symbol: string): boolean {
    while (this.at < this.text.length && isBlank(this.text[this.at])) this.at++;
    const isNext = this.text.startsWith(symbol, this.at);
    if (isNext) this.advance(symbol);
    return isNext;
  }

  private advance(token: string): void {
    this.at += token.length;
    if (++this.tokens > MAX_TOKENS) throw new ReplyError(`ERR an expression has at most ${MAX_TOKENS} tokens`);
  }

  private fail(expected: string): never {
    const near = shown(this.text.slice(this.at));
    throw new ReplyError(`Syntax error at offset ${this.at} near '${near}': expected ${expected}`);
  }

  private binary(level: number): Expression {
    if (level === LEVELS.length) return this.unary();
    let left = this.binary(level + 1);
    for (;;) {
      const symbol = LEVELS[level].find((one) => this.take(one));
      if (symbol === undefined) return left;
      left = this.evaluation.binary(symbol, left, this.binary(level + 1));
    }
  }

  private unary(): Expression {
    if (++this.depth > MAX_DEPTH) throw new ReplyError(`ERR an expression has at most ${MAX_DEPTH} levels`);
    const { evaluation } = this;
    const number = this.match(NUMBER);
    let expression: Expression;
    if (number !== null) expression = this.raised(constant(parseDouble(number[0])));
    else if (this.take('!')) expression = evaluation.not(this.binary(COMPARISON_LEVEL));
    else if (this.take('-')) expression = evaluation.binary('*', constant(-1), this.unary());
    else if (this.take('+')) expression = this.unary();
    else expression = this.raised(this.operand());
    this.depth--;
    return expression;
  }

  /** Reads the exponent of `base`, if one follows. */
  private raised(base: Expression): Expression {
    return this.take('^') ? this.evaluation.binary('^', base, this.unary()) : base;
  }

  private operand(): Expression {
    if (this.take('(')) {
      const inner = this.binary(0);
      if (!this.take(')')) this.fail(')');
      return inner;
    }
    const property = this.match(PROPERTY);
    if (property !== null) {
      const slot = this.context.slotOf(withoutEscapes(property[1]));
      return (row) => row[slot];
    }
    const string = this.match(STRING);
    if (string !== null) return constant(withoutEscapes(string[1] ?? string[2]));
    const parameter = this.match(/\$(\w+)/y);
    if (parameter !== null) return constant(this.context.parameter(parameter[1]));
    if (this.match(/null\b/iy) !== null) return constant(NIL);
    return this.call((this.match(/(\w+)\s*\(/y) ?? this.fail('a value, a function, or @ and a property'))[1]);
  }

  private call(given: string): Expression {
    const name = given.toLowerCase();
    if (name === 'matched_terms') throw notBuilt(`the function ${name}`);
    if (!Object.hasOwn(FUNCTIONS, name)) throw new ReplyError(`Unknown function name '${shown(given)}'`);
    const operands: Expression[] = [];
    while (!this.take(')')) {
      if (operands.length > 0 && !this.take(',')) this.fail(', or )');
      operands.push(this.binary(0));
    }
    const { least, most } = FUNCTIONS[name];
    if (operands.length >= least && operands.length <= most) return this.evaluation.call(name, operands);
    const count = least === most ? least : `between ${least} and ${most}`;
    throw new ReplyError(`Function '${given}' expects ${count} arguments, but got ${operands.length}`);
  }
}

export const parseExpression = (text: string, context: Context): ParsedExpression => new Parser(text, context).whole();
