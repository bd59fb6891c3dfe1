/**
 * The skips that CI accepts. Under `CI=true` every other skip fails the run, because `.ci/run` installs what the tests
 * need, and a test that is skipped there never runs anywhere. Each entry names something that a script can't install.
 */
import { spawnSync } from 'node:child_process';
import { findProgram } from '../../compat-tests/harness/programs.ts';
import { REDIS_VERSION } from '../../src/base/version.ts';

/** What a machine offers, as far as that decides which skips are expected. */
export interface Machine {
  hasMicromamba: boolean;
  isShallowClone: boolean;
}

/** Only the machine's owner can grant these privileges. */
const WITHOUT_PRIVILEGES = [
  'needs root on Linux, for namespaces',
  'needs setpriv and unshare, of util-linux, on a machine that allows namespaces',
  'needs the right to mount a tmpfs',
  'needs a limit of 700 open files',
];

/** `.ci/run` takes these programs from conda-forge, because Debian lacks them or has other versions. */
const WITHOUT_MICROMAMBA = [
  'needs Redis 8 or Valkey in OTHER_SERVERS',
  `needs redis-server ${REDIS_VERSION.split('.', 2).join('.')}, on the PATH or in OTHER_SERVERS`,
  'needs docker-compose',
  'needs kube-apiserver',
  'needs helm',
  'needs actionlint',
  'needs the Python package huey',
];

/** Neither Debian nor conda-forge has this package. */
const UNPACKAGED = ['needs the Python package dramatiq'];

/** The test of the rolling upgrade builds the last release from its commit, which a shallow clone lacks. */
const WITHOUT_HISTORY = ['needs git, and a clone with the history of the last release'];

export function thisMachine(): Machine {
  const { stdout } = spawnSync('git', ['rev-parse', '--is-shallow-repository'], { encoding: 'utf8' });
  return { hasMicromamba: findProgram('micromamba') !== null, isShallowClone: stdout?.trim() === 'true' };
}

/** Returns the reasons for which a test may be skipped in CI on this machine. */
export function expectedSkips({ hasMicromamba, isShallowClone }: Machine): string[] {
  return [
    ...WITHOUT_PRIVILEGES,
    ...UNPACKAGED,
    ...(hasMicromamba ? [] : WITHOUT_MICROMAMBA),
    ...(isShallowClone ? WITHOUT_HISTORY : []),
  ];
}
