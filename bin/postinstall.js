/**
 * Compiles the package `sqlite3` after an install, if Gramme needs it and it does not load. That package downloads a
 * binary without trying it, and the binary may need a newer glibc than the machine has.
 *
 * This is plain JavaScript, because a clone is built only afterwards. It never fails the install.
 */
const { spawnSync } = require('node:child_process');
const { isBuiltin } = require('node:module');
const path = require('node:path');

/** Returns the folder of `sqlite3`, or null if npm has left that optional package out. */
function findPackage() {
  try {
    return path.dirname(require.resolve('sqlite3/package.json'));
  } catch {
    return null;
  }
}

/** Tries the package in another process, because a binary for another system may crash the process that loads it. */
function loads(folder) {
  return spawnSync(process.execPath, ['-e', 'require(process.argv[1])', folder], { stdio: 'ignore' }).status === 0;
}

const folder = isBuiltin('node:sqlite') ? null : findPackage();
if (folder !== null && !loads(folder)) {
  console.error('gramme: the binary of sqlite3 does not load on this machine. Compiling it takes a few minutes.');
  spawnSync('npm', ['run', 'rebuild', '--prefix', folder], { stdio: 'inherit' });
  if (!loads(folder))
    console.error(
      'gramme: sqlite3 could not be compiled. Use Node.js 22.13 or newer, or install Python, make and a C++ compiler. ' +
        'The server names the command that then compiles sqlite3.',
    );
}
