/**
 * Chooses the data directory of a server whose configuration names none, and checks the one that a service is given.
 * Both keep a server from starting empty while its data lies in another place.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError, tryOr } from '../base/errors.ts';
import { hasPeers } from '../config/cluster-directives.ts';
import type { Config } from '../config/config.ts';
import { LOSS_FILE } from '../platform/os/loss-file.ts';
import { hasStoreFiles, NODE } from '../platform/sqlite/files.ts';
import { redisFilesIn } from './redis-data.ts';

/** Returns true if a server has kept its data here. The loss file is there if damaged files were set aside. */
export function hasOwnData(directory: string): boolean {
  return hasStoreFiles(directory) || fs.existsSync(path.join(directory, LOSS_FILE));
}

/**
 * Returns true if a server without `dir` must use the current directory. Redis keeps its files there, and so did 0.1.0
 * and 0.2.0. Only Gramme's most distinctive files count here, because the directory may belong to another program.
 */
export function isDataInCurrentDirectory(config: Config): boolean {
  if ([NODE, LOSS_FILE].some((name) => fs.existsSync(name))) return true;
  if (hasPeers(config) || config.get('engine') === 'memory' || config.get('preload-file') !== '') return false;
  const usual = config.get('dir');
  return redisFilesIn('.', config).length > 0 && !hasOwnData(usual) && redisFilesIn(usual, config).length === 0;
}

/**
 * Throws if `dir` would make a service start without the data that it has, or lose what it writes.
 * @param defaultDirectory the directory that the service uses without `dir`
 */
export function checkServiceDirectory(config: Config, defaultDirectory: string): void {
  const directory = path.resolve(config.get('dir'));
  if (directory === path.resolve(defaultDirectory)) return;
  if (!tryOr(() => hasOwnData(directory), false) && hasOwnData(defaultDirectory))
    throw new GrammeError(
      'DATA_DIR',
      `dir is ${directory}, which has no data of Gramme, but ${defaultDirectory} has some. Remove dir from the configuration, or move the files from ${defaultDirectory} to ${directory}. To start empty, move them elsewhere`,
    );
  if (config.get('engine') === 'memory') return;
  const mounts = tryOr(() => fs.readFileSync('/proc/self/mountinfo', 'utf8'), '');
  const temporary = temporaryFolders(mounts, process.env).find((folder) => `${directory}/`.startsWith(`${folder}/`));
  if (temporary !== undefined)
    throw new GrammeError(
      'DATA_DIR',
      `dir is ${directory}, but systemd deletes the service's files in ${temporary} whenever it stops. Choose another directory`,
    );
}

/**
 * Returns the folders that systemd empties when this service stops, which are those of `PrivateTmp` and of
 * `RuntimeDirectory`.
 * @param mounts the text of `/proc/self/mountinfo`, whose fourth and fifth fields say what is mounted where
 */
export function temporaryFolders(mounts: string, env: NodeJS.ProcessEnv): string[] {
  const fields = mounts.split('\n').map((line) => line.split(' '));
  const ofPrivateTmp = fields.filter((line) => line[3]?.includes('/systemd-private-')).map((line) => line[4]);
  return ofPrivateTmp.concat(env['RUNTIME_DIRECTORY']?.split(':') ?? []).filter((folder) => folder !== '');
}
