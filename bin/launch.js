/**
 * Launches a program of this folder. The folder is CommonJS, so that a health check need not start the loader of ES
 * modules. A Node.js that is too old gets a clear message here, before any program fails on a part that it lacks.
 */
const OLDEST = [20, 17];
/** The exit code with which Node.js ends an ES module that waits for something that can't happen any more. */
const UNFINISHED = 13;

const [major, minor] = process.versions.node.split('.').map(Number);
if (major < OLDEST[0] || (major === OLDEST[0] && minor < OLDEST[1])) {
  console.error(`gramme: this is Node.js ${process.version}; version ${OLDEST.join('.')} or newer is needed`);
  process.exit(1);
}

/** Calls the `main` of a module, or of a promise of one, with the command line, and sets the exit code to its result. */
module.exports = async function launch(program, ...more) {
  const markUnfinished = () => (process.exitCode = UNFINISHED);
  process.once('beforeExit', markUnfinished);
  const { main } = await program;
  process.exitCode = await main(process.argv.slice(2), ...more);
  process.off('beforeExit', markUnfinished);
};
