/** Makes a small disk in memory (tmpfs), which needs the right to mount. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { needs } from '../harness/programs.ts';
import { atEnd, type Scope } from '../harness/scope.ts';

const mounted = new Set<string>();

function unmount(directory: string): void {
  spawnSync('umount', ['--lazy', directory]);
  rmdirSync(directory);
  mounted.delete(directory);
}

process.once('exit', () => {
  for (const directory of mounted) unmount(directory);
});

/** Returns null if mounting is not permitted. */
function mount(megabytes: number): string | null {
  const directory = mkdtempSync(join(tmpdir(), 'gramme-disk-'));
  if (spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${megabytes}m`, 'tmpfs', directory]).status === 0) {
    mounted.add(directory);
    return directory;
  }
  rmdirSync(directory);
  return null;
}

const probe = mount(1);
if (probe !== null) unmount(probe);

/** The `skip` option of a test that needs a small disk. */
export const noSmallDisk = needs('the right to mount a tmpfs', probe !== null);

/** Returns the directory of a new disk, which is gone when the scope ends. */
export function smallDisk(scope: Scope, megabytes: number): string {
  const directory = mount(megabytes);
  if (directory === null) throw new Error(`a tmpfs of ${megabytes} MB can't be mounted`);
  atEnd(scope, () => unmount(directory));
  return directory;
}
