import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

function run(body: string) {
  const directory = mkdtempSync(join(tmpdir(), 'left-open-'));
  try {
    const file = join(directory, 'one.test.mjs');
    writeFileSync(file, `import net from 'node:net'; import { test } from 'node:test'; test('one', () => ${body});`);
    const args = ['--import', 'tsx', '--import', new URL('left-open.ts', import.meta.url).href, '--test', file];
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, TEST_CLOSING_MS: '500' };
    return spawnSync(process.execPath, args, { env, encoding: 'utf8', timeout: 60_000 });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

test('a test file that leaves a socket open fails soon, and says so', () => {
  const { status, stdout } = run("void net.createServer().listen(0, '127.0.0.1')");
  assert.equal(status, 1);
  assert.match(stdout, /still open: .*TCPServerWrap/);
});

test('a slow test is left alone', () => {
  assert.equal(run('new Promise((resolve) => setTimeout(resolve, 1500))').status, 0);
});
