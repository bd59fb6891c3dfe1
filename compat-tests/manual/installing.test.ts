// @isolation shared
// The commands of npm in docs/FROM-SENTINEL.md work in a fresh clone, and compile nothing.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { releaseTest } from '../../src/sim/effort.ts';
import { Child } from '../harness/child.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { DEADLINE_MS } from '../harness/waiting.ts';
import { blocksOf } from './pages.ts';

releaseTest('a reader packs both tarballs, and installs them without a compiler', { skip: needs('git') }, async (t) => {
  const [cwd, prefix] = [temporaryDirectory(t), temporaryDirectory(t)];
  execFileSync('git', ['checkout-index', '--all', `--prefix=${cwd}/`], { cwd: ROOT });
  const inherited = Object.entries(process.env).filter(([name]) => !/^(npm_|NODE_TEST)/.test(name));
  const env = { ...Object.fromEntries(inherited), npm_config_prefix: prefix };
  const run = async (script: string) => {
    const { code, output } = await new Child(t, ['sh', '-ec', script], { name: script, cwd, env }).exited(
      5 * DEADLINE_MS,
    );
    assert.equal(code, 0, output);
    return output;
  };
  const commands = (page: string) =>
    blocksOf(page, 'sh')
      .join('')
      .match(/npm install [^'\n]*/g)!;
  const [pack, onNode, onProxy, inProject] = commands('docs/FROM-SENTINEL.md');
  assert.equal(onNode, onProxy);
  for (const page of ['README.md', 'docs/INSTALLING.md']) assert.ok(commands(page).includes(onNode), page);

  await run(`${pack}\n${onNode}`);
  const files = fs.readdirSync(prefix, { recursive: true, encoding: 'utf8' });
  assert.deepEqual(
    files.filter((file) => file.includes('/build/Release/')),
    [],
  );
  const port = await freePort();
  const server = new Child(t, [`${prefix}/bin/gramme-server`, '--port', String(port)], { cwd: prefix, env });
  await server.printed('Ready to accept connections');
  assert.match(server.log, /"driver":"node:sqlite"/);
  assert.doesNotMatch(server.log, /"level":[4-6]0/);

  const use = `const redis = require('gramme-client').connect(['127.0.0.1:${port}']); redis.incr('n').then((n) => (console.log('n is', String(n)), redis.quit()))`;
  const inside = `mkdir project; cp gramme-client-* project; cd project; echo {} > package.json`;
  assert.match(await run(`${inside}; ${inProject}; node -e "${use}"`), /n is 1\n$/);
});
