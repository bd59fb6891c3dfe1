/**
 * Reads and writes the file `data-lost`, which records what a data directory has lost, with one line for each finding
 * (docs/TROUBLE.md#lost-data).
 *
 * A finding is written before the damaged file is moved or replaced. So no later start can mistake the remaining data
 * for complete.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { replaceFile, syncDirectory } from './replace-file.ts';

export const LOSS_FILE = 'data-lost';
/** The most findings that the file keeps. Later ones are dropped. */
const MAX_FINDINGS = 16;
const NO_REASON = `${LOSS_FILE} is there, and does not say why`;

/** For `catch`: null if the file is not there. Any other error says nothing about the file, and is thrown. */
export function nullIfMissing(error: NodeJS.ErrnoException): null {
  if (error.code === 'ENOENT') return null;
  throw error;
}

/** Returns the recorded findings. The list is empty if nothing is lost. */
export async function readLosses(directory: string): Promise<string[]> {
  const text = await fs.promises.readFile(path.join(directory, LOSS_FILE), 'latin1').catch(nullIfMissing);
  if (text === null) return [];
  const lines = text.split('\n').filter((line) => line !== '');
  return lines.length === 0 ? [NO_REASON] : lines.slice(0, MAX_FINDINGS).map(printable);
}

/** Resolves with all findings when they are on disk. */
export async function addLoss(directory: string, finding: string): Promise<string[]> {
  const all = [...new Set([...(await readLosses(directory)), printable(finding)])].slice(0, MAX_FINDINGS);
  await replaceFile(path.join(directory, LOSS_FILE), `${all.join('\n')}\n`);
  return all;
}

export async function clearLosses(directory: string): Promise<void> {
  await fs.promises.rm(path.join(directory, LOSS_FILE), { force: true });
  await syncDirectory(directory);
}

/** Reduces a finding to a short line of printable ASCII, because it becomes part of replies and of `INFO`. */
const printable = (line: string) => line.replace(/[^ -~]+/g, ' ').slice(0, 300);
