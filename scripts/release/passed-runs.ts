/**
 * Reads which runs of `.ci/run` have passed on a commit. That script records each as an empty file in git's own
 * directory, `passed-runs/COMMIT/RUN`, if the tree was clean and no program was missing.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { RELEASE_PARTS } from '../test/release-parts.ts';

/** The name of each record, and the command that makes it. */
const RUNS = [['ci', '.ci/run'], ...RELEASE_PARTS.map((part) => [part, `.ci/run --release ${part}`])];

/** Returns the commands that must still pass on the commit before it may be released. */
export function missingRuns(gitDirectory: string, commit: string): string[] {
  const hasPassed = (run: string) => fs.existsSync(path.join(gitDirectory, 'passed-runs', commit, run));
  return RUNS.filter(([run]) => !hasPassed(run)).map(([, command]) => command);
}
