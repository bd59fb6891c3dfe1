/**
 * Makes the package `gramme-client`, with which an application gets `connect` without the server and its dependencies.
 * The package has the same built files as `gramme/client`, and its manifest is derived from that of `gramme`.
 */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { ROOT } from '../../compat-tests/harness/project.ts';
import { IOREDIS_RANGE, readManifest } from './manifest.ts';

const COPIED = ['dist/client.js', 'dist/client.cjs', 'dist/client.d.ts', 'dist/client.d.cts', 'LICENSE'];

function clientManifest(): object {
  const { version, license, type, engines, exports } = readManifest();
  return {
    name: 'gramme-client',
    version,
    description: 'An ioredis client for Gramme that moves to another node when its own fails.',
    license,
    type,
    engines,
    keywords: ['gramme', 'redis', 'ioredis', 'failover'],
    peerDependencies: { ioredis: IOREDIS_RANGE },
    // `main` and `types` serve the tools that ignore `exports`.
    main: 'dist/client.cjs',
    types: 'dist/client.d.cts',
    exports: { '.': exports['./client'], './package.json': './package.json' },
  };
}

/** Packs the client that is in `dist` into a folder, and returns the path of the tarball. */
export function packClient(folder: string): string {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-client-'));
  try {
    for (const file of COPIED) fs.cpSync(path.join(ROOT, file), path.join(cwd, file));
    fs.cpSync(path.join(import.meta.dirname, 'client-readme.md'), path.join(cwd, 'README.md'));
    fs.writeFileSync(path.join(cwd, 'package.json'), `${JSON.stringify(clientManifest(), null, 2)}\n`);
    const args = ['pack', '--silent', '--pack-destination', path.resolve(folder)];
    return path.join(folder, execFileSync('npm', args, { cwd, encoding: 'utf8' }).trim());
  } finally {
    fs.rmSync(cwd, { recursive: true, force: true });
  }
}
