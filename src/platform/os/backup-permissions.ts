/** Keeps data, backups and logs from other users, because they hold keys, hashes of passwords and the key of contexts. */
import * as fs from 'node:fs';
import * as path from 'node:path';

/** The mode of a file that only its owner may read and write. */
export const PRIVATE_FILE_MODE = 0o600;

/**
 * Creates a directory that only its owner may enter. Missing parents get the usual mode. A directory that exists keeps
 * its mode, because it may be the top of a volume, or belong to another user.
 */
export async function makePrivateDirectory(directory: string): Promise<void> {
  await fs.promises.mkdir(path.dirname(directory), { recursive: true });
  await fs.promises.mkdir(directory, { recursive: true, mode: 0o700 });
}

/** Creates an empty private file, unless the file exists. That one is not opened, since closing it would end its locks. */
export function makePrivateFile(file: string): void {
  if (!fs.existsSync(file)) fs.writeFileSync(file, '', { flag: 'a', mode: PRIVATE_FILE_MODE });
}

/** Throws if the user may not read the directory. Without this check, the files in it would seem to be missing. */
export function expectReadable(directory: string): void {
  try {
    fs.accessSync(directory, fs.constants.R_OK);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EACCES')
      throw new Error(`this user may not read ${directory}: run the tool as its owner or as root, or use chown -R`);
  }
}
