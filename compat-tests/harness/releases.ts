/**
 * The real servers that Gramme is compared with: the `redis-server` on the PATH, and those whose paths are in
 * `OTHER_SERVERS`, separated by colons. compat-tests/README.md says how to install them.
 */
import { spawnSync } from 'node:child_process';
import { REDIS_VERSION } from '../../src/base/version.ts';
import { tiers } from '../../src/sim/effort.ts';
import type { ProcessNode } from './node.ts';
import { findProgram, needs } from './programs.ts';
import type { Scope } from './scope.ts';
import { type SingleProcessOptions, startRedis } from './start.ts';

export interface Release {
  /** Such as `redis 8.8` or `valkey 9.1`. */
  name: string;
  program: string;
  isValkey: boolean;
  version: number;
  /** The `skip` option of a test that needs this release. */
  skip: string | false;
}

/** With `COMPAT_REFERENCE=recorded`, tests behave as if no Redis were installed. */
const usesRecordings = process.env['COMPAT_REFERENCE'] === 'recorded';
const hasRedis = !usesRecordings && findProgram('redis-server') !== null;

/** The `skip` option of a test that needs a Redis of any release. */
export const noRedis = needs('redis-server', hasRedis);

function releaseOf(program: string): Release {
  const text = spawnSync(program, ['--version'], { encoding: 'utf8' }).stdout;
  const found = /^(Redis|Valkey) server v=(\d+\.\d+)/.exec(text);
  if (found === null) throw new Error(`${program} is neither Redis nor Valkey`);
  const [, kind, version] = found;
  return {
    name: `${kind.toLowerCase()} ${version}`,
    program,
    isValkey: kind === 'Valkey',
    version: Number(version),
    skip: false,
  };
}

/** Replaces an empty list with one release that is skipped, so that the summary of a run shows its tests. */
function orMissing(releases: Release[], what: string): Release[] {
  const missing = { name: 'Redis', program: '', isValkey: false, version: 0, skip: needs(what, false) };
  return releases.length > 0 ? releases : [missing];
}

const others = (process.env['OTHER_SERVERS'] ?? '').split(':').filter(Boolean).map(releaseOf);

/** The releases in `OTHER_SERVERS`. */
export const OTHER_RELEASES = orMissing(others, 'Redis 8 or Valkey in OTHER_SERVERS');

/** The installed release, and then the others. */
export const ALL_RELEASES = orMissing([...(hasRedis ? [releaseOf('redis-server')] : []), ...others], 'redis-server');

/**
 * Returns the releases for a `tieredTest`. This suite gets one of them, and the release tier gets the rest. That one is
 * the first of `OTHER_SERVERS`, or else the first of the list.
 */
export function releaseCases(suite: 'usual' | 'long', releases: readonly Release[] = ALL_RELEASES): Release[] {
  const one = [others[0] ?? releases[0]];
  const rest = releases.filter((release) => !one.includes(release));
  return suite === 'usual' ? tiers(one, [], rest) : tiers([], one, rest);
}

/** The release whose replies Gramme follows, such as `8.8`. Others print numbers and word errors differently. */
export const REFERENCE_RELEASE = REDIS_VERSION.split('.', 2).join('.');

const reference = usesRecordings ? undefined : ALL_RELEASES.find(({ name }) => name === `redis ${REFERENCE_RELEASE}`);

/** The `skip` option of a test that needs that release. */
export const noReference = needs(
  `redis-server ${REFERENCE_RELEASE}, on the PATH or in OTHER_SERVERS`,
  reference !== undefined,
);

export function startReference(scope: Scope, options: SingleProcessOptions = {}): Promise<ProcessNode> {
  if (reference === undefined) throw new Error(`this ${noReference}`);
  return startRedis(scope, { ...options, program: reference.program });
}
