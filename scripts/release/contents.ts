/** Checks which files the npm packages hold. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { IOREDIS_RANGE, readManifest } from './manifest.ts';

const NEEDED = [
  'bin/gramme',
  'bin/gramme-server',
  'bin/launch.js',
  'bin/package.json',
  'conf/gramme.conf',
  'conf/gramme.service',
  'conf/helm/Chart.yaml',
  'conf/install.sh',
  'dist/client.cjs',
  'dist/client.js',
  'dist/index.js',
  'dist/probes/ping.cjs',
  'docs/README.md',
  'LICENSE',
];
const UNWANTED = /(^|\/)(sim|src|compat-tests|scripts|internals)\/|\.test\.|\.map$|(^|\/)\.env$/;

const filesIn = (folder: string) =>
  fs
    .readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((file) => !file.startsWith('node_modules') && fs.statSync(path.join(folder, file)).isFile());

/** Throws unless the unpacked `gramme-client` has only the client, runs no script, and needs only ioredis. */
export function assertClientContents(folder: string): void {
  const built = ['cjs', 'd.cts', 'd.ts', 'js'].map((extension) => `dist/client.${extension}`);
  assert.deepEqual(filesIn(folder).sort(), ['LICENSE', 'README.md', ...built, 'package.json']);
  const manifest = JSON.parse(fs.readFileSync(path.join(folder, 'package.json'), 'utf8'));
  const { version, engines } = readManifest();
  assert.deepEqual(
    Object.keys(manifest).filter((field) => /dependencies|scripts|^bin$/i.test(field)),
    ['peerDependencies'],
  );
  assert.deepEqual(
    [manifest.version, manifest.engines, manifest.peerDependencies],
    [version, engines, { ioredis: IOREDIS_RANGE }],
  );
}

/** Throws if the unpacked package lacks a file that users need, or has one that only contributors need. */
export function assertContents(folder: string): void {
  const files = filesIn(folder);
  const none = (found: string[], what: string) => assert.ok(found.length === 0, `${what}: ${found.join(', ')}`);
  none(
    NEEDED.filter((file) => !files.includes(file)),
    'the package lacks files',
  );
  none(
    files.filter((file) => UNWANTED.test(file)),
    'the package has files for contributors',
  );
  assert.deepEqual(files.filter((file) => /\.d\.[cm]?ts$/.test(file)).sort(), [
    'dist/client.d.cts',
    'dist/client.d.ts',
    'dist/index.d.cts',
    'dist/index.d.ts',
  ]);

  // A message or a configuration file may cite only pages of the package. `docs.test.ts` checks the pages' own links.
  const isShipped = (page: string) => files.some((file) => `/${file}`.endsWith(`/${page}`));
  const missingPages = (file: string) =>
    (fs.readFileSync(path.join(folder, file), 'utf8').match(/\b(docs\/[\w/]*)?[A-Z][A-Z-]+\.md\b/g) ?? [])
      .filter((page) => !isShipped(page))
      .map((page) => `${page} in ${file}`);
  none(files.filter((file) => /^(bin|conf|dist)\//.test(file)).flatMap(missingPages), 'the package lacks cited pages');
}
