// @isolation shared
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { longTest, test } from '../../src/sim/effort.ts';

function run(body: string, first = ['left-open.ts']) {
  const directory = mkdtempSync(join(tmpdir(), 'left-open-'));
  try {
    const file = join(directory, 'one.test.mjs');
    writeFileSync(file, `import net from 'node:net'; import { test } from 'node:test'; test('one', () => ${body});`);
    const imports = first.map((name) => `--import=${new URL(name, import.meta.url)}`);
    const args = [...imports, '--test', file];
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, TEST_CLOSING_MS: '500' };
    return spawnSync(process.execPath, args, { env, encoding: 'utf8', timeout: 300_000 });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

test('a test file that leaves a socket open fails soon, and says so', () => {
  const { status, stdout } = run("void net.createServer().listen(0, '127.0.0.1')");
  assert.equal(status, 1);
  assert.match(stdout, /still open: .*TCPServerWrap/);
});

longTest('a slow test is left alone', () => {
  assert.equal(run('new Promise((resolve) => setTimeout(resolve, 1500))').status, 0);
});

longTest('an error that nobody catches fails a file whose promises are not followed', () => {
  const first = ['untracked.ts', 'left-open.ts'];
  const { status, stdout } = run("void Promise.reject(new Error('on purpose'))", first);
  assert.equal(status, 1);
  assert.match(stdout, /on purpose/);
  assert.equal(run('Promise.resolve()', first).status, 0);
});
