/**
 * The environment of tests. With `NODE_EXTRA_CA_CERTS`, which machines behind a proxy often set, Node.js 20 parses all
 * root certificates at every start. That makes an empty program three times as slow, and the tests start many. So the
 * runner hands the variable on under another name, and only the programs that reach npm's registry get it back.
 */
const EXTRA = 'NODE_EXTRA_CA_CERTS';
const SET_ASIDE = 'TEST_EXTRA_CA_CERTS';

function renamed(from: string, to: string): NodeJS.ProcessEnv {
  const { [from]: value, ...others } = process.env;
  return value === undefined ? others : { ...others, [to]: value };
}

/** The environment of a process that runs test files. */
export const testEnvironment = () => renamed(EXTRA, SET_ASIDE);

/** The environment of a program that installs packages. */
export const registryEnvironment = () => renamed(SET_ASIDE, EXTRA);
