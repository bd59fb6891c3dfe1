/** The operators that compute or compare. An operator gives null if it fails (`evaluation.ts`). */
import { isList, NIL, numberOf, type Operand, operandOf } from '../core/values.ts';

export type Operator = (a: Operand, b: Operand) => number | null;

function arithmetic(compute: (a: number, b: number) => number): Operator {
  return (left, right) => {
    const [a, b] = [numberOf(left), numberOf(right)];
    return a === null || b === null ? null : compute(a, b);
  };
}

export const SUMS: Record<string, Operator> = {
  '+': arithmetic((a, b) => a + b),
  '-': arithmetic((a, b) => a - b),
};

export const PRODUCTS: Record<string, Operator> = {
  '*': arithmetic((a, b) => a * b),
  '/': arithmetic((a, b) => a / b),
  '%': arithmetic((a, b) => a % b),
};

/** C's `pow` gives 1 in two cases in which JavaScript gives NaN. */
export const POWER = arithmetic((a, b) => (a === 1 || (a === -1 && Math.abs(b) === Infinity) ? 1 : a ** b));

const orderOfAlike = <T>(a: T, b: T) => (a < b ? -1 : a > b ? 1 : a === b ? 0 : Number.NaN);

/**
 * Returns the order of two operands as Redis sees it. It is NaN if one of them is NaN, and null if a number meets
 * something that is no number.
 */
function orderOf(a: Operand, b: Operand): number | null {
  if (a === NIL || b === NIL) return Number(b === NIL) - Number(a === NIL);
  if (typeof a === 'number' || typeof b === 'number') {
    const [x, y] = [numberOf(a), numberOf(b)];
    return x === null || y === null ? null : orderOfAlike(x, y);
  }
  // Beside a text, a list counts as the empty text. Two lists are compared by their first elements alone.
  if (!isList(a) || !isList(b)) return orderOfAlike(isList(a) ? '' : a, isList(b) ? '' : b);
  return a.length > 0 && b.length > 0 ? orderOf(operandOf(a[0]), operandOf(b[0])) : a.length - b.length;
}

function ordering(holds: (order: number) => boolean): Operator {
  return (a, b) => {
    const order = orderOf(a, b);
    return order === null ? null : Number(holds(order));
  };
}

/** JSON's booleans are 1 and 0. They also equal their names, on which the indexes and programs of 0.6.0 may rely. */
const isBooleanNamed = (a: Operand, b: Operand) => (a === 1 && b === 'true') || (a === 0 && b === 'false');
const areEqual = (a: Operand, b: Operand) => orderOf(a, b) === 0 || isBooleanNamed(a, b) || isBooleanNamed(b, a);

/** The parser tries the symbols in this order, so a symbol comes before its own prefix. */
export const COMPARISONS: Record<string, Operator> = {
  '==': (a, b) => Number(areEqual(a, b)),
  '!=': (a, b) => Number(!areEqual(a, b)),
  '<=': ordering((order) => order <= 0),
  '>=': ordering((order) => order >= 0),
  '<': ordering((order) => order < 0),
  '>': ordering((order) => order > 0),
};
