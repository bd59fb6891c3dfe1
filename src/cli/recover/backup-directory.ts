/**
 * Defines the contents of a backup directory, and verifies that a backup is complete (docs/BACKUP.md).
 *
 * A node's backup holds the files of a data directory and their checksums. A cluster's backup holds one node backup for
 * each member, and a list of these backups, which is written last.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { z } from 'zod';
import { CHECKSUMS, checksumOf, checksumsIn } from '../../platform/os/backup-checksums.ts';
import { expectReadable } from '../../platform/os/backup-permissions.ts';
import { readLosses } from '../../platform/os/loss-file.ts';
import { DATA, hasLog, JOURNAL, NODE, OLD_JOURNAL, storeFilesIn } from '../../platform/sqlite/files.ts';
import { markName } from '../../store/log/format.ts';

export const CLUSTER_LIST = 'gramme-cluster.json';
export const LIST_FORMAT = 1;
export const NODE_ID = /^[0-9a-f]{40}$/;

const ClusterList = z.object({
  format: z.literal(LIST_FORMAT),
  began: z.string(),
  /** Each `checksum` covers the file with the checksums of that node's backup. */
  nodes: z.array(z.object({ id: z.string().regex(NODE_ID), address: z.string(), checksum: z.string() })).min(1),
});
export type ClusterList = z.infer<typeof ClusterList>;

function readClusterList(file: string): ClusterList {
  const text = fs.readFileSync(file, 'utf8');
  try {
    return ClusterList.parse(JSON.parse(text));
  } catch {
    throw new Error(`${file} is damaged, or was written by a newer version`);
  }
}

/** Returns the node backups that a backup directory holds. Throws unless all of them are complete and intact. */
export async function verifiedNodeBackups(directory: string): Promise<string[]> {
  expectReadable(directory);
  if (!fs.existsSync(directory)) throw new Error(`${directory} does not exist`);
  const clusterList = path.join(directory, CLUSTER_LIST);
  if (!fs.existsSync(clusterList)) {
    await checkNode(directory);
    return [directory];
  }
  const found: string[] = [];
  for (const { id, checksum } of readClusterList(clusterList).nodes) {
    const node = path.join(directory, id);
    expectReadable(node);
    const checksums = path.join(node, CHECKSUMS);
    if (!fs.existsSync(checksums)) throw new Error(`${directory} is incomplete: ${checksums} is missing`);
    if ((await checksumOf(checksums)) !== checksum)
      throw new Error(`${checksums} is damaged, or belongs to another backup`);
    await checkNode(node);
    found.push(node);
  }
  return found;
}

async function checkNode(node: string): Promise<void> {
  const fileOf = (name: string) => path.join(node, name);
  const [loss] = await readLosses(node);
  if (loss !== undefined) throw new Error(`${node} has lost data ('gramme recover' reads the rest): ${loss}`);
  const hasChecksums = fs.existsSync(fileOf(CHECKSUMS));
  if (!hasChecksums && !fs.existsSync(fileOf(DATA)) && fs.readdirSync(node).some((name) => NODE_ID.test(name)))
    throw new Error(`${node} is a cluster's backup that was not finished: it has no ${CLUSTER_LIST}`);
  const checksums = hasChecksums ? checksumsIn(fs.readFileSync(fileOf(CHECKSUMS), 'latin1')) : new Map();
  if (checksums === null) throw new Error(`${node} is a backup that was not finished, or its ${CHECKSUMS} is damaged`);
  const lacks = (name: string) => new Error(`${node} is not a backup, or not a whole one: it has no ${name}`);
  const isOld = fs.existsSync(fileOf(OLD_JOURNAL)) || checksums.has(OLD_JOURNAL);
  for (const name of [DATA, isOld ? OLD_JOURNAL : markName(JOURNAL), NODE, ...checksums.keys()]) {
    if (!fs.existsSync(fileOf(name))) throw lacks(name);
    // SQLite would accept an empty file as an empty database. Only a log without records is empty.
    if (fs.statSync(fileOf(name)).size === 0 && !name.endsWith('.log'))
      throw new Error(`${fileOf(name)} is damaged: it is empty`);
  }
  if (!isOld && !hasLog(node, JOURNAL)) throw lacks(JOURNAL);
  if (!hasChecksums) return;
  for (const name of storeFilesIn(node))
    if (checksums.get(name) !== (await checksumOf(fileOf(name))))
      throw new Error(`${fileOf(name)} is damaged: it is not what the backup wrote`);
}
