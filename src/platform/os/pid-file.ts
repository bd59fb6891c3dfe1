/** The directive `pidfile`: a file with the process id. */
import * as fs from 'node:fs';
import type { Log } from '../../ports/log.ts';

/** Writes the file, and returns a function that removes it. As in Redis, a server also runs when this fails. */
export function writePidFile(file: string, log: Log): () => void {
  try {
    fs.writeFileSync(file, `${process.pid}\n`);
  } catch (error) {
    log.warn({ error: (error as Error).message }, 'Failed to write PID file');
    return () => {};
  }
  return () => {
    try {
      fs.unlinkSync(file);
    } catch (error) {
      log.warn({ error: (error as Error).message }, 'the pidfile could not be removed');
    }
  };
}
