// @isolation simulated
/** What each character means in each position of a query and in a document, and what texts that people type find. */
import assert from 'node:assert/strict';
import { cases, scaledTest, test } from '../../sim/effort.ts';
import { playSearch, type SearchClient } from '../../sim/scenes/search-client.ts';

/** Each position gives a query with the character, and the value of its parameter. */
const POSITIONS = {
  start: (c) => [`${c}xx`],
  middle: (c) => [`xx${c}yy`],
  end: (c) => [`xx${c}`],
  alone: (c) => [c],
  escaped: (c) => [`xx\\${c}yy`],
  escapedAtStart: (c) => [`*\\${c}yy`],
  escapedAtEnd: (c) => [`xx\\${c}*`],
  phrase: (c) => [`"xx${c}yy"`],
  singleQuotes: (c) => [`'xx${c}yy'`],
  escapedInPhrase: (c) => [`"xx\\${c}yy"`],
  tag: (c) => [`@t:{xx${c}yy}`],
  tagStart: (c) => [`@t:{${c}xx}`],
  tagEnd: (c) => [`@t:{xx${c}}`],
  escapedInTag: (c) => [`@t:{xx\\${c}yy}`],
  quotedTag: (c) => [`@t:{"xx${c}yy"}`],
  escapedInQuotedTag: (c) => [`@t:{"xx\\${c}yy"}`],
  field: (c) => [`@f${c}g:{xx}`],
  escapedInField: (c) => [`@f\\${c}g:{xx}`],
  parameter: (c) => ['$p', `xx${c}yy`],
  escapedInParameter: (c) => ['$p', `xx\\${c}yy`],
  tagParameter: (c) => ['@t:{$p}', `xx${c}yy`],
  escapedInTagParameter: (c) => ['@t:{$p}', `xx\\${c}yy`],
  document: () => ['@d:ww'],
} satisfies Record<string, (c: string) => [query: string, parameter?: string]>;

/** The keys have names of one letter. Only `e` has the character, as a part of one word, one tag and a field's name. */
const keysWith = (c: string) => [
  ['HSET', 'e', 'w', `xx\\${c}yy`, 't', `xx${c}yy`, `f${c}g`, 'xx'],
  ['HSET', 'r', 'w', 'yy xx'],
  ['HSET', 's', 'w', 'xx yy', 't', 'xx yy'],
  ['HSET', 'x', 'w', 'xx', 't', 'xx', 'd', `zz${c}ww`],
  ['HSET', 'y', 'w', 'yy', 't', 'yy'],
];

/** For each position, the keys that are found, or `!` for an error. A slash divides dialect 1 from the later ones. */
type Rule = Record<keyof typeof POSITIONS, string>;

const SEPARATOR: Rule = {
  ...{ start: 'rsx', middle: 'rs', end: 'rsx', alone: '', escaped: 'e', escapedAtStart: 'e', escapedAtEnd: 'e' },
  ...{ phrase: 's', singleQuotes: 'rs/s', escapedInPhrase: 'e', field: '!', escapedInField: 'e', document: 'x' },
  ...{ tag: 'es', tagStart: 'x', tagEnd: 'x', escapedInTag: 'e', quotedTag: 'e', escapedInQuotedTag: 'e' },
  ...{ parameter: '!/e', escapedInParameter: '!/e', tagParameter: '!/e', escapedInTagParameter: '!/e' },
};
/** A backslash before the character is itself a separator, and in a quoted text or a parameter stands for itself. */
const NOT_ESCAPABLE = { escapedInQuotedTag: '', escapedInParameter: '!/', escapedInTagParameter: '!/' };
const LETTER: Rule = {
  ...SEPARATOR,
  ...{ start: '', middle: 'e', end: '', phrase: 'e', singleQuotes: 'e', field: 'e', document: '' },
  ...{ tag: 'e', tagStart: '', tagEnd: '' },
};
const UNESCAPED_LETTER: Rule = {
  ...{ ...LETTER, ...NOT_ESCAPABLE },
  ...{ escaped: '', escapedAtStart: '', escapedAtEnd: '', escapedInPhrase: '', escapedInTag: '' },
};
const OPERATOR: Rule = {
  ...SEPARATOR,
  ...{ start: '!', middle: '!', end: '!', alone: '!', singleQuotes: '!/s', tag: 'e', tagStart: '', tagEnd: '' },
};
const SPACED_TAG = { escapedInTag: 'es', quotedTag: 'es', escapedInQuotedTag: 'es' };
const NO_TAG = { tag: '!', tagStart: '!', tagEnd: '!' };

const range = (first: number, last: number) =>
  Array.from({ length: last - first + 1 }, (_, i) => String.fromCharCode(first + i)).join('');

const RULES: [characters: string, rule: Rule][] = [
  ['!#&+,/<=>?^`', SEPARATOR],
  ['.', { ...SEPARATOR, field: 'e' }],
  [' ', { ...SEPARATOR, ...SPACED_TAG, tagParameter: '!/es', escapedInTagParameter: '!/es' }],
  [range(9, 13), { ...SEPARATOR, tag: 's' }],
  [
    `${range(0, 8)}${range(14, 31)}\x7f`,
    {
      ...{ ...SEPARATOR, ...NOT_ESCAPABLE },
      ...{ escaped: 'rs', escapedAtStart: 'rsy', escapedAtEnd: 'rsx', escapedInPhrase: 's/', escapedInTag: 's' },
    },
  ],
  ['_', LETTER],
  [`${range(48, 57)}${range(65, 87)}${range(97, 119)}éÄß’—\u00a0€中😀`, UNESCAPED_LETTER],
  // The backslash separates, and these letters are then prefixes of words that the keys have.
  ['xX', { ...UNESCAPED_LETTER, escapedAtEnd: 'rsx' }],
  ['yY', { ...UNESCAPED_LETTER, escapedAtEnd: 'rs' }],
  ['zZ', { ...UNESCAPED_LETTER, escapedAtEnd: 'x' }],
  ["'", { ...SEPARATOR, singleQuotes: 'rs' }],
  [
    '\\',
    {
      ...SEPARATOR,
      ...{ phrase: 's/e', singleQuotes: 'rs/e', tagEnd: '!', field: '/!', document: '' },
    },
  ],
  ['%():;[]', OPERATOR],
  ['{}', { ...OPERATOR, ...NO_TAG }],
  ['"', { ...OPERATOR, phrase: '!', quotedTag: '!' }],
  ['@', { ...OPERATOR, end: 'rsx', alone: '', tagEnd: 'x' }],
  ['$', { ...OPERATOR, end: 'rsx', alone: '', phrase: 's/e', singleQuotes: '!/e', tagStart: '!', tagEnd: 'x' }],
  ['-', { ...OPERATOR, start: 'ey', middle: 'x', singleQuotes: 'x/s' }],
  ['~', { ...OPERATOR, start: 'ersxy', middle: 'rsx', singleQuotes: 'rsx/s' }],
  ['|', { ...OPERATOR, ...NO_TAG, middle: 'rsxy', singleQuotes: 'rsxy/s', tag: 'xy', field: '/!' }],
  [
    '*',
    {
      ...OPERATOR,
      ...{ start: 'rsx', middle: 'rs', end: 'ersx', alone: 'ersxy', singleQuotes: 'rs/s' },
      ...{ tag: '!', tagStart: 'x', tagEnd: 'esx' },
    },
  ],
];

/** Returns for each query the sorted keys that it finds, or `!` for an error. */
async function found(c: SearchClient, queries: (string | undefined)[][], dialect: number, between = '') {
  const options = ['NOCONTENT', 'DIALECT', String(dialect), 'PARAMS', '2', 'p'];
  const replies = await c.pipeline(
    ...queries.map(([query, p = 'unused']) => ['FT.SEARCH', 'i', query!, ...options, p]),
  );
  return replies.map((reply) => (Array.isArray(reply) ? reply.slice(1).sort().join(between) : '!'));
}

const inDialect = (outcome: string, dialect: number) => outcome.split('/').at(dialect === 1 ? 0 : -1);

test('the table has one rule for each character of ASCII', () => {
  const characters = RULES.flatMap(([list]) => [...list]).filter((c) => c < '\x80');
  assert.equal(characters.sort().join(''), range(0, 127));
});

scaledTest('each character has its rule in each position', () =>
  playSearch({}, async (client) => {
    const positions = Object.keys(POSITIONS) as (keyof Rule)[];
    const wrong: string[] = [];
    for (const [characters, rule] of RULES) {
      const all = [...characters];
      // Of many characters with one rule, the short suite takes the first and the last.
      for (const c of cases(all.length > 2 ? [all[0], all.at(-1)!] : all, all)) {
        const fields = ['w', 'TEXT', 'NOSTEM', 'd', 'TEXT', 't', 'TAG', 'SEPARATOR', c === ',' ? ';' : ','];
        await client.run('FLUSHDB', ['FT.CREATE', 'i', 'SCHEMA', ...fields, `f${c}g`, 'TAG'], ...keysWith(c));
        const queries = positions.map((position) => POSITIONS[position](c));
        for (const dialect of cases([1, 2], all.length > 12 ? [1, 2] : [1, 2, 3, 4]))
          for (const [i, keys] of (await found(client, queries, dialect)).entries())
            if (keys !== inDialect(rule[positions[i]], dialect))
              wrong.push(`${positions[i]} ${JSON.stringify(queries[i])} finds '${keys}' in dialect ${dialect}`);
      }
    }
    assert.deepEqual(wrong, []);
  }),
);

const UUID = '7c9e6679-7425-40de-944b-207fc1f90ae7';
const TEXTS = {
  shoes: "women's and men's shoes",
  mail: 'ann@example.org',
  url: 'https://example.net/help?page=two',
  path: '/usr/local/bin',
  pi: 'about 3.14',
  escapedPi: 'exactly 3\\.14',
  date: '2031-05-17',
  cold: 'minus \\-5',
  known: 'well-known info',
  well: 'well',
  cpp: 'C++ costs $5, or 100%',
  lines: 'first\nsecond',
};
const TAGS = {
  mail: 'ann@example.org',
  url: 'https://example.net/help',
  host: 'example.net',
  words: 'example net',
  path: 'C:\\Users\\',
  pi: '3.14',
  date: '2031-05-17',
  cold: '-5',
  uuid: UUID,
  cpp: 'C++',
  c: 'C',
  price: '$5.99',
  known: "o'neil",
  well: "l'aquila",
  shoes: '5" heel',
};

/** Queries with the keys that they find, as in a `Rule`. */
const TYPED: [query: string, keys: string, parameter?: string][] = [
  ["women's shoes", 'shoes'],
  ["women's and men's", 'shoes'],
  ["men's and women's", 'shoes/'],
  ['“women’s”', ''],
  ['ann@example.org', '!'],
  ['"ann@example.org"', 'mail'],
  ['ann @ example.org!', 'mail'],
  ['https://example.net', '!'],
  ['example.net/help?page=two', 'url'],
  ['/usr/local/bin', 'path'],
  ['\\usr\\local', 'path'],
  ['3.14', 'escapedPi'],
  ['3.1*', 'escapedPi'],
  ['"3.14"', 'escapedPi/pi'],
  ['3 14', 'pi'],
  ['3.14exactly', 'escapedPi'],
  ['about 3.', 'pi/'],
  ['about+3', 'pi/'],
  ['about.3', 'pi/'],
  ['2031-05-17', ''],
  ['"2031-05-17"', '/date'],
  ['-5', 'cold'],
  ['-5minus', 'cold'],
  ['well-known', 'well'],
  ['"well-known"', 'known'],
  ['well -info', 'well'],
  ['well -inf', ''],
  ['C++', 'cpp'],
  ['$5', '!'],
  ['5$', 'cpp'],
  ['"costs $5"', 'cpp/'],
  ['100%', '!'],
  ['"100%"', 'cpp'],
  ['second', 'lines'],
  ['wom*shoes', 'shoes'],
  ['"wom"* *"hoes"', 'shoes'],
  ['%shoos%%wimen%', 'shoes'],
  ['% % shooos % %', 'shoes'],
  ["w'sho?s'", '/!'],
  ['$p', '!/', 'well known'],
  ['@w.:shoes', 'shoes'],
  ['@w = : shoes', 'shoes'],
  ['@t:{ann@example.org}', 'mail'],
  ['@t:{https://example.net/help}', 'url'],
  ['@t:{example.net}', 'host words'],
  ['@t:{"example.net"}', 'host'],
  ['@t:{example   net}', 'words'],
  ['@t:{"example" net}', 'words'],
  ['@t:{$p net}', '/words', 'example'],
  ['@t:{example.n*}', 'host'],
  ['@t:{"C:\\Users\\\\"}', 'path'],
  ['@t:{"C:\\Users\\"}', 'path'],
  ['@t:{3.14 | -5}', 'cold pi'],
  ['@t:{2031-05-17}', 'date'],
  [`@t:{${UUID}}`, 'uuid'],
  ['@t:{C++}', 'c cpp'],
  ['@t:{C\\+\\+}', 'cpp'],
  ['@t:{$5.99}', 'price'],
  ["@t:{o'neil | l'aquila}", 'known well'],
  ["@t:{o'neil} | @t:{l'aquila}", 'known well'],
  ['@t:{5" heel | 7" heel}', 'shoes'],
  ['@n:[.5, 1e+1]', 'pi'],
  ['@n:[-6-4]', 'cold'],
  ['@n:[- 6 # --4]', 'cold pi'],
  ['@n:[-$p +$p]', '!/pi', '4'],
  ['@n >= -5.', '!/cold pi'],
  ['@n!=3.14 @n<+inf', '!/cold'],
  ['shoes=>{$weight: .5; $slop: "1";}', 'shoes'],
];

scaledTest('texts that people type find what the rules say', () =>
  playSearch({}, async (c) => {
    await c.run(
      'FT.CREATE i SCHEMA w TEXT t TAG n NUMERIC',
      ...Object.entries(TEXTS).map(([key, text]) => ['HSET', key, 'w', text]),
      ...Object.entries(TAGS).map(([key, tag]) => ['HSET', key, 't', tag]),
      ...['HSET pi n 3.14', 'HSET cold n -5'],
    );
    const queries = TYPED.map(([query, , parameter]) => [query, parameter]);
    for (const dialect of cases([1, 2], [3, 4]))
      assert.deepEqual(
        (await found(c, queries, dialect, ' ')).map((keys, i) => `${dialect}: ${queries[i][0]} finds ${keys}`),
        TYPED.map(([query, keys]) => `${dialect}: ${query} finds ${inDialect(keys, dialect)}`),
      );
  }),
);
