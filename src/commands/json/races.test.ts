// @isolation simulated
/**
 * Tests how JSON commands on both sides of a network partition merge. The cases are those of the table in docs/JSON.md,
 * in short and in long containers.
 */
import assert from 'node:assert/strict';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { cases, scaledTest, test } from '../../sim/effort.ts';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const MEMBERS = '"a":0,"n":10,"f":0.5,"s":"x","t":true,"l":[10,11,12],"o":{"p":1}';
const FILLING = Array.from({ length: 600 }, (_, i) => `"m${i}":${i}`).join();
const commands = (list: string, key = 'k') =>
  list.split('; ').map((line) => `JSON.${line.replace(/ |$/, () => ` ${key} `).trim()}`);

/** Each row has the commands of one side, those of the other side, a path, and the path's matches after the merge. */
const ROWS = [
  ['SET $.a 1', 'SET $.b 2', '$["a","b"]', '[1,2]'],
  ['SET $.a 1', 'SET $.a [2]', '$.a', '[[2]]'],
  ['SET $.a {"x":1}', 'SET $.a {"y":2}', '$.a', '[{"y":2}]'],
  ['SET $ {"x":1}', 'SET $ [2]', '$', '[[2]]'],
  ['ARRAPPEND $.l 1 2', 'ARRAPPEND $.l 3 4', '$.l', '[[10,11,12,1,2,3,4]]'],
  ['SET $.q [] NX; ARRAPPEND $.q 1', 'SET $.q [] NX; ARRAPPEND $.q 2', '$.q', '[[1,2]]'],
  ['MERGE $ {"o":{"p":null,"x":1}}', 'MERGE $ {"o":{"y":2}}', '$.o', '[{"x":1,"y":2}]'],
  ['MERGE $ {"new":{"x":1}}', 'MERGE $ {"new":{"y":2}}', '$.new', '[{"x":1,"y":2}]'],
  ['STRAPPEND $.s "a"', 'STRAPPEND $.s "b"', '$.s', '["xb"]'],
  ['NUMMULTBY $.n 2', 'NUMMULTBY $.n 3', '$.n', '[30]'],
];
/** In these rows the result is the same whichever side writes later. */
const IN_ANY_ORDER = [
  ['SET $.q {"n":1} NX; NUMINCRBY $.q.n 2', 'SET $.q {"n":1} NX; NUMINCRBY $.q.n 4', '$.q', '[{"n":7}]'],
  ['SET $.q [1]', 'SET $.q [] NX', '$.q', '[[1]]'],
  ['SET $.q {"x":1}', 'MERGE $.q {"y":2}', '$.q', '[{"x":1}]'],
  ['SET $.a 1', 'DEL $.a', '$.a', '[1]'],
  ['SET $ {"x":1}', 'DEL', '$', '[{"x":1}]'],
  ['NUMINCRBY $.n 5', 'NUMINCRBY $.n 3', '$.n', '[18]'],
  ['NUMINCRBY $.f 0.25', 'NUMINCRBY $.f 1.25', '$.f', '[2.0]'],
  ['NUMINCRBY $.l[*] 5; NUMINCRBY $.l[*] 1', 'NUMINCRBY $.l[1:] 3', '$.l', '[[16,20,21]]'],
  ['NUMINCRBY $.a -9223372036854775807', 'NUMINCRBY $.a -9223372036854775807', '$.a', '[-1.8446744073709552e19]'],
  ['NUMINCRBY $.a 9223372036854775807', 'NUMINCRBY $.a 9223372036854775806', '$.a', '[18446744073709551613]'],
  ['NUMINCRBY $.a 18446744073709551615', 'NUMINCRBY $.a -2', '$.a', '[1.8446744073709552e19]'],
  ['NUMINCRBY $.l[0] 18446744073709551605', 'NUMINCRBY $.l[0] -2', '$.l[0]', '[18446744073709551613]'],
  ['NUMINCRBY $.a 18446744073709551615', 'NUMINCRBY $.a 1', '$.a', '[1.8446744073709552e19]'],
  ['SET $.n 18446744073709551610', 'NUMINCRBY $.n 5', '$.n', '[18446744073709551615]'],
  ['NUMINCRBY $.f 1e308', 'NUMINCRBY $.f 1e308', '$.f', '[1.7976931348623157e308]'],
  ['SET $.n 100', 'NUMINCRBY $.n 5', '$.n', '[105]'],
  ['SET $.n {"x":1}', 'NUMINCRBY $.n 5', '$.n', '[{"x":1}]'],
  ['DEL $.n', 'NUMINCRBY $.n 5', '$.n', '[5]'],
  ['CLEAR $.n', 'NUMINCRBY $.n 5', '$.n', '[5]'],
  ['CLEAR $', 'NUMINCRBY $.n 5', '$', '[{"n":5}]'],
  ['ARRPOP $.l 0', 'SET $.l[2] 7', '$.l', '[[11,7]]'],
  ['ARRPOP $.l 0', 'ARRINSERT $.l 2 7 8', '$.l', '[[11,7,8,12]]'],
  ['ARRPOP $.l', 'ARRPOP $.l', '$.l', '[[10,11]]'],
  ['CLEAR $.o', 'SET $.o.x 1', '$.o', '[{"x":1}]'],
  ['CLEAR $', 'SET $.x 1', '$', '[{"x":1}]'],
  ['ARRTRIM $.l 1 1', 'ARRAPPEND $.l 7', '$.l', '[[11,7]]'],
  ['DEL $.o', 'SET $.o.x 1', '$.o', '[]'],
  ['SET $.o {}', 'SET $.o.x 1', '$.o', '[{}]'],
  ['SET $ {"o":{}}', 'SET $.o.x 1', '$', '[{"o":{}}]'],
  ['DEL', 'SET $.o.x 1', '$', null],
  ['TOGGLE $.t', 'TOGGLE $.t', '$.t', '[false]'],
];

const RACES = [...ROWS, ...IN_ANY_ORDER, ...IN_ANY_ORDER.map(([a, b, ...rest]) => [b, a, ...rest])].map(
  ([one, other, path, shown], i) => {
    // Each row has a key of its own, so all rows can share two stores. A failure shows the key, which names the row.
    const key = `${i}:${one} beside ${other}`.replaceAll(' ', '_');
    return { key, one: commands(one!, key), other: commands(other!, key), path, shown };
  },
);

const BEGINNINGS = [
  ['a short document', `SET $ {${MEMBERS}}`],
  ['a long document', `SET $ {${FILLING},${MEMBERS}}`],
  ['a document that MERGE has made', `MERGE $ {${MEMBERS}}`],
  ['a document whose number has been incremented', `SET $ {${MEMBERS.replace(':10', ':3')}}; NUMINCRBY $.n 7`],
];

for (const [name, before] of cases(BEGINNINGS.slice(0, 1), BEGINNINGS.slice(1)))
  scaledTest(`concurrent commands merge as the table says, in ${name}`, () =>
    race({
      before: RACES.flatMap(({ key }) => commands(before, key)),
      one: RACES.flatMap(({ one }) => one),
      other: RACES.flatMap(({ other }) => other),
      after: Object.fromEntries(
        RACES.flatMap(({ key, path, shown }) => [
          [`JSON.GET ${key} ${path}`, shown],
          [`COPY ${key} copy:${key}`, Number(shown !== null)],
          [`JSON.GET copy:${key} ${path}`, shown],
        ]),
      ),
    }),
  );

test('a merge into matches inside one another keeps concurrent writes to each of them', () =>
  race({
    before: commands('SET $ {"re":{"re":{}}}'),
    one: commands('MERGE $..re {"read":true}'),
    other: commands('SET $.re.re.by 1'),
    after: { 'JSON.GET k': '{"re":{"re":{"read":true,"by":1},"read":true}}' },
  }));

test('two sides that make an empty document fill the same one', () =>
  race({
    one: commands('SET $ {} NX; SET $.a 1'),
    other: commands('SET $ {} NX; SET $.b 2'),
    after: { 'JSON.GET k': '{"a":1,"b":2}' },
  }));

const cart = (made: number, more = '') => `{"made":${made},${more}"total":${made},"items":[],"tags":["new"],"to":{}}`;
const shopping = (path: string, item: string) =>
  `ARRAPPEND ${path}.items "${item}"; NUMINCRBY ${path}.total 10; SET ${path}.to.${item} true`;

for (const [name, before, path, more] of cases<[string, string[], string, string]>(
  [['a new key', [], '$', '']],
  [
    ['a deleted key', [...commands(`SET $ ${cart(0)} NX; ARRAPPEND $.items "old"`), 'DEL k'], '$', ''],
    ['a member', commands('SET $ {"a":1}'), '$.cart', ''],
    ['a long document', [], '$', `${FILLING},`],
  ],
))
  scaledTest(`two sides that create different carts with NX fill the same one, in ${name}`, () => {
    const filled = `{"made":2,${more}"total":22,"items":["book","pen"],"tags":[],"to":{"book":true,"pen":true}}`;
    return race({
      before,
      one: commands(`SET ${path} ${cart(1, more)} NX; ${shopping(path, 'book')}; ARRPOP ${path}.tags`),
      other: commands(`SET ${path} ${cart(2, more)} NX; ${shopping(path, 'pen')}`),
      after: {
        [`JSON.GET k ${path}`]: `[${filled}]`,
        'COPY k copy': 1,
        [`JSON.GET copy ${path}`]: `[${filled}]`,
        [`JSON.NUMINCRBY k ${path}.total 1`]: '[23]',
        [`JSON.ARRPOP k ${path}.items 0`]: ['"book"'],
        [`JSON.GET k ${path}["total","items"]`]: '[23,["pen"]]',
      },
    });
  });

test('two sides that have each deleted a cart fill the same new one', () =>
  race({
    before: commands('SET $ {"items":[]} NX; ARRAPPEND $.items "old"'),
    one: commands('DEL; SET $ {"items":[]} NX; ARRAPPEND $.items "book"'),
    other: commands('DEL; MERGE $ {"items":[]}; ARRAPPEND $.items "pen"'),
    after: { 'JSON.GET k': '{"items":["book","pen"]}' },
  }));

test('an item that is added to a deleted cart does not show up in a new one, even of the same text', async () => {
  for (const [create, remove] of [
    ['SET $ {"items":[]} NX', 'DEL'],
    ['MERGE $ {"items":[]}', 'DEL'],
    ['SET $ {} NX; SET $.items []', 'DEL $.items'],
  ])
    await race({
      before: commands(create),
      one: commands(`${remove}; ${create}; ARRAPPEND $.items "new"`),
      other: commands('ARRAPPEND $.items "old"'),
      after: { 'JSON.GET k': '{"items":["new"]}' },
    });
});

test('containers with the ids that 0.5.0 gave them are not joinable', async () => {
  const time = new VirtualTime();
  const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
  for (const [i, side] of [a, b].entries()) {
    // A sole member chooses its ids as 0.5.0 did.
    side.store.keys.isSoleMember = true;
    side.run(`JSON.SET k $ {"made":${i},"items":[]} NX`);
    side.run(`JSON.ARRAPPEND k $.items ${i}`);
    side.store.keys.isSoleMember = false;
    await time.advance(5);
  }
  a.join('k', b.state('k'));
  assert.equal(a.run('JSON.GET k'), '{"made":1,"items":[1]}');
});

test('a key without its root does not exist, though it has a TTL, and a new document has nothing of it', () =>
  race({
    before: commands('SET $ {}'),
    one: ['DEL k'],
    other: ['JSON.SET k $.a 1', 'EXPIRE k 100'],
    after: { 'TYPE k': 'none', 'JSON.GET k': null, 'JSON.SET k $ {} NX': 'OK', 'JSON.GET k $': '[{}]', 'TTL k': -1 },
  }));

test('a side that creates a document keeps the writes that have overtaken the creation of its twin', async () => {
  const creations = ['SET $ {"n":0,"l":[]} NX', 'MERGE $ {"n":0,"l":[]}', 'SET $ {}; SET $.n 0 NX; SET $.l [] NX'];
  for (const create of creations)
    for (const [ttl, shown, msLeft] of [
      [[], '{"n":7,"l":["a","b"],"x":1}', -1],
      [['PEXPIRE k 9000'], '{"n":7,"l":["a","b"],"x":1}', 8995],
      // These writes have expired before the second document is created.
      [['PEXPIRE k 1'], '{"n":1,"l":["b"]}', -1],
    ] as const) {
      const time = new VirtualTime();
      const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
      for (const line of [...commands(`${create}; NUMINCRBY $.n 6; ARRAPPEND $.l "a"; SET $.x 1`), ...ttl]) a.run(line);
      for (const event of a.made.slice(1)) b.receive(event);
      await time.advance(5);
      for (const line of commands(`${create}; NUMINCRBY $.n 1; ARRAPPEND $.l "b"`)) b.run(line);
      assert.deepEqual([b.run('JSON.GET k'), b.run('PTTL k')], ['{"n":1,"l":["b"]}', msLeft]);
      b.receive(a.made[0]);
      for (const event of b.made) a.receive(event);
      for (const side of [a, b])
        assert.deepEqual(JSON.parse(side.run('JSON.GET k') as string), JSON.parse(shown), `${create}, ${ttl}`);
    }
});

test('setting the root keeps the TTL, and does not hold it against EXPIRE', async () => {
  for (const text of ['[1]', `[${'1,'.repeat(50_000)}1]`])
    await race({
      before: ['JSON.SET k $ {}', 'EXPIRE k 900'],
      one: ['EXPIRE k 100'],
      other: [`JSON.SET k $ ${text}`],
      after: { 'TTL k': 100, 'JSON.GET k': text },
    });
});

test('a new element does not take the place of a removed one', () =>
  race({
    before: commands('SET $ [1,3]; ARRINSERT $ 1 2'),
    one: commands('ARRPOP $ 1; ARRINSERT $ 1 "new"'),
    other: commands('SET $[1] "set"'),
    after: { 'JSON.GET k': '[1,"set","new",3]' },
  }));

test('an orphan stays until it is behind the horizon, and then goes with a later write', async () => {
  const time = new VirtualTime();
  const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
  a.run(`JSON.SET k $ {${MEMBERS}}`);
  b.join('k', a.state('k'));
  a.run('JSON.DEL k $.o');
  a.run('JSON.ARRAPPEND k $.l {}');
  a.run('JSON.SET k $.l[3].x 1');
  b.run('JSON.SET k $.o.x 1');
  a.join('k', b.state('k'));
  const shown = a.run('JSON.GET k');
  await time.advance(5);
  for (const [horizon, items] of [
    [0, 6],
    [time.now(), 5],
  ]) {
    a.store.keys.removalRules = { ...a.store.keys.removalRules, horizon: () => horizon };
    for (let i = 0; i < 500; i++) a.run('JSON.SET k $.a 0');
    assert.equal(a.state('k').itemsOf(DOCUMENT)!.size, items);
    assert.equal(a.run('JSON.GET k'), shown);
  }
});
