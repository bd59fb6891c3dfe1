/**
 * Implements the JSON commands that change numbers, strings and booleans. Of concurrent changes, only increments are
 * added up.
 */
import { ReplyError } from '../../base/errors.ts';
import { INT64_MAX, INT64_MIN } from '../../base/integer.ts';
import { floatText, isFloat, isNumber, UINT64_MAX } from '../../json/numbers.ts';
import { canonical } from '../../json/scanner.ts';
import { isArray, isString, kindOf, unquote } from '../../json/text.ts';
import type { CommandContext, Handler } from '../core/command.ts';
import { checkLength } from '../core/size-limits.ts';
import { scalarInput } from './input.ts';
import { replyNumber } from './inspect.ts';
import { changeAndReply, changeEach, LEGACY_ROOT, pathIn } from './matches.ts';

const NOT_A_NUMBER = new ReplyError('ERR bad input number');
const NOT_FINITE = new ReplyError('ERR result is not a number');
const OVERFLOW = new ReplyError('ERR numeric overflow');

const SIGNED_DIGITS = String(INT64_MAX).length;

type Operator = '+' | '*' | '**';

/** Returns true for an integer from 2^63 on. */
const isUnsigned = (number: string) => number.length >= SIGNED_DIGITS && !isFloat(number) && BigInt(number) > INT64_MAX;

/**
 * Applies the operator to two JSON numbers, and returns the result's text.
 * @param most the largest allowed result if both operands are integers
 */
function calculate(a: string, operator: Operator, b: string, most: bigint): string {
  if (isFloat(a) || isFloat(b) || (operator === '**' && b.startsWith('-'))) {
    const [x, y] = [Number(a), Number(b)];
    const n = operator === '+' ? x + y : operator === '*' ? x * y : x ** y;
    if (!Number.isFinite(n)) throw NOT_FINITE;
    return floatText(n);
  }
  const [x, y] = [BigInt(a), BigInt(b)];
  // Only 0, 1 and -1 can be raised to 64 or more without overflow, so a larger exponent is reduced to 64 or 65.
  const n = operator === '+' ? x + y : operator === '*' ? x * y : x ** (y < 64n ? y : 64n + (y % 2n));
  if (n < INT64_MIN || n > most) throw OVERFLOW;
  return String(n);
}

export function numberCommand(operator: Operator): Handler {
  return (c) => {
    const { out } = c;
    const path = pathIn(c, 2);
    const given = canonical(c.argv.str(3));
    if (!isNumber(given)) throw NOT_A_NUMBER;
    const results = changeEach(c, path, 'number', (editor, number) => {
      // Redis has unsigned arithmetic only in arrays. Elsewhere an unsigned operand makes the result a float.
      const isElement = number.parent !== null && isArray(number.parent.text);
      const isPromoted = !isElement && (isUnsigned(number.text) || isUnsigned(given));
      // Replicas add the step to their own number, and only a step that is a float gives them a float too.
      const by = isPromoted ? floatText(Number(given)) : given;
      const result = calculate(number.text, operator, by, isElement ? UINT64_MAX : INT64_MAX);
      if (operator === '+') editor.increment(number, by, result);
      else editor.replace(number, scalarInput(result));
      return result;
    });
    if (!out.resp3) {
      out.bulk(path.isLegacy ? results[0]! : `[${results.map(String).join()}]`);
      return;
    }
    out.array(results.length);
    for (const result of results)
      if (result === null) out.nil();
      else replyNumber(out, result);
  };
}

export function jsonToggle(c: CommandContext): void {
  const path = pathIn(c, 2, 3);
  changeAndReply(c, path, 'boolean', (editor, value) => {
    const result = value.text === 'false';
    editor.replace(value, scalarInput(String(result)));
    return path.isLegacy ? String(result) : Number(result);
  });
}

export function jsonStrAppend(c: CommandContext): void {
  const { argv } = c;
  const path = argv.argc === 3 ? LEGACY_ROOT : pathIn(c, 2, 4);
  const tail = canonical(argv.str(argv.argc - 1));
  if (!isString(tail))
    throw new ReplyError(`WRONGTYPE wrong type of value - expected string but found ${kindOf(tail)}`);
  changeAndReply(c, path, 'string', (editor, string) => {
    checkLength(c, string.text.length, string.text.length + tail.length - 2);
    const text = string.text.slice(0, -1) + tail.slice(1);
    editor.replace(string, scalarInput(text));
    return unquote(text).length;
  });
}
