// @isolation simulated
/** Tests every operator, function and reducer with every kind of value, including those from JSON documents. */
import assert from 'node:assert/strict';
import { REDUCERS } from '../../search/aggregation/reducers.ts';
import { FUNCTIONS } from '../../search/expressions/functions.ts';
import { COMPARISONS, PRODUCTS, SUMS } from '../../search/expressions/operators.ts';
import { cases, scaledTest, test } from '../../sim/effort.ts';
import { playSearch, type SearchClient } from '../../sim/scenes/search-client.ts';
import type { Reply } from '../../sim/world/client.ts';

/**
 * The six kinds of values, in the order of the tables' cells: the number 6, the text "4", the text "Tea", the list of
 * "3", "1" and "3", a missing value, and `NULL`. The key `k0` has the first kind, `k1` the second, and so on.
 */
const KINDS = ['@n', '@s', '@s', 'split(@s)', '@s', 'NULL'];
const DOCUMENTS = [{ n: 6 }, { s: '4' }, { s: 'Tea' }, { s: '3,1,3' }, {}, {}];
const OF_KEY = KINDS.reduceRight((rest, value, i) => `case(@kind==${i},${value},${rest})`);

/**
 * Each cell has the result for one kind of value in place of X. `nil` is `NULL`, and `?` is a missing value. `!` marks
 * a failure, which makes the whole `FILTER` of an index false. A `!` alone is a missing value in an aggregation.
 */
const OPERATORS = {
  'X + 2': '8 6 ! ! ! !',
  '2 + X': '8 6 ! ! ! !',
  'X - 4': '2 0 ! ! ! !',
  'X * 2': '12 8 ! ! ! !',
  'X / 8': '0.75 0.5 ! ! ! !',
  'X % 4': '2 0 ! ! ! !',
  'X ^ 2': '36 16 ! ! ! !',
  '- X': '-6 -4 ! ! ! !',
  'X == 4': '0 1 0 0 ? 0',
  'X == "6.0"': '1 0 0 0 ? 0',
  'X == "Tea"': '0 0 1 0 ? 0',
  'X == NULL': '0 0 0 0 ? 1',
  'X == split("3")': '0 0 0 1 ? 0',
  'X != 4': '1 0 1 1 ? 1',
  '"Tea" != X': '1 1 0 1 ? 1',
  'X < 5': '0 1 ! ! ? 1',
  'X < "10"': '1 0 0 1 ? 1',
  'X <= 4': '0 1 ! ! ? 1',
  'X <= "Tea"': '! 1 1 1 ? 1',
  'X > 5': '1 0 ! ! ? 0',
  '5 > X': '0 1 ! ! ? 1',
  'X > NULL': '1 1 1 1 ? 0',
  'X >= 6': '1 0 ! ! ? 0',
  'X >= split("4")': '! 1 1 0 ? 0',
  'X && 1': '1 1 1 1 0 0',
  '0 || X': '1 1 1 1 0 0',
  '! X': '0 0 0 0 1! 1',
  '! X == 4': '1 0 1 1 1 1',
  'X > 5 || 1': '1 1 1! 1! 1 1',
  '1 || X + 1': '1 1 1 1 1 1',
};

const CALLS = {
  'exists(X)': '1 1 1 1 0 0',
  'case(X, "y", "n")': 'y y y y n! n',
  'case(1, 2, X + 1)': '2 2 2 2 2 2',
  'abs(X)': '6 4 nan nan ! nan',
  'ceil(X)': '6 4 nan nan ! nan',
  'floor(X)': '6 4 nan nan ! nan',
  'exp(X)': '403.428793493 54.5981500331 nan nan ! nan',
  'log(X)': '1.79175946923 1.38629436112 nan nan ! nan',
  'log2(X)': '2.58496250072 2 nan nan ! nan',
  'sqrt(X)': '2.44948974278 2 nan nan ! nan',
  'to_number(X)': '6 4 ! ! ! !',
  'geodistance(0, X, 0, 4)': '222452.6 0 nan nan ! nan',
  'geodistance(X, "0,4")': 'nan nan nan nan ! nan',
  'contains(X, "e")': '0 0 1 ! ! !',
  'contains("464", X)': '1 2 0 ! ! !',
  'format("<%s>", X)': '<6> <4> <Tea> <> <(null)>! <(null)>',
  'format(X)': '! 4 Tea ! ! !',
  'lower(X)': 'nil 4 tea nil ! nil',
  'upper(X)': 'nil 4 TEA nil ! nil',
  'split(X, "e")': '[6] [4] [T,a] ! ! !',
  'startswith(X, "T")': '0 0 1 ! ! !',
  'strlen(X)': '1 1 3 ! ! !',
  'substr(X, 0, 2)': '6 4 Te ! ! !',
  'substr("abcdefgh", X, 1)': 'g e ! ! ! !',
  'to_str(X)': '6 4 Tea "" ! ""',
  'minute(X)': '0 0 nil nil ! nil',
  'hour(X)': '0 0 nil nil ! nil',
  'day(X)': '0 0 nil nil ! nil',
  'month(X)': '0 0 nil nil ! nil',
  'dayofmonth(X)': '1 1 nil nil ! nil',
  'dayofweek(X)': '4 4 nil nil ! nil',
  'dayofyear(X)': '0 0 nil nil ! nil',
  'monthofyear(X)': '0 0 nil nil ! nil',
  'year(X)': '1970 1970 nil nil ! nil',
  'timefmt(X, "%S")': '06 04 nil nil ! nil',
  'timefmt(0, X)': '! 4 Tea ! ! !',
  'parsetime(X, "%S")': '6 4 nil ! ! !',
};

/** Each kind of value forms a group of two equal rows. The last cell is the result for one group of all rows. */
const REDUCTIONS = {
  COUNT: '2 2 2 2 2 2 12',
  'COUNT_DISTINCT @x': '1 1 1 1 0 0 4',
  'COUNT_DISTINCTISH @x': '1 1 1 1 0 0 4',
  'SUM @x': '12 8 nan nan nan nan 20',
  'AVG @x': '6 4 nan nan nan nan 5',
  'MIN @x': '6 4 inf inf inf inf 4',
  'MAX @x': '6 4 -inf -inf -inf -inf 6',
  'STDDEV @x': '0 0 0 1.03279555899 0 0 1.71269767716',
  'QUANTILE @x 0.7': '6 4 nan 3 nan nan 4',
  'TOLIST @x': '[6] [4] [Tea] [3,1] [] [nil] [6,4,Tea,3,1,nil]',
  'FIRST_VALUE @x': '6 4 Tea [3,1,3] nil nil 6',
  'FIRST_VALUE @kind BY @x': '0 1 2 3 4 5 0',
  'FIRST_VALUE @kind BY @x DESC': '0 1 2 3 4 5 3',
  'RANDOM_SAMPLE @x 1': '[6] [4] [Tea] [[3,1,3]] [] [nil] any',
};

const cellOf = (reply: Reply): string =>
  Array.isArray(reply) ? `[${reply.map(cellOf)}]` : reply === null ? 'nil' : String(reply) || '""';
const isTrue = (cell: string) => !['0', 'nil', '?', '', '""'].includes(cell);
const kindsWhere = (cells: string[], holds: (cell: string) => boolean) =>
  cells.flatMap((cell, i) => (holds(cell) ? String(i) : []));

function schemaOf(type: string): string[] {
  const fields = ['kind NUMERIC', 'n NUMERIC', 's TEXT'];
  return [
    'SCHEMA',
    ...fields.flatMap((field) => field.replace(/\w+/, type === 'JSON' ? '$$.$& AS $&' : '$&').split(' ')),
  ];
}

function writes(type: string, prefix: string): string[] {
  return DOCUMENTS.map((document, kind) =>
    type === 'JSON'
      ? `JSON.SET ${prefix}${kind} $ ${JSON.stringify({ kind, ...document })}`
      : `HSET ${prefix}${kind} kind ${kind} ${Object.entries(document).flat().join(' ')}`.trim(),
  );
}

/** Returns the rows of an aggregation whose steps find the value of each key in `@x`. */
async function rowsOf(c: SearchClient, dialect: string, steps: string[]): Promise<Reply[][]> {
  const start = `FT.AGGREGATE i * DIALECT ${dialect} LOAD 3 kind n s APPLY ${OF_KEY} AS x`.split(' ');
  return ((await c.run([...start, ...steps])) as Reply[][]).slice(1);
}

/** Returns what a cell of the tables has for a value that was loaded unchanged, in any dialect. */
const unwrapped = (cell: string) => cell.replace(/\[("?)(\w+)\1\]/g, '$2');

test('the tables have every operator, function and reducer', () => {
  const symbols = Object.keys(OPERATORS).flatMap((text) => text.split(' '));
  for (const symbol of [...Object.keys({ ...COMPARISONS, ...SUMS, ...PRODUCTS }), '^', '&&', '||', '!'])
    assert.ok(symbols.includes(symbol), symbol);
  const namesIn = (table: object) => [...new Set(Object.keys(table).map((text) => /\w+/.exec(text)![0]))].sort();
  assert.deepEqual(namesIn(CALLS), Object.keys(FUNCTIONS).sort());
  assert.deepEqual(namesIn(REDUCTIONS), Object.keys(REDUCERS).sort());
});

const SETTINGS = cases(['HASH 2', 'JSON 3'], ['HASH 3', 'JSON 2']).map((setting) => setting.split(' '));

for (const [what, table] of Object.entries({ operator: OPERATORS, function: CALLS })) {
  for (const [type, dialect] of SETTINGS)
    scaledTest(`every ${what} takes every kind of value in APPLY and FILTER, on ${type} in dialect ${dialect}`, () =>
      playSearch({}, async (c) => {
        await c.run(['FT.CREATE', 'i', 'ON', type, ...schemaOf(type)], ...writes(type, 'k'));
        for (const [pattern, line] of Object.entries(table)) {
          const text = pattern.replace('X', '@x');
          const cells = line.split(' ').map((cell) => cell.replace('!', '') || '?');
          // A reply shows both `NULL` and a missing value as nil, but only the former equals `NULL`.
          const rows = await rowsOf(c, dialect, ['APPLY', text, 'AS', 'y', 'APPLY', '@y==NULL', 'AS', 'z']);
          const results = rows.map((row) => (row.at(-1) === null ? '?' : cellOf(row.at(-3)!)));
          assert.deepEqual(results, cells, text);
          const passed = await rowsOf(c, dialect, ['FILTER', text]);
          assert.deepEqual(
            passed.map((row) => unwrapped(String(row[1]))),
            kindsWhere(cells, isTrue),
            `FILTER ${text}`,
          );
        }
      }),
    );

  for (const type of cases(['HASH'], ['JSON']))
    scaledTest(`every ${what} takes every kind of value in the FILTER of an index on ${type}`, () =>
      playSearch({}, async (c) => {
        await c.run(...writes(type, 'k'));
        const kindsIn = async (filter: string) => {
          const create = ['FT.CREATE', 'i', 'ON', type, 'FILTER', filter, ...schemaOf(type)];
          const [, ...keys] = (await c.run(create, 'FT.SEARCH i * NOCONTENT')) as string[];
          await c.run('FT.DROPINDEX i');
          return keys.map((key) => key.slice(1));
        };
        for (const [pattern, line] of Object.entries(table)) {
          const [text, cells] = [pattern.replace('X', OF_KEY), line.split(' ')];
          const expected = [true, false].map((truth) =>
            kindsWhere(cells, (cell) => !cell.endsWith('!') && isTrue(cell) === truth),
          );
          assert.deepEqual([await kindsIn(text), await kindsIn(`!(${text})`)], expected, pattern);
        }
      }),
    );
}

for (const [type, dialect] of SETTINGS)
  for (const nodes of cases([1], [type === 'JSON' ? 4 : 1]))
    scaledTest(`every reducer takes every kind of value, on ${type} in dialect ${dialect} on ${nodes}`, () =>
      playSearch({ nodes }, async (c) => {
        await c.run(['FT.CREATE', 'i', 'ON', type, ...schemaOf(type)], ...writes(type, 'k'), ...writes(type, 'l'));
        // From dialect 3 on, a reducer that passes a loaded value on shows it with all matches of its path.
        const showsMatches = type === 'JSON' && dialect === '3';
        const shown = (reply: Reply): Reply =>
          Array.isArray(reply)
            ? reply.map(shown)
            : showsMatches && typeof reply === 'string'
              ? unwrapped(reply)
              : reply;
        for (const [call, line] of Object.entries(REDUCTIONS)) {
          const [name, ...args] = call.split(' ');
          const reduce = ['REDUCE', name, String(args.length), ...args];
          const each = await rowsOf(c, dialect, ['GROUPBY', '1', '@kind', ...reduce]);
          const [all] = await rowsOf(c, dialect, ['GROUPBY', '0', ...reduce]);
          const results = [...each, all].map((row) => cellOf(shown(row.at(-1)!)));
          const cells = line.split(' ');
          if (cells[6] === 'any' && results[6] !== '[]' && cells.includes(results[6])) cells[6] = results[6];
          assert.deepEqual(results, cells, call);
        }
      }),
    );

/** The rows in dialect 2 and in dialect 3, without the names of their properties. */
const OF_JSON: Record<string, [string, string]> = {
  'LOAD 1 @all': ['1; 1; 7', '[1,9]; [1]; [7,2]'],
  'LOAD 1 @tags': ['["x","y"]; x; []', '[["x","y"]]; ["x"]; '],
  'LOAD 1 @sorted': ['10; [9,20]; ', '10; [[9,20]]; '],
  'LOAD 1 $.any': ['1; nil; {"a":1}', '[true]; [null]; [{"a":1}]'],
  'LOAD 3 $.any AS a FILTER @a==1 APPLY @a+1 AS a': ['2', '2'],
  'LOAD 3 $.any AS a FILTER @a==NULL': ['nil', '[null]'],
  'LOAD 1 @all APPLY @all AS copy LIMIT 0 1': ['1 1', '[1,9] [1,9]'],
  'LOAD 1 @tags APPLY upper(@tags) AS tags LIMIT 0 2': ['["X","Y"]; X', 'X; X'],
  'LOAD 1 @tags FILTER @tags=="x"': ['x', '[["x","y"]]; ["x"]'],
  'SORTBY 2 @all DESC': ['7; 1; 1', '[7,2]; [1,9]; [1]'],
  'SORTBY 1 @sorted': ['9; 10; ', '[[9,20]]; 10; '],
  'SORTBY 1 @flag': ['false; true; ', 'false; true; '],
  'GROUPBY 1 @all REDUCE SUM 1 @all': ['1 2; 7 7', '[1,9] 1; [1] 1; [7,2] 7'],
  'GROUPBY 1 @tags REDUCE COUNT 0': ['x 2; nil 1', '[["x","y"]] 1; ["x"] 1; nil 1'],
  'LOAD 1 @all GROUPBY 1 @all REDUCE COUNT 0': ['1 2; 7 1', '[1,9] 1; [1] 1; [7,2] 1'],
  'GROUPBY 0 REDUCE TOLIST 1 @all REDUCE FIRST_VALUE 1 @all': ['[1,7] 1', '[[1,9],[7,2]] [1,9]'],
};

for (const nodes of cases([1], [4]))
  scaledTest(`steps compute with the first value of a JSON path, and dialect 3 shows all, on ${nodes}`, () =>
    playSearch({ nodes }, async (c) => {
      const sortables = '$.sorted AS sorted NUMERIC SORTABLE $.flag AS flag TAG SORTABLE';
      await c.run(
        `FT.CREATE i ON JSON SCHEMA $.all[*] AS all NUMERIC $.tags AS tags TAG ${sortables}`,
        'FT.CREATE on ON JSON FILTER @flag==1 SCHEMA $.flag AS flag TAG',
        'FT.CREATE named ON JSON FILTER @flag=="true" SCHEMA $.flag AS flag TAG',
        'FT.CREATE unequal ON JSON FILTER @flag!="false" SCHEMA $.flag AS flag TAG',
        'JSON.SET a $ {"all":[1,9],"tags":["x","y"],"sorted":10,"flag":true,"any":true}',
        'JSON.SET b $ {"all":[1],"tags":"x","sorted":[9,20],"flag":false,"any":null}',
        'JSON.SET c $ {"all":[7,2],"tags":[],"any":{"a":1}}',
      );
      for (const index of ['on', 'named', 'unequal'])
        assert.deepEqual(await c.run(`FT.SEARCH ${index} * NOCONTENT`), [1, 'a'], index);
      for (const [steps, expected] of Object.entries(OF_JSON)) {
        const replies = await c.pipeline(...[2, 3].map((dialect) => `FT.AGGREGATE i * ${steps} DIALECT ${dialect}`));
        const valuesOf = (row: Reply[]) => row.flatMap((value, i) => (i % 2 === 1 ? cellOf(value) : [])).join(' ');
        const results = (replies as Reply[][][]).map(([, ...rows]) => rows.map(valuesOf).join('; '));
        assert.deepEqual(results, expected, steps);
      }
    }),
  );
