// @isolation shared
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';

/** Returns the first number that the seed 1 gives in a process with this `TEST_SEED`. */
async function firstNumber(testSeed: string | undefined): Promise<number> {
  const module = import.meta.resolve('./random.ts');
  const code = `import('${module}').then(({ SeededRandom }) => console.log(String(new SeededRandom(1).next())))`;
  const args = ['-e', code];
  const { stdout } = await promisify(execFile)(process.execPath, args, {
    env: { ...process.env, TEST_SEED: testSeed },
  });
  return Number(stdout);
}

test('a literal seed gives fixed numbers without TEST_SEED, and others for each value of it', async () => {
  const [fixed, one, again, other] = await Promise.all([undefined, '1000', '1000', '1001'].map(firstNumber));
  assert.equal(fixed, 0.6270739405881613);
  assert.equal(one, again);
  assert.equal(new Set([fixed, one, other]).size, 3);
});
