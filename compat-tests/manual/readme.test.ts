// @isolation shared
// The code and the commands of README.md do what the page shows.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { longTest, test } from '../../src/sim/effort.ts';
import { Child } from '../harness/child.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { blocksOf, scratchProject } from './pages.ts';
import { Terminal } from './terminal.ts';

const { scripts } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));

test('the code prints what its comments say, with the server of npm start, also when it runs again', async (t) => {
  const project = scratchProject(t);
  const port = await freePort();
  // This runs the script without npm, so that the server is the child that the test ends.
  const server = new Child(t, ['bash', '-c', `exec ${scripts.start} --port ${port} --dir "$0"`, project]);
  await server.printed('Ready to accept connections');

  // The later block needs a cluster. `deploy/init.test.ts` runs the program that it is taken from.
  const code = blocksOf('README.md', 'js').slice(0, 2).join('');
  assert.ok(code.includes('127.0.0.1:6379'));
  const file = join(project, 'readme.mjs');
  writeFileSync(file, code.replaceAll('127.0.0.1:6379', `127.0.0.1:${port}`));
  const shown = [...code.matchAll(/^console\.log.*; \/\/ (.*\n)/gm)].map(([, line]) => line).join('');
  for (const run of ['first', 'second']) {
    const program = new Child(t, [process.execPath, file], { env: { ...process.env, FORCE_COLOR: '0' } });
    assert.deepEqual({ run, ...(await program.exited()) }, { run, code: 0, output: shown });
  }
});

longTest('a reader starts three nodes and kills one', { skip: needs('redis-cli') }, async (t) => {
  const terminal = await Terminal.open(t);
  for (const block of blocksOf('README.md', 'console')) await terminal.play(block);
});
