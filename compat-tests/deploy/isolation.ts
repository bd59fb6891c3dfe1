/**
 * Moves a test file into network, mount and process namespaces of its own. Its addresses then can't reach the machine's
 * network, and the kernel removes all its processes, links and files when it ends, however it ends.
 */

import { execFileSync, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { needs } from '../harness/programs.ts';

/** In memory, and seen by this test alone. Parts of the machine are mounted below it: never delete a tree here. */
const SCRATCH = '/run';
const UNSHARE = ['--pdeathsig', 'KILL', 'unshare', '--net', '--mount', '--pid', '--mount-proc', '--kill-child'];

/**
 * Returns why this machine can't do it. If it can, the file runs again inside, and only there does this return: false.
 */
export function isolate(): string | false {
  if (process.env['GRAMME_TEST_ISOLATED'] === 'yes' && process.pid === 1) {
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'mode=755', 'scratch', SCRATCH]);
    process.umask(0o022);
    return false;
  }
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return needs('root on Linux, for namespaces', false);
  if (spawnSync('ip', ['-V']).status !== 0) return needs('ip, of iproute2', false);
  if (spawnSync('setpriv', [...UNSHARE, 'ip', 'link', 'add', 'type', 'veth']).status !== 0)
    return needs('setpriv and unshare, of util-linux, on a machine that allows namespaces', false);
  const again = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const env = { ...process.env, GRAMME_TEST_ISOLATED: 'yes' };
  process.exit(spawnSync('setpriv', [...UNSHARE, ...again], { env, stdio: 'inherit' }).status ?? 1);
}

/** Makes a new directory, whose name begins with `name`. */
export function scratchDirectory(name: string): string {
  const directory = fs.mkdtempSync(path.join(SCRATCH, `${name}-`));
  fs.chmodSync(directory, 0o755);
  return directory;
}
