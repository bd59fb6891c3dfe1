/** Temporary directories. Each is removed at the latest when the process exits. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { atEnd, type Scope } from './scope.ts';

const directories = new Set<string>();

export function freshDirectory(prefix = 'gramme-test-'): string {
  const directory = mkdtempSync(join(tmpdir(), prefix));
  directories.add(directory);
  return directory;
}

export function removeDirectory(directory: string): void {
  directories.delete(directory);
  // A process that has just been killed may still add a file.
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
}

/** Makes a directory that is removed when the scope ends, after the servers that are started later. */
export function temporaryDirectory(scope: Scope): string {
  const directory = freshDirectory();
  atEnd(scope, () => removeDirectory(directory));
  return directory;
}

process.once('exit', () => {
  for (const directory of directories) removeDirectory(directory);
});
