/**
 * Reads and writes `events.log` in the data directory, which stores the node's recent events
 * (`services/stats/history`).
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { HistoryFile } from '../../ports/history-file.ts';
import { PRIVATE_FILE_MODE } from './backup-permissions.ts';

const FILE = 'events.log';
/** The largest file that is read. It is several times the size of a full list of events. */
const MAX_BYTES = 1024 * 1024;

export function historyFile(directory: string): HistoryFile {
  const file = path.join(directory, FILE);
  // The temporary file always has the same name, so that crashes don't leave many of them behind.
  const beside = `${file}.tmp`;
  return {
    async read() {
      const size = (await fs.promises.stat(file).catch(() => null))?.size ?? 0;
      if (size > MAX_BYTES) throw new Error(`${file} has more than ${MAX_BYTES} bytes`);
      return size === 0 ? '' : fs.promises.readFile(file, 'latin1');
    },
    async write(text) {
      await fs.promises.writeFile(beside, text, { encoding: 'latin1', flush: true, mode: PRIVATE_FILE_MODE });
      await fs.promises.rename(beside, file);
    },
  };
}
