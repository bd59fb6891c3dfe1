// @isolation shared
/**
 * Health checks start their program every few seconds, and most of its cost is loading code. So these tests check what
 * the programs load, which does not depend on the machine. The aim is that a check without TLS costs at most twice the
 * processor time and memory of an empty program.
 */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { Child } from '../harness/child.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { ROOT } from '../harness/project.ts';
import { startNode } from '../harness/start.ts';

/** The most code that a health check may load, in bytes. The whole tool has several megabytes. */
const MAX_BYTES = 100_000;
/** Matches the costly modules of Node.js that a connection in plain text does not need. */
const COSTLY = /^NativeModule (tls|crypto|http|zlib)$/;

const REPORTER = `require('node:module').registerHooks({
  load(url, context, next) {
    const loaded = next(url, context);
    if (loaded.format === 'module') throw new Error(url + ' is an ES module');
    return loaded;
  },
});
process.on('exit', () => {
  const loaded = { files: Object.keys(require.cache).filter((file) => file !== __filename), builtIn: process.moduleLoadList };
  require('node:fs').writeFileSync(__dirname + '/loaded.json', JSON.stringify(loaded));
});`;

test('a health check loads one small bundle, and neither TLS nor any ES module', async (t) => {
  const port = String((await startNode(t)).port);
  const folder = temporaryDirectory(t);
  const reporter = path.join(folder, 'reporter.cjs');
  fs.writeFileSync(reporter, REPORTER);
  for (const [program, args, bundle, answer] of [
    ['gramme', ['ping', '-p', port], 'ping', 'answer  PONG\n'],
    ['gramme', ['ping', '-p', port, '--ready'], 'ping', 'answer  READY\n'],
    ['redis-cli', ['-p', port, 'ping'], 'redis-cli', 'PONG\n'],
  ] as const) {
    const child = new Child(t, [process.execPath, '--require', reporter, `bin/${program}`, ...args]);
    assert.deepEqual(await child.exited(), { code: 0, output: answer });
    const loaded: Record<'files' | 'builtIn', string[]> = JSON.parse(fs.readFileSync(`${folder}/loaded.json`, 'utf8'));
    assert.deepEqual(
      loaded.files.map((file) => path.relative(ROOT, file)),
      [`bin/${program}`, 'bin/launch.js', `dist/probes/${bundle}.cjs`],
    );
    assert.deepEqual(
      loaded.builtIn.filter((name) => COSTLY.test(name)),
      [],
    );
    assert.ok(fs.statSync(loaded.files.at(-1)!).size < MAX_BYTES, `${bundle}.cjs has grown too large`);
  }
});
