/**
 * `gramme export`: writes the keys of a server or a cluster to a snapshot that Redis and Valkey load at their start.
 */
import { RDB_VERSION } from '../../rdb/encoding.ts';
import { hasFieldDeadlines, kindOf } from '../../rdb/values.ts';
import { connectTo, infoFields, print, printProgress, type Target } from '../client/node-options.ts';
import { fitToFormat, formatNamed, repackValue, withoutProducers } from '../redis-files/rdb-formats.ts';
import { SnapshotFile } from '../redis-files/rdb-writer.ts';
import { askForAllKeys, KeyReader } from './key-reader.ts';

export interface ExportOptions extends Target {
  /** The release that will read the snapshot. */
  for?: string;
}

export async function exportTo(path: string, options: ExportOptions): Promise<void> {
  const format = options.for === undefined ? null : formatNamed(options.for);
  const node = await connectTo(options, undefined, true);
  const began = performance.now();
  let keys = 0;
  let timed = 0;
  let padded = 0;
  let idempotent = 0;
  let isPart = false;
  try {
    const { cluster_enabled } = infoFields(String(await node.call('INFO', 'cluster')));
    if (cluster_enabled === '1' && !(await askForAllKeys(node))) isPart = true;
    const file = await SnapshotFile.open(path, format?.version ?? RDB_VERSION);
    try {
      for await (const read of new KeyReader(node).readAll()) {
        if ('code' in read) {
          file.library(read.code);
          continue;
        }
        const part = withoutProducers(read);
        if (part !== read) idempotent++;
        if (part.value !== null && hasFieldDeadlines(kindOf(part.value[0], part.version))) timed++;
        const value = format === null && part.value !== null ? repackValue(part.value, true) : null;
        if (value !== null) padded++;
        await file.key(format === null ? { ...part, value: value ?? part.value } : fitToFormat(part, format).key);
        keys++;
      }
      await file.finish();
    } catch (error) {
      await file.drop();
      throw error;
    }
  } finally {
    node.close();
  }
  if (timed > 0 && format === null)
    printProgress(
      `${timed} hashes have fields with TTLs, which only Redis 7.4 and later can read: for others use --for 7.0`,
    );
  if (padded > 0)
    printProgress(`${padded} keys have values that crash Redis 8.8 and Valkey 9.1 in this form: for these use --for`);
  const lost = format !== null && format.timed === null && timed > 0;
  print(options, {
    keys,
    ...(lost ? { 'hashes without the deadlines of their fields': timed } : {}),
    ...(idempotent > 0 ? { 'streams without their idempotent producers': idempotent } : {}),
    seconds: ((performance.now() - began) / 1000).toFixed(1),
  });
  if (isPart)
    throw new Error(
      'this node of a cluster lists only its part of the keys, and refuses DYNAMO ALLKEYS: the others are left out',
    );
}
