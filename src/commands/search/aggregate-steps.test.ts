// @isolation simulated
/**
 * Tests the steps of `FT.AGGREGATE` in every order, by examples and by comparing all short sequences with a model of
 * Redis's rules.
 */
import assert from 'node:assert/strict';
import { cases, effort, scaledTest } from '../../sim/effort.ts';
import { playSearch, type SearchClient } from '../../sim/scenes/search-client.ts';
import type { Reply } from '../../sim/world/client.ts';

const DOCUMENTS = [
  { n: 3, m: 2, w: 'Oak' },
  { n: 1, m: 5, w: 'ash' },
  { n: 5, m: 2, w: 'Elm' },
  { n: 2, m: 4, w: 'Elm' },
  { n: 4, m: 1 },
];
const SETUP = [
  'FT.CREATE i SCHEMA n NUMERIC w TEXT SORTABLE',
  ...DOCUMENTS.map((document, i) => `HSET k${i} ${Object.entries(document).flat().join(' ')}`),
];

/** The number that begins each reply, and then its rows. */
const EXAMPLES = {
  // The last MAX or LIMIT decides.
  'SORTBY 1 @n MAX 2': '5: n 1; n 2',
  'SORTBY 3 @n MAX 2': '5: n 1; n 2',
  'SORTBY 1 @n MAX 2 LIMIT 2 2': '5: n 3; n 4',
  'SORTBY 1 @n MAX 1 LIMIT 0 3': '5: n 1; n 2; n 3',
  'SORTBY 1 @n MAX 3 LIMIT 0 1': '5: n 1',
  'LIMIT 1 1 SORTBY 1 @n': '5: n 2',
  'LIMIT 1 1 SORTBY 1 @n MAX 2': '5: n 2; n 3',
  'LIMIT 3 1 SORTBY 1 @n MAX 0': '5: n 4; n 5',
  'SORTBY 1 @n LIMIT 1 1 LIMIT 3 2': '5: n 4; n 5',
  'LIMIT 0 0 SORTBY 1 @n MAX 2': '5: ',
  'SORTBY 0 MAX 1 LOAD 1 n': '5: n 3',
  // The joined step runs where its first part stands.
  'SORTBY 1 @n FILTER @n>1 LIMIT 0 2': '4: n 2',
  'SORTBY 1 @n FILTER @n>1 LIMIT 0 0': '5: ',
  'FILTER @n>1 SORTBY 1 @n LIMIT 0 2': '4: n 2; n 3',
  'SORTBY 0 FILTER @n>3 LIMIT 0 1': '2: n 5',
  'LIMIT 0 2 APPLY 0-@n AS n SORTBY 1 @n': '5: n -1; n -2',
  'LIMIT 0 1 LOAD 1 m SORTBY 1 @n': '5: n 1 m 5',
  'SORTBY 1 @n MAX 3 GROUPBY 1 @w LIMIT 1 1': '3: w elm',
  // Redis refuses these.
  'SORTBY 1 @n MAX 3 SORTBY 2 @n DESC LIMIT 0 2': '3: n 3; n 2',
  'LIMIT 0 2 APPLY @n*2 AS twice SORTBY 1 @twice': '2: n 1 twice 2; n 3 twice 6',
  'LOAD * LIMIT 0 2 APPLY @n AS x SORTBY 1 @x MAX 1': '2: n 1 x 1 m 5 w ash',
  'LIMIT 0 1 LOAD 1 m SORTBY 1 @m': '5: m 1',
  // An alias hides a field of its name, and LOAD leaves an existing property alone.
  'LOAD 3 m AS n SORTBY 1 @n MAX 2': '5: n 1; n 2',
  'SORTBY 1 @n MAX 2 LOAD 3 m AS n': '5: n 1; n 2',
  'SORTBY 2 @n DESC MAX 1 LOAD 3 m AS n': '5: n 5',
  'LOAD 3 n AS x SORTBY 1 @n MAX 1': '5: x 1 n 1',
  'LOAD 6 n AS m m AS n SORTBY 1 @n MAX 1': '5: m 4 n 1',
  'LOAD 6 n AS x m AS x LIMIT 0 1': '5: x 3',
  'LOAD 1 n LOAD 3 m AS n LIMIT 0 1': '5: n 3',
  'APPLY 7 AS n LOAD 1 n LIMIT 0 1': '5: n 7',
  'LOAD 2 n m APPLY @n+@m AS n APPLY @n*2 AS n LIMIT 0 1': '5: n 10 m 2',
  'LOAD * LOAD 3 m AS n LIMIT 0 1': '5: n 2 m 2 w Oak',
  'GROUPBY 1 @w REDUCE SUM 1 @n AS n SORTBY 2 @n DESC MAX 1': '4: w elm n 7',
  // A SORTABLE text is in lower case until it is loaded.
  'SORTBY 1 @w MAX 2': '5: w ash; w elm',
  'SORTBY 1 @w MAX 2 LOAD 1 w': '5: w ash; w Elm',
  'LOAD 1 w SORTBY 1 @w MAX 2': '5: w Elm; w Elm',
  'SORTBY 1 @w MAX 2 LOAD *': '5: w ash n 1 m 5; w Elm n 5 m 2',
  'LOAD * SORTBY 1 @w MAX 1': '5: w Elm n 5 m 2',
  'LOAD * FILTER @n>4 SORTBY 1 @n LOAD 1 __key': '1: n 5 __key k2 m 2 w Elm',
  // A missing value sorts last, but NULL is the least value, and is the value of a group without one.
  'SORTBY 2 @w DESC LIMIT 3 2': '5: w ash; ',
  'APPLY upper(case(@n==5,1,"a")) AS x SORTBY 1 @x MAX 1': '5: n 5 x nil',
  'GROUPBY 1 @w SORTBY 1 @w MAX 2': '4: w nil; w ash',
  'GROUPBY 1 @w FILTER @w!="elm"': '3: w oak; w ash; w nil',
  'APPLY split("a,b") AS l GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @l 1 AS l GROUPBY 1 @l': '1: l a,b',
};

async function resultOf(c: SearchClient, steps: string): Promise<string> {
  const [reply] = await c.pipeline(`FT.AGGREGATE i * ${steps}`);
  if (!Array.isArray(reply)) return String(reply);
  const [total, ...rows] = reply as Reply[][];
  return `${total}: ${rows.map((row) => row.map((value) => value ?? 'nil').join(' ')).join('; ')}`;
}

const STEPS = {
  load: 'LOAD 3 m AS n',
  sort: 'SORTBY 2 @n DESC',
  max: 'SORTBY 1 @n MAX 3',
  limit: 'LIMIT 1 2',
  apply: 'APPLY 6-@n AS n',
  filter: 'FILTER @n>2',
  group: 'GROUPBY 1 @n',
};
type Step = keyof typeof STEPS;

function sequencesOf(length: number): Step[][] {
  const steps = Object.keys(STEPS) as Step[];
  return length === 0 ? [[]] : sequencesOf(length - 1).flatMap((start) => steps.map((step) => [...start, step]));
}

/** Returns the rows that a sequence gives, or its error. All steps concern the one property `n`. */
function modelOf(sequence: Step[]): string {
  type Page = { sign: number; offset: number; count: number };
  const plan: (Step | Page)[] = [];
  let page: Page | null = null;
  for (const step of sequence) {
    if (step === 'group') page = null;
    if (step !== 'sort' && step !== 'max' && step !== 'limit') {
      plan.push(step);
      continue;
    }
    if (page === null || (step !== 'limit' && page.sign !== 0)) plan.push((page = { sign: 0, offset: 0, count: 9 }));
    Object.assign(page, { sort: { sign: -1 }, max: { sign: 1, count: 3 }, limit: { offset: 1, count: 2 } }[step]);
  }
  let rows = DOCUMENTS.map(({ n, m }) => ({ n, m }));
  let [hasN, isGrouped] = [false, false];
  for (const step of plan) {
    if (step === 'load' && isGrouped) return '-ERR LOAD must come before GROUPBY';
    if (step === 'load' && !hasN) for (const row of rows) row.n = row.m;
    if (step === 'apply') for (const row of rows) row.n = 6 - row.n;
    if (step === 'filter') rows = rows.filter(({ n }) => n > 2);
    if (step === 'group') rows = rows.filter((row) => row === rows.find(({ n }) => n === row.n));
    if (typeof step === 'object')
      rows = rows.sort((a, b) => step.sign * (a.n - b.n)).slice(step.offset, step.offset + step.count);
    hasN ||= typeof step !== 'object' || step.sign !== 0;
    isGrouped ||= step === 'group';
  }
  return rows.map(({ n }) => (hasN ? `n ${n}` : '')).join('; ');
}

async function checkSequences(c: SearchClient, length: number): Promise<void> {
  for (const sequence of sequencesOf(length)) {
    const steps = sequence.map((step) => STEPS[step]).join(' ');
    assert.equal((await resultOf(c, steps)).replace(/^\d+: /, ''), modelOf(sequence), steps);
  }
}

for (const nodes of cases([1], [4]))
  scaledTest(`steps give Redis's rows in every order, on ${nodes}`, () =>
    playSearch({ nodes }, async (c) => {
      await c.run(...SETUP);
      for (const [steps, result] of Object.entries(EXAMPLES)) assert.equal(await resultOf(c, steps), result, steps);
      for (let length = 1; length <= effort(3, 4); length++) await checkSequences(c, length);
    }),
  );
