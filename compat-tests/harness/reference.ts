// The Redis whose replies Gramme follows. Only that release will do for a comparison of replies: others print numbers
// and word errors differently. It is looked for on the PATH and in `OTHER_SERVERS`.

import { REDIS_VERSION } from '../../src/base/version.ts';
import { allReleases } from './other-releases.ts';
import { type RedisOptions, type RunningServer, startRedis } from './servers.ts';

/** Such as `8.8`. */
export const REFERENCE_RELEASE = REDIS_VERSION.split('.', 2).join('.');

const found =
  process.env['COMPAT_REFERENCE'] === 'recorded'
    ? undefined
    : allReleases().find(({ name }) => name === `redis ${REFERENCE_RELEASE}`);

/** Why a test that needs the reference is skipped; false if it is installed. */
export const noReference = found === undefined && `no Redis ${REFERENCE_RELEASE} on the PATH or in OTHER_SERVERS`;

export function startReference(options: RedisOptions = {}): Promise<RunningServer> {
  if (noReference) throw new Error(noReference);
  return startRedis(options, found!.program);
}
