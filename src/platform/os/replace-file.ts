/**
 * Replaces a file, such as the configuration, atomically. The new file is written beside the old one and then renamed,
 * so that a crash never leaves half a file.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { PRIVATE_FILE_MODE } from './backup-permissions.ts';

let written = 0;

/** Resolves when the new file is safe from a power cut. It keeps the old file's permissions, or else gets `mode`. */
export async function replaceFile(
  file: string,
  text: string,
  encoding: BufferEncoding = 'utf8',
  mode = PRIVATE_FILE_MODE,
): Promise<void> {
  const beside = `${file}.${process.pid}.${written++}.tmp`;
  const old = await fs.promises.stat(file).catch(() => null);
  try {
    await fs.promises.writeFile(beside, text, { encoding, flush: true, mode: old?.mode ?? mode });
    await fs.promises.rename(beside, file);
  } catch (error) {
    await fs.promises.rm(beside, { force: true }).catch(() => {});
    throw error;
  }
  await syncDirectory(path.dirname(file));
}

/** The errors with which file systems, such as shared folders, say that they have no fsync for a directory. */
const WITHOUT_FSYNC = ['EINVAL', 'EBADF', 'ENOTSUP', 'EOPNOTSUPP', 'ENOSYS'];

/** Makes changes to a directory's list of files safe from a power cut, where the file system can do that. */
export async function syncDirectory(directory: string): Promise<void> {
  await using handle = await fs.promises.open(directory);
  try {
    await handle.sync();
  } catch (error) {
    if (!WITHOUT_FSYNC.includes((error as NodeJS.ErrnoException).code ?? '')) throw error;
  }
}
