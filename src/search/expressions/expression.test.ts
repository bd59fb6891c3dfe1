// @isolation simulated @quick
/** The operators and functions of expressions by example, and the parser and evaluator under random input. */
import assert from 'node:assert/strict';
import { ReplyError } from '../../base/errors.ts';
import { SEED, scaled, scaledTest, test } from '../../sim/effort.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { Meter } from '../core/meter.ts';
import { NIL, type Value } from '../core/values.ts';
import { parseExpression } from './expression.ts';
import { FUNCTIONS } from './functions.ts';

/** Thursday, 29 February 2024, 13:05:09 UTC. */
const TIME = Date.UTC(2024, 1, 29, 13, 5, 9) / 1000;
const ROW: Record<string, Value> = { n: 7, s: 'Hello', 'a b': '12', none: null, list: ['x', 'y'], time: TIME };

function evaluate(text: string, row = ROW): Value {
  const slotOf = (name: string) => {
    if (!Object.hasOwn(row, name)) throw new ReplyError('no such property');
    return Object.keys(row).indexOf(name);
  };
  return parseExpression(text, { slotOf, parameter: () => '3' })(Object.values(row), new Meter());
}

function check(examples: Record<string, Value>): void {
  assert.deepEqual(Object.fromEntries(Object.keys(examples).map((text) => [text, evaluate(text)])), examples);
}

test("operators have Redis's precedence, and numbers and texts are read as in Redis", () =>
  check({
    '1 + 2*3 - 4/8': 6.5,
    '10 - 3 - 2': 5,
    '(1+2) * -@n % 4': -1,
    '2^3^2': 512,
    '-2^2 + 2^-1': 4.5,
    '1 - -2^2': -3,
    '1-2^2': -3,
    '-@n^2': -49,
    '-(2)^2': -4,
    '-inf^2': Infinity,
    '+2*-3': -6,
    '@n-1': 6,
    '2*3^2': 18,
    '24/4/2': 3,
    '7%4*2': 6,
    '2*7%4': 2,
    '-7.5 % 2': -1.5,
    '1^(0/0) + -1^inf': 2,
    '1E2 + 1e-1 + 007': 107.1,
    '1 + 1 == 3 - 1': 1,
    '3 > 2 > 1': 0,
    '!@n == 5': 1,
    '!@n - 7': 1,
    '!0 * 0': 1,
    '!1 < 2': 0,
    '!0 && 0': 0,
    '!1 || 1': 1,
    '1 && !@n == 5 && 1': 1,
    '1 + !2 == 3': 2,
    '(!@n) == 5': 0,
    '!!@n': 1,
    '!(0/0)': 0,
    '!"0" || !!""': 0,
    '0 && 0 || 1': 1,
    '0 == 0 && 0': 0,
    'NULL == null && NULL < -inf && NULL < ""': 1,
    'split("a,b") == split("a,c") && split("") < split("a")': 1,
    '"a\\.b\\ c\\n\\\\d"': 'a.b c\\n\\d',
    '1.5e1 + .5 + $p + @a\\ b': 30.5,
    '1/0 == inf && -inf < 0': 1,
    '@s * 2': null,
    '@none + 1': null,
    '1 || 0 && 0': 1,
    '!(@n >= 7) || @n != 7 || @n <= 6': 0,
    '@s == \'Hello\' && @s != "hello" && @s < "I"': 1,
    '@a\\ b > 9': 1,
    '@a\\ b > "9"': 0,
    '@none == 1': null,
    '0/0 == 0/0': 0,
    "'it\\'s \"so\"'": 'it\'s "so"',
  }));

test('each function gives its documented result', () => {
  const examples: Record<string, Value> = {
    'exists(@s) + 2*exists(@none)': 1,
    'case(@n > 9, "a", "b")': 'b',
    'abs(-2) + ceil(1.1) + floor(-1.1) + sqrt(16) + log2(8)': 9,
    'log(exp(2))': 2,
    'sqrt(@s)': Number.NaN,
    'to_number("1.5")': 1.5,
    'to_str(1/3)': '0.333333333333',
    'format("%s %s %s", 0.0001, 0.00001, 1/3e7)': '0.0001 1e-05 3.33333333333e-08',
    'format("%s %s %s", 1e18, 1e19, 1e12 + 0.5)': '1000000000000000000 1e+19 1e+12',
    'format("%s %s", 1e11 + 0.5, 1e11 + 1.5)': '100000000000 100000000002',
    'case(1, 2, format("%s"))': 2,
    'contains("ababa", "aba")': 2,
    'UPPER(@s)': 'HELLO',
    'lower(@s)': 'hello',
    'upper(@list)': NIL,
    'startswith(@s, "He") + 2*startswith(@s, "he")': 1,
    'contains(@s, "l")': 2,
    'contains(@s, "")': 6,
    'strlen(@s)': 5,
    'substr(@s, 1, 3)': 'ell',
    'substr(@s, -2, -1)': 'lo',
    'substr(@s, 9, 1)': '',
    'format("%s is %s%% %s", @s, @n, @none)': 'Hello is 7% (null)',
    'split(" a, b ,,c")': ['a', 'b', 'c'],
    'split("a;_b|c", ";|", "_")': ['a', 'b', 'c'],
    'timefmt(@time)': '2024-02-29T13:05:09Z',
    'timefmt(@time, "%a %B %e %y, %I%p, day %j, week %U")': 'Thu February 29 24, 01PM, day 060, week 08',
    'timefmt(inf)': NIL,
    'timefmt(-1.5)': '1969-12-31T23:59:59Z',
    'timefmt(0, "")': NIL,
    'timefmt(0, "%Q")': '%Q',
    'year(-1)': NIL,
    'parsetime("1970-01-01  0: 1", "%F %R")': 60,
    'parsetime("1", "%Q")': NIL,
    'parsetime("2024-02-29T13:05:09Z")': TIME,
    'parsetime("29 feb 24 3:35:09 pm +0230", "%d %b %y %r %z")': TIME,
    'parsetime("soon", "%Y")': NIL,
    'timefmt(minute(@time))': '2024-02-29T13:05:00Z',
    'timefmt(hour(@time))': '2024-02-29T13:00:00Z',
    'timefmt(day(@time))': '2024-02-29T00:00:00Z',
    'timefmt(month(@time))': '2024-02-01T00:00:00Z',
    'dayofweek(@time)': 4,
    'dayofmonth(@time)': 29,
    'dayofyear(@time)': 59,
    'monthofyear(@time)': 1,
    'year(@time)': 2024,
    'floor(geodistance("0,0", "0,1") / 1000)': 111,
    'geodistance(1, 2, "3,4") == geodistance("1,2", 3, 4)': 1,
    'geodistance(1, 2, 1, 2)': 0,
    'geodistance(@none, 1, 2)': null,
  };
  check(examples);
  const all = Object.keys(examples).join(' ').toLowerCase();
  for (const name of Object.keys(FUNCTIONS)) assert.match(all, new RegExp(`\\b${name}\\(`));
});

test('an expression that is wrong, too large or too costly gets an error', () => {
  const errors: [string, RegExp][] = [
    ['1 +', /Syntax error at offset 3/],
    ['"open', /Syntax error/],
    ['constructor(1)', /Unknown function name/],
    ['matched_terms()', /not built/],
    ['timefmt(0, "%V")', /%V is not built/],
    ['abs(1, 2)', /^Function 'abs' expects 1 arguments, but got 2$/],
    ['split()', /^Function 'split' expects between 1 and 3 arguments, but got 0$/],
    ['format("%s")', /fewer arguments/],
    ['('.repeat(200), /at most 128 levels/],
    ['1+'.repeat(3000), /at most 4096 tokens/],
    ['timefmt(0, @s)', /too much work/],
    ['parsetime("", @s)', /too much work/],
  ];
  for (const [text, why] of errors) assert.throws(() => evaluate(text, { s: '%c'.repeat(100_000) }), { message: why });
  assert.equal(evaluate(`${'1+'.repeat(2000)}1`), 2001);
});

test('an expression is charged for all that takes long', () => {
  const row = { hex: `0x${'f'.repeat(5000)}`, list: new Array(1000).fill('a'), signs: '%%'.repeat(1000) };
  const leastSteps = { '@hex+1': 5000, '@list': 1000, 'format(@signs)': 10_000, [`${'1&&'.repeat(1000)}1`]: 2000 };
  for (const [text, least] of Object.entries(leastSteps)) {
    let steps = 0;
    const meter = Object.assign(new Meter(), { spend: (more: number) => (steps += more) });
    const slotOf = (name: string) => Object.keys(row).indexOf(name);
    parseExpression(text, { slotOf, parameter: String })(Object.values(row), meter);
    assert.ok(steps >= least, `${text.slice(0, 20)} takes ${steps} steps`);
  }
});

test('a long text is a number by the same rules as a short one', () => {
  const zeros = '0'.repeat(6000);
  const numbers = { '1': 1, '.5': 0.5, '2.': 2, '1E+2': 100, '1e': null, '1 ': null, '1.2.': null, x1: null };
  for (const [end, n] of Object.entries(numbers)) assert.equal(evaluate('to_number(@s)', { s: zeros + end }), n, end);
});

test('contains counts a long part as it counts a short one', () => {
  const random = new SeededRandom(SEED);
  const letters = (length: number) => Array.from({ length }, () => (random.int(12) === 0 ? 'b' : 'a')).join('');
  for (let i = 0; i < 200; i++) {
    const part = letters(1 + random.int(60));
    const text = Array.from({ length: 8 }, () => part.slice(0, random.int(2 * part.length))).join(letters(i % 3));
    const count = [...text].filter((_, at) => text.startsWith(part, at)).length;
    assert.equal(evaluate('contains(@text, @part)', { text, part }), count, `${text} ${part}`);
  }
});

scaledTest('a random expression gives a value or a ReplyError', () => {
  const random = new SeededRandom(SEED);
  const pick = <T>(list: readonly T[]) => list[random.int(list.length)];
  const leaves = '@n @s @none @list @time $p 0 -1 .5 1e308 8e12 inf null "" "%" "%s%c" "%b%z" "1,2" "\xff"'.split(' ');
  const operators = '+ - * / % ^ == != < >= && ||'.split(' ');
  const make = (depth: number): string => {
    if (depth === 0) return pick(leaves);
    if (random.int(3) === 0) return `${pick(['', '!', '-'])}(${make(depth - 1)}${pick(operators)}${make(depth - 1)})`;
    const [name, { least }] = pick(Object.entries(FUNCTIONS));
    return `${name}(${Array.from({ length: least + Number(random.int(4) === 0) }, () => make(random.int(depth)))})`;
  };
  const rounds = scaled(500, 30_000);
  let values = 0;
  for (let i = 0; i < rounds; i++) {
    let text = make(1 + random.int(3));
    const at = random.int(text.length);
    if (i % 3 === 0) text = text.slice(0, at) + pick([...'(),"\'\\@$ e.\0', '']) + text.slice(at + random.int(3));
    try {
      const value = evaluate(text);
      assert.ok(value === null || value === NIL || Array.isArray(value) || ['number', 'string'].includes(typeof value));
      values++;
    } catch (error) {
      assert.ok(error instanceof ReplyError, `${text}: ${error}`);
    }
  }
  assert.ok(values > rounds / 3);
});
