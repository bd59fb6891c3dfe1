/**
 * Watches the snapshot and the append-only files that Redis has left in the data directory. Gramme never updates these
 * *leftovers*, so a backup job that still copies them would save old data for ever. The commands that such a job sends
 * therefore fail until the operator has moved the files away (`commands/admin/admin`).
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { MANIFEST } from './cli/redis-files/manifest.ts';
import type { Config, Leftover } from './config/config.ts';
import { replaceFile } from './platform/os/replace-file.ts';

/** The file that lists what a takeover has found, because a later configuration may no longer give those names. */
const RECORD = 'taken-over';
const NAMING_DIRECTIVES = ['dbfilename', 'appendfilename', 'appenddirname'];

/** Records the paths that a takeover has found, as far as they are in the data directory. */
export async function recordLeftovers(directory: string, files: readonly string[]): Promise<void> {
  const names = files
    .map((file) => path.relative(directory, file).split(path.sep))
    // A manifest stands for its whole folder.
    .map((parts) => (parts.length > 1 && parts.at(-1)!.endsWith(MANIFEST) ? parts.slice(0, -1) : parts))
    .filter(([first]) => first !== '..');
  await replaceFile(path.join(directory, RECORD), names.map((parts) => `${parts.join(path.sep)}\n`).join(''));
}

/** Returns a file, or a folder that has any. Returns nothing if there is none, or if the server may not look at it. */
function leftoverAt(directory: string, name: string): Leftover[] {
  const file = path.resolve(directory, name);
  try {
    const stat = fs.statSync(file);
    return stat.isDirectory() && fs.readdirSync(file).length === 0 ? [] : [{ name, changedMs: stat.mtimeMs }];
  } catch {
    return [];
  }
}

/**
 * Returns a function that lists the leftovers which are there at the moment. It looks only for the files that were taken
 * over or are there now, so `INFO` never waits for the disk in a directory that Redis has not used.
 */
export function watchLeftovers(directory: string, config: Config): () => Leftover[] {
  const record = path.join(directory, RECORD);
  const recorded = fs.existsSync(record) ? fs.readFileSync(record, 'utf8').split('\n') : [];
  const configured = NAMING_DIRECTIVES.map((directive) => config.get(directive));
  const found = configured.filter((name) => leftoverAt(directory, name).length > 0);
  const names = [...new Set([...found, ...recorded])].filter((name) => name !== '');
  return () => names.flatMap((name) => leftoverAt(directory, name));
}
