/** Node.js runs the tests from their sources, but `bin/gramme-server`, which some of them start, runs `dist`. */
import { execSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';

/** Says whether `dist` is newer than all that it is built from, as it is after `npm install`. */
function isBuilt(): boolean {
  const changedAt = (file: string) => fs.statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const sources = (fs.readdirSync('src', { recursive: true, withFileTypes: true }) as fs.Dirent[])
    .filter((entry) => entry.isFile() && !entry.name.endsWith('.test.ts'))
    .map((entry) => path.join(entry.parentPath, entry.name));
  const inputs = [...sources, 'scripts/build.ts', 'scripts/constant-names.ts', 'tsconfig.json', 'tsconfig.build.json'];
  // The build makes this folder last.
  const builtAt = changedAt('dist/console');
  return inputs.every((file) => changedAt(file) < builtAt);
}

export function buildIfOutdated(): void {
  if (!isBuilt()) execSync('npm run --silent build', { stdio: 'inherit' });
}
