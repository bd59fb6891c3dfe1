// @isolation simulated
/** A node of 0.6.0 asks without a task while it has a link to a node of 0.5.0. Its peers then search as 0.5.0 does. */
import assert from 'node:assert/strict';
import { longTest } from '../../sim/effort.ts';
import { playSearch } from '../../sim/scenarios/search-client.ts';
import type { Answers } from './answers.ts';
import type { Scatter } from './scatter.ts';

longTest('a question without a task is answered without stemming and ranking', () =>
  playSearch({ nodes: 3 }, async (c, { machines }) => {
    const { answers, scatter } = machines[0].server!.searches as unknown as { answers: Answers; scatter: Scatter };
    const [parse, gather] = [answers.parse.bind(answers), scatter.gather.bind(scatter)];
    answers.parse = (question, ...rest) => parse({ ...question, task: undefined }, ...rest);
    scatter.gather = (indexer, question, ...rest) => gather(indexer, { ...question, task: undefined }, ...rest);

    await c.run('FT.CREATE i SCHEMA w TEXT t TAG', ['HSET', 'a', 'w', 'paint a big wall'], 'HSET b w paint');
    await c.finds('paint', 'a b', 'HSET c w painting');
    // A node of 0.5.0 keeps the backslashes of a parameter, so the others must keep them too.
    await c.run('HSET e1 t a\\-b', 'HSET e2 t a-b');
    assert.deepEqual(await c.run('FT.SEARCH i @t:{$p} NOCONTENT PARAMS 2 p a\\-b DIALECT 2'), [1, 'e1']);
  }),
);
