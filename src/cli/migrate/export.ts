/**
 * `gramme export`: writes the keys of a server or a cluster to a snapshot that Redis and Valkey load at their start.
 */

import { RDB_VERSION } from '../../rdb/encoding.ts';
import { OF_MODULE } from '../../rdb/modules.ts';
import { hasFieldDeadlines, kindOf } from '../../rdb/values.ts';
import { addressOfTarget, connectTo, infoFields, print, printProgress, type Target } from '../client/node-options.ts';
import { indexTitle } from '../copy/index-writer.ts';
import { withoutTrailer } from '../copy/key-parts.ts';
import { askForAllKeys, KeyReader } from '../copy/key-reader.ts';
import { type Allowable, Omissions } from '../redis-files/omissions.ts';
import {
  fitToFormat,
  formatNamed,
  NO_PRODUCERS,
  repackValue,
  whyUnfit,
  withoutProducers,
} from '../redis-files/rdb-formats.ts';
import { SnapshotFile } from '../redis-files/rdb-writer.ts';
import { whyPartial } from './gramme-nodes.ts';

const ONLY_FOR_IMPORT = 'the file has its definition, but only gramme import reads that';

export interface ExportOptions extends Target {
  /** The release that will read the snapshot. */
  for?: string;
  allowMissing?: Allowable[];
}

export async function exportTo(path: string, options: ExportOptions): Promise<void> {
  const format = options.for === undefined ? null : formatNamed(options.for);
  const node = await connectTo(options, undefined, true);
  const began = performance.now();
  let keys = 0;
  let indexes = 0;
  let timed = 0;
  let padded = 0;
  let idempotent = 0;
  let ofModules = 0;
  const omissions = new Omissions(printProgress);
  omissions.allowed = options.allowMissing ?? [];
  let isPart = false;
  let whyUnsure: string | null = null;
  try {
    const { cluster_enabled } = infoFields(String(await node.call('INFO', 'cluster')));
    if (cluster_enabled === '1' && !(await askForAllKeys(node))) isPart = true;
    const reader = new KeyReader(node);
    const file = await SnapshotFile.open(path, format?.version ?? RDB_VERSION);
    try {
      for await (const read of reader.readAll(omissions.noteUnlistedLibraries)) {
        if ('code' in read) {
          file.library(read.code);
          continue;
        }
        if ('whyUnlisted' in read) {
          omissions.noteUnlistedIndexes(read.whyUnlisted);
          continue;
        }
        if ('indexes' in read) {
          file.indexes(read.indexes);
          indexes = read.indexes.length;
          for (const index of read.unread) omissions.noteIndex(indexTitle(index), index.why);
          if (format !== null)
            for (const index of read.indexes) omissions.noteIndex(indexTitle(index), ONLY_FOR_IMPORT);
          continue;
        }
        const unfit = read.why ?? (format === null ? null : whyUnfit(read, format));
        if (unfit !== null) {
          omissions.noteKey(read.db, read.key, unfit);
          continue;
        }
        const whole = withoutTrailer(read);
        // A stream is written in the latest format only if it has idempotent producers, which need that format.
        const plain = withoutProducers(whole);
        const hasProducers = plain.whyNoProducers === NO_PRODUCERS;
        const part = hasProducers ? whole : plain;
        if (hasProducers) idempotent++;
        if (part.value?.[0] === OF_MODULE) ofModules++;
        if (part.value !== null && hasFieldDeadlines(kindOf(part.value[0], part.version))) timed++;
        const value = format === null && part.value !== null ? repackValue(part.value, true) : null;
        if (value !== null) padded++;
        const fits = format === null ? { ...part, value: value ?? part.value } : fitToFormat(part, format);
        omissions.noteCopy(fits);
        await file.key(fits);
        keys++;
      }
      await reader.reportSiblings(omissions);
      whyUnsure = await whyPartial(node, addressOfTarget(options));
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
  if (idempotent > 0 && format === null)
    printProgress(
      `${idempotent} streams have idempotent producers, which only Redis 8.8 can read: for others use --for`,
    );
  if (ofModules > 0)
    printProgress(`${ofModules} keys need modules, such as JSON and Bloom: a server without them refuses the file`);
  if (padded > 0)
    printProgress(`${padded} keys have values that crash Redis 8.8 and Valkey 9.1 in this form: for these use --for`);
  if (indexes > 0)
    printProgress(
      `Redis and Valkey load the file without its ${indexes} search indexes. To create them there, keep a copy of the file, and run gramme import --keep with it before programs use that server`,
    );
  print(options, {
    keys,
    ...(indexes > 0 ? { indexes } : {}),
    ...omissions.counts(),
    seconds: ((performance.now() - began) / 1000).toFixed(1),
  });
  if (isPart)
    throw new Error(
      'this node of a cluster lists only its part of the keys, and refuses DYNAMO ALLKEYS: the others are left out',
    );
  if (whyUnsure !== null) throw new Error(`the file is written, but may lack writes: ${whyUnsure}`);
  if (omissions.failed > 0)
    throw new Error(
      `the file is written, but ${Omissions.adviceOn([omissions]) ?? 'some groups will get entries again'}`,
    );
}
