// @isolation simulated
/**
 * Tests the corners of the JSON commands: unsupported syntax, matches inside one another, missing values, and long
 * integers. Each case runs on a single node and on a member of a cluster, which store their writes differently.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplyError } from '../../base/errors.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { Document } from '../../crdt/documents/document.ts';
import { orphansOf } from '../../crdt/documents/leftovers.ts';
import { parsePath } from '../../json/path.ts';
import { Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

/** A command without its prefix `JSON.`, its reply, and the document afterwards if the command changes it. */
type Case = [command: string, reply: unknown, after?: string];

/** Runs each case on a new copy of the document, in the key `k`. */
async function check(document: string, cases: readonly Case[]): Promise<void> {
  for (const isSole of [true, false]) {
    const side = await Side.open(1, new VirtualTime(), isSole);
    for (const [command, reply, after = document] of cases) {
      side.run(`JSON.SET k $ ${document}`);
      const replied = side.run(`JSON.${command}`);
      if (reply instanceof RegExp) assert.match(replied as string, reply, command);
      else assert.deepEqual(replied, reply, command);
      assert.equal(side.run('JSON.GET k'), after, command);
      assert.deepEqual(
        orphansOf(new Document(side.state('k').itemsOf(DOCUMENT)!), () => true),
        [],
        command,
      );
    }
  }
}

test('an unsupported option gets an error that names it, and a member of that name stays readable', () =>
  check('{"format":[1],"FORMAT":2,"o":{},"b~":3}', [
    ['GET k FORMAT STRING $.o', /^ERR FORMAT is not supported/],
    ['GET k $.o format expand', /^ERR FORMAT is not supported/],
    ['GET none FORMAT other', /^ERR FORMAT is not supported/],
    ['ARRPOP k FORMAT EXPAND1 $.format 0', /^ERR FORMAT is not supported/],
    ['SET k $ 1 FORMAT JSON', /^ERR FORMAT is not supported/],
    ['SET k $ [1] XX FPHA FP16', /^ERR FPHA is not supported/],
    ['GET k $.o~', /operator `~` is not supported/],
    ['MGET k $~', /operator `~` is not supported/],
    ['GET k -$.FORMAT', /operator `-` is not supported/],
    ['GET k FORMAT', '2'],
    ['GET k format .FORMAT', '{"format":[1],".FORMAT":2}'],
    ['GET k SPACE FORMAT NOESCAPE o', '{}'],
    ['GET k $.b~', '[3]'],
    ['ARRPOP k format 0', '1', '{"format":[],"FORMAT":2,"o":{},"b~":3}'],
  ]));

test('unsupported syntax in a path gets an error that names it', () => {
  const operators = ['in', 'nin', 'subsetof', 'anyof', 'noneof', 'size', 'sizeof', 'empty', '+', '-', '*', '/', '%'];
  for (const [path, name] of [
    ...operators.map((word) => [`$.l[?(@.n ${word} $.m)]`, `the operator \`${word}\``]),
    ['$.n * 2', 'the operator `*`'],
    ['$[?!@.n]', 'the operator `!`'],
    ['$[?-@.n > 0]', 'the operator `-`'],
    ['$.l[0]~', 'the operator `~`'],
    ['$.l.length()', 'the function `length()`'],
    ['sum($.l)', 'the function `sum()`'],
    ['$[?index(@, 0) == 1]', 'the function `index()`'],
    ['$[?@.l.first() == 1]', 'the function `first()`'],
    ['$[?@ == [7]]', 'an array or object literal'],
    ['$[?({"n":7} != @)]', 'an array or object literal'],
    ['($.n + 1) / 2', 'an expression in parentheses'],
    ['$.l[(@.length-1)]', 'an expression in parentheses'],
  ])
    assert.throws(
      () => parsePath(path),
      (error) => error instanceof ReplyError && error.message === `ERR ${name} is not supported in a path`,
      path,
    );
});

test('JSON.MERGE patches matches that lie inside one another, the inner one first', async () => {
  await check('{"r":{"n":1,"r":{"n":2,"r":3}}}', [
    ['MERGE k $..r {"x":0}', 'OK', '{"r":{"n":1,"r":{"n":2,"r":{"x":0},"x":0},"x":0}}'],
    ['MERGE k $..r {"n":null}', 'OK', '{"r":{"r":{"r":{}}}}'],
    ['MERGE k $..r {"r":null}', 'OK', '{"r":{"n":1}}'],
    ['MERGE k $..r {"r":7}', 'OK', '{"r":{"n":1,"r":7}}'],
    ['MERGE k $..r {"r":{"n":7}}', 'OK', '{"r":{"n":1,"r":{"n":7,"r":{"r":{"n":7},"n":7}}}}'],
    ['MERGE k $..r {"n":0,"r":{"n":null}}', 'OK', '{"r":{"n":0,"r":{"r":{"r":{}}}}}'],
    ['MERGE k $..r [7]', 'OK', '{"r":[7]}'],
  ]);
  await check('{"r":{"l":[{"r":{}}]}}', [
    ['MERGE k $..r {"x":0}', 'OK', '{"r":{"l":[{"r":{"x":0}}],"x":0}}'],
    ['MERGE k $..r {"l":{"x":0}}', 'OK', '{"r":{"l":{"x":0}}}'],
    ['MERGE k $..r {"l":null,"x":0}', 'OK', '{"r":{"x":0}}'],
  ]);
});

test('the other writes reach matches that lie inside one another', () =>
  check('{"l":[1,[2,[3]]]}', [
    ['SET k $..* [0]', 'OK', '{"l":[0]}'],
    ['DEL k $..[1]', 1, '{"l":[1]}'],
    ['DEL k $..[0]', 3, '{"l":[[[]]]}'],
    ['CLEAR k $.l..*', 2, '{"l":[0,[]]}'],
    ['NUMINCRBY k $..*..[0] 1', '[2,3,4]', '{"l":[2,[3,[4]]]}'],
    ['ARRAPPEND k $..[1] 0', [3, 2], '{"l":[1,[2,[3,0],0]]}'],
    ['ARRINSERT k $..[1] 0 0', [3, 2], '{"l":[1,[0,2,[0,3]]]}'],
    ['ARRINSERT k $..[1] 2 0', 'ERR index out of bounds'],
    ['ARRPOP k $..[1] 0', ['2', '3'], '{"l":[1,[[]]]}'],
    ['ARRPOP k $..[1]', ['[3]', '3'], '{"l":[1,[2]]}'],
    ['ARRTRIM k $..[1] 1 1', [1, 0], '{"l":[1,[[]]]}'],
  ]));

test('a missing key, a missing path and a wrong type get the replies that clients expect', () => {
  const noKey = /key that doesn't exist$/;
  const noPath = "ERR Path '$.x' does not exist";
  const wrongType = /^WRONGTYPE .* but found null$/;
  /** A command, and its replies to a legacy path with a missing key, a missing member and a wrong type. */
  const legacy: [string, unknown, unknown, unknown][] = [
    ['STRLEN %', null, noPath, wrongType],
    ['ARRLEN %', null, noPath, wrongType],
    ['OBJLEN %', null, null, wrongType],
    ['OBJKEYS %', null, null, wrongType],
    ['TOGGLE %', noKey, /does not exist/, /not a bool$/],
    ...['STRAPPEND % "a"', 'ARRAPPEND % 1', 'ARRINSERT % 0 1', 'ARRINDEX % 1', 'ARRPOP %', 'ARRTRIM % 0 0'].map(
      (command): [string, unknown, unknown, unknown] => [command, noKey, noPath, wrongType],
    ),
  ];
  return check('{"z":null}', [
    ...legacy.flatMap(([command, ...replies]) =>
      ['none .', 'k .x', 'k .z', 'none $', 'k $.x', 'k $.z'].map(
        (where, i): Case => [command.replace('%', where), [...replies, noKey, [], [null]][i]],
      ),
    ),
    ['SET k $ nothing', 'expected value at line 1 column 1'],
    ['SET k $[ 1', /^Error occurred on position 3 .* expected /],
    ['MERGE k $.x.y 1', null],
  ]);
});

test('integers are exact up to 2^64 - 1, and larger ones are doubles', () => {
  const [signed, unsigned] = ['9223372036854775807', '18446744073709551614'];
  const document = (s = signed, u = unsigned) => `{"s":${s},"u":${u}}`;
  return check(document(), [
    ['TYPE k $.*', ['integer', 'integer']],
    ['RESP k u', unsigned],
    [`GET k $[?@>${signed}]`, `[${unsigned}]`],
    ['GET k $[?@==18446744073709551615]', '[]'],
    ['GET k $[?@<18446744073709551616]', `[${signed},${unsigned}]`],
    ['SET k u 18446744073709551616', 'OK', document(signed, '1.8446744073709552e19')],
    ['SET k s -9223372036854775809', 'OK', document('-9.223372036854776e18')],
  ]);
});

test('arithmetic at the borders of signed integers, unsigned integers and floats', async () => {
  const [min, max, above, top] = [
    '-9223372036854775808',
    '9223372036854775807',
    '9223372036854775808',
    '18446744073709551615',
  ];
  const [overflow, infinite] = ['ERR numeric overflow', 'ERR result is not a number'];
  /** A number, a command, its operand, the result, and the result in an array if that differs. */
  const rows = [
    ['0', 'INCR', max, max],
    [max, 'INCR', min, '-1'],
    [max, 'INCR', '1', overflow, above],
    [min, 'INCR', '-1', overflow],
    [max, 'INCR', '1.0', '9.223372036854776e18'],
    ['5', 'INCR', '10000000000000000000', '1e19', '10000000000000000005'],
    [min, 'INCR', above, '0.0', '0'],
    [above, 'INCR', '-1', '9.223372036854776e18', max],
    [above, 'INCR', above, '1.8446744073709552e19', overflow],
    [top, 'INCR', '0', '1.8446744073709552e19', top],
    ['1', 'INCR', '18446744073709551616', '1.8446744073709552e19'],
    ['1', 'INCR', '-9223372036854775809', '-9.223372036854776e18'],
    ['1.5e308', 'INCR', '1e308', infinite],
    [max, 'MULT', '2', overflow, '18446744073709551614'],
    [min, 'MULT', '-1', overflow, above],
    [min, 'MULT', '2', overflow],
    [max, 'MULT', '-1', `-${max}`],
    [above, 'MULT', '-1', '-9.223372036854776e18', min],
    [top, 'MULT', '-1', '-1.8446744073709552e19', overflow],
    ['0', 'MULT', top, '0.0', '0'],
    ['4', 'MULT', '0.5', '2.0'],
    ['1e308', 'MULT', '2', infinite],
    ['2', 'POW', '63', overflow, above],
    [above, 'POW', '2', '8.507059173023462e37', overflow],
  ];
  const document = (member: string, element: string) => `{"n":${member},"l":[${element}]}`;
  for (const [isSole, i] of [
    [true, 1],
    [false, 2],
  ] as const) {
    const side = await Side.open(i, new VirtualTime(), isSole);
    for (const [number, name, by, result, inArray = result] of rows) {
      side.run(`JSON.SET k $ ${document(number, number)}`);
      const replies = ['n', 'l[0]'].map((path) => side.run(`JSON.NUM${name}BY k ${path} ${by}`));
      assert.deepEqual(replies, [result, inArray], `${number} ${name} ${by}`);
      const [member, element] = [result, inArray].map((reply) => (reply.startsWith('ERR') ? number : reply));
      assert.equal(side.run('JSON.GET k'), document(member, element));
    }
  }
});

test('a path without matches adds a member, gets nil or is an error, by its last step and its parent', () => {
  const document = (object = '{}', n = 1) => `{"o":${object},"l":[],"s":"x","n":${n},"t":true,"z":null}`;
  const [noElement, notStatic] = ['ERR array index out of range', 'ERR wrong static path'];
  const steps: [step: string, reply: string | null][] = [
    ['.x', null],
    ['["x"]', null],
    ['[0]', noElement],
    ['[-1]', noElement],
    ...['.*', '..x', '[0:1]', '[0,1]', '["x","y"]', '[?(@.x)]'].map((step): [string, string] => [step, notStatic]),
  ];
  const parents = ['$.o', '$.l', '$.s', '$.n', '$.t', '$.z', '$.none', '$.l[3]', 'o'];
  return check(document(), [
    ...parents.flatMap((parent) =>
      steps.flatMap(([step, refusal]): Case[] => {
        const adds = refusal === null && /^(\$\.)?o$/.test(parent);
        const [reply, object] = adds ? ['OK', '{"x":7}'] : [refusal, '{}'];
        const path = parent + step;
        return [
          ...[`SET k ${path} 7`, `SET k ${path} 7 NX`, `MERGE k ${path} 7`].map(
            (line): Case => [line, reply, document(object)],
          ),
          [`SET k ${path} 7 XX`, null],
          [`MSET k ${path} 7 k $.n 2`, reply, document(object, refusal === null ? 2 : 1)],
        ];
      }),
    ),
    ['MSET k $.o [1] k $.o[0] 2', 'OK', document('[2]')],
  ]);
});

test('JSON.MSET skips a write whose matches an earlier write has removed', () =>
  check('{"l":[1],"n":1}', [
    ['MSET k $.l 0 k $.l[0] 2 k $.n 3', null, '{"l":0,"n":3}'],
    ['MSET k $.l 0 k $.l[*] 2', null, '{"l":0,"n":1}'],
    ['MSET k $.l 0 k $.l[1] 2', 'ERR array index out of range'],
  ]));

test('`!=` is the negation of `==`, also for a missing value and for several values', () =>
  check('[{"a":[1,2]},{"a":[2]},{"a":[]},{}]', [
    ['GET k $[?@.a[0]!=1]', '[{"a":[2]},{"a":[]},{}]'],
    ['GET k $[?1!=@.a[*]]', '[{"a":[2]},{"a":[]},{}]'],
    ['GET k $[?@.a!=$[1].a]', '[{"a":[1,2]},{"a":[]},{}]'],
    ['GET k $[?@.x==@.y]', '[]'],
    ['DEL k $[?@.x!=@.y]', 4, '[]'],
    ['DEL k $[?@.a[*]!=1]', 3, '[{"a":[1,2]}]'],
  ]));

test('a filter orders booleans and null only among themselves, and containers not at all', () =>
  check('[true,false,null,0,"true",[]]', [
    ['GET k $[?@>false]', '[true]'],
    ['GET k $[?@<=true]', '[true,false]'],
    ['GET k $[?@>=null]', '[null]'],
    ['GET k $[?@<null]', '[]'],
    ['GET k $[?@<=@]', '[true,false,null,0,"true"]'],
  ]));

test('a name in a path may have a backtick', () => check('{"a`b":1}', [['GET k $.a`b', '[1]']]));

test('the comparisons of a filter count less than visits, and are limited too', async () => {
  const side = await Side.open(1, new VirtualTime(), true);
  side.run(`JSON.SET k $ [${'1,'.repeat(60_000)}7]`);
  assert.equal(side.run('JSON.GET k $[?@>=1&&@<1||@==7]'), '[7]');
  side.run(`JSON.SET k $ [${'1,'.repeat(1000)}7]`);
  assert.match(String(side.run(`JSON.GET k $[?${'@.a||'.repeat(2000)}@==7]`)), /too many values/);
  assert.match(String(side.run(`JSON.GET k $[?${'@==0||'.repeat(2000)}@==7]`)), /too many values/);
});
