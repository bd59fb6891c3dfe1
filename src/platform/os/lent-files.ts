/**
 * Reads the files that the configuration names. In the image, the server's user may be unable to open such a file. The
 * entry point then reads it as root (`private-files.ts`), and *lends* the server a copy through a pipe. The file keeps
 * its owner and its mode, and no copy is ever written to a disk.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';

/** The environment variable that has the number of the pipe's file descriptor. */
const DESCRIPTOR = 'GRAMME_LENT_FILES';

export interface LentFiles {
  /** The content of each file in base64, and its `fingerprintOf`, by its absolute path. */
  files: Record<string, { content: string; fingerprint: string }>;
  /** The files that each pattern of an `include` matches, if the server's user can't list them. */
  patterns: Record<string, string[]>;
}

let lent: LentFiles | null = null;

function lentFiles(): LentFiles {
  if (lent !== null) return lent;
  const descriptor = process.env[DESCRIPTOR];
  if (descriptor === undefined) return (lent = { files: {}, patterns: {} });
  lent = JSON.parse(fs.readFileSync(Number(descriptor), 'utf8')) as LentFiles;
  fs.closeSync(Number(descriptor));
  delete process.env[DESCRIPTOR];
  return lent;
}

/** Returns a text that changes whenever the file is edited or replaced. */
export function fingerprintOf({ ino, size, mtimeMs }: fs.Stats): string {
  return `${ino} ${size} ${mtimeMs}`;
}

const isDenied = (error: unknown) => (error as NodeJS.ErrnoException).code === 'EACCES';

/** Returns false for a file in a directory that this user may not enter, because nothing is known of that file. */
function hasChanged(file: string, fingerprint: string): boolean {
  try {
    return fingerprintOf(fs.statSync(file)) !== fingerprint;
  } catch (error) {
    return !isDenied(error);
  }
}

/** Returns the content of a file, or its lent copy. A copy that is known to be outdated is not used. */
export function readNamedFile(file: string): Buffer {
  const copy = lentFiles().files[path.resolve(file)];
  try {
    return fs.readFileSync(file);
  } catch (error) {
    if (copy === undefined || !isDenied(error) || hasChanged(file, copy.fingerprint)) throw error;
    return Buffer.from(copy.content, 'base64');
  }
}

/** Stops using the copy of a file, for which an outdated copy would be worse than an error. */
export function forgetLentFile(file: string): void {
  delete lentFiles().files[path.resolve(file)];
}

/** Returns the files that the entry point has found for a pattern, or null if this process can list them itself. */
export function lentMatches(pattern: string): string[] | null {
  const { patterns } = lentFiles();
  return Object.hasOwn(patterns, pattern) ? patterns[pattern] : null;
}
