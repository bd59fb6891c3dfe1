/**
 * Runs the unit tests in `src` and the black-box tests in `compat-tests`. The exit code is 1 if any test has failed.
 * Under `CI=true`, a test that is skipped for an unexpected reason has failed too (`test/expected-skips.ts`).
 *
 *   npm test                     a test of every feature
 *   npm run test:long            the variants and larger sizes that `npm test` leaves out
 *   npm run test:release         the release tier: bulk seeds, matrices and measurements; --part NAME runs one part
 *   npm run test:search          new seeds, more rounds and larger sizes; TEST_SEED repeats a search
 *   TEST_SEED=7 npm test         other seeds, at the usual sizes
 *   npm run test:quick           the files of `npm test` that take a moment
 *   npm test -- src/store        only files whose path contains one of the words
 *   npm test -- --simulated      only the files in simulated time
 *   npm test -- --name 'a TTL'   only tests whose name contains the text
 *   npm test -- --verbose        every test with its duration, and the files that cost the most processor time
 */
import { randomInt } from 'node:crypto';
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { buildIfOutdated } from './test/built.ts';
import { expectedSkips, thisMachine } from './test/expected-skips.ts';
import { belongsTo, type Effort, type TestFile, testFiles } from './test/files.ts';
import { runFiles } from './test/lanes.ts';
import { Output } from './test/output.ts';
import { releasePartNamed, releasePartOf } from './test/release-parts.ts';

const flag = { type: 'boolean' } as const;
const text = { type: 'string' } as const;

interface Selection {
  quick?: boolean;
  simulated?: boolean;
  part?: string;
}

function selectFiles(effort: Effort, words: readonly string[], { quick, simulated, part }: Selection): TestFile[] {
  if (part !== undefined && effort !== 'release') throw new Error('only npm run test:release has parts');
  const files = testFiles()
    .filter((file) => part === undefined || releasePartOf(file) === releasePartNamed(part))
    .filter(({ path }) => words.length === 0 || words.some((word) => path.includes(word)))
    .filter(({ isolation }) => isolation === 'simulated' || !simulated)
    .filter((file) => belongsTo(effort, file) && (file.isQuick || !quick));
  if (files.length === 0) throw new Error('no test file matches');
  return files;
}

async function main(): Promise<boolean> {
  const { values: flags, positionals: words } = parseArgs({
    options: {
      long: flag,
      release: flag,
      search: flag,
      quick: flag,
      simulated: flag,
      verbose: flag,
      name: text,
      part: text,
    },
    allowPositionals: true,
  });
  const effort: Effort = flags.search ? 'search' : flags.release ? 'release' : flags.long ? 'long' : 'usual';
  process.env['TEST_EFFORT'] = effort;
  if (effort === 'search') console.log(`TEST_SEED=${(process.env['TEST_SEED'] ??= String(randomInt(1000, 2 ** 30)))}`);

  const files = selectFiles(effort, words, flags);
  console.log(`Running ${files.length} test file${files.length === 1 ? '' : 's'} on Node.js ${process.versions.node}`);
  if (files.some(({ isolation }) => isolation !== 'simulated')) buildIfOutdated();
  // Without the cache, every process would strip the types of the same sources again.
  process.env['NODE_COMPILE_CACHE'] ??= resolve('node_modules/.cache/tests');
  const output = new Output(process.stdout, {
    effort,
    total: files.length,
    isVerbose: flags.verbose === true,
    allowedSkips: process.env['CI'] === 'true' ? expectedSkips(thisMachine()) : undefined,
  });
  await runFiles(files, { effort, name: flags.name }, output);
  return output.summarise();
}

try {
  process.exitCode = (await main()) ? 0 : 1;
} catch (error) {
  console.error((error as Error).message);
  process.exit(1);
}
