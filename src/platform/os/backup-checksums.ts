/**
 * Reads and writes a backup's checksum file, which lists the SHA-256 of each file in the format of `sha256sum`.
 *
 * The file is created empty when a backup begins, and is filled last. So an empty file marks an interrupted backup.
 * Backups of 0.3.0 and older have no such file.
 */
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';

export const CHECKSUMS = 'gramme-backup.sha256';

const READ_BYTES = 1024 * 1024;
/** Matches only the file names of a data directory, so that a crafted name can't point outside of the backup. */
const LINE = /^([0-9a-f]{64}) {2}((?:data|node|journal)\.db|journal(?:\.db-\d+|-\d+-[0-9a-f]{16}\.log|\.mark))$/;

export async function checksumOf(file: string): Promise<string> {
  const hash = createHash('sha256');
  for await (const chunk of fs.createReadStream(file, { highWaterMark: READ_BYTES })) hash.update(chunk);
  return hash.digest('hex');
}

export function checksumLine(name: string, checksum: string): string {
  return `${checksum}  ${name}\n`;
}

/** Checksums by the names of their files; null if the text is empty, cut off or no such list. */
export function checksumsIn(text: string): Map<string, string> | null {
  if (!text.endsWith('\n')) return null;
  const checksums = new Map<string, string>();
  for (const line of text.slice(0, -1).split('\n')) {
    const found = LINE.exec(line);
    if (found === null) return null;
    checksums.set(found[2], found[1]);
  }
  return checksums;
}
