/**
 * Tests a fresh installation: each package is packed, installed into an empty project with a Node.js from conda-forge
 * and without a compiler, and used as in docs/EMBEDDING.md. It needs `micromamba` on the PATH.
 *   npm run fresh-install                 on the newest Node.js
 *   npm run fresh-install -- 26.0 26      on these
 *   npm run fresh-install -- --tests 26   the tests of the SQLite engine and of durability there, too, with Node's own SQLite
 *   npm run fresh-install -- --long-tests the long tests of the same files
 */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { ROOT } from '../compat-tests/harness/project.ts';
import { packClient } from './release/client-package.ts';
import { Project, pack } from './release/installation.ts';

const COMPILERS = /^(python|pypy|gcc|g\+\+|cc|c\+\+|c89|c99|clang|make|gmake|cmake|x86_64-|aarch64-)|^(node|npm|npx)$/;
/** Tests that use files, and must pass with either SQLite. */
const ENGINE_TESTS = [
  'src/platform/sqlite/engine.test.ts',
  ...['damage', 'kill'].map((name) => `compat-tests/durability/${name}.test.ts`),
];

const args = process.argv.slice(2);
const EFFORTS: Record<string, string> = { '--tests': 'usual', '--long-tests': 'long' };
const efforts = args.flatMap((arg) => EFFORTS[arg] ?? []);
const versions = args.filter((arg) => !(arg in EFFORTS));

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
  const wanted = version === 'newest' ? 'nodejs' : `nodejs=${version}`;
  execFileSync('micromamba', ['create', '-y', '-q', '-p', prefix, '-c', 'conda-forge', wanted], { stdio: 'ignore' });
  return path.join(prefix, 'bin');
}

const tarball = pack(work);
const clientTarball = packClient(work);
const system = programs();

async function tryOn(version: string): Promise<void> {
  const bin = nodeOf(version);
  const project = new Project(path.join(work, `project-${version}`), `${bin}:${system}`);
  project.install(tarball);
  await project.check(clientTarball);

  for (const effort of efforts)
    execFileSync(path.join(bin, 'node'), ['--import', 'tsx', '--test', '--test-concurrency=2', ...ENGINE_TESTS], {
      cwd: ROOT,
      env: { ...project.env, PATH: `${bin}:${process.env['PATH']}`, GRAMME_SQLITE: 'node:sqlite', TEST_EFFORT: effort },
      stdio: 'inherit',
    });
}

for (const version of versions.length > 0 ? versions : ['newest']) await tryOn(version);
