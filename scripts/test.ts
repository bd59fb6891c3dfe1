/**
 * Runs every test: unit and property tests beside the code, then the black-box ones.
 *   npm test                   all
 *   npm test -- src/store      those whose path contains a word
 * They are compiled into `.tests` first, which looks like the project: a loader that compiles would cost each of the
 * two hundred files more processor time than most of their tests do.
 * Files that judge times run one after the other, and then the rest two at a time. Those in simulated time get the
 * processor time that the others leave. Each group ends with the summary of node:test. The exit code is 1 if any test
 * has failed.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { text } from 'node:stream/consumers';
import { pathToFileURL } from 'node:url';

function testsBelow(directory: string): string[] {
  return fs.readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const file = path.join(directory, entry.name);
    if (entry.isDirectory()) return testsBelow(file);
    return entry.name.endsWith('.test.ts') ? [file] : [];
  });
}

const words = process.argv.slice(2);
const files = ['src', 'compat-tests']
  .flatMap(testsBelow)
  .filter((file) => words.length === 0 || words.some((word) => file.includes(word)));

if (files.length === 0) {
  console.error('no test file matches');
  process.exit(1);
}

const COMPILED = '.tests';

/** Compiles the tests, with all that they import, beside a copy of the sources and links to the project's other files. */
function compile(): void {
  fs.rmSync(COMPILED, { recursive: true, force: true });
  for (const command of ['npm run --silent build', 'npx tsc -p tsconfig.tests.json'])
    if (spawnSync(command, { stdio: 'inherit', shell: true }).status !== 0) process.exit(1);
  for (const name of fs.readdirSync('.')) {
    const copy = path.join(COMPILED, name);
    if (fs.existsSync(copy)) fs.cpSync(name, copy, { recursive: true });
    else if (!name.startsWith('.')) fs.symlinkSync(path.join('..', name), copy);
  }
}
compile();

/** Tests that judge how long something takes, or keep both cores busy by themselves. They run one after the other. */
const ALONE = new RegExp(
  [
    '^src/cluster/bus\\.test',
    '^compat-tests/(cluster-clients|cut|join|large|nemesis|order|overload|quorum|tracking)\\.test',
    '^compat-tests/(hostile/|programs/failover|deploy/(compose|kubernetes))',
  ].join('|'),
);

/** Tests that live in simulated time, and so may wait for the processor. */
const SIMULATED = /^src\/(cluster\/(?!bus|hints)|(commands|merkle|ring|sim|store|types)\/)/;

/** After this many ms a test file has failed, as something in it hangs. One that waits for the processor has twice that. */
const MOST_MS = (process.env['TEST_EFFORT'] === 'long' ? 120 : 15) * 60_000;

/** Programs that share their servers, and so run in one process (`compat-tests/programs/targets`). */
const TOGETHER = /^compat-tests\/programs\/(?!failover)/;

/** Returns the compiled files to run. */
function compiled(list: readonly string[]): string[] {
  const js = (file: string) => file.replace(/\.ts$/, '.js');
  const programs = list.filter((file) => TOGETHER.test(file));
  const others = list.filter((file) => !TOGETHER.test(file)).map((file) => path.join(COMPILED, js(file)));
  if (programs.length === 0) return others;
  const all = path.join(COMPILED, 'programs.test.js');
  fs.writeFileSync(all, programs.map((file) => `import './${js(file)}';\n`).join(''));
  return [all, ...others];
}

/** @param isBeside the files run beside others, with the lowest priority. Their output is returned */
async function run(concurrency: number, list: readonly string[], isBeside = false) {
  if (list.length === 0) return { passed: true, output: '' };
  const limits = [`--test-concurrency=${concurrency}`, `--test-timeout=${isBeside ? 2 * MOST_MS : MOST_MS}`];
  const first = list.every((file) => SIMULATED.test(file)) ? ['untracked', 'left-open'] : ['left-open'];
  const imports = first.map((name) => `--import=${pathToFileURL(path.join(COMPILED, `compat-tests/lib/${name}.js`))}`);
  const args = ['--enable-source-maps', ...imports, '--test', ...limits, ...compiled(list)];
  const child = spawn(process.execPath, args, { stdio: ['inherit', isBeside ? 'pipe' : 'inherit', 'inherit'] });
  if (isBeside) os.setPriority(child.pid!, os.constants.priority.PRIORITY_LOW);
  const [output, [code]] = await Promise.all([child.stdout === null ? '' : text(child.stdout), once(child, 'close')]);
  return { passed: code === 0, output };
}

const alone = files.filter((file) => ALONE.test(file));
const simulated = files.filter((file) => SIMULATED.test(file));
const rest = files.filter((file) => !ALONE.test(file) && !SIMULATED.test(file));
const beside = run(2, simulated, simulated.length < files.length);
const results = [await run(1, alone), await run(2, rest), await beside];
await new Promise((written) => process.stdout.write(results[2].output, written));
process.exit(results.every(({ passed }) => passed) ? 0 : 1);
