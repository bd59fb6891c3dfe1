// @isolation simulated
/**
 * Tests the kinds of commands on which libraries for language models and object mappers rely, and the parts of the
 * replies that these libraries read.
 */
import assert from 'node:assert/strict';
import { cases, scaledTest } from '../../sim/effort.ts';
import { playSearch, type SearchClient } from '../../sim/scenes/search-client.ts';
import type { Reply } from '../../sim/world/client.ts';

const floats = (...list: number[]) => Buffer.from(new Float32Array(list).buffer);
const EAST = floats(1, 0);
const NEAR = '@v:[VECTOR_RANGE $r $v]=>{$YIELD_DISTANCE_AS: far}';
const CREATE =
  'FT.CREATE i ON HASH PREFIX 1 n SCORE 1.0 SCHEMA text TEXT WEIGHT 1 user TAG SEPARATOR , at NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE';
/** The vectors of these notes have the distances 0, 1 and 2 from `EAST`. */
const NOTES = [
  ['HSET', 'n1', 'text', 'green tea', 'user', 'Ann-1', 'at', '30', 'v', EAST, 'answer', 'yes'],
  ['HSET', 'n2', 'text', 'she likes painting', 'user', 'Ann-1', 'at', '4', 'v', floats(0, 1)],
  ['HSET', 'n3', 'text', 'paints', 'user', 'bob', 'at', '100', 'v', floats(-1, 0)],
];

/** Splits a command at its blanks. A value in `${}` stays one argument. */
function command(parts: TemplateStringsArray, ...values: (string | Buffer)[]): (string | Buffer)[] {
  return parts.flatMap((part, i) => [...(part.match(/\S+/g) ?? []), ...values.slice(i, i + 1)]);
}

const PROGRAMS: Record<string, (c: SearchClient) => Promise<void>> = {
  async 'a semantic cache finds the nearest entry in a range, and omits fields that it lacks'(c) {
    const check = (query: string) =>
      c.run(command`FT.SEARCH i ${query} RETURN 3 answer metadata far SORTBY far ASC DIALECT 2 LIMIT 0 1
        PARAMS 4 v ${EAST} r 1.5`);
    assert.deepEqual(await check(NEAR), [2, 'n1', ['far', '0', 'answer', 'yes']]);
    assert.deepEqual(await check(`(${NEAR} (@user:{bob} @at:[1 +inf]))`), [0]);
  },

  async 'a router averages the distances of each route, and then applies its thresholds'(c) {
    const thresholds = "(@user == 'Ann-1' && @distance < 0.6) || (@user == 'bob' && @distance < 0.3)";
    const reply = await c.run(command`FT.AGGREGATE i ${NEAR} SCORER TFIDF DIALECT 2 GROUPBY 1 @user
      REDUCE AVG 1 far AS distance SORTBY 1 @distance MAX 2 FILTER ${thresholds} PARAMS 4 v ${EAST} r 2`);
    assert.deepEqual(reply, [1, ['user', 'Ann-1', 'distance', '0.5']]);
  },

  async 'a history lists the latest messages of a session'(c) {
    const reply = await c.run('FT.SEARCH i @user:{Ann\\-1} RETURN 1 at SORTBY at DESC DIALECT 2 LIMIT 0 5');
    assert.deepEqual(reply, [2, 'n1', ['at', '30'], 'n2', ['at', '4']]);
  },

  async 'a hybrid query mixes the score of optional words with the distance'(c) {
    const query = '(~@text:(paint | wall) AND @user:{Ann\\-1})=>[KNN 10 @v $v AS far]';
    const reply = await c.run(command`FT.AGGREGATE i ${query} SCORER BM25STD ADDSCORES LOAD 1 text DIALECT 2
      APPLY ${'(2 - @far)/2'} AS near APPLY ${'0.9*@__score + 0.1*@near'} AS mixed SORTBY 2 @mixed DESC MAX 10
      PARAMS 2 v ${EAST}`);
    const [, first, second] = reply as string[][];
    assert.match(first.join(' '), /^__score 0\.\d+ far 1 text she likes painting near 0.5 mixed 0\.\d+$/);
    assert.equal(second.join(' '), '__score 0 far 0 text green tea near 1 mixed 0.1');
  },

  async "LangChain's store filters its neighbours by a phrase"(c) {
    const query = '@text:("green tea")=>[KNN 3 @v $v AS far]';
    const reply = await c.run(command`FT.SEARCH i ${query} RETURN 1 far SORTBY far DIALECT 2 PARAMS 2 v ${EAST}`);
    assert.deepEqual(reply, [1, 'n1', ['far', '0']]);
  },

  async 'mem0 makes its index again at each start, and at once searches it with scores'(c) {
    const query = '@text:(like | paint) AND @user:{Ann\\-1}';
    const search = command`FT.SEARCH i ${query} SCORER BM25STD WITHSCORES RETURN 1 at DIALECT 2 LIMIT 0 5`;
    assert.match(String(await c.run('FT.DROPINDEX i', CREATE, search)), /^1,n2,\d\.\d+,at,4$/);
  },

  async 'Spring AI lists the conversations of JSON messages'(c) {
    const reply = await c.run(
      'FT.CREATE chat ON JSON SCHEMA $.id AS id TAG $.metadata.* AS metadata TEXT',
      ...['A-1', 'b', 'A-1'].map((id, i) => `JSON.SET m${i} $ {"id":"${id}","metadata":{"k":"v"}}`),
      'FT.AGGREGATE chat * GROUPBY 1 @id REDUCE COUNT 0 AS count LIMIT 0 1000',
    );
    assert.deepEqual(reply, [2, ['id', 'A-1', 'count', '2'], ['id', 'b', 'count', '1']]);
  },

  async 'Redis OM for .NET reads a cursor whose id has 32 bits, and rows that repeat no name'(c) {
    const steps = 'LOAD 2 at at APPLY @at*2 AS at SORTBY 2 @at ASC WITHCURSOR COUNT 2';
    const [first, id] = (await c.run(`FT.AGGREGATE i * ${steps}`)) as [Reply, number];
    assert.deepEqual([first, id | 0], [[3, ['at', '8'], ['at', '60']], id]);
    assert.deepEqual(await c.run(`FT.CURSOR READ i ${id} COUNT 2`), [[3, ['at', '200']], 0]);
    await c.fails('FT.CURSOR DEL i -1', /Cursor does not exist/);
  },
};

for (const nodes of cases([1], [3, 5]))
  scaledTest(`programs get what they need, on ${nodes}`, () =>
    playSearch({ nodes }, async (c) => {
      await c.run(CREATE, ...NOTES);
      for (const [name, program] of Object.entries(PROGRAMS)) await assert.doesNotReject(program(c), name);
    }),
  );
