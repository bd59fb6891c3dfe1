/**
 * Programs that some tests need. A test without its program is skipped, and the summary of the run names the program.
 */
import { accessSync, constants } from 'node:fs';
import { delimiter, join } from 'node:path';

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

/** The path of a program on the PATH, or null. */
export function findProgram(name: string): string | null {
  const directories = (process.env['PATH'] ?? '').split(delimiter);
  return directories.map((directory) => join(directory, name)).find(isExecutable) ?? null;
}

/**
 * Returns the value of a test's `skip` option: false if the test can run, and otherwise what it needs.
 *
 *     test('...', { skip: needs('chromium') }, ...)
 *     test('...', { skip: needs('the Python package celery', canImport('celery')) }, ...)
 */
export function needs(what: string, isThere = findProgram(what) !== null): string | false {
  return isThere ? false : `needs ${what}`;
}
