/**
 * `maxclients` never promises more than the limit on open files allows, with Redis's log texts: clients that take the
 * last files would leave none for the data.
 */

import type { Config } from '../config/config.ts';
import type { Log } from '../ports/log.ts';
import { hasPeers } from './node.ts';

/**
 * Files that are not clients' connections: some 35 when idle, and those of backups, long writes and the metrics port.
 */
const OWN_FILES = 96;
/** Connections with other nodes, including unproven ones. If there are few files, at most a quarter of them. */
const BUS_FILES = 320;

/**
 * Lowers `maxclients` if necessary, and refuses a `CONFIG SET` that asks for too many.
 * @param files how many may be open at once. Returns the reason if the server can't start, otherwise null.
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
