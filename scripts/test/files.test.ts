// @isolation simulated
/** Every test is in `npm test`, in `npm run test:long` or in the release tier, and only in one of them. */
import assert from 'node:assert/strict';
import { test } from '../../src/sim/effort.ts';
import { belongsTo, type Isolation, readTestFile, type TestFile, testFiles } from './files.ts';

const texts = testFiles().filter(({ path }) => !path.startsWith('scripts/'));

function filesWhere(isWrong: (text: string, isolation: Isolation) => boolean): string[] {
  assert.ok(texts.length > 200);
  return texts.filter(({ text, isolation }) => isWrong(text, isolation)).map(({ path }) => path);
}

/** What a file takes from a module, apart from types. */
function importsFrom(module: string, text: string): string[] {
  const names = new RegExp(`import \\{([^}]*)\\} from '[^']*${module}'`).exec(text)?.[1] ?? '';
  return names.split(/\s*,\s*/).flatMap((name) => /^\s*(\w+)\s*$/.exec(name)?.[1] ?? []);
}

test('a file with long tests takes `test` from effort.ts, or its other tests would run twice', () => {
  const runsTwice = (text: string) =>
    /\b(longTest|releaseTest|scaledTest|tieredTest|laterTest)\b/.test(text) &&
    importsFrom('node:test', text).some((x) => x === 'test' || x === 'it');
  assert.deepEqual(filesWhere(runsTwice), []);
});

test('a file with `cases`, `seeds` or `scaled` has a `scaledTest` or a `longTest`, or the long ones would never run', () => {
  const neverRuns = (text: string) => {
    const names = importsFrom('effort.ts', text);
    return (
      ['cases', 'seeds', 'scaled'].some((name) => names.includes(name)) &&
      !/\b(longTest|scaledTest|tieredTest|laterTest)\b/.test(text)
    );
  };
  assert.deepEqual(filesWhere(neverRuns), []);
});

test('a file with `tiers` or `bulkSeeds` has a `tieredTest`, or the release tier would never run their rest', () => {
  const neverRuns = (text: string) =>
    /\b(tiers|bulkSeeds|releaseCases)\(/.test(text) && !/\b(tieredTest|laterTest)\b/.test(text);
  assert.deepEqual(filesWhere(neverRuns), []);
});

test('a search runs every file that has a seed, also where only a helper of the file states it', () => {
  const searched = new Set(texts.filter((file) => belongsTo('search', file)).map(({ path }) => path));
  const hasSeed = ({ path, text }: TestFile) => path.startsWith('src/sim/scenarios/') || /\(\{\s*seed: \d/.test(text);
  assert.deepEqual(
    texts.filter((file) => hasSeed(file) && !searched.has(file.path)).map(({ path }) => path),
    [],
  );
  assert.ok(!searched.has('src/layers.test.ts'));
});

test('a literal seed goes to `SeededRandom` or through `varied`, or a search would not vary it', () => {
  const staysFixed = (text: string) =>
    /new Prng\(\d|\blet seed = \d+;\n|\bseed: \d+, numRuns|numRuns: [^{}]*\bseed: \d/.test(text);
  assert.deepEqual(filesWhere(staysFixed), []);
});

test('files in simulated time have no suites and no hooks', () => {
  const leavesTraces = (text: string, isolation: Isolation) =>
    isolation === 'simulated' && importsFrom('node:test', text).some((name) => name !== 'test');
  assert.deepEqual(filesWhere(leavesTraces), []);
});

test('a file that declares no isolation is refused', () => {
  assert.throws(() => readTestFile('scripts/test.ts'), /scripts\/test.ts must begin with "\/\/ @isolation"/);
  assert.equal(readTestFile('scripts/test/files.test.ts').isolation, 'simulated');
});
