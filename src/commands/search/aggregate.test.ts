// @isolation simulated
/**
 * Tests the replies, limits and rights of `FT.AGGREGATE` and its cursors. `aggregate-scan.test.ts` checks the results.
 */
import assert from 'node:assert/strict';
import type { SimCluster } from '../../sim/cluster.ts';
import { cases, longTest, SEED, scaled, scaledTest, test } from '../../sim/effort.ts';
import { playSearch, SearchClient } from '../../sim/scenes/search-client.ts';
import type { Reply } from '../../sim/world/client.ts';
import { SeededRandom } from '../../sim/world/random.ts';

const CREATE = 'FT.CREATE i SCHEMA t TAG n NUMERIC w TEXT SORTABLE';
const ALL = 'FT.AGGREGATE i *';
const many = (count: number, line: (i: number) => string) => Array.from({ length: count }, (_, i) => line(i));
const usedBytes = ({ machines }: SimCluster) =>
  machines.reduce((sum, { server }) => sum + server!.searches.answers.rowMemory.usedBytes, 0);
const rows = (total: number, ...lines: string[]) => [total, ...lines.map((line) => line.split(' '))];

async function openCursor(c: SearchClient, more = ''): Promise<number> {
  return ((await c.run(`${ALL} LOAD 1 n WITHCURSOR COUNT 1${more}`)) as [Reply, number])[1];
}

test('a row shows what its steps have loaded or computed', () =>
  playSearch({}, async (c) => {
    await c.run(CREATE, 'HSET a t x,y n 2 w Tea more 1', 'HSET b t y n 0.1234567890123456');
    const replies = {
      'LOAD * LIMIT 0 1': rows(2, 't x,y n 2 w Tea more 1'),
      'LOAD * APPLY @more+@n AS n FILTER @n': rows(1, 'more 1 n 3 t x,y w Tea'),
      'SORTBY 3 @w @n DESC': rows(2, 'w tea n 2', 'n 0.1234567890123456'),
      'LOAD 1 w APPLY @n/3 AS n': rows(2, 'w Tea n 0.666666666667', 'n 0.0411522630041'),
      'LIMIT 0 1 SORTBY 1 @t LIMIT 0 0': rows(2),
      'LIMIT 0 1 SORTBY 2 @t DESC': rows(2, 't y'),
      'APPLY split(@t) AS t GROUPBY 1 @t REDUCE COUNT 0': rows(
        2,
        't x __generated_aliascount 1',
        't y __generated_aliascount 2',
      ),
      'GROUPBY 1 @w': [2, ['w', 'tea'], ['w', null]],
    };
    for (const [steps, reply] of Object.entries(replies))
      assert.deepEqual(await c.run(`${ALL} ${steps}`), reply, steps);
    await c.fails(`${ALL} GROUPBY 1 @t SORTBY 1 @n`, /`n` not loaded nor in schema/);
    await c.fails(`${ALL} GROUPBY 1 @t LOAD 1 n`, /LOAD must come before GROUPBY/);
  }));

test('a mistyped word is unknown, and only a word that Redis has is not built', () =>
  playSearch({}, async (c) => {
    await c.run(CREATE);
    const errors = {
      'limti 0 1': /^-Unknown argument `limti`$/,
      'GROUPBY 1 @t REDUEC COUNT 0': /^-Unknown argument `REDUEC`$/,
      'GROUPBY 0 REDUCE cuont 0': /^-No such reducer: cuont$/,
      'GROUPBY 0 REDUCE FIRST_VALUE 3 @t YB @n': /^-Unknown argument `YB`$/,
      'GROUPBY 0 REDUCE COUNT 1 @t': /^-Count accepts 0 values only$/,
      'APPLY uper(@t)': /^-Unknown function name 'uper'$/,
      'RETURN 1 t': /^-RETURN is not supported on FT.AGGREGATE$/,
      'INFIELDS 1 w': /INFIELDS of FT.AGGREGATE is not built/,
      'FORMAT EXPAND': /FORMAT of FT.AGGREGATE is not built/,
      'GROUPBY 0 REDUCE collect 0': /COLLECT is not built/,
      'GROUPBY 0 REDUCE HLL 1 @t': /HLL is not built/,
      'APPLY matched_terms()': /matched_terms is not built/,
    };
    for (const [steps, error] of Object.entries(errors)) await c.fails(`${ALL} ${steps}`, error);
  }));

for (const nodes of cases([1], [3]))
  scaledTest(`reducers neither round on the way nor lose values of a large group, on ${nodes}`, () =>
    playSearch({ nodes }, async (c) => {
      const count = scaled(300, 1000);
      await c.run(CREATE, ...many(count, (i) => `HSET k${i} t ${i} n ${[1e17, 0.5, -1e17, 0.5][i % 4]}`));
      const reducers = ['SUM 1 @n', 'STDDEV 1 @c', 'COUNT_DISTINCT 1 @t', 'QUANTILE 2 @t 0.07', 'TOLIST 1 @t'];
      const steps = `APPLY 0.1 AS c GROUPBY 0 ${reducers.map((reducer) => `REDUCE ${reducer}`).join(' ')}`;
      const [, row] = (await c.run(`${ALL} ${steps}`)) as Reply[][];
      assert.deepEqual(
        row.filter((_, i) => i % 2 === 1),
        [...[count / 4, 0, count, (7 * count) / 100 - 1].map(String), many(count, String).sort()],
      );
    }),
  );

test('a cursor ends when it is read, deleted or idle, or with its index', () =>
  playSearch({}, async (c, cluster) => {
    await c.run(CREATE, 'FT.CREATE j SCHEMA t TAG', ...many(4, (i) => `HSET k${i} n ${i}`));
    const id = await openCursor(c, ' MAXIDLE 1500.0');
    assert.ok(id > 0 && id < 2 ** 31 && usedBytes(cluster) > 0);
    await c.fails(`FT.CURSOR READ j ${id}`, /Cursor not found/);
    await cluster.time.sleep(1000);
    assert.deepEqual(await c.run('DEL k2', `FT.CURSOR READ i ${id}`), [rows(4, 'n 1'), id]);
    await cluster.time.sleep(1000);
    assert.deepEqual(await c.run(`FT.CURSOR READ i ${id} COUNT 2`), [rows(4, 'n 2', 'n 3'), 0]);
    await c.fails(`FT.CURSOR DEL i ${id}`, /Cursor does not exist/);
    const endings = [
      (cursor: number) => c.run(`FT.CURSOR DEL i ${cursor}`),
      () => cluster.time.sleep(1001),
      () => c.run('FT.DROPINDEX i', CREATE),
      () => c.run('FLUSHALL', CREATE),
    ];
    for (const end of endings) {
      const cursor = await openCursor(c, ' MAXIDLE 1000');
      await end(cursor);
      await c.fails(`FT.CURSOR READ i ${cursor}`, /Cursor not found/);
      assert.equal(usedBytes(cluster), 0);
    }
    assert.deepEqual(await c.run(`${ALL} WITHCURSOR`), [[0], 0]);
  }));

longTest('an index has a limited number of cursors, which last five minutes at most', () =>
  playSearch({}, async (c, cluster) => {
    await c.run(CREATE, 'HSET a n 1', 'HSET b n 2');
    for (let i = 0; i < 128; i++) await openCursor(c, ' MAXIDLE 999999999');
    await c.fails(`${ALL} WITHCURSOR COUNT 1`, /too many cursors/);
    assert.match(String(await c.run('FT.INFO i')), /index_capacity,128,index_total,128/);
    await cluster.time.sleep(300_001);
    assert.equal(usedBytes(cluster), 0);
  }),
);

for (const nodes of cases([1], [3]))
  scaledTest(`aggregations and cursors share a limited memory, on ${nodes}`, () =>
    playSearch({ nodes }, async (c, cluster) => {
      await c.run(CREATE, ...many(40, (i) => `HSET k${i} n ${i} pad ${i}${'x'.repeat(1000)}`), 'FT.INFO i');
      // The rows may then take 60,000 bytes, which is enough for all keys once.
      for (const { server } of cluster.machines) {
        server!.host.heapLimitBytes = () => 480_000;
        server!.searches.answers.queryMemory.limitBytes = () => Infinity;
      }
      const tooLarge = [
        'LOAD 4 pad pad AS again',
        'LOAD 4 pad pad AS again LIMIT 0 40',
        'LOAD 1 pad GROUPBY 1 @pad',
        'LOAD 1 pad GROUPBY 0 REDUCE TOLIST 1 @pad',
        'LOAD 1 pad SORTBY 1 @n APPLY upper(@pad) AS more',
        `GROUPBY 1 @n LIMIT 0 1 ${many(200, (i) => `APPLY 1 AS p${i}`).join(' ')}`,
      ];
      for (const steps of tooLarge) await c.fails(`${ALL} ${steps}`, /^-OOM the rows/);
      await c.fails(`${ALL} LOAD 1 pad SORTBY 1 @n APPLY format(@pad,1)+format('%s') AS p`, /fewer arguments/);
      assert.equal(usedBytes(cluster), 0);
      const id = await openCursor(c, ' LOAD 1 pad');
      await c.fails(`${ALL} LOAD 1 pad`, /^-OOM the rows/);
      await c.run(`${ALL} LOAD 1 pad SORTBY 1 @n MAX 1`, `FT.CURSOR DEL i ${id}`, `${ALL} LOAD 1 pad SORTBY 1 @n`);
      assert.equal(usedBytes(cluster), 0);
    }),
  );

longTest('one row can take neither much time nor much memory', () =>
  playSearch({}, async (c, cluster) => {
    await c.run(CREATE, `HSET k list ${'a,'.repeat(30_000)} pad ${'x'.repeat(1_000_000)}`);
    const lists = `${ALL} LOAD 2 list pad APPLY split(@list) AS list`;
    for (const steps of ['2 @list @list', '2 @list @pad', '1 @list REDUCE COUNT_DISTINCT 1 @list'])
      await c.fails(`${lists} GROUPBY ${steps}`, /too much work/);
    cluster.machines[0].server!.memory.reply = 5_000_000;
    await c.fails(`${ALL} ${many(9, (i) => `LOAD 3 pad AS p${i}`).join(' ')} FILTER 0`, /^-OOM the rows/);
    assert.equal(usedBytes(cluster), 0);
  }),
);

for (const nodes of cases([1], [5]))
  scaledTest(`a user gets rows and tags only of keys that it may read, and only its own cursors, on ${nodes}`, () =>
    playSearch({ nodes }, async (c, cluster) => {
      await c.run(CREATE, ...many(12, (i) => `HSET d${i} t t${i} n ${i}`));
      await c.run(['ACL', 'SETUSER', 'ann', 'on', '>p', '+@search', '~d1*', '%R~d2', '%W~d3', '(+get ~*)']);
      const ann = new SearchClient(cluster);
      assert.deepEqual(await ann.run('AUTH ann p', `${ALL} GROUPBY 0 REDUCE SUM 1 @n AS sum`), rows(1, 'sum 24'));
      assert.deepEqual(await ann.run(`${ALL} LOAD 1 __key LIMIT 0 1`), rows(4, '__key d1'));
      assert.deepEqual(await ann.run('FT.TAGVALS i t'), ['t1', 't10', 't11', 't2']);
      const [ours, hers] = [await openCursor(c), await openCursor(ann)];
      await ann.fails(`FT.CURSOR READ i ${ours}`, /Cursor not found/);
      await ann.fails(`FT.CURSOR DEL i ${ours}`, /Cursor does not exist/);
      assert.deepEqual(await ann.run(`FT.CURSOR READ i ${hers}`), [rows(4, 'n 10'), hers]);
      await c.run('ACL SETUSER ann resetkeys ~d2');
      await ann.fails(`FT.CURSOR READ i ${hers}`, /Cursor not found/);
    }),
  );

const PIECES =
  `LOAD *|LOAD 3 $..a AS n|LOAD 3 g v __key|LOAD 1 $[|APPLY split(@t) AS t|APPLY @n/0 AS n|APPLY @w|FILTER @n>1
FILTER $p|GROUPBY 0|GROUPBY 2 @t @n|GROUPBY 1 @g REDUCE TOLIST 1 @t AS t|GROUPBY 1 @t REDUCE RANDOM_SAMPLE 2 @t 3 AS n
GROUPBY 1 @w REDUCE MAX 1 @t AS t REDUCE QUANTILE 2 @n 1 AS n|GROUPBY 0 REDUCE FIRST_VALUE 4 @v BY @t DESC AS t
GROUPBY 1 @n REDUCE STDDEV 1 @n REDUCE AVG 1 @t AS t|SORTBY 3 @t DESC @n MAX 2|SORTBY 0|LIMIT 1 9007199254740991
LIMIT 0 0|ADDSCORES|WITHCURSOR COUNT 1 MAXIDLE 1|DIALECT 3|PARAMS 2 p 1|TIMEOUT 0|VERBATIM|SCORER TFIDF`
    .split(/[|\n]/)
    .map((piece) => piece.split(' '));

for (const nodes of cases([1], [3]))
  scaledTest(`random arguments give rows or an error of the client, on ${nodes}`, () =>
    playSearch({ nodes }, async (c, cluster) => {
      const random = new SeededRandom(SEED);
      const pick = <T>(list: readonly T[]) => list[random.int(list.length)];
      const fields = ['t TAG', 'n NUMERIC', 'w TEXT NOINDEX', 'g GEO', 'v VECTOR FLAT 6 TYPE FLOAT32 DIM 1'];
      await c.run(
        `FT.CREATE i SCHEMA ${fields.join(' ')} DISTANCE_METRIC L2`,
        `FT.CREATE j ON JSON SCHEMA ${fields.map((field) => `$.${field[0]} AS ${field}`).join(' ')} DISTANCE_METRIC IP`,
        ...['a t x,y n 1 w tea g 1,2 v abcd', 'b t , n -inf', 'c other 1'].map((rest) => `HSET ${rest}`),
        'JSON.SET d $ {"t":["x","y"],"n":[1,2],"w":"tea","g":"1,2","v":[1],"a":{"a":null}}',
        'JSON.SET e $ {"t":true,"n":null}',
      );
      const queries = ['*', '*', '-@t:{x}', '*=>[KNN 2 @v $v AS n]', '@v:[VECTOR_RANGE 9 $v]=>{$YIELD_DISTANCE_AS:t}'];
      const [rounds, words] = [scaled(100, 800), [...PIECES.flat(), '', '-1', '__proto__']];
      let answered = 0;
      // Most random commands are refused, so the test goes on until enough of them have run.
      for (let i = 0; i < rounds || answered <= rounds / 3; i++) {
        assert.ok(i < 3 * rounds, `only ${answered} commands have given rows`);
        const args = Array.from({ length: random.int(5) }, () => pick(PIECES)).flat();
        if (i % 3 === 0) args.splice(random.int(args.length + 1), random.int(2), ...(i % 2 ? [pick(words)] : []));
        const start = ['FT.AGGREGATE', pick(['i', 'j']), pick(queries), ...'DIALECT 2 PARAMS 2 v abcd'.split(' ')];
        const [reply] = await c.pipeline([...start, ...args]);
        if (Array.isArray(reply)) answered++;
        else assert.doesNotMatch(String(reply), /\wError|internal|undefined/, args.join(' '));
      }
      await c.run('FLUSHALL');
      assert.equal(usedBytes(cluster), 0);
    }),
  );
