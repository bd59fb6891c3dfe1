/**
 * Tests a fresh installation: the package is packed, installed into an empty project with a Node.js from conda-forge
 * and without a compiler, and used as in docs/EMBEDDING.md. It needs `micromamba` on the PATH.
 *   npm run fresh-install                 on the newest Node.js
 *   npm run fresh-install -- 22 24        on these
 *   npm run fresh-install -- --tests 26   the tests of the SQLite engine and of durability there, too, with Node's own SQLite
 */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { freePort } from '../compat-tests/harness/ports.ts';

const ROOT = path.join(import.meta.dirname, '..');
const PORT = await freePort();
const COMPILERS = /^(python|pypy|gcc|g\+\+|cc|c\+\+|c89|c99|clang|make|gmake|cmake|x86_64-|aarch64-)|^(node|npm|npx)$/;
/** Tests that use files, and must pass with either SQLite. */
const ENGINE_TESTS = [
  'src/platform/sqlite/engine.test.ts',
  ...['damage', 'kill'].map((name) => `compat-tests/durability/${name}.test.ts`),
];

const args = process.argv.slice(2);
const withTests = args.includes('--tests');
const versions = args.filter((arg) => arg !== '--tests');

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

const packed = execFileSync('npm', ['pack', '--silent', '--pack-destination', work], { cwd: ROOT, encoding: 'utf8' });
const tarball = path.join(work, packed.trim().split('\n').at(-1)!);
const system = programs();

async function tryOn(version: string): Promise<void> {
  const bin = nodeOf(version);
  // npm sets variables about this project for its scripts, which must not reach the npm of the new project
  const inherited = Object.entries(process.env).filter(([name]) => !/^(npm_|NODE_TEST_CONTEXT)/.test(name));
  const env = { ...Object.fromEntries(inherited), PATH: `${bin}:${system}` };
  const project = path.join(work, `project-${version}`);
  fs.mkdirSync(project);
  const run = (program: string, ...list: string[]) =>
    execFileSync(program, list, { cwd: project, env, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });
  const name = run('node', '--version').trim();
  const started = Date.now();
  run('npm', 'init', '-y');
  run('npm', 'install', '--no-audit', '--no-fund', tarball, 'ioredis');
  console.log(`${name}: installed in ${Math.round((Date.now() - started) / 1000)} s`);

  const script = (code: string) => {
    const client = `const redis = new (require('ioredis').Redis)(${PORT}); redis.on('error', () => {});`;
    return run('node', '-e', `${client} (async () => { ${code}; await redis.quit(); })()`).trim();
  };
  for (const [signal, code, answer] of [
    ['SIGKILL', `console.log(await redis.set('greeting', 'hello'), await redis.hset('user', 'name', 'Ada'))`, 'OK 1'],
    ['SIGTERM', `console.log(await redis.get('greeting'), await redis.hget('user', 'name'))`, 'hello Ada'],
    ['SIGTERM', `console.log(await redis.dbsize())`, '2'],
  ] as const) {
    const bins = path.join(project, 'node_modules', '.bin', 'gramme-server');
    const server = spawn(bins, ['--port', String(PORT)], { cwd: project, env, stdio: ['ignore', 'pipe', 'inherit'] });
    const ended = once(server, 'exit');
    let log = '';
    for await (const chunk of server.stdout.iterator({ destroyOnReturn: false })) {
      log += chunk;
      if (log.includes('Ready to accept connections')) break;
    }
    assert.match(log, /Ready to accept connections/, log);
    assert.equal(script(code), answer);
    // acknowledged writes are in the journal after 50 ms
    if (signal === 'SIGKILL') await new Promise((resolve) => setTimeout(resolve, 100));
    server.kill(signal);
    await ended;
  }
  assert.ok(fs.existsSync(path.join(project, 'data', 'data.db')), 'the files are in ./data');
  console.log(`${name}: the server has kept what was written`);

  const page = fs.readFileSync(path.join(ROOT, 'docs/EMBEDDING.md'), 'utf8');
  const [, file, example] = page.match(/```js\n\/\/ (siblings\.test\.mjs)\n(.*?)```/s)!;
  fs.writeFileSync(path.join(project, file), example);
  assert.match(run('node', '--test', file), /pass 1\n/);
  console.log(`${name}: the example with a cluster passes`);

  if (!withTests) return;
  for (const effort of ['usual', 'long'])
    execFileSync(path.join(bin, 'node'), ['--import', 'tsx', '--test', '--test-concurrency=2', ...ENGINE_TESTS], {
      cwd: ROOT,
      env: { ...env, PATH: `${bin}:${process.env['PATH']}`, GRAMME_SQLITE: 'node:sqlite', TEST_EFFORT: effort },
      stdio: 'inherit',
    });
}

for (const version of versions.length > 0 ? versions : ['newest']) await tryOn(version);
