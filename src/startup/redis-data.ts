/**
 * Finds the files that Redis or Valkey has left in a directory, and chooses those that a takeover reads
 * (`redis-takeover`). With the same directives, they are the files that Redis would load.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from '../base/errors.ts';
import { isSnapshotLater } from '../cli/redis-files/latest-files.ts';
import { filesIn, MANIFEST, namesIn, type RedisFile } from '../cli/redis-files/manifest.ts';
import type { Config } from '../config/config.ts';

/** One form in which Redis has stored its data. */
export interface RedisData {
  path: string;
  /**
   * - `snapshot` is an RDB file.
   * - `manifest` lists append-only files.
   * - `single` is the only append-only file, as before Redis 7.
   * - `folder` is a folder of append-only files without the manifest that the directives name.
   */
  kind: 'snapshot' | 'manifest' | 'single' | 'folder';
}

/** Returns the snapshot and the append-only data in a directory, as far as they exist, or else the `preload-file`. */
export function redisFilesIn(directory: string, config: Config): RedisData[] {
  const [, format, preloaded] = /^(rdb|aof):(.+)$/is.exec(config.get('preload-file')) ?? [];
  if (preloaded !== undefined) {
    const file = path.resolve(directory, preloaded);
    if (!fs.existsSync(file)) throw new GrammeError('CONFIG', `preload-file: there is no file ${file}`);
    if (format.toLowerCase() === 'rdb') return [{ path: file, kind: 'snapshot' }];
    if (fs.statSync(file).isDirectory()) return [{ path: file, kind: 'folder' }];
    return [{ path: file, kind: file.endsWith(MANIFEST) ? 'manifest' : 'single' }];
  }
  const found = appendOnlyIn(directory, config);
  const snapshot = path.resolve(directory, config.get('dbfilename'));
  if (config.get('dbfilename') !== '' && fs.existsSync(snapshot)) found.push({ path: snapshot, kind: 'snapshot' });
  return found;
}

function appendOnlyIn(directory: string, config: Config): RedisData[] {
  const name = config.get('appendfilename');
  const folder = path.resolve(directory, config.get('appenddirname'));
  const [manifest, single] = [path.resolve(folder, name + MANIFEST), path.resolve(directory, name)];
  // Redis 7 upgrades a single file by writing a manifest for it, and then moving it. A crash may come in between.
  const isHalfUpgraded = () =>
    fs.existsSync(single) && !fs.existsSync(path.resolve(folder, name)) && String(namesIn(manifest)) === name;
  if (fs.existsSync(manifest) && !isHalfUpgraded()) return [{ path: manifest, kind: 'manifest' }];
  if (fs.existsSync(single)) return [{ path: single, kind: 'single' }];
  return fs.existsSync(folder) && fs.readdirSync(folder).length > 0 ? [{ path: folder, kind: 'folder' }] : [];
}

/** Returns the files to read, in order. */
export function filesOfData({ path: file, kind }: RedisData): RedisFile[] {
  return kind === 'manifest' || kind === 'folder' ? filesIn(file) : [{ file, isSnapshot: kind === 'snapshot' }];
}

/**
 * Returns the data that Redis would load, or null if Redis would start empty. A configuration without `appendonly` may
 * not be the one that Redis has run with, so it gets what was written last. Throws if that can't be determined.
 */
export function chooseData(found: readonly RedisData[], config: Config): RedisData | null {
  if (config.get('preload-file') !== '') return found[0];
  const snapshot = found.find(({ kind }) => kind === 'snapshot') ?? null;
  const appendOnly = found.find(({ kind }) => kind !== 'snapshot') ?? null;
  const stated = config.stated('appendonly');
  if (stated === 'no') return snapshot;
  if (stated === 'yes') return appendOnly?.kind === 'folder' ? null : appendOnly;
  if (snapshot === null || appendOnly === null) return snapshot ?? appendOnly;
  const takesSnapshot = isSnapshotLater(snapshot.path, filesOfData(appendOnly));
  if (takesSnapshot === null)
    throw new Error(
      `it is unknown whether the AOF or the snapshot was written last: say --appendonly yes for ${appendOnly.path}, or --appendonly no for ${snapshot.path}`,
    );
  return takesSnapshot ? snapshot : appendOnly;
}
