/**
 * Evaluates an expression as a tree of functions of a row.
 *
 * An operator or function *fails* where Redis would report an error for a row, because an operand is missing or has the
 * wrong type. In an aggregation it then gives null, which is a missing value and counts as false. In the `FILTER` of an
 * index, a failure makes the whole expression false, as it does in Redis.
 */
import type { Meter } from '../core/meter.ts';
import { isTrue, type Operand, operandOf, stepsOf, type Value } from '../core/values.ts';
import { FUNCTIONS } from './functions.ts';
import { COMPARISONS, type Operator, POWER, PRODUCTS, SUMS } from './operators.ts';

export type Expression = (row: readonly Value[], meter: Meter) => Value;

function operandIn(expression: Expression, row: readonly Value[], meter: Meter): Operand {
  const value = expression(row, meter);
  meter.spend(stepsOf(value));
  return operandOf(value);
}

/** Builds the nodes of one expression, and notes whether one of them has failed on the present row. */
export class Evaluation {
  private readonly isOfIndex: boolean;
  private hasFailed = false;

  constructor(isOfIndex: boolean) {
    this.isOfIndex = isOfIndex;
  }

  whole(expression: Expression, steps: number): Expression {
    return (row, meter) => {
      meter.spend(steps);
      this.hasFailed = false;
      const value = expression(row, meter);
      meter.spend(stepsOf(value));
      return this.isOfIndex && this.hasFailed ? null : value;
    };
  }

  binary(symbol: string, left: Expression, right: Expression): Expression {
    if (symbol === '||') return (row, meter) => Number(isTrue(left(row, meter)) || isTrue(right(row, meter)));
    if (symbol === '&&') return (row, meter) => Number(isTrue(left(row, meter)) && isTrue(right(row, meter)));
    if (symbol in COMPARISONS) return this.comparison(COMPARISONS[symbol], left, right);
    const compute = SUMS[symbol] ?? PRODUCTS[symbol] ?? POWER;
    return (row, meter) => this.checked(compute(operandIn(left, row, meter), operandIn(right, row, meter)));
  }

  not(inner: Expression): Expression {
    return (row, meter) => Number(!isTrue(this.checked(inner(row, meter))));
  }

  call(name: string, operands: readonly Expression[]): Expression {
    const { compute } = FUNCTIONS[name];
    if (compute === null) return this.choice(operands);
    const allowsMissing = name === 'exists';
    return (row, meter) => {
      const args = operands.map((operand) => operandIn(operand, row, meter));
      if (!allowsMissing && args.includes(null)) this.hasFailed = true;
      return this.checked(compute(args, meter));
    };
  }

  /** A comparison with a missing value does not fail. In the `FILTER` of an index it gives 0. */
  private comparison(compare: Operator, left: Expression, right: Expression): Expression {
    return (row, meter) => {
      const a = operandIn(left, row, meter);
      const b = a === null ? null : operandIn(right, row, meter);
      if (b === null) return this.isOfIndex ? 0 : null;
      return this.checked(compare(a, b));
    };
  }

  /** Builds `case`, which computes only the branch that it takes. */
  private choice([test, yes, no]: readonly Expression[]): Expression {
    return (row, meter) => {
      const value = operandIn(test, row, meter);
      if (value === null && this.isOfIndex) return null;
      return (isTrue(value) ? yes : no)(row, meter);
    };
  }

  private checked(value: Value): Value {
    if (value === null) this.hasFailed = true;
    return value;
  }
}
