import assert from 'node:assert/strict';
import { test } from 'node:test';
import { run } from './tool.ts';

test('a text is heard though it was said before the test asked for it', async () => {
  const tool = run('--help');
  await tool.done;
  await tool.heard('Usage');
  await assert.rejects(tool.heard('something else'), /it has ended/);
});
