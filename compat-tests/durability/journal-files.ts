/** Finds the files of the journal in a data directory, whose names have a random part. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { DiskFolder } from '../../src/platform/os/log-folder.ts';
import { logFiles, markName, readMark, readRecords, recordFiles } from '../../src/store/log/format.ts';

/** Returns the paths of all files of the journal, with its mark last. */
export const journalFiles = (directory: string) =>
  logFiles('journal', readdirSync(directory)).map((name) => join(directory, name));

/** Returns the path of the oldest file of records that contains a text. */
export function journalWith(directory: string, text = ''): string {
  const files = recordFiles('journal', readdirSync(directory)).map(({ name }) => join(directory, name));
  const found = files.find((file) => readFileSync(file).includes(text));
  if (found === undefined) throw new Error(`the journal lacks ${text}`);
  return found;
}

/** Resolves when the mark of a log names its last record. A running server moves the mark a few ms after a sync. */
export async function whenMarked(directory: string, log = 'journal'): Promise<void> {
  const folder = new DiskFolder(directory);
  let last = 0;
  for (const { name, tag } of recordFiles(log, await folder.list())) {
    const file = await folder.open(name);
    await readRecords(file, tag, ({ number }) => void (last = number)).finally(() => file.close());
  }
  if (last === 0) return;
  const mark = await folder.open(markName(log));
  while (((await readMark(mark))?.synced ?? 0) < last) await sleep(5);
  await mark.close();
}
