/**
 * Makes a process load ioredis from the project that `TEST_IOREDIS` names, by `require` and by `import`. The harness
 * keeps the locked version, so that tests get the same replies from their nodes under every version.
 *
 * `testEnvironment` preloads this file through `NODE_OPTIONS`, which child processes inherit. The file is JavaScript,
 * because those processes can't load TypeScript.
 */
const Module = require('node:module');
const path = require('node:path');
const { pathToFileURL } = require('node:url');
const { isMainThread } = require('node:worker_threads');

const modules = path.resolve(process.env.TEST_IOREDIS, 'node_modules');
// Node.js would otherwise search the folders above, and might find the locked version there.
require('node:fs').accessSync(path.join(modules, 'ioredis'));

const isReplaced = (name, importer) => /^ioredis(\/|$)/.test(name) && !importer?.includes('/compat-tests/harness/');

const resolveFilename = Module._resolveFilename;
Module._resolveFilename = function (name, parent, ...rest) {
  return resolveFilename.call(
    this,
    isReplaced(name, parent?.filename) ? path.join(modules, name) : name,
    parent,
    ...rest,
  );
};

/** The hook for `import`. Node.js loads this file once more, in a thread of its own, to call it. */
exports.resolve = (name, context, next) =>
  next(name, isReplaced(name, context.parentURL) ? { ...context, parentURL: pathToFileURL(modules).href } : context);

if (isMainThread) Module.register(pathToFileURL(__filename));
