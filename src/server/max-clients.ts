/**
 * Keeps `maxclients` within the process's limit on open files, and logs the same texts as Redis when it lowers the
 * value. Otherwise client connections could use up the file descriptors that the data files need.
 */

import { hasPeers } from '../config/cluster-directives.ts';
import type { Config } from '../config/config.ts';
import type { Log } from '../ports/log.ts';

/**
 * File descriptors reserved for uses other than client connections. An idle server needs about 35, and the rest is for
 * backups, large writes and the metrics port.
 */
const OWN_FILES = 96;
/**
 * File descriptors reserved for connections with other nodes, including those that have not authenticated yet. The
 * reserve never exceeds a quarter of the process's limit.
 */
const BUS_FILES = 320;

/**
 * Lowers `maxclients` if necessary, and makes `CONFIG SET` refuse a value that is too high.
 * @param files The process's limit on open files.
 * @returns An error message if the limit is too low for the server to start, otherwise null.
 */
export function fitMaxClients(config: Config, files: number, log: Log): string | null {
  const own = OWN_FILES + (hasPeers(config) ? Math.min(BUS_FILES, Math.floor(files / 4)) : 0);
  const most = files - own;
  const asked = config.num('maxclients');
  if (most < 1)
    return `Your current 'ulimit -n' of ${files} is not enough for the server to start. Please increase your open file limit to at least ${asked + own}. Exiting.`;
  if (asked > most) {
    log.warn({}, `You requested maxclients of ${asked} requiring at least ${asked + own} max file descriptors.`);
    config.set([['maxclients', String(most)]]);
    log.warn(
      {},
      `Current maximum open files is ${files}. maxclients has been reduced to ${most} to compensate for low ulimit. If you need higher maxclients increase 'ulimit -n'.`,
    );
  }
  config.onChange('maxclients', () =>
    config.num('maxclients') > most
      ? `The operating system is not able to handle the specified number of clients, try with ${most}`
      : null,
  );
  return null;
}
