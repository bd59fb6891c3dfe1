/**
 * Parses the expressions of `APPLY` and `FILTER` into functions of a row, by precedence climbing.
 *
 * An operator or function whose operand is missing or has the wrong type gives null, which counts as false.
 */
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';
import { notBuilt, shown } from '../core/arguments.ts';
import type { Meter } from '../core/meter.ts';
import { compareValues, isList, isTrue, numberOf, stepsOf, textOf, type Value } from '../core/values.ts';
import { isBlank, withoutEscapes } from '../core/words.ts';
import { FUNCTIONS } from './functions.ts';

const MAX_TOKENS = 4096;
const MAX_DEPTH = 128;
/** An estimate of what the functions for one token take on the heap, in bytes. */
const TOKEN_BYTES = 128;

export type Expression = (row: readonly Value[], meter: Meter) => Value;

export interface ParsedExpression extends Expression {
  /** An estimate of what the expression takes on the heap, in bytes. */
  readonly bytes: number;
}

/** Resolves the names in an expression. Both methods throw a `ReplyError` for an unknown name. */
export interface Names {
  /** Returns the position of a property in the row. */
  slotOf(property: string): number;
  parameter(name: string): string;
}

type Operator = (left: Expression, right: Expression) => Expression;

const arithmetic =
  (compute: (a: number, b: number) => number): Operator =>
  (left, right) =>
  (row, meter) => {
    const [a, b] = [numberOf(metered(left, row, meter)), numberOf(metered(right, row, meter))];
    return a === null || b === null ? null : compute(a, b);
  };

/**
 * Returns the order of two values, or NaN if they have none. A text beside a number is read as a number if it is one.
 */
function orderOf(a: Value, b: Value): number {
  if (isList(a) || isList(b) || typeof a === typeof b)
    return Number.isNaN(a) || Number.isNaN(b) ? Number.NaN : compareValues(a, b);
  const [x, y] = [numberOf(a), numberOf(b)];
  return x === null || y === null ? compareValues(textOf(a), textOf(b)) : orderOf(x, y);
}

const comparison =
  (holds: (order: number) => boolean): Operator =>
  (left, right) =>
  (row, meter) => {
    const [a, b] = [metered(left, row, meter), metered(right, row, meter)];
    return a === null || b === null ? null : Number(holds(orderOf(a, b)));
  };

function metered(expression: Expression, row: readonly Value[], meter: Meter): Value {
  const value = expression(row, meter);
  meter.spend(stepsOf(value));
  return value;
}

/** The binary operators, from the lowest precedence to the highest. */
const LEVELS: Record<string, Operator>[] = [
  { '||': (a, b) => (row, meter) => Number(isTrue(a(row, meter)) || isTrue(b(row, meter))) },
  { '&&': (a, b) => (row, meter) => Number(isTrue(a(row, meter)) && isTrue(b(row, meter))) },
  {
    '==': comparison((order) => order === 0),
    '!=': comparison((order) => order !== 0),
    '<=': comparison((order) => order <= 0),
    '>=': comparison((order) => order >= 0),
    '<': comparison((order) => order < 0),
    '>': comparison((order) => order > 0),
  },
  { '+': arithmetic((a, b) => a + b), '-': arithmetic((a, b) => a - b) },
  { '*': arithmetic((a, b) => a * b), '/': arithmetic((a, b) => a / b), '%': arithmetic((a, b) => a % b) },
];
const SYMBOLS = LEVELS.map((operators) => Object.keys(operators));
const power = arithmetic((a, b) => a ** b);
const negative = arithmetic((_, b) => -b);
const constant = (value: Value) => () => value;

const NUMBER = /(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?|inf\b/iy;
const STRING = /"((?:[^"\\]|\\[\s\S])*)"|'((?:[^'\\]|\\[\s\S])*)'/y;
const PROPERTY = /@((?:[\w.$\x80-\xff]|\\[\s\S])+)/y;

class Parser {
  private readonly text: string;
  private readonly names: Names;
  private at = 0;
  private tokens = 0;
  private depth = 0;

  constructor(text: string, names: Names) {
    this.text = text;
    this.names = names;
  }

  whole(): ParsedExpression {
    const expression = this.binary(0);
    if (this.match(/$/y) === null) this.fail('an operator');
    const { tokens, text } = this;
    const whole: Expression = (row, meter) => {
      meter.spend(tokens);
      return metered(expression, row, meter);
    };
    return Object.assign(whole, { bytes: tokens * TOKEN_BYTES + text.length });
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
      const symbol = SYMBOLS[level].find((one) => this.take(one));
      if (symbol === undefined) return left;
      left = LEVELS[level][symbol](left, this.binary(level + 1));
    }
  }

  private unary(): Expression {
    if (++this.depth > MAX_DEPTH) throw new ReplyError(`ERR an expression has at most ${MAX_DEPTH} levels`);
    let expression: Expression;
    if (this.take('!')) {
      const inner = this.unary();
      expression = (row, meter) => Number(!isTrue(inner(row, meter)));
    } else if (this.take('-')) expression = negative(constant(0), this.unary());
    else if (this.take('+')) expression = this.unary();
    else {
      expression = this.operand();
      if (this.take('^')) expression = power(expression, this.unary());
    }
    this.depth--;
    return expression;
  }

  private operand(): Expression {
    if (this.take('(')) {
      const inner = this.binary(0);
      if (!this.take(')')) this.fail(')');
      return inner;
    }
    const property = this.match(PROPERTY);
    if (property !== null) {
      const slot = this.names.slotOf(withoutEscapes(property[1]));
      return (row) => row[slot];
    }
    const number = this.match(NUMBER);
    if (number !== null) return constant(parseDouble(number[0]));
    const string = this.match(STRING);
    if (string !== null) return constant(withoutEscapes(string[1] ?? string[2]));
    const parameter = this.match(/\$(\w+)/y);
    if (parameter !== null) return constant(this.names.parameter(parameter[1]));
    if (this.match(/null\b/iy) !== null) return constant(null);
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
    const { least, most, compute } = FUNCTIONS[name];
    if (operands.length < least || operands.length > most)
      throw new ReplyError(`ERR wrong number of arguments for the function ${name}`);
    return (row, meter) =>
      compute(
        operands.map((operand) => metered(operand, row, meter)),
        meter,
      );
  }
}

export const parseExpression = (text: string, names: Names): ParsedExpression => new Parser(text, names).whole();
