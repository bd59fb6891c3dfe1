/**
 * Watches the snapshot and the append-only files that Redis has left in the data directory. Gramme never updates these
 * *leftovers*, so a backup job that still copies them would save old data for ever. The commands that such a job sends
 * therefore fail until the operator has moved the files away (`commands/admin/admin`).
 */
import { hash } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from '../base/errors.ts';
import { MANIFEST } from '../cli/redis-files/manifest.ts';
import type { Config, Leftover } from '../config/config.ts';
import { replaceFile } from '../platform/os/replace-file.ts';
import { DATA, JOURNAL, NODE, storeChangedMs } from '../platform/sqlite/files.ts';

/**
 * The file that lists what a takeover has found, because a later configuration may no longer give those names. It is a
 * JSON object with the fingerprint for each name.
 */
const RECORD = 'taken-over';
const NAMING_DIRECTIVES = ['dbfilename', 'appendfilename', 'appenddirname'];
/**
 * The end of a file tells its versions apart, because a snapshot ends with its checksum and an append-only file grows.
 */
const TAIL_BYTES = 4096;

/** Returns the file itself, or the files of a folder. */
function filesAt(directory: string, name: string): string[] {
  const file = path.resolve(directory, name);
  if (!fs.statSync(file).isDirectory()) return [file];
  const entries = fs.readdirSync(file, { withFileTypes: true }).filter((entry) => entry.isFile());
  return entries.map((entry) => path.join(file, entry.name)).sort();
}

/** Returns a text that changes when Redis writes to the file or folder, and stays the same in a copy of it. */
function fingerprintOf(directory: string, name: string): string {
  const ofFile = (file: string) => {
    const { size } = fs.statSync(file);
    const [tail, descriptor] = [Buffer.alloc(TAIL_BYTES), fs.openSync(file, 'r')];
    fs.readSync(descriptor, tail, { position: Math.max(0, size - TAIL_BYTES) });
    fs.closeSync(descriptor);
    return `${size}:${hash('sha256', tail)}`;
  };
  return filesAt(directory, name).map(ofFile).join(' ');
}

function readRecord(directory: string): Record<string, string> {
  const record = path.join(directory, RECORD);
  return fs.existsSync(record) ? JSON.parse(fs.readFileSync(record, 'utf8')) : {};
}

/** Records the paths that a takeover has found, as far as they are in the data directory. */
export async function recordLeftovers(directory: string, files: readonly string[]): Promise<void> {
  const names = files
    .map((file) => path.relative(directory, file).split(path.sep))
    // A manifest stands for its whole folder.
    .map((parts) => (parts.length > 1 && parts.at(-1)!.endsWith(MANIFEST) ? parts.slice(0, -1) : parts))
    .filter(([first]) => first !== '..')
    .map((parts) => parts.join(path.sep));
  const record = Object.fromEntries(names.map((name) => [name, fingerprintOf(directory, name)]));
  await replaceFile(path.join(directory, RECORD), JSON.stringify(record));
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
 * Returns a function that lists the leftovers which are there at the moment. It looks only for the files that were
 * taken over or are there now, so `INFO` never waits for the disk in a directory that Redis has not used.
 */
export function watchLeftovers(directory: string, config: Config): () => Leftover[] {
  const recorded = Object.keys(readRecord(directory));
  const configured = NAMING_DIRECTIVES.map((directive) => config.get(directive));
  const found = configured.filter((name) => leftoverAt(directory, name).length > 0);
  const names = [...new Set([...found, ...recorded])].filter((name) => name !== '');
  return () => names.flatMap((name) => leftoverAt(directory, name));
}

/**
 * Throws if Redis has written to its files since Gramme last ran in this directory, as after a return to Redis.
 * Gramme's own data is then probably the older one, but only the operator knows which is to be served.
 */
export function expectUnchangedLeftovers(directory: string, config: Config): void {
  const [record, ownMs] = [readRecord(directory), storeChangedMs(directory)];
  const hasChanged = (name: string) =>
    filesAt(directory, name).some((file) => fs.statSync(file).mtimeMs > ownMs) &&
    record[name] !== fingerprintOf(directory, name);
  const leftovers = watchLeftovers(directory, config)();
  const changed = leftovers.map(({ name }) => name).filter(hasChanged);
  if (changed.length === 0) return;
  throw new GrammeError(
    'DATA_DIR',
    `Redis has written ${changed.join(' and ')} since Gramme last ran in ${directory}. To serve Gramme's data, move Redis's files away. To take over Redis's data again, move away all files whose names begin with ${NODE}, ${JOURNAL}, ${DATA}`,
  );
}
