/** Temporary directories. Each is removed at the latest when the process exits. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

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

process.once('exit', () => {
  for (const directory of directories) removeDirectory(directory);
});
