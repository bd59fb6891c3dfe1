/** Fsyncs a file that the caller does not have open. */
import * as fs from 'node:fs';

export async function syncFile(file: string): Promise<void> {
  const handle = await fs.promises.open(file, 'r+');
  await handle.sync().finally(() => handle.close());
}
