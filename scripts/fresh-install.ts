/**
 * Tests a fresh installation: each package is packed, installed into an empty project without a compiler, and used as
 * in docs/EMBEDDING.md.
 *   npm run fresh-install                 on this Node.js
 *   npm run fresh-install -- 26.11 26     on these versions, which `micromamba` fetches from conda-forge
 *   npm run fresh-install -- --tests      the tests of the SQLite engine and of durability there, too, with Node's own SQLite
 */

import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { parseArgs } from 'node:util';
import { ROOT } from '../compat-tests/harness/project.ts';
import { packClient } from './release/client-package.ts';
import { Project, pack } from './release/installation.ts';

const COMPILERS = /^(python|pypy|gcc|g\+\+|cc|c\+\+|c89|c99|clang|make|gmake|cmake|x86_64-|aarch64-)|^(node|npm|npx)$/;
/** Tests that use files, and must pass with either SQLite. */
const ENGINE_TESTS = [
  'src/platform/sqlite/engine.test.ts',
  ...['damage', 'kill'].map((name) => `compat-tests/durability/${name}.test.ts`),
];

const { values, positionals } = parseArgs({ options: { tests: { type: 'boolean' } }, allowPositionals: true });

const work = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-fresh-'));
process.on('exit', () => fs.rmSync(work, { recursive: true, force: true }));

/** Makes a directory with links to the system's programs, except compilers and other build tools. */
function programs(): string {
  const directory = path.join(work, 'bin');
  fs.mkdirSync(directory);
  for (const from of ['/bin', '/usr/bin'])
    for (const name of fs.readdirSync(from)) {
      const link = path.join(directory, name);
      if (!COMPILERS.test(name) && !fs.existsSync(link)) fs.symlinkSync(path.join(from, name), link);
    }
  return directory;
}

/** Installs a version of Node.js, and returns the directory of its programs. */
function nodeOf(version: string): string {
  const prefix = path.join(work, `node-${version}`);
  execFileSync('micromamba', ['create', '-y', '-q', '-p', prefix, '-c', 'conda-forge', `nodejs=${version}`], {
    stdio: 'ignore',
  });
  return path.join(prefix, 'bin');
}

/** Returns a directory that has only the programs of this Node.js. Its own directory may have compilers too. */
function thisNode(): string {
  const bin = fs.mkdtempSync(path.join(work, 'node-'));
  for (const name of ['node', 'npm', 'npx'])
    fs.symlinkSync(path.join(process.execPath, '..', name), path.join(bin, name));
  return bin;
}

const tarball = pack(work);
const clientTarball = packClient(work);
const system = programs();

async function tryOn(name: string, bin: string): Promise<void> {
  const project = new Project(path.join(work, `project-${name}`), `${bin}:${system}`);
  project.install(tarball);
  await project.check(clientTarball);

  if (values.tests)
    execFileSync(path.join(bin, 'node'), ['--test', '--test-concurrency=2', ...ENGINE_TESTS], {
      cwd: ROOT,
      env: { ...project.env, PATH: `${bin}:${process.env['PATH']}`, GRAMME_SQLITE: 'node:sqlite' },
      stdio: 'inherit',
    });
}

if (positionals.length === 0) await tryOn('here', thisNode());
for (const version of positionals) await tryOn(version, nodeOf(version));
