/**
 * Makes a process load ioredis from the project that `TEST_IOREDIS` names, by `require` and by `import`. The harness
 * keeps the locked version, so that tests get the same replies from their nodes under every version.
 *
 * `testEnvironment` preloads this file through `NODE_OPTIONS`, which child processes inherit.
 */
const { createRequire, registerHooks } = require('node:module');
const path = require('node:path');
const { pathToFileURL } = require('node:url');

const modules = path.resolve(process.env.TEST_IOREDIS, 'node_modules');
// Node.js would otherwise search the folders above, and might find the locked version there.
require('node:fs').accessSync(path.join(modules, 'ioredis'));
const other = createRequire(modules);

registerHooks({
  resolve(name, context, next) {
    const isReplaced = /^ioredis(\/|$)/.test(name) && !context.parentURL?.includes('/compat-tests/harness/');
    if (!isReplaced) return next(name, context);
    return { url: pathToFileURL(other.resolve(path.join(modules, name))).href, shortCircuit: true };
  },
});
