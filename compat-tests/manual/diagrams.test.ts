// @isolation shared

import assert from 'node:assert/strict';
import { releaseTest } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { BROWSER, diagramsOf, render } from './diagrams.ts';

const skip = needs('chromium', BROWSER !== null);

releaseTest('Mermaid renders every diagram of the manual, and rejects a broken one', { skip }, async () => {
  const diagrams = diagramsOf();
  assert.ok(diagrams.length > 0);
  const problems = await render([...diagrams, { name: 'broken', source: 'flowchart LR\n  a --> (' }]);
  assert.deepEqual(
    problems.filter((problem) => !problem.startsWith('broken: ')),
    [],
  );
  assert.equal(problems.length, 1);
});
