// @isolation shared
/**
 * The package as users get it: it is packed, installed into an empty project, and used as in docs/EMBEDDING.md,
 * whose examples run unchanged.
 *
 * To install, the test unpacks the package and links its dependencies, which are compiled already. A package that is
 * missing in `package.json` is not found.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { assertContents } from '../../scripts/release/contents.ts';
import { cases, longTest, releaseTest, scaledTest, test } from '../../src/sim/effort.ts';
import { Child } from '../harness/child.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { fileScope } from '../harness/scope.ts';

const MODULES = path.join(ROOT, 'node_modules');
/** The timeout of `npm install`, in ms. */
const INSTALL_MS = 300_000;
const RUNNERS = [
  ['vitest', '5'],
  ['jest', '30'],
];

const scope = fileScope();
const directory = temporaryDirectory(scope);
const project = path.join(directory, 'project');
const modules = path.join(project, 'node_modules');

function link(name: string, from = MODULES): void {
  const to = path.join(modules, name);
  fs.mkdirSync(path.dirname(to), { recursive: true });
  fs.symlinkSync(path.join(from, name), to);
}

/** Unpacks the package into an empty project. */
function install(): void {
  const npm = ['pack', '--json', '--ignore-scripts', '--pack-destination', directory];
  const [packed] = JSON.parse(execFileSync('npm', npm, { cwd: ROOT, encoding: 'utf8' }));
  fs.mkdirSync(modules, { recursive: true });
  execFileSync('tar', ['-xzf', path.join(directory, packed.filename), '-C', modules]);
  fs.renameSync(path.join(modules, 'package'), path.join(modules, 'gramme'));
  fs.writeFileSync(path.join(project, 'package.json'), '{"name": "project"}');
  const { dependencies } = JSON.parse(fs.readFileSync(path.join(ROOT, 'package.json'), 'utf8'));
  for (const name of Object.keys(dependencies)) link(name);
}

/** Writes the examples whose first line names a file. Returns these names. */
function examplesOf(page: string): string[] {
  const text = fs.readFileSync(path.join(ROOT, page), 'utf8');
  return [...text.matchAll(/```js\n\/\/ (\S+\.m?js)\n(.*?)```/gs)].map(([, name, code]) => {
    const file = path.join(project, name);
    fs.mkdirSync(path.dirname(file), { recursive: true });
    fs.writeFileSync(file, code);
    return name;
  });
}

/** Runs a program in the project. On a failure its output is the error message. */
async function passes(program: string, args: readonly string[], cwd = project): Promise<string> {
  // this process is a test itself, which its environment would tell other test runners
  const { NODE_TEST_CONTEXT: _, ...env } = process.env;
  const { code, output } = await new Child(scope, [program, ...args], { cwd, env }).exited();
  assert.equal(code, 0, `${program} ${args.join(' ')}\n${output}`);
  return output;
}

install();
const examples = examplesOf('docs/EMBEDDING.md').filter((file) => file.endsWith('.test.mjs'));

test('the package holds only what is used, and every page that its messages and configuration files name', () => {
  assertContents(path.join(modules, 'gramme'));
});

for (const name of cases(examples.slice(0, 1), examples.slice(1))) {
  scaledTest(`the example ${name}`, async () => {
    assert.match(await passes(process.execPath, ['--test-reporter=tap', name]), /^# pass [1-9]/m);
  });
}

longTest('the types work for ES modules and CommonJS', async () => {
  const use = `
    const server = await start({ port: 6380, 'max-siblings': 3, engine: 'memory' });
    const port: number = server.port;
    const cluster = await startCluster(3);
    cluster.cut([0], [1, 2]);
    (await startCluster({ nodes: 1, sites: ['a', 'b'] })).cutSite(cluster.nodes[0].site);
    // @ts-expect-error
    cluster.cut(0);
    // @ts-expect-error
    await start({ engine: 'disk' });
    export { port };`;
  fs.writeFileSync(path.join(project, 'modern.mts'), `import { start, startCluster } from 'gramme';${use}`);
  const common = `import gramme = require('gramme');
    import { type RunningServer, start } from 'gramme';
    export const server: Promise<RunningServer> = start();
    export async function use(): Promise<number> {
      const { port, stop } = await gramme.start({ requirepass: 'x' });
      await stop();
      return port;
    }`;
  fs.writeFileSync(path.join(project, 'common.cts'), common);
  const tsc = path.join(MODULES, 'typescript', 'bin', 'tsc');
  const options = ['--noEmit', '--strict', '--module', 'nodenext', '--target', 'es2022', '--types', ''];
  await passes(process.execPath, [tsc, ...options, 'modern.mts', 'common.cts']);
});

longTest('require() works as import does', async () => {
  const code = `require('gramme').start().then(async (server) => { console.log(server.url); await server.stop(); })`;
  assert.match(await passes(process.execPath, ['-e', code]), /^redis:\/\/127\.0\.0\.1:\d+\n$/);
});

longTest('the programs start', async () => {
  const bin = (name: string) => path.join(modules, 'gramme', 'bin', name);
  assert.match(await passes(process.execPath, [bin('gramme-server'), '--version']), /^gramme-server \d/);
  assert.match(await passes(process.execPath, [bin('gramme'), '--help']), /Usage: gramme/);
});

releaseTest('vitest and jest run their examples', async (t) => {
  const tools = path.join(directory, 'tools');
  fs.mkdirSync(tools);
  const wanted = RUNNERS.map(([name, version]) => `${name}@${version}`);
  const npm = ['install', '--ignore-scripts', '--no-audit', '--no-fund', '--prefix', tools, ...wanted];
  const { code } = await new Child(t, ['npm', ...npm], { cwd: tools }).exited(INSTALL_MS);
  const skip = needs('a registry from which npm can install vitest and jest', code === 0);
  if (skip) return t.skip(skip);
  const from = path.join(tools, 'node_modules');
  for (const [name] of RUNNERS) link(name, from);
  const bin = (name: string) => path.join(from, '.bin', name);
  assert.match(await passes(bin('vitest'), ['run', '--root', 'vitest']), /1 passed/);
  assert.match(await passes(bin('jest'), ['--rootDir', '.'], path.join(project, 'jest')), /1 passed/);
});
