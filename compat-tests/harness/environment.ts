/**
 * The environment of tests. With `NODE_EXTRA_CA_CERTS`, which machines behind a proxy often set, Node.js 20 parses all
 * root certificates at every start. That makes an empty program three times as slow, and the tests start many. So the
 * runner hands the variable on under another name, and only the programs that reach npm's registry get it back.
 */
import { join, resolve } from 'node:path';
import { ROOT } from './project.ts';

const EXTRA = 'NODE_EXTRA_CA_CERTS';
const SET_ASIDE = 'TEST_EXTRA_CA_CERTS';

function renamed(from: string, to: string): NodeJS.ProcessEnv {
  const { [from]: value, ...others } = process.env;
  return value === undefined ? others : { ...others, [to]: value };
}

/**
 * Returns the environment of a process that runs test files.
 * @param ioredis a project whose ioredis replaces the locked one, in that process and in its children
 */
export function testEnvironment(ioredis = process.env['TEST_IOREDIS']): NodeJS.ProcessEnv {
  const env = renamed(EXTRA, SET_ASIDE);
  if (!ioredis) return env;
  const preload = `--require ${JSON.stringify(join(ROOT, 'scripts', 'test', 'other-ioredis.cjs'))}`;
  return { ...env, TEST_IOREDIS: resolve(ioredis), NODE_OPTIONS: `${env['NODE_OPTIONS'] ?? ''} ${preload}` };
}

/** The environment of a program that installs packages. */
export const registryEnvironment = () => renamed(SET_ASIDE, EXTRA);
