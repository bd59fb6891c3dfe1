/**
 * Servers of other releases than the installed `redis-server`, such as Redis 8 and Valkey 9. Tests that move data to
 * and from them use the paths in `OTHER_SERVERS`, separated by colons, and are skipped if there are none. From
 * conda-forge:
 *   micromamba create -p /tmp/redis8 -c conda-forge redis-server=8.8
 *   micromamba create -p /tmp/valkey9 -c conda-forge valkey-server=9
 *   OTHER_SERVERS=/tmp/redis8/bin/redis-server:/tmp/valkey9/bin/valkey-server npm test -- releases
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { cases } from '../../src/sim/effort.ts';
import { Server } from '../durability/server.ts';
import { freePort } from './ports.ts';
import { hasRedisServer } from './servers.ts';

export interface Release {
  /** `redis 8.8.0`, `valkey 9.1.0`. */
  name: string;
  program: string;
  isValkey: boolean;
  version: number;
}

export function releaseOf(program: string): Release {
  const text = spawnSync(program, ['--version'], { encoding: 'utf8' }).stdout;
  const found = /^(Redis|Valkey) server v=(\d+\.\d+)/.exec(text);
  if (found === null) throw new Error(`OTHER_SERVERS: ${program} is no server`);
  const [, kind, version] = found;
  return { name: `${kind.toLowerCase()} ${version}`, program, isValkey: kind === 'Valkey', version: Number(version) };
}

export function otherReleases(): Release[] {
  return (process.env['OTHER_SERVERS'] ?? '').split(':').flatMap((program) => (program ? releaseOf(program) : []));
}

/** The installed release, and then the others. */
export const allReleases = () => [...(hasRedisServer() ? [releaseOf('redis-server')] : []), ...otherReleases()];

/**
 * The same for a `scaledTest`: one of them in `npm test`, the rest in `npm run test:long`.
 * @param usual the index of that one; the first if there are fewer
 */
export function releaseCases(usual: number): Release[] {
  const all = allReleases();
  const one = all[usual] ?? all[0];
  return cases(
    all.filter((release) => release === one),
    all.filter((release) => release !== one),
  );
}

export interface RunningRelease {
  port: number;
  directory: string;
  stop(): Promise<unknown>;
}

/** @param directory with the files that the server loads at its start */
export async function startRelease(release: Release, directory?: string, ...args: string[]): Promise<RunningRelease> {
  const port = await freePort();
  const dir = directory ?? mkdtempSync(join(tmpdir(), 'other-release-'));
  const all = ['--port', String(port), '--bind', '127.0.0.1', '--dir', dir, '--save', '', ...args];
  const server = await new Server(release.program, all, port).ready();
  return { port, directory: dir, stop: () => server.stop() };
}
