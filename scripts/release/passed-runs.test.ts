// @isolation shared
/** `.ci/run`, the release script, the workflow and the manual agree about the runs of CI and their budgets. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { freshDirectory } from '../../compat-tests/harness/directories.ts';
import { ROOT } from '../../compat-tests/harness/project.ts';
import { belongsTo, testFiles } from '../test/files.ts';
import { RELEASE_PARTS, releasePartOf } from '../test/release-parts.ts';
import { missingRuns } from './passed-runs.ts';

const read = (file: string) => fs.readFileSync(path.join(ROOT, file), 'utf8');

test('a release needs CI and every part of the release tier, all on its own commit', () => {
  const git = freshDirectory();
  const pass = (commit: string, run: string) => {
    fs.mkdirSync(path.join(git, 'passed-runs', commit), { recursive: true });
    fs.writeFileSync(path.join(git, 'passed-runs', commit, run), '');
  };
  assert.equal(missingRuns(git, 'b').length, 1 + RELEASE_PARTS.length);
  for (const run of ['ci', ...RELEASE_PARTS]) pass(run === 'simulator' ? 'a' : 'b', run);
  assert.deepEqual(missingRuns(git, 'b'), ['.ci/run --release simulator']);
  pass('b', 'simulator');
  assert.deepEqual(missingRuns(git, 'b'), []);
});

test('every part of the release tier has files, and .ci/run and the workflow know exactly these parts', () => {
  const files = testFiles().filter((file) => belongsTo('release', file));
  assert.deepEqual(new Set(files.map(releasePartOf)), new Set(RELEASE_PARTS));
  const named = [...read('.ci/run').matchAll(/'--release (\w+)'/g)].map(([, part]) => part);
  assert.deepEqual(named, RELEASE_PARTS);
  assert.ok(read('.github/workflows/ci.yml').includes(`["", "${RELEASE_PARTS.join('", "')}"]`));
});

test('.ci/run refuses an unknown part before it installs anything', () => {
  const { status, stderr } = spawnSync('bash', [path.join(ROOT, '.ci/run'), '--release', 'all'], { encoding: 'utf8' });
  assert.deepEqual([status, stderr], [2, `usage: .ci/run [--release ${RELEASE_PARTS.join('|')}]\n`]);
});

test("the workflow's timeouts are the manual's budgets", () => {
  const budgetOf = (command: string) =>
    read('docs/internals/TESTING.md')
      .split('\n')
      .find((line) => line.startsWith(`| \`${command}\` |`))
      ?.match(/\| (\d+) min \|/)?.[1];
  const [, usual, part] = /timeout-minutes: .* && (\d+) \|\| (\d+)/.exec(read('.github/workflows/ci.yml'))!;
  assert.deepEqual(
    [budgetOf('.ci/run'), ...RELEASE_PARTS.map((one) => budgetOf(`.ci/run --release ${one}`))],
    [usual, ...RELEASE_PARTS.map(() => part)],
  );
});
