/** The environment of tests, which may ask for another version of ioredis. */
import { join, resolve } from 'node:path';
import { ROOT } from './project.ts';

/**
 * Returns the environment of a process that runs test files.
 * @param ioredis a project whose ioredis replaces the locked one, in that process and in its children
 */
export function testEnvironment(ioredis = process.env['TEST_IOREDIS']): NodeJS.ProcessEnv {
  const { env } = process;
  if (!ioredis) return env;
  const preload = `--require ${JSON.stringify(join(ROOT, 'scripts', 'test', 'other-ioredis.cjs'))}`;
  return { ...env, TEST_IOREDIS: resolve(ioredis), NODE_OPTIONS: `${env['NODE_OPTIONS'] ?? ''} ${preload}` };
}
