/**
 * Implements `gramme restore --dir`, which copies the files of one node's backup into an empty data directory.
 *
 * The copy is flagged as restored, so that the server starts with a new actor id. Other nodes may know writes that this
 * node made after the backup, and new writes must not reuse the dots of those writes. The files are moved into place
 * only after they have been verified and flagged.
 */

import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { makePrivateDirectory } from '../../platform/os/backup-permissions.ts';
import { LOSS_FILE } from '../../platform/os/loss-file.ts';
import { syncDirectory } from '../../platform/os/replace-file.ts';
import { systemRandom } from '../../platform/os/system.ts';
import { SqliteEngine } from '../../platform/sqlite/engine.ts';
import { JOURNAL, storeFilesIn } from '../../platform/sqlite/files.ts';
import { syncFile } from '../../platform/sqlite/sync-file.ts';
import type { Log } from '../../ports/log.ts';
import { markName } from '../../store/log/format.ts';
import { verifiedNodeBackups } from './backup-directory.ts';
import { copyWritable, refuseIfInUse } from './salvage.ts';

const CACHE_BYTES = 8 * 1024 * 1024;

export async function restore(backup: string, directory: string): Promise<void> {
  const [there] = storeFilesIn(directory).filter((name) => name !== markName(JOURNAL));
  if (there !== undefined) throw new Error(`${path.join(directory, there)} exists; restore into an empty directory`);
  const [node, ...others] = await verifiedNodeBackups(backup);
  if (others.length > 0)
    throw new Error(
      `${backup} is the backup of ${others.length + 1} nodes: restore it into a running cluster with --port, or name one node's, such as ${node}`,
    );
  await refuseIfInUse(node);
  await makePrivateDirectory(directory);
  const copy = fs.mkdtempSync(path.join(directory, 'restoring-'));
  const remove = () => fs.rmSync(copy, { recursive: true, force: true });
  process.once('exit', remove);
  try {
    for (const name of storeFilesIn(node)) copyWritable(path.join(node, name), path.join(copy, name));
    await checkAndMark(copy).catch((error: Error) => {
      throw new Error(`${node} can't be restored: ${error.message.replace(/ and has been set aside.*/, '')}`);
    });
    const names = storeFilesIn(copy);
    for (const name of names) await syncFile(path.join(copy, name));
    for (const name of names) fs.renameSync(path.join(copy, name), path.join(directory, name));
    // This file describes the data that has just been replaced, and does not apply to the restored files.
    fs.rmSync(path.join(directory, LOSS_FILE), { force: true });
    await syncDirectory(directory);
  } finally {
    remove();
  }
}

async function checkAndMark(directory: string): Promise<void> {
  const damage: string[] = [];
  const log: Log = { debug() {}, info() {}, warn() {}, error: (_, message) => void damage.push(message) };
  await using engine = new SqliteEngine({ directory, log, cacheBytes: CACHE_BYTES });
  await engine.open();
  await engine.readJournal(async () => {});
  const found = damage[0] ?? (await engine.verify());
  if (found !== null) throw new Error(`it is damaged: ${found}`);
  await engine.setMeta('restored', systemRandom.bytes(8));
}

/** Makes signals end the process through its `exit` event, on which the temporary copies of files are removed. */
export function exitAtSignals(): void {
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.once(signal, () => process.exit(128 + os.constants.signals[signal]));
}
