/**
 * Runs every test: unit and property tests beside the code, then the black-box ones.
 *   npm test                   all
 *   npm test -- src/store      those whose path contains a word
 *   npm run test:quick         those that take a moment
 * They are compiled into `.tests` first, which looks like the project: a loader that compiles would cost each of the
 * two hundred files more processor time than most of their tests do.
 * Files that judge times run one after the other, and then the rest two at a time. Those in simulated time get the
 * processor time that the others leave. Each file gets a line; failures follow in full, and then one summary. The exit
 * code is 1 if any test has failed.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { text } from 'node:stream/consumers';
import { pathToFileURL } from 'node:url';
import { stripVTControlCharacters } from 'node:util';

function testsBelow(directory: string): string[] {
  return fs.readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const file = path.join(directory, entry.name);
    if (entry.isDirectory()) return testsBelow(file);
    return entry.name.endsWith('.test.ts') ? [file] : [];
  });
}

/** Tests that start servers, simulate clusters or search for long: `--quick` leaves them out. */
const SLOW = new RegExp(
  [
    '^(compat-tests|src/(sim|embed|lua|platform/sqlite|crdt/batch|store/write))/',
    '/(bus|throttle|partition-transfer|streams|btree|state|hyperloglog|diff|claim|pubsub-functions)\\.test',
    '/(store|eviction|restarts|expiry|packed-keys|simple-forms|slab)\\.test',
  ].join('|'),
);

const isQuick = process.argv.includes('--quick');
const words = process.argv.slice(2).filter((word) => word !== '--quick');
const files = ['src', 'compat-tests']
  .flatMap(testsBelow)
  .filter((file) => !isQuick || !SLOW.test(file))
  .filter((file) => words.length === 0 || words.some((word) => file.includes(word)));

if (files.length === 0) {
  console.error('no test file matches');
  process.exit(1);
}

const COMPILED = '.tests';

/** Compiles the tests, with all that they import, beside a copy of the sources and links to the project's other files. */
function compile(): void {
  fs.rmSync(COMPILED, { recursive: true, force: true });
  for (const command of ['npm run --silent build', 'npx tsc -p tsconfig.tests.json --noCheck'])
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
    '^src/cluster/bus/bus\\.test',
    '^compat-tests/(cluster-clients|cut|join|large|nemesis|order|overload|quorum|tracking)\\.test',
    '^compat-tests/(hostile/|durability/kill\\.|programs/failover|deploy/(compose|kubernetes))',
  ].join('|'),
);

/** Tests that live in simulated time, and so may wait for the processor. */
const SIMULATED = /^src\/(cluster\/(?!bus\/bus|repair\/hinted)|(commands|crdt|merkle|ring|sim|store)\/)/;

/** Simulated clusters make much garbage that dies young, and other files need the second core. */
const SIMULATOR_FLAGS = ['--min-semi-space-size=32', '--max-semi-space-size=64', '--single-threaded-gc'];
/** These take longest, and begin first. Otherwise they would run alone at the end. */
const LONGEST = /^src\/sim\/(sim|scenarios\/once)\.test/;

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

const KINDS = ['pass', 'fail', 'cancelled', 'skipped'] as const;
const totals = { pass: 0, fail: 0, cancelled: 0, skipped: 0 };
const failures: { name: string; output: string }[] = [];

/** @param isBeside it runs beside others, with the lowest priority */
async function runFile(file: string, isBeside: boolean): Promise<void> {
  const name = path.relative(COMPILED, file).replace(/\.js$/, '.ts');
  const first = SIMULATED.test(name) ? ['untracked', 'left-open'] : ['left-open'];
  const imports = first.map((lib) => `--import=${pathToFileURL(path.join(COMPILED, `compat-tests/lib/${lib}.js`))}`);
  const options = ['--test', '--test-reporter=spec', `--test-timeout=${isBeside ? 2 * MOST_MS : MOST_MS}`];
  const began = performance.now();
  const flags = name.startsWith('src/sim/') ? SIMULATOR_FLAGS : [];
  const child = spawn(process.execPath, ['--enable-source-maps', ...flags, ...imports, ...options, file]);
  if (isBeside) os.setPriority(child.pid!, os.constants.priority.PRIORITY_LOW);
  const [out, errors, [code]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  const output = stripVTControlCharacters(out + errors);
  const count = (kind: string) => Number(new RegExp(`^ℹ ${kind} (\\d+)$`, 'm').exec(output)?.[1] ?? 0);
  for (const kind of KINDS) totals[kind] += count(kind);
  const seconds = ((performance.now() - began) / 1000).toFixed(0);
  const skipped = count('skipped') > 0 ? `, ${count('skipped')} skipped` : '';
  console.log(`${code === 0 ? 'ok  ' : 'FAIL'} ${name}: ${count('pass')} passed${skipped}, ${seconds} s`);
  if (code !== 0) failures.push({ name, output: output.replace(/^\s*[✔﹣].*\n/gm, '') });
}

async function run(concurrency: number, list: readonly string[], isBeside = false): Promise<void> {
  const queue = compiled(list);
  const lane = async () => {
    for (let file = queue.shift(); file !== undefined; file = queue.shift()) await runFile(file, isBeside);
  };
  await Promise.all(Array.from({ length: concurrency }, lane));
}

const alone = files.filter((file) => ALONE.test(file));
const simulated = files
  .filter((file) => SIMULATED.test(file))
  .sort((a, b) => Number(LONGEST.test(b)) - Number(LONGEST.test(a)));
const rest = files.filter((file) => !ALONE.test(file) && !SIMULATED.test(file));
const beside = run(2, simulated, simulated.length < files.length);
await run(1, alone);
await run(2, rest);
await beside;
for (const { name, output } of failures) console.log(`\n===== ${name}\n${output}`);
console.log(`\n${totals.pass} passed, ${totals.fail + totals.cancelled} failed, ${totals.skipped} skipped`);
for (const { name } of failures) console.log(`FAIL ${name}`);
process.exitCode = failures.length === 0 ? 0 : 1;
