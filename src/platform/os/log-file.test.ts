// @isolation process
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { LogFile } from './log-file.ts';

function pathFor(t: TestContext): string {
  const directory = fs.mkdtempSync(join(tmpdir(), 'gramme-log-'));
  t.after(() => fs.rmSync(directory, { recursive: true }));
  return join(directory, 'log');
}

async function whenWritten(path: string, end: string): Promise<string> {
  for (; ; await sleep(2)) {
    const text = fs.existsSync(path) ? fs.readFileSync(path, 'utf8') : '';
    if (text.endsWith(end)) return text;
  }
}

test('a thread writes the lines in order, and follows a file that was moved', async (t) => {
  const path = pathFor(t);
  const log = new LogFile(path, true, String);
  for (const line of ['a\n', 'b\n']) log.write(line);
  assert.equal(fs.readFileSync(path, 'utf8'), '');
  assert.equal(await whenWritten(path, 'b\n'), 'a\nb\n');
  fs.renameSync(path, `${path}.1`);
  log.write('c\n');
  assert.equal(await whenWritten(path, 'c\n'), 'c\n');
});

test('lines beyond what may wait for the thread are lost, and are reported', async (t) => {
  const path = pathFor(t);
  const log = new LogFile(path, true, (lines, why) => `${lines} lost: ${why}\n`);
  const long = `${'x'.repeat(2 ** 20)}\n`;
  for (const line of [long, 'a\n', 'b\n']) log.write(line);
  assert.equal(await whenWritten(path, 'x\n'), `2 lost: its disk is too slow\n${long}`);
});

test('the lines that wait are written when the process exits', (t) => {
  const path = pathFor(t);
  const program = `const { LogFile } = await import(${JSON.stringify(import.meta.resolve('./log-file.ts'))});
    new LogFile(process.argv[1], true, String).write('last\\n');
    process.exit();`;
  execFileSync(process.execPath, ['--input-type=module', '-e', program, path]);
  assert.equal(fs.readFileSync(path, 'utf8'), 'last\n');
});
