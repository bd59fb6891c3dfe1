/**
 * Launches a program of this folder. The folder is CommonJS, so that a health check need not start the loader of ES
 * modules. A Node.js that is too old gets a clear message here, before any program fails on a part that it lacks.
 */
const OLDEST = '26.11';
/** The exit code with which Node.js ends an ES module that waits for something that can't happen any more. */
const UNFINISHED = 13;

const rank = (version) => version.split('.', 2).reduce((major, minor) => major * 1000 + Number(minor));
if (rank(process.versions.node) < rank(OLDEST)) {
  console.error(`gramme: this is Node.js ${process.version}; version ${OLDEST} or newer is needed`);
  process.exit(1);
}

/**
 * Replaces the command line that `ps` shows to all users, because its arguments may hold secrets. This happens before
 * the program is loaded, which takes a while.
 */
function hideArguments() {
  const name = require('node:path').basename(process.argv[1]);
  const command = name === 'gramme' && /^[a-z][a-z-]*$/.test(process.argv[2] ?? '') ? ` ${process.argv[2]}` : '';
  process.title = name + command;
}
hideArguments();

/** Calls the `main` of a module, or of a promise of one, with the command line, and sets the exit code to its result. */
module.exports = async function launch(program, ...more) {
  const markUnfinished = () => (process.exitCode = UNFINISHED);
  process.once('beforeExit', markUnfinished);
  const { main } = await program;
  process.exitCode = await main(process.argv.slice(2), ...more);
  process.off('beforeExit', markUnfinished);
};
