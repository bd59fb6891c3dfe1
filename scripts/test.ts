/**
 * Runs tests: unit and property tests beside the code, and the black-box ones.
 *   npm test                   a test of every feature
 *   npm run test:long          what that leaves out
 *   npm run test:search        new seeds, more rounds and larger sizes; TEST_SEED repeats a search
 *   npm run test:quick         those of `npm test` that take a moment
 *   npm test -- src/store      only files whose path contains a word; `--verbose` names each test too
 * They are compiled into `.tests` first, which looks like the project: a loader that compiles would cost each file more
 * processor time than most tests do.
 * Files that judge times run one after the other, and then the rest side by side. Those in simulated time get the
 * processor time that the others leave. Each file gets a line; failures follow in full, and then one summary. The exit
 * code is 1 if any test has failed.
 */
import { exec } from 'node:child_process';
import { randomInt } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs, promisify, stripVTControlCharacters } from 'node:util';
import {
  ALONE,
  belongsTo,
  type Effort,
  hasProperties,
  PROGRAMS,
  SIMULATED,
  SLOW,
  TOGETHER,
  testFiles,
} from './test/files.ts';
import { processorSeconds } from './test/reports.ts';
import { type Result, TestProcess } from './test/test-process.ts';

const COMPILED = '.tests';
/** Files that take more processor time than this, in seconds, are named at the end. */
const COSTLY_SECONDS = 10;
/** After this many minutes a file hangs. One that waits for the processor has twice as long. */
const MOST_MINUTES = { usual: 10, long: 15, search: 120 };
/** Shared processes for files in simulated time. */
const LANES = 2;
/** Simulated clusters make much garbage that dies young, and other files need the second core. */
const SIMULATOR_FLAGS = ['--min-semi-space-size=32', '--max-semi-space-size=64', '--single-threaded-gc'];

/** In short tests, optimising large functions costs more processor time than it saves. */
const BRIEF_FLAGS = ['--no-turbo-inlining'];

const flag = { type: 'boolean' } as const;
const { values: flags, positionals: words } = parseArgs({
  options: { long: flag, search: flag, quick: flag, verbose: flag },
  allowPositionals: true,
});
const effort: Effort = flags.search ? 'search' : flags.long ? 'long' : 'usual';
process.env['TEST_EFFORT'] = effort;
if (effort === 'search') console.log(`TEST_SEED=${(process.env['TEST_SEED'] ??= String(randomInt(1000, 2 ** 30)))}`);

const files = testFiles()
  .filter((file) => words.length === 0 || words.some((word) => file.includes(word)))
  .filter((file) => belongsTo(effort, file) && !(flags.quick && SLOW.test(file)));
if (files.length === 0) {
  console.error('no test file matches');
  process.exit(1);
}
const simulated = files.filter((file) => SIMULATED.test(file));
const real = files.filter((file) => !SIMULATED.test(file));

async function shell(command: string): Promise<void> {
  await promisify(exec)(command).catch(({ stdout, stderr }) => {
    console.error(`${command} has failed\n${stdout}${stderr}`);
    process.exit(1);
  });
}

/** Is `dist` newer than all that it is built from? It is after `npm install`. */
function isBuilt(): boolean {
  const changedAt = (file: string) => fs.statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const sources = (fs.readdirSync('src', { recursive: true }) as string[]).map((file) => path.join('src', file));
  const inputs = [...sources, 'scripts/build.ts', 'scripts/constant-names.ts', 'tsconfig.json', 'tsconfig.build.json'];
  // the build makes this folder last
  const builtAt = changedAt('dist/console');
  return inputs.every((file) => changedAt(file) < builtAt);
}

/** Compiles the tests, with all that they import, beside a copy of the sources and links to the project's other files. */
async function compile(): Promise<void> {
  fs.rmSync(COMPILED, { recursive: true, force: true });
  const commands = ['npx tsc -p tsconfig.tests.json --noCheck'];
  if (real.length > 0 && !isBuilt()) commands.push('npm run --silent build');
  await Promise.all(commands.map(shell));
  for (const name of fs.readdirSync('.')) {
    const copy = path.join(COMPILED, name);
    if (fs.existsSync(copy)) fs.cpSync(name, copy, { recursive: true });
    else if (!name.startsWith('.')) fs.symlinkSync(path.join('..', name), copy);
  }
}

const compiled = (file: string) => path.resolve(COMPILED, file.replace(/\.ts$/, '.js'));
const moduleOf = (name: string) => pathToFileURL(compiled(`scripts/test/${name}.ts`)).href;

/** Arguments of Node.js. @param first modules of `scripts/test` that are loaded before the tests */
function argsOf(file: string, first: readonly string[]): string[] {
  const imports = first.map((name) => `--import=${moduleOf(name)}`);
  return [
    '--enable-source-maps',
    ...(effort === 'usual' ? BRIEF_FLAGS : []),
    ...imports,
    `--test-reporter=${moduleOf('reporter')}`,
    compiled(file),
  ];
}

const results = new Map<string, Result>();
const hasFailed = ({ failure, tests }: Result) => failure !== null || tests.some((t) => t.outcome === 'failed');
const count = (of: readonly Result[], outcome: string) =>
  of.flatMap(({ tests }) => tests).filter((t) => t.outcome === outcome).length;

async function report(name: string, run: () => Promise<Result>): Promise<void> {
  const began = performance.now();
  const result = await run();
  results.set(name, result);
  const seconds = ((performance.now() - began) / 1000).toFixed(0);
  const times = `${result.processorSeconds.toFixed(1)} s of processor time in ${seconds} s`;
  console.log(`${hasFailed(result) ? 'FAIL' : 'ok  '} ${name}: ${count([result], 'passed')} passed, ${times}`);
  for (const { name, outcome, ms, why } of result.tests)
    if (outcome === 'skipped') console.log(`       skipped: ${name}: ${why}`);
    else if (flags.verbose) console.log(`       ${(ms / 1000).toFixed(1)} s, ${outcome}: ${name}`);
}

const mostMs = MOST_MINUTES[effort] * 60_000;

/** Runs the files of the queue, each in a process of its own. */
async function ownLane(queue: string[]): Promise<void> {
  for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
    const first = fs.existsSync(file) && hasProperties(file) ? ['left-open', 'fixed-seed'] : ['left-open'];
    await report(file, () => new TestProcess(argsOf(file, first), { hasLowPriority: false, mostMs }).end());
  }
}

const SHARED = argsOf('scripts/test/shared-process.ts', ['untracked', 'fixed-seed']);

/** Runs them in one process. After a failure the next file gets a new one. */
async function sharedLane(queue: string[], args: readonly string[], hasLowPriority: boolean): Promise<void> {
  while (queue.length > 0) {
    const shared = new TestProcess(args, { hasLowPriority, mostMs: 2 * mostMs });
    let file: string;
    do {
      file = queue.shift()!;
      await report(file, () => shared.run(compiled(file)));
    } while (queue.length > 0 && !hasFailed(results.get(file)!));
    const last = await shared.end();
    if (last.failure !== null && !hasFailed(results.get(file)!)) results.set(`the process of ${file}`, last);
  }
}

const simulatedLane = (queue: string[]) => sharedLane(queue, [...SIMULATOR_FLAGS, ...SHARED], real.length > 0);

/** Runs files with real servers in two lanes. The first begins with those that share a process, the other with the rest. */
async function sideBySide(list: readonly string[]): Promise<void> {
  const together = list.filter((file) => TOGETHER.test(file));
  const apart = list.filter((file) => !TOGETHER.test(file));
  const args = ['--max-semi-space-size=32', ...SHARED, '--suites'];
  const [shared, own] = [() => sharedLane(together, args, false), () => ownLane(apart)];
  await Promise.all([shared().then(own), own().then(shared)]);
}

/** The programs become one file. */
function joinPrograms(list: readonly string[]): string[] {
  const programs = list.filter((file) => PROGRAMS.test(file));
  if (programs.length === 0) return [...list];
  const all = 'compat-tests/programs/all.test.ts';
  fs.writeFileSync(compiled(all), programs.map((file) => `import '${pathToFileURL(compiled(file))}';\n`).join(''));
  return [all, ...list.filter((file) => !PROGRAMS.test(file))];
}

const inLanes = (lane: (queue: string[]) => Promise<void>, queue: string[]) =>
  Promise.all(Array.from({ length: LANES }, () => lane(queue)));

await compile();
// whole clusters take longest, and begin first
const isCluster = (file: string) => Number(file.startsWith('src/sim/'));
const beside = inLanes(
  simulatedLane,
  simulated.sort((a, b) => isCluster(b) - isCluster(a)),
);
await ownLane(real.filter((file) => ALONE.test(file)));
await sideBySide(joinPrograms(real.filter((file) => !ALONE.test(file))));
await beside;

const failed = [...results].filter(([, result]) => hasFailed(result));
for (const [file, { tests, output, failure }] of failed) {
  const failures = tests.filter((t) => t.outcome === 'failed').map(({ name, why }) => `✖ ${name}\n${why}\n`);
  console.log(stripVTControlCharacters(`\n===== ${file}\n${output}${failures.join('\n')}${failure ?? ''}`));
}
const costly = [...results].filter(([, result]) => result.processorSeconds > COSTLY_SECONDS);
if (costly.length > 0) console.log(`\nmore than ${COSTLY_SECONDS} s of processor time:`);
for (const [file, result] of costly.sort(([, a], [, b]) => b.processorSeconds - a.processorSeconds))
  console.log(`${result.processorSeconds.toFixed(0).padStart(5)} s  ${file}`);
console.log(`\n${processorSeconds().toFixed(0)} s of processor time in ${process.uptime().toFixed(0)} s`);
const all = [...results.values()];
const failures = failed.reduce((sum, [, result]) => sum + Math.max(1, count([result], 'failed')), 0);
console.log(`${count(all, 'passed')} passed, ${failures} failed, ${count(all, 'skipped')} skipped`);
for (const [file] of failed) console.log(`FAIL ${file}`);
process.exitCode = failed.length === 0 ? 0 : 1;
