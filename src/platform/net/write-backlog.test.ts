// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WriteBacklog } from './write-backlog.ts';

test('short writes leave in order, in few buffers that are nearly full', () => {
  const sent: Buffer[] = [];
  const backlog = new WriteBacklog((bytes) => sent.push(bytes));
  const output = Buffer.alloc(256 * 1024);
  const lines = Array.from({ length: 5000 }, (_, i) => `+line ${i} of a monitor\r\n`);
  for (const line of lines) {
    assert.ok(WriteBacklog.isWorthCopying(output, line.length));
    backlog.append(output, 100, 100 + output.write(line, 100));
  }
  backlog.flush();
  assert.equal(Buffer.concat(sent).toString(), lines.join(''));
  assert.ok(sent.reduce((sum, { buffer }) => sum + buffer.byteLength, 0) < 1.2 * lines.join('').length);
  assert.ok(!WriteBacklog.isWorthCopying(output, output.length / 2));
});
