/** Finds the files of the journal in a data directory, whose names have a random part. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { logFiles, recordFiles } from '../../src/store/log/format.ts';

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
